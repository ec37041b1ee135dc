//! Attached clients: the connection stops being HTTP and carries a container's standard streams.

use crate::error::{ApiError, ApiResult};
use crate::feed::{Feed, Slot};
use crate::state::Api;
use crate::stream::{frame, output_type};
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http::header::{CONNECTION, CONTENT_TYPE, UPGRADE};
use http::{HeaderValue, StatusCode};
use hyper::upgrade::OnUpgrade;
use nix::sys::socket::{Shutdown, shutdown};
use serde::{Deserialize, Serialize};
use shoal_engine::{AttachStreams, Input};
use shoal_transport::websocket::{self, CloseReason, WebSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Bytes read from a client at a time.
const INPUT_CHUNK_BYTES: usize = 32 * 1024;
/// Reading from a WebSocket pauses while this many bytes are queued for its client, because every
/// ping read would queue another response.
const UNSENT_BYTES_MAX: usize = 1 << 20;
/// Docker's default keys to detach: ctrl-p, ctrl-q.
const DETACH_KEYS_DEFAULT: &[u8] = &[16, 17];

/// The usual time within which a waiting client has read the response headers.
const HEADERS_UNREAD_USUAL: Duration = Duration::from_micros(300);
/// How long output waits for the client to read the response headers.
const HEADERS_UNREAD_MAX: Duration = Duration::from_secs(5);
/// How long a client may go on sending after the output has ended.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// The client's side of the connection, taken from the request.
pub(crate) struct Client {
    upgrade: Option<OnUpgrade>,
    body: Body,
    /// The value of `Sec-WebSocket-Accept`, computed from the client's WebSocket key.
    accept: Option<HeaderValue>,
}

impl Client {
    /// Records whether the client requested a protocol upgrade.
    pub(crate) fn of(mut request: Request) -> Self {
        let asked = request.headers().contains_key(UPGRADE);
        let upgrade = asked.then(|| hyper::upgrade::on(&mut request));
        Self { upgrade, body: request.into_body(), accept: None }
    }

    /// A client that speaks in the frames of a WebSocket.
    pub(crate) fn of_websocket(request: Request) -> ApiResult<Self> {
        let accept = websocket::accept(request.headers()).ok_or_else(|| {
            ApiError::bad_request("not websocket protocol: expected a handshake of version 13")
        })?;
        let accept = accept.parse().ok();
        Ok(Self { accept, ..Self::of(request) })
    }

    /// As [`Self::of`] for a request whose body has been read.
    pub(crate) fn with_upgrade(upgrade: Option<OnUpgrade>) -> Self {
        Self { upgrade, body: Body::empty(), accept: None }
    }

    /// Connects the client to the container's streams, and returns the response. Without an
    /// upgrade, the response body carries the output, and the request body carries the input.
    pub(crate) fn join(
        self,
        api: &Api,
        streams: AttachStreams,
        keys: DetachKeys,
        on_detach: BoxFuture<'static, ()>,
    ) -> Response {
        let media_type = output_type(streams.tty);
        let Some(upgrade) = self.upgrade else {
            return plain(api, self.body, streams);
        };
        let websocket = self.accept.is_some().then(WebSocket::default);
        let on_detach = Some(on_detach);
        let session =
            Box::new(Session { streams, keys, unsent: Bytes::new(), websocket, on_detach });
        let mut response = StatusCode::SWITCHING_PROTOCOLS.into_response();
        // The connection handler takes the session from the response, and runs it.
        response.extensions_mut().insert(Slot::new((upgrade, session)));
        let headers = response.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        if let Some(accept) = self.accept {
            headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
            headers.insert(http::header::SEC_WEBSOCKET_ACCEPT, accept);
        } else {
            headers.insert(UPGRADE, HeaderValue::from_static("tcp"));
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        }
        response
    }
}

fn plain(api: &Api, input: Body, streams: AttachStreams) -> Response {
    let AttachStreams { stdin, output, tty } = streams;
    let Some(mut stdin) = stdin else {
        return Feed::Output { output: Box::new(output), tty }.respond(output_type(tty));
    };
    let copy = async move {
        let mut input = input.into_data_stream();
        while let Some(Ok(bytes)) = input.next().await {
            stdin.push(&bytes);
            stdin.flush().await?;
        }
        stdin.end();
        stdin.flush().await
    };
    // A request body can't be handed over to `shoal streams`, so the input ends when the daemon
    // stops. The output is then ended too, because otherwise the client would not notice that its
    // input is lost.
    shoal_spawn::spawn(api.stopping.clone().run_until_cancelled_owned(copy));
    let frames = output.into_stream().filter_map(move |chunk| {
        std::future::ready(chunk.ok().map(|chunk| frame(tty, chunk.stream, &[&chunk.bytes])))
    });
    crate::stream::streaming(api, output_type(tty), frames)
}

/// All state of an attached client except its socket.
#[derive(Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) streams: AttachStreams,
    keys: DetachKeys,
    /// The part of the current frame that has not been sent yet.
    unsent: Bytes,
    websocket: Option<WebSocket>,
    /// Tells the engine that the client has detached. It is `None` in `shoal streams`, which has no
    /// engine.
    #[serde(skip)]
    on_detach: Option<BoxFuture<'static, ()>>,
}

