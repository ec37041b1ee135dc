//! Lets scripts write JSON into a URL as it is: `curl -g '…?filters={"status":["running"]}'`.
//!
//! Go's server accepts unescaped quotes, but hyper rejects them. They are escaped only in the first
//! line of a connection, because only hyper knows where a later request begins, and a body must
//! never be modified.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead as _, ReadBuf};
use tokio::net::UnixStream;

const ESCAPED_QUOTE: &[u8] = b"%22";
const READ_BYTES_MAX: usize = 2048;

/// Reads a connection, and escapes quotes until its first line has ended.
#[derive(Default)]
pub(crate) struct FirstLine {
    ended: bool,
}

impl FirstLine {
    pub(crate) fn poll_read(
        &mut self,
        stream: &mut UnixStream,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Limit the read so that the bytes fit into `out` even if all of them are quotes that must
        // be escaped.
        let free = READ_BYTES_MAX.min(out.remaining() / ESCAPED_QUOTE.len());
        self.ended |= free == 0;
        if self.ended {
            return Pin::new(stream).poll_read(cx, out);
        }
        let mut space = [0; READ_BYTES_MAX];
        let mut read = ReadBuf::new(&mut space[..free]);
        ready!(Pin::new(stream).poll_read(cx, &mut read))?;
        let end = read.filled().iter().position(|byte| *byte == b'\n');
        self.ended = end.is_some();
        let (line, rest) = read.filled().split_at(end.unwrap_or(read.filled().len()));
        for byte in line.chunks(1) {
            out.put_slice(if byte == b"\"" { ESCAPED_QUOTE } else { byte });
        }
        out.put_slice(rest);
        Poll::Ready(Ok(()))
    }
}
