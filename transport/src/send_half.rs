//! The sending half of a call, whose writes fail as soon as the peer has stopped reading.
//!
//! quinn never wakes a writer whose stream is stopped while both the stream's window and the
//! connection's window are full. So a write that has to wait also watches for the peer to stop the
//! stream.

use quinn::{SendStream, StoppedError, VarInt, WriteError};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::AsyncWrite;

type Stop = Pin<Box<dyn Future<Output = Result<Option<VarInt>, StoppedError>> + Send + Sync>>;

pub(crate) struct SendHalf {
    stream: SendStream,
    /// Watches for the peer to stop reading. It is made by the first write that has to wait.
    stop: Option<Stop>,
}

impl SendHalf {
    pub(crate) fn new(stream: SendStream) -> Self {
        Self { stream, stop: None }
    }
}

impl AsyncWrite for SendHalf {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { stream, stop } = self.get_mut();
        let written = AsyncWrite::poll_write(Pin::new(&mut *stream), context, bytes);
        if written.is_ready() {
            return written;
        }
        let waiting = stop.get_or_insert_with(|| -> Stop { Box::pin(stream.stopped()) });
        let err = match ready!(waiting.as_mut().poll(context)) {
            Ok(Some(code)) => WriteError::Stopped(code),
            Ok(None) => WriteError::ClosedStream,
            Err(err) => WriteError::from(err),
        };
        *stop = None;
        Poll::Ready(Err(err.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