impl Session {
    /// Queues input that arrived together with the request for the container's standard input.
    pub(crate) fn typed(&mut self, bytes: &[u8]) {
        let data = self.websocket.as_mut().map(|websocket| websocket.receive(bytes));
        if let Some(stdin) = &mut self.streams.stdin {
            stdin.push(&self.keys.filter(data.as_deref().unwrap_or(bytes)));
        }
    }

    /// Moves bytes until the container's output ends, the client leaves, or it types the detach
    /// keys. Safe to cancel.
    pub(crate) async fn pump(&mut self, socket: &mut UnixStream) -> std::io::Result<()> {
        match self.websocket {
            Some(_) => self.pump_frames(socket).await?,
            None => self.pump_bytes(socket).await?,
        }
        if let Some(on_detach) = self.on_detach.take_if(|_| self.keys.are_typed()) {
            on_detach.await;
        }
        Ok(())
    }

    async fn pump_frames(&mut self, socket: &mut UnixStream) -> std::io::Result<()> {
        let (mut reader, mut writer) = socket.split();
        let mut buffer = vec![0; INPUT_CHUNK_BYTES];
        while let Some(websocket) = &mut self.websocket {
            let AttachStreams { stdin, output, .. } = &mut self.streams;
            let is_over = websocket.closed || self.keys.are_typed();
            if is_over && stdin.is_none() {
                websocket.close(CloseReason::Normal);
                return writer.write_all_buf(&mut websocket.unsent).await;
            }
            let input = async {
                if let Some(input) = stdin {
                    if is_over && !self.keys.are_typed() {
                        input.end();
                    }
                    if input.flush().await.is_err() || is_over {
                        *stdin = None;
                    }
                }
                if is_over { 0 } else { reader.read(&mut buffer).await.unwrap_or(0) }
            };
            let queued = websocket.unsent.len();
            tokio::select! {
                sent = writer.write_all_buf(&mut websocket.unsent), if queued > 0 => sent?,
                len = input, if queued < UNSENT_BYTES_MAX => match len {
                    0 => websocket.close(CloseReason::Normal),
                    len => self.typed(&buffer[..len]),
                },
                // Keep reading the output to its end. Otherwise a program could block on writing
                // output while its input is waiting for the program, which would deadlock.
                chunk = output.next(), if queued == 0 => match chunk {
                    Some(chunk) => websocket.send(&chunk.map_err(std::io::Error::other)?.bytes),
                    None => {
                        *stdin = None;
                        websocket.close(CloseReason::Normal);
                    }
                },
            }
        }
        Ok(())
    }

