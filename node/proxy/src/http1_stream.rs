//! The bytes of a client that speaks HTTP/1: what happens before hyper reads them, and after hyper is done.

use crate::activity::Activity;
use crate::request_line::Escaper;
use bytes::Bytes;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Escapes targets, and closes in such a way that the client gets the last response.
pub(crate) struct Http1Stream<S> {
    stream: S,
    activity: Arc<Activity>,
    escaper: Escaper,
    /// What an escaped piece has beyond the reader's buffer.
    surplus: Bytes,
    /// How many requests had begun when the latest head began to arrive.
    head_after: Option<u64>,
    linger: Duration,
    lingers_until: Option<Instant>,
}

impl<S: AsyncRead + Unpin> Http1Stream<S> {
    /// `linger` is for how long the rest of a refused request is read at most.
    pub(crate) fn new(stream: S, activity: &Arc<Activity>, linger: Duration) -> Self {
        Self {
            stream,
            activity: Arc::clone(activity),
            escaper: Escaper::default(),
            surplus: Bytes::new(),
            head_after: None,
            linger,
            lingers_until: None,
        }
    }

    /// A piece is taken for the start of a request only while hyper is known to wait for a head, so no body is changed.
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

    /// The kernel answers unread bytes with a reset, and the client then loses the response (RFC 9112, section 9.6).
    /// Many clients read it only when they have sent all. The connection's limit on silence holds meanwhile.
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

impl<S: AsyncRead + Unpin> AsyncRead for Http1Stream<S> {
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

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Http1Stream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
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
