//! The protocol between daemon, supervisor and proxy, which may all be of different versions. It is
//! frozen.
//!
//! A frame is `u32 LE length of the body | kind | body`. Each request gets one reply, and an
//! unknown one gets [`FAILED`].

use shoal_model::primitives::error::printable;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The supervisor's socket in the run root.
pub(crate) const SOCKET: &str = "proxy.sock";
/// The log file of the supervisor and the proxy, in the run root.
pub(crate) const LOG: &str = "proxy.log";
/// The empty directory in the run root that each proxy uses as its root directory.
pub(crate) const ROOT: &str = "proxy.root";

/// The body is an encoded `IngressState`, which the proxy must use for routing. A proxy starts to
/// accept connections when it receives its first state.
pub(crate) const STATE: u8 = 1;
/// Reply with the encoded `ProxyCounters`.
pub(crate) const COUNTERS: u8 = 2;
/// The body is an encoded `TrafficPoll`. Reply with the encoded `TrafficPollAnswer`. A proxy of
/// version 0.1.0 does not support this request.
pub(crate) const TRAFFIC_POLL: u8 = 6;
/// Close the listeners, and exit when the open connections have ended.
pub(crate) const DRAIN: u8 = 3;
/// Reply with one byte: 1 if a task that was removed from the state still has a request in flight,
/// and otherwise 0.
pub(crate) const BUSY: u8 = 4;
/// Reply with the encoded set of tasks that were removed from the state and still have a request in
/// flight. A proxy of version 0.1.0 does not support this request.
pub(crate) const DRAINING_TASKS: u8 = 5;
/// Reply with the encoded request counts of each route and version since the previous
/// `TAKE_REQUESTS`. A proxy of version 0.1.0 does not support this request.
pub(crate) const TAKE_REQUESTS: u8 = 16;
/// Reply with the encoded `FailedRequest`s since the previous `TAKE_FAILURES`. A proxy of version
/// 0.2.0 does not support this request.
pub(crate) const TAKE_FAILURES: u8 = 17;
/// The body is an encoded `ProbeRoutes`. Reply with the encoded `Option<RouteResponses>`, which is
/// `None` until the probes have ended. A proxy of version 0.3.0 does not support this request.
pub(crate) const PROBE_ROUTES: u8 = 18;
pub(crate) const DONE: u8 = 128;
/// The request failed. The body is an error message.
pub(crate) const FAILED: u8 = 129;
/// A port is in use by another socket. The body is the port number, as `u16 LE`.
pub(crate) const PORT_TAKEN: u8 = 130;
/// The state was applied, but by a proxy that runs an earlier binary. The body is a message that
/// says why.
pub(crate) const OUTDATED: u8 = 131;

/// How long open connections get to finish once the proxy is no longer needed.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// The size limit of a reply, which may come from a compromised proxy.
pub(crate) const REPLY_BYTES_MAX: usize = 32 << 20;
const REASON_CHARS_MAX: usize = 500;

/// A request or a reply. It has no `Debug`, because the body may be a state with private keys.
pub(crate) struct Frame {
    pub(crate) kind: u8,
    pub(crate) body: Vec<u8>,
}

impl Frame {
    pub(crate) const fn empty(kind: u8) -> Self {
        Self { kind, body: Vec::new() }
    }

    pub(crate) fn failed(reason: impl ToString) -> Self {
        Self { kind: FAILED, body: reason.to_string().into_bytes() }
    }

    /// Returns the body, sanitized for a log or a terminal.
    pub(crate) fn reason(&self) -> String {
        printable(&String::from_utf8_lossy(&self.body), REASON_CHARS_MAX)
    }

    pub(crate) async fn write(&self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let [a, b, c, d] = u32::try_from(self.body.len()).map_err(io::Error::other)?.to_le_bytes();
        to.write_all(&[a, b, c, d, self.kind]).await?;
        to.write_all(&self.body).await
    }

    pub(crate) async fn read(
        from: &mut (impl AsyncRead + Unpin),
        bytes_max: usize,
    ) -> io::Result<Self> {
        let length = from.read_u32_le().await? as usize;
        let kind = from.read_u8().await?;
        if length > bytes_max {
            return Err(io::Error::other(format!("a frame of {length} bytes is too long")));
        }
        let mut body = vec![0; length];
        from.read_exact(&mut body).await?;
        Ok(Self { kind, body })
    }

    /// Sends this request, and reads its reply.
    pub(crate) async fn ask(
        &self,
        peer: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<Self> {
        self.write(peer).await?;
        Self::read(peer, REPLY_BYTES_MAX).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_bytes_of_a_frame_never_change() {
        let mut bytes = Vec::new();
        Frame::failed("no").write(&mut bytes).await.unwrap();
        assert_eq!(bytes, [2, 0, 0, 0, 129, b'n', b'o']);
        assert_eq!(
            [
                STATE,
                COUNTERS,
                DRAIN,
                BUSY,
                DRAINING_TASKS,
                TAKE_REQUESTS,
                DONE,
                PORT_TAKEN,
                OUTDATED
            ],
            [1, 2, 3, 4, 5, 16, 128, 130, 131]
        );
        assert_eq!(Frame::read(&mut &bytes[..], 2).await.unwrap().reason(), "no");
        assert!(Frame::read(&mut &bytes[..], 1).await.is_err());
        assert_eq!([TRAFFIC_POLL, TAKE_FAILURES], [6, 17]);
    }
}