    async fn pump_bytes(&mut self, socket: &mut UnixStream) -> std::io::Result<()> {
        let (mut reader, mut writer) = socket.split();
        let Self { streams: AttachStreams { stdin, output, tty }, keys, unsent, .. } = self;
        let is_exec = output.is_of_exec();
        let detached = async {
            if let Some(stdin) = stdin {
                let socket = reader.as_ref().as_fd().try_clone_to_owned()?;
                tokio::select! {
                    () = feed(&mut reader, stdin, keys) => {}
                    // Writing the input blocks if the program does not read it, so also watch for a
                    // hang-up. Otherwise the session would outlive its client.
                    lingered = linger_after_hangup(socket), if !is_exec => return lingered,
                }
            }
            *stdin = None;
            if !keys.are_typed() {
                // A client may read nothing until it has sent everything, so the input that the
                // program no longer takes is read and discarded.
                discard(&mut reader).await;
                if is_exec {
                    // Keep the session open, because ending it would close the terminal or pipes of
                    // the exec's program.
                    return std::future::pending().await;
                }
                // This waits for the client's hang-up. If the container prints nothing, no failed
                // write would end the session.
                crate::hangup::gone(reader.as_ref().as_fd().try_clone_to_owned()?.into())?.await?;
            }
            Ok(())
        };
        let output = async {
            headers_read(writer.as_ref()).await;
            loop {
                writer.write_all_buf(unsent).await?;
                let Some(chunk) = output.next().await else { return Ok(()) };
                let chunk = chunk.map_err(std::io::Error::other)?;
                *unsent = frame(*tty, chunk.stream, &[&chunk.bytes]);
            }
        };
        tokio::select! {
            result = output => result,
            result = detached => result,
        }
    }
}

/// Returns a short time after the client has hung up, so that the program can still read the
/// client's remaining input.
async fn linger_after_hangup(socket: std::os::fd::OwnedFd) -> std::io::Result<()> {
    crate::hangup::gone(socket.into())?.await?;
    tokio::time::sleep(LINGER_MAX).await;
    Ok(())
}

/// Waits until the client has read the response headers. Docker's Python SDK reads them through a
/// buffer and then switches to the bare socket, so it loses any output that arrives in the same
/// read.
async fn headers_read(socket: &UnixStream) {
    let start = tokio::time::Instant::now();
    while has_unread_output(socket) && start.elapsed() < HEADERS_UNREAD_MAX {
        // No event signals that the send queue is empty, so poll it. Yield rather than sleep at
        // first, because the timer rounds up to the next millisecond.
        if start.elapsed() < HEADERS_UNREAD_USUAL {
            std::thread::yield_now();
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(start.elapsed() / 8).await;
        }
    }
}

fn has_unread_output(socket: &UnixStream) -> bool {
    let mut queued: libc::c_int = 0;
    // SAFETY: the request, SIOCOUTQ for a socket, writes one int.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
    result == 0 && queued > 0
}

/// Closes without leaving input unread, which the client would see as "connection reset by peer".
pub(crate) async fn close(mut socket: UnixStream) -> std::io::Result<()> {
    socket.shutdown().await?;
    if tokio::time::timeout(LINGER_MAX, discard(&mut socket)).await.is_err() {
        shutdown(socket.as_raw_fd(), Shutdown::Read)?;
        discard(&mut socket).await;
    }
    Ok(())
}

async fn discard(input: &mut (impl AsyncRead + Unpin)) {
    if let Err(err) = tokio::io::copy(input, &mut tokio::io::sink()).await {
        tracing::debug!(%err, "the input of an attached client ended with an error");
    }
}

async fn feed(mut reader: impl AsyncRead + Unpin, stdin: &mut Input, keys: &mut DetachKeys) {
    let mut buffer = vec![0; INPUT_CHUNK_BYTES];
    while stdin.flush().await.is_ok() && !stdin.has_ended() && !keys.are_typed() {
        match reader.read(&mut buffer).await {
            Ok(0) | Err(_) => stdin.end(),
            Ok(len) => stdin.push(&keys.filter(&buffer[..len])),
        }
    }
}

