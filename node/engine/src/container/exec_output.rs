//! The output of an exec or a health check. The output ends when the process exits, even if another
//! process holds the pipes open.

use bytes::{Bytes, BytesMut};
use nix::fcntl::{FcntlArg, fcntl};
use serde::{Deserialize, Serialize};
use shoal_runtime::StreamFd;
use std::os::fd::AsFd;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;

const READ_BYTES: usize = 32 << 10;
/// The maximum number of bytes drained from a terminal after its process has exited. This is more
/// than the kernel buffers for a terminal.
const TERMINAL_BYTES_MAX: usize = 1 << 20;

/// Signals the exit of a process. The default value stands for a process that has already exited.
#[derive(Debug, Clone, Default)]
pub(crate) struct Exited(Option<watch::Receiver<()>>);

impl Exited {
    /// Returns a sender and the signal that belongs to it. Dropping the sender signals that the
    /// process has exited.
    pub(crate) fn new() -> (watch::Sender<()>, Self) {
        let (running, exited) = watch::channel(());
        (running, Self(Some(exited)))
    }

    pub(crate) async fn wait(&self) {
        if let Some(mut exited) = self.0.clone() {
            while exited.changed().await.is_ok() {}
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ExecPipe {
    reader: Option<StreamFd>,
    #[serde(skip)]
    buffer: BytesMut,
}

impl ExecPipe {
    pub(crate) fn new(reader: Option<StreamFd>) -> Self {
        Self { reader, buffer: BytesMut::new() }
    }

    /// Returns the next chunk of output. This method is cancel safe.
    pub(crate) async fn next(&mut self, exited: &Exited) -> Option<Bytes> {
        let reader = self.reader.as_mut()?;
        self.buffer.reserve(READ_BYTES);
        let rest = tokio::select! {
            biased;
            () = exited.wait() => buffered(reader),
            read = reader.read_buf(&mut self.buffer) => match read {
                Ok(0) | Err(_) => None,
                Ok(_) => return Some(self.buffer.split().freeze()),
            },
        };
        self.reader = None;
        rest
    }
}

/// Reads and discards the output of a terminal that has no client. Otherwise the program would
/// block on its writes.
pub(crate) fn discard(terminal: StreamFd, exited: Exited) {
    let mut pipe = ExecPipe::new(Some(terminal));
    shoal_spawn::spawn(async move { while pipe.next(&exited).await.is_some() {} });
}

/// Returns the output that is still buffered. It reads from the kernel directly, because tokio may
/// not have seen the last write yet. The amount is limited to the buffer's capacity, because a
/// surviving process may write forever.
fn buffered(reader: &impl AsFd) -> Option<Bytes> {
    let capacity = fcntl(reader, FcntlArg::F_GETPIPE_SZ)
        .map_or(TERMINAL_BYTES_MAX, |bytes| bytes.unsigned_abs() as usize);
    let (mut rest, mut chunk) = (Vec::new(), vec![0; READ_BYTES]);
    while rest.len() < capacity
        && let Ok(count @ 1..) = nix::unistd::read(reader, &mut chunk)
    {
        rest.extend_from_slice(&chunk[..count]);
    }
    (!rest.is_empty()).then(|| rest.into())
}
