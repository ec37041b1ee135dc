//! The API's streaming calls: to the manager in this process, and to other nodes for logs.

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use shoal_api::ControlFrames;
use shoal_manager::ManagerHandle;
use shoal_model::control::{ControlRequest, ControlResponse, LogLine, WatchEvent, WatchRequest};
use shoal_model::error::chain;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{NodeId, TaskId};
use shoal_transport::{RpcReceiver, RpcSender, RpcStream, StreamError};
use tokio::sync::mpsc;

/// Bytes between this process's API and its manager.
const PIPE_BYTES: usize = 64 << 10;

/// Frames of a stream until it ends.
fn frames<T>(stream: RpcStream) -> BoxStream<'static, Result<T, RpcError>>
where
    T: serde::de::DeserializeOwned + Send + 'static,
{
    let next = |mut stream: RpcStream| async {
        match stream.recv::<Result<T, RpcError>>().await {
            Ok(Some(frame)) => Some((frame, stream)),
            Ok(None) => None,
            Err(err) => Some((Err(broken(&err)), stream)),
        }
    };
    // After an error there is nothing more to read.
    let mut failed = false;
    stream::unfold(stream, next)
        .take_while(move |frame| {
            let go_on = !failed;
            failed = frame.is_err();
            std::future::ready(go_on)
        })
        .boxed()
}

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

fn broken(err: &StreamError) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, format!("the response was cut off: {}", chain(err)))
}

/// Asks the manager in this process.
pub(crate) async fn control(
    manager: ManagerHandle,
    caller: NodeId,
    request: ControlRequest,
) -> Result<ControlFrames, RpcError> {
    let mut client = local_call(manager, caller, Method::Control);
    client.send(&request).await.map_err(|err| broken(&err))?;
    let mut answer = frames::<ControlResponse>(client);
    // The first frame shows whether the request was accepted.
    let first = match answer.next().await {
        Some(Err(error)) => return Err(error),
        Some(Ok(ControlResponse::End)) | None => return Ok(stream::empty().boxed()),
        Some(Ok(first)) => first,
    };
    let rest =
        answer.take_while(|frame| std::future::ready(!matches!(frame, Ok(ControlResponse::End))));
    Ok(stream::iter([Ok(first)]).chain(rest).boxed())
}

/// Watches the store of the manager in this process.
pub(crate) async fn watch(
    manager: ManagerHandle,
    caller: NodeId,
    request: WatchRequest,
) -> Result<BoxStream<'static, Result<WatchEvent, RpcError>>, RpcError> {
    let mut client = local_call(manager, caller, Method::ControlWatch);
    client.send(&request).await.map_err(|err| broken(&err))?;
    Ok(frames(client))
}

/// A stream to the manager in this process, served as if it came from the network with this node's own identity.
fn local_call(manager: ManagerHandle, caller: NodeId, method: Method) -> RpcStream {
    let [ours, served] = pair();
    shoal_spawn::spawn(async move {
        let control = manager.control();
        let outcome = match method {
            Method::ControlWatch => control.serve_watch(served).await,
            _ => control.serve(caller, served).await,
        };
        if let Err(err) = outcome {
            tracing::debug!(err = &err as &dyn std::error::Error, "a local call ended early");
        }
    });
    ours
}

/// Both ends of a call within this process.
pub(crate) fn pair() -> [RpcStream; 2] {
    <[_; 2]>::from(tokio::io::duplex(PIPE_BYTES)).map(|end| {
        let (read, write) = tokio::io::split(end);
        RpcStream::new(Box::new(read), Box::new(write))
    })
}