/// The key sequence that detaches a client from a terminal, and how much of that sequence has been
/// typed so far.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DetachKeys {
    keys: Vec<u8>,
    typed: usize,
}

impl DetachKeys {
    fn none() -> Self {
        Self { keys: Vec::new(), typed: 0 }
    }

    /// Disables the detach keys unless `tty` is true.
    pub(crate) fn if_terminal(self, tty: bool) -> Self {
        if tty { self } else { Self::none() }
    }

    /// Encodes the client's detach keys in base64, as Go encodes byte slices in JSON.
    pub(crate) fn base64(text: &str) -> String {
        let keys: Vec<u8> = text.split(',').filter_map(parse_key).collect();
        base64::engine::general_purpose::STANDARD.encode(keys)
    }

    /// Parses a list of detach keys such as `ctrl-p,ctrl-q`, which is also the default for `None`.
    pub(crate) fn parse(text: Option<&str>) -> ApiResult<Self> {
        let keys = match text {
            None => DETACH_KEYS_DEFAULT.to_vec(),
            Some(text) => text
                .split(',')
                .map(|key| {
                    parse_key(key).ok_or_else(|| {
                        ApiError::bad_request(format!("Invalid detach keys ({text}) provided"))
                    })
                })
                .collect::<ApiResult<_>>()?,
        };
        Ok(Self { keys, typed: 0 })
    }

    fn are_typed(&self) -> bool {
        self.typed > 0 && self.typed == self.keys.len()
    }

    /// Holds back a partial match of the keys until it is clear that the rest does not follow.
    fn filter(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(bytes.len() + self.typed);
        for &byte in bytes {
            if self.keys.get(self.typed) == Some(&byte) {
                self.typed += 1;
                if self.typed == self.keys.len() {
                    return out;
                }
                continue;
            }
            out.extend_from_slice(&self.keys[..self.typed]);
            self.typed = usize::from(self.keys.first() == Some(&byte));
            if self.typed == 0 {
                out.push(byte);
            } else if self.keys.len() == 1 {
                return out;
            }
        }
        out
    }
}

fn parse_key(key: &str) -> Option<u8> {
    match key.strip_prefix("ctrl-") {
        Some(name) => match name.as_bytes() {
            [letter @ b'a'..=b'z'] => Some(letter - b'a' + 1),
            [b'@'] => Some(0),
            [b'['] => Some(27),
            [b'\\'] => Some(28),
            [b']'] => Some(29),
            [b'^'] => Some(30),
            [b'_'] => Some(31),
            _ => None,
        },
        None => match key.as_bytes() {
            [byte] if byte.is_ascii() => Some(*byte),
            b"DEL" => Some(127),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(keys: &mut DetachKeys, bytes: &[u8]) -> (Vec<u8>, bool) {
        (keys.filter(bytes), keys.are_typed())
    }

    #[test]
    fn detach_keys_are_seen_across_reads_and_else_passed_on() {
        let mut keys = DetachKeys::parse(None).unwrap();
        assert_eq!(typed(&mut keys, b"ab\x10"), (b"ab".to_vec(), false));
        assert_eq!(typed(&mut keys, b"c"), (b"\x10c".to_vec(), false));
        assert_eq!(typed(&mut keys, b"\x10\x10"), (b"\x10".to_vec(), false));
        assert_eq!(typed(&mut keys, b"\x11z"), (Vec::new(), true));
    }

    #[test]
    fn detach_keys_are_parsed_as_docker_parses_them() {
        let keys = DetachKeys::parse(Some("ctrl-a,b,ctrl-]")).unwrap();
        assert_eq!(keys.keys, [1, b'b', 29]);
        for text in ["ctrl-", "ctrl-A", "ab", "ctrl-a,"] {
            assert!(DetachKeys::parse(Some(text)).is_err(), "{text}");
        }
    }

    #[test]
    fn without_keys_everything_passes() {
        let mut keys = DetachKeys::none();
        assert_eq!(typed(&mut keys, b"\x10\x11"), (b"\x10\x11".to_vec(), false));
    }
}
