//! Wraps an HTTP/1 client connection, to process its bytes before hyper reads them and after hyper
//! is done.

use crate::activity::Activity;
use crate::client_stream::ClientStream;
use crate::request_line::Escaper;
use bytes::Bytes;
use socket2::SockRef;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Escapes request targets, and closes the connection in such a way that the client receives the
/// last response and can tell whether it is complete.
pub(crate) struct Http1Stream {
    stream: Box<dyn ClientStream>,
    activity: Arc<Activity>,
    escaper: Escaper,
    /// The part of an escaped chunk that did not fit into the reader's buffer.
    surplus: Bytes,
    /// How many requests had begun when the latest head began to arrive.
    head_after: Option<u64>,
    linger: Duration,
    lingers_until: Option<Instant>,
    /// Whether the kernel resets the connection on close, unless it was shut down first.
    ends_with_reset: bool,
}

impl Http1Stream {
    /// Wraps `stream`. `linger` limits how long the rest of a refused request is read.
    pub(crate) fn new(
        stream: Box<dyn ClientStream>,
        activity: &Arc<Activity>,
        linger: Duration,
    ) -> Self {
        Self {
            stream,
            activity: Arc::clone(activity),
            escaper: Escaper::default(),
            surplus: Bytes::new(),
            head_after: None,
            linger,
            lingers_until: None,
            ends_with_reset: false,
        }
    }

    /// If a response has no length, an HTTP/1.0 client treats a graceful close as its end. So if
    /// such a response is truncated, only a reset keeps the client from showing or caching it as
    /// complete (RFC 9112, section 8). The socket option is set before the first byte is sent, so
    /// that it also applies if this process is killed.
    fn set_ends_with_reset(&mut self, ends_with_reset: bool) -> io::Result<()> {
        if std::mem::replace(&mut self.ends_with_reset, ends_with_reset) == ends_with_reset {
            return Ok(());
        }
        SockRef::from(self.stream.socket()).set_linger(ends_with_reset.then_some(Duration::ZERO))
    }

    /// Escapes the request target in a chunk of the client's bytes. A chunk is treated as the start
    /// of a request only while hyper is known to be waiting for a request head, so a body is never
    /// changed.
    fn escape(&mut self, piece: &[u8]) -> Option<Vec<u8>> {
        match self.activity.awaits_head() {
            Some(begun) if self.head_after != Some(begun) => {
                self.head_after = Some(begun);
                self.escaper.begin(piece)
            }
            _ => self.escaper.resume(piece),
        }
    }

    /// Whether the client may still be sending a body, or a head that hyper has refused.
    fn is_mid_request(&self) -> bool {
        let is_in_head =
            self.head_after.is_some() && self.head_after == self.activity.awaits_head();
        is_in_head || self.activity.has_unread_body()
    }

    /// Reads and discards the client's bytes until end of stream, or until `until`. Closing with
    /// unread bytes sends a reset, which makes the client lose the response (RFC 9112, section
    /// 9.6): many clients read the response only after sending the whole request. The connection's
    /// inactivity timeout still applies.
    fn poll_discard(&mut self, context: &mut Context<'_>, until: Instant) -> Poll<io::Result<()>> {
        let mut scrap = [MaybeUninit::uninit(); 16 * 1024];
        while Instant::now() < until {
            let mut buffer = ReadBuf::uninit(&mut scrap);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
            if buffer.filled().is_empty() {
                break;
            }
            self.activity.moved();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Http1Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.surplus.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            let Some(escaped) = this.escape(&buffer.filled()[start..]) else {
                return Poll::Ready(Ok(()));
            };
            buffer.set_filled(start);
            this.surplus = escaped.into();
        }
        let count = this.surplus.len().min(buffer.remaining());
        buffer.put_slice(&this.surplus.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Http1Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.set_ends_with_reset(this.activity.answer_ends_by_closing())?;
        Pin::new(&mut this.stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // hyper shuts the stream down only after a complete response. After an incomplete one, it
        // drops the stream.
        this.set_ends_with_reset(false)?;
        if this.lingers_until.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(context))?;
            this.lingers_until = this.is_mid_request().then(|| Instant::now() + this.linger);
        }
        match this.lingers_until {
            Some(until) => this.poll_discard(context, until),
            None => Poll::Ready(Ok(())),
        }
    }
}
