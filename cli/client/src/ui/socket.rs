//! WebSockets to the dashboard. Binary messages are output, and text messages are notices.

use super::answer::{Answer, Failure};
use crate::client::Chunks;
use crate::connection::pool::Body;
use crate::error::CliError;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use hyper::body::Bytes;
use hyper::header::{
    CONNECTION, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_PROTOCOL, UPGRADE,
};
use hyper::upgrade::Upgraded;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use shoal_transport::websocket::{self, CloseReason, WebSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until, timeout};

const SOCKETS_MAX: usize = 128;
/// Output is batched for this long after each message. Each message has a cost for the page, and a
/// log would otherwise produce one per line.
const MESSAGE_PERIOD: Duration = Duration::from_millis(10);
/// Once this much output is buffered, reading pauses until it is sent.
const MESSAGE_BYTES_MAX: usize = 256 << 10;
/// The longest wait for the browser's answer to a close.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(5);

/// The backend of a WebSocket, once the daemon has accepted it.
pub(super) struct SocketBackend {
    pub(super) output: Chunks,
    /// The channel for the input that the page sends. If this is `None`, the input is dropped.
    pub(super) input: Option<mpsc::Sender<Bytes>>,
    /// Resolves to the exit code. It is awaited once the output has ended.
    pub(super) exit_code: BoxFuture<'static, Result<Option<i32>, CliError>>,
}

#[derive(Serialize)]
#[serde(tag = "Type", rename_all = "snake_case", rename_all_fields = "PascalCase")]
enum Notice {
    Open,
    End { exit_code: Option<i32> },
    Error(Failure),
}

type Opening = BoxFuture<'static, Result<SocketBackend, Failure>>;

/// Counts the open WebSockets.
pub(super) struct Sockets(Arc<Semaphore>);

impl Sockets {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(SOCKETS_MAX)))
    }

    /// Accepts the WebSocket before contacting the daemon, because a browser does not tell the page
    /// why a handshake failed.
    pub(super) fn accept(
        &self,
        request: Request<Body>,
        opening: Opening,
    ) -> Result<Answer, Failure> {
        let key = websocket::accept(request.headers()).and_then(|key| key.parse().ok());
        let key: HeaderValue = key.ok_or_else(|| Failure::invalid("expected a WebSocket"))?;
        let permit = Arc::clone(&self.0).try_acquire_owned().map_err(|_| {
            let message = format!("{SOCKETS_MAX} WebSockets are open: close some tabs");
            Failure::new(StatusCode::SERVICE_UNAVAILABLE, message)
        })?;
        let upgrade = hyper::upgrade::on(request);
        shoal_spawn::spawn(async move {
            if let Ok(io) = upgrade.await {
                Socket { io: TokioIo::new(io), frames: WebSocket::default() }.serve(opening).await;
            }
            drop(permit);
        });
        let mut answer = Answer::default();
        *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        answer.headers_mut().extend([
            (CONNECTION, HeaderValue::from_static("Upgrade")),
            (UPGRADE, HeaderValue::from_static("websocket")),
            (SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static("shoal")),
            (SEC_WEBSOCKET_ACCEPT, key),
        ]);
        Ok(answer)
    }
}

struct Socket {
    io: TokioIo<Upgraded>,
    frames: WebSocket,
}

impl Socket {
    async fn serve(mut self, opening: Opening) {
        match self.relay(opening).await {
            Ok(exit_code) => self.notify(&Notice::End { exit_code }),
            Err(failure) => self.notify(&Notice::Error(failure)),
        }
        self.frames.close(CloseReason::Normal);
        // Closing with unread input would reset the connection, and the browser could lose the last
        // notice.
        if self.flush().await.and(self.io.shutdown().await.ok()).is_some() {
            let mut sink = tokio::io::sink();
            drop(timeout(CLOSE_TIME_MAX, tokio::io::copy(&mut self.io, &mut sink)).await);
        }
    }

    /// Relays the streams, and returns the exit code. If the page has disconnected, the result is
    /// not reported to anyone.
    async fn relay(&mut self, mut opening: Opening) -> Result<Option<i32>, Failure> {
        let mut early = Vec::new();
        let SocketBackend { mut output, input, exit_code } = loop {
            tokio::select! {
                source = &mut opening => break source?,
                data = self.receive(), if early.len() < MESSAGE_BYTES_MAX => match data {
                    Some(data) => early.extend(data),
                    None => return Ok(None),
                },
            }
        };
        self.notify(&Notice::Open);
        pass_on(input.as_ref(), early)?;
        let mut gathered = Vec::new();
        let mut due = Instant::now();
        let ended = loop {
            tokio::select! {
                chunk = output.next(), if gathered.len() < MESSAGE_BYTES_MAX => match chunk {
                    Some(Ok(chunk)) => gathered.extend_from_slice(&chunk),
                    last => break last.transpose(),
                },
                () = sleep_until(due), if !gathered.is_empty() => {
                    self.frames.send(&std::mem::take(&mut gathered));
                    // Backpressure: a slow page slows down the daemon's stream, instead of filling
                    // memory here.
                    if self.flush().await.is_none() {
                        return Ok(None);
                    }
                    due = Instant::now() + MESSAGE_PERIOD;
                }
                data = self.receive() => match data {
                    Some(data) => pass_on(input.as_ref(), data)?,
                    None => return Ok(None),
                },
            }
        };
        if !gathered.is_empty() {
            self.frames.send(&gathered);
        }
        ended.map_err(CliError::io("follow the stream"))?;
        Ok(exit_code.await?)
    }

    fn notify(&mut self, notice: &Notice) {
        self.frames.send_text(&serde_json::to_string(notice).unwrap_or_default());
    }

    /// Sends the queued data. Returns `None` if the page has disconnected. It is cancel-safe.
    async fn flush(&mut self) -> Option<()> {
        self.io.write_all_buf(&mut self.frames.unsent).await.ok()
    }

    /// Like [`Self::flush`], but then also waits for the next bytes from the page.
    async fn receive(&mut self) -> Option<Vec<u8>> {
        self.flush().await?;
        let mut bytes = [0; 8 << 10];
        let count = self.io.read(&mut bytes).await.ok().filter(|count| *count > 0)?;
        let data = self.frames.receive(&bytes[..count]);
        (!self.frames.closed).then_some(data)
    }
}

/// Forwards input without blocking, because a program may not read its input until its output has
/// been consumed.
fn pass_on(input: Option<&mpsc::Sender<Bytes>>, data: Vec<u8>) -> Result<(), Failure> {
    match input.filter(|_| !data.is_empty()).map(|input| input.try_send(data.into())) {
        Some(Err(mpsc::error::TrySendError::Full(_))) => Err(Failure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "the program in the terminal is not reading its input",
        )),
        // A program that has exited accepts no input. That is not an error, because the end of its
        // output will follow.
        _ => Ok(()),
    }
}
