//! The API's streaming calls to nodes: logs, and tunnels that stay in this process.

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use shoal_model::TaskId;
use shoal_model::control::LogLine;
use shoal_model::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_transport::{RpcReceiver, RpcSender, RpcStream, StreamError};
use tokio::sync::mpsc;

/// The buffer of a call within this process.
const PIPE_BYTES: usize = 64 << 10;

/// Log lines of tasks on another node. New tasks are sent to that node; an empty list means that no more will follow.
pub(crate) fn task_lines(
    stream: RpcStream,
    further: mpsc::Receiver<Vec<TaskId>>,
) -> BoxStream<'static, Result<LogLine, RpcError>> {
    let (sender, receiver) = stream.split();
    let state = Some((sender, receiver, Some(further)));
    // After an error there is nothing more to read.
    let next = async |state| {
        let (mut sender, mut receiver, mut further) = state?;
        match next_line(&mut sender, &mut receiver, &mut further).await {
            Ok(line) => {
                let line: Result<LogLine, RpcError> = line?;
                let go_on = line.is_ok();
                Some((line, go_on.then_some((sender, receiver, further))))
            }
            Err(err) => Some((Err(broken(&err)), None)),
        }
    };
    stream::unfold(state, next).boxed()
}

async fn next_line(
    sender: &mut RpcSender,
    receiver: &mut RpcReceiver,
    further: &mut Option<mpsc::Receiver<Vec<TaskId>>>,
) -> Result<Option<Result<LogLine, RpcError>>, StreamError> {
    loop {
        let asked = async {
            match further {
                Some(further) => further.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            line = receiver.recv() => return line,
            tasks = asked => match tasks {
                Some(tasks) if tasks.is_empty() => {}
                tasks => {
                    let more = tasks.is_some();
                    let told = sender.send(&tasks.unwrap_or_default()).await;
                    // A node that has sent everything stops listening, but its output still has to be read.
                    if !more || told.is_err() {
                        *further = None;
                    }
                }
            },
        }
    }
}

pub(crate) fn broken(err: &StreamError) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, format!("the response was cut off: {}", chain(err)))
}

/// Both ends of a call within this process.
pub(crate) fn pair() -> [RpcStream; 2] {
    <[_; 2]>::from(tokio::io::duplex(PIPE_BYTES)).map(|end| {
        let (read, write) = tokio::io::split(end);
        RpcStream::new(Box::new(read), Box::new(write))
    })
}
