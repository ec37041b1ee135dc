//! Runs a pass of `shoal_tree::mirror`, which blocks, over a stream between nodes.

use crate::error::{Result, VolumeError};
use shoal_spawn::blocking;
use shoal_transport::stream::{ReadHalf, WriteHalf};
use shoal_transport::{RpcStream, StreamError};
use shoal_tree::mirror::Limits;
use std::io::{self, Read, Write};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// A blocking wrapper around a stream, for use on a thread that may block.
pub(crate) struct Pipe {
    read: ReadHalf,
    write: WriteHalf,
    runtime: Handle,
    cancel: CancellationToken,
    /// Whether the stream has failed or ended. If so, an error from the pass does not indicate a
    /// problem with the files.
    is_broken: bool,
}

impl Pipe {
    /// Runs `pass` on a thread of its own. Dropping the future ends it.
    pub(crate) async fn run<T: Send + 'static>(
        stream: RpcStream,
        pass: impl FnOnce(&mut Self, Limits) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let limits = Limits::default();
        let _cancel = limits.cancel.clone().drop_guard();
        let (read, write) = stream.into_bytes().await?;
        let runtime = Handle::current();
        let cancel = limits.cancel.clone();
        let mut pipe = Self { read, write, runtime, cancel, is_broken: false };
        blocking(move || match pass(&mut pipe, limits) {
            Err(_) if pipe.is_broken => Err(VolumeError::Stream(StreamError::Truncated)),
            Err(err) => Err(err),
            Ok(value) => {
                // A failure is ignored, because the peer repeats a pass whose last bytes it has not
                // received.
                drop(wait(&pipe.runtime, &pipe.cancel, pipe.write.shutdown()));
                Ok(value)
            }
        })
        .await
    }
}

fn wait<T>(
    runtime: &Handle,
    cancel: &CancellationToken,
    step: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let done = runtime.block_on(cancel.run_until_cancelled(step));
    done.unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
}

impl Read for Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = wait(&self.runtime, &self.cancel, self.read.read(buffer));
        self.is_broken |= !buffer.is_empty() && !matches!(read, Ok(1..));
        read
    }
}

impl Write for Pipe {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = wait(&self.runtime, &self.cancel, self.write.write(bytes));
        self.is_broken |= written.is_err();
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        let flushed = wait(&self.runtime, &self.cancel, self.write.flush());
        self.is_broken |= flushed.is_err();
        flushed
    }
}
