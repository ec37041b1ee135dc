//! Attached clients: to a running container, or to one that is about to start.

use crate::container::stdio::{AttachStreams, Input, Output};
use crate::error::{EngineError, Result, chain};
use crate::requests::AttachOptions;
use parking_lot::Mutex;
use shoal_runtime::{AttachOutput, ShimHandle, StreamFd};
use tokio::sync::oneshot;

type Connected = Result<shoal_runtime::AttachStreams>;
type Replies = (oneshot::Sender<StreamFd>, oneshot::Sender<Result<AttachOutput>>);

/// A client that attached before the start.
#[derive(Debug)]
pub(crate) struct PendingAttach {
    options: AttachOptions,
    /// The channels that deliver the streams to the client. They are taken out when the container
    /// first starts.
    replies: Mutex<Option<Replies>>,
}

impl PendingAttach {
    /// Attaches the client before the program starts executing, so that the client misses no
    /// output.
    pub(crate) async fn connect(&self, shim: &ShimHandle) {
        self.deliver(connect(shim, self.options).await);
    }

    /// Returns whether the client is still connected.
    pub(crate) fn is_awaited(&self) -> bool {
        self.replies.lock().as_ref().is_some_and(|(_, output)| !output.is_closed())
    }

    fn deliver(&self, connected: Connected) {
        let replies = self.replies.lock().take();
        if let Some((input, output)) = replies {
            // Failed sends are ignored, because the client may have disconnected, or may not have
            // attached its input.
            drop(output.send(connected.map(|streams| {
                drop(input.send(streams.input.into_stream()));
                streams.output
            })));
        }
    }
}

async fn connect(shim: &ShimHandle, options: AttachOptions) -> Connected {
    let options = shoal_runtime::AttachOptions {
        stdin: options.stdin,
        stdout: options.stdout,
        stderr: options.stderr,
    };
    shim.attach(options)
        .await
        .map_err(|err| EngineError::Conflict { message: format!("cannot attach: {}", chain(&err)) })
}

/// Attaches to a running container.
pub(crate) async fn attach(
    shim: &ShimHandle,
    options: AttachOptions,
    tty: bool,
) -> Result<AttachStreams> {
    let connected = connect(shim, options).await?;
    let (pending, streams) = attach_later(options, tty);
    pending.deliver(Ok(connected));
    Ok(streams)
}

/// Attaches to a container that has not started yet. The streams are connected when it starts.
pub(crate) fn attach_later(options: AttachOptions, tty: bool) -> (PendingAttach, AttachStreams) {
    let (input_reply, input) = oneshot::channel();
    let (output_reply, output) = oneshot::channel();
    let pending = PendingAttach { options, replies: Mutex::new(Some((input_reply, output_reply))) };
    let stdin = options.stdin.then(|| Input::of_container(input));
    let output = Output { pending: Some(output), ..Output::default() };
    (pending, AttachStreams { stdin, output, tty })
}
