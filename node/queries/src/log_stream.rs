//! The client and server sides of [`ReadTaskLogs`]. After its request the caller may send lists of
//! further tasks to follow. An empty list means that no more will come.

use crate::questions::ReadTaskLogs;
use crate::task_logs::read;
use futures_util::{StreamExt as _, TryFutureExt as _};
use shoal_engine::EngineHandle;
use shoal_history::grep::Lines;
use shoal_model::control::{LogLine, LogsRequest};
use shoal_model::{NodeId, TaskId};
use shoal_transport::query::Nodes;
use shoal_transport::{RpcSender, RpcStream, StreamError};
use tokio::sync::mpsc;

/// Maximum number of queued lists of additional tasks to follow.
const FURTHER_TASKS_WAITING_MAX: usize = 16;

/// Streams the log lines of tasks on a node. An error ends the stream.
///
/// With `follow` the node also streams later containers of these tasks, and the tasks received on
/// `further`. Once that channel is closed, the stream ends when the running containers do.
pub fn task_logs(
    nodes: Nodes,
    node_id: NodeId,
    request: LogsRequest,
    further: mpsc::Receiver<Vec<TaskId>>,
) -> Lines {
    let opening = async move {
        let (sender, lines) = nodes.open(Some(node_id), ReadTaskLogs(request)).await?.split();
        Ok(lines.take_until(send_further(sender, further)))
    };
    opening.try_flatten_stream().boxed()
}

/// Sends the node each list of additional tasks to follow. This never returns, because dropping the
/// sender would tell the node that the caller is gone.
async fn send_further(mut sender: RpcSender, mut further: mpsc::Receiver<Vec<TaskId>>) {
    while let Some(tasks) = further.recv().await {
        if !tasks.is_empty() && sender.send(&tasks).await.is_err() {
            break;
        }
    }
    drop(further);
    // A failed send is only logged. A node that has sent everything stops listening, but its lines
    // still have to be read.
    if let Err(err) = sender.send(&Vec::<TaskId>::new()).await {
        tracing::trace!(%err, "a node can't follow the logs of more tasks");
    }
    std::future::pending().await
}

/// Serves one call of `Method::TaskLogs`.
pub(crate) async fn serve(engine: &EngineHandle, mut stream: RpcStream) -> Result<(), StreamError> {
    let Some(request) = stream.recv::<LogsRequest>().await? else { return Ok(()) };
    let (further, wanted) = mpsc::channel(FURTHER_TASKS_WAITING_MAX);
    match read(engine, request, wanted).await {
        Err(error) => stream.reply::<LogLine>(&Err(error)).await,
        Ok(lines) => send_lines(stream, lines, further).await,
    }
}

/// Sends lines to the caller, and receives from it additional tasks to follow.
async fn send_lines(
    stream: RpcStream,
    mut lines: Lines,
    further: mpsc::Sender<Vec<TaskId>>,
) -> Result<(), StreamError> {
    let (mut sender, mut receiver) = stream.split();
    let mut further = Some(further);
    loop {
        tokio::select! {
            line = lines.next() => match line {
                Some(line) => sender.send(&line).await?,
                None => return sender.finish().await,
            },
            asked = receiver.recv::<Vec<TaskId>>() => match asked? {
                // An empty list means that no more tasks will follow.
                Some(tasks) if tasks.is_empty() => further = None,
                Some(tasks) => {
                    if let Some(further) = &further
                        && further.send(tasks).await.is_err()
                    {
                        return sender.finish().await;
                    }
                }
                // The caller has disconnected. If the container writes nothing, this side would
                // never notice that otherwise.
                None => return Ok(()),
            },
        }
    }
}
