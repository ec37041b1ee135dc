//! gRPC over HTTP/2, as a server and as a client. Messages are bounded, and a sender waits for its
//! receiver.

use crate::decode::{Malformed, decode};
use crate::proto::control::BytesMessage;
use crate::proto::{Any, rpc};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use prost::Message;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The size limit of one gRPC message, the same as in BuildKit.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The most concurrent calls on one connection. It is high because `buildx bake` keeps three calls
/// open for each target.
const CALLS_MAX: u32 = 4096;
const CALL_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// The budget for unread small frames. h2 counts each as up to 256 bytes, and a client sends one
/// such frame for every file of an export.
const SMALL_FRAMES_BUDGET: usize = 256 << 20;
const PREFIX_BYTES: usize = 5;
/// The most bytes of a stream in one message.
pub const CHUNK_BYTES: usize = 32 << 10;

/// The gRPC status codes that Shoal sends or checks for.
pub mod code {
    /// The caller cancelled the call.
    pub const CANCELLED: i32 = 1;
    /// No other code fits.
    pub const UNKNOWN: i32 = 2;
    /// The request is invalid, regardless of the server's state.
    pub const INVALID_ARGUMENT: i32 = 3;
    /// The request names something that does not exist.
    pub const NOT_FOUND: i32 = 5;
    /// The request would create something that exists.
    pub const ALREADY_EXISTS: i32 = 6;
    /// A limit was reached.
    pub const RESOURCE_EXHAUSTED: i32 = 8;
    /// The server lacks the method or the option.
    pub const UNIMPLEMENTED: i32 = 12;
}

/// How a call failed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Status {
    pub code: i32,
    pub message: String,
    pub details: Vec<Any>,
}

/// The outcome of a call.
pub type Result<T, E = Status> = std::result::Result<T, E>;

impl Status {
    /// A failure without details; `code` is one of [`mod@code`].
    pub fn new(code: i32, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), details: Vec::new() }
    }

    /// Returns the status for an invalid request.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(code::INVALID_ARGUMENT, message)
    }

    /// Returns the status for a valid request that needs a feature which this server lacks.
    pub fn unsupported(message: impl ToString) -> Self {
        Self::new(code::UNIMPLEMENTED, message.to_string())
    }

    /// Uses Go's wording for a cancellation, because clients look for that text.
    pub fn cancelled() -> Self {
        Self::new(code::CANCELLED, "context canceled")
    }

    fn trailers(outcome: &Result<()>) -> HeaderMap {
        let mut fields = vec![("grpc-status", "0".to_owned())];
        if let Err(status) = outcome {
            let text: String = utf8_percent_encode(&status.message, NON_ALPHANUMERIC).collect();
            fields = vec![
                ("grpc-status", status.code.to_string()),
                ("grpc-message", text),
                (
                    "grpc-status-details-bin",
                    STANDARD_NO_PAD.encode(rpc::Status::from(status.clone()).encode_to_vec()),
                ),
            ];
        }
        let valid = |(name, value): (&'static str, String)| {
            Some((http::HeaderName::from_static(name), HeaderValue::try_from(value).ok()?))
        };
        fields.into_iter().filter_map(valid).collect()
    }

    fn of_trailers(trailers: &HeaderMap) -> Result<()> {
        match header(trailers, "grpc-status").parse().unwrap_or(code::UNKNOWN) {
            0 => Ok(()),
            code => Err(match header(trailers, "grpc-message") {
                "" => Self::new(code, "the gRPC call was interrupted"),
                text => Self::new(code, percent_decode_str(text).decode_utf8_lossy()),
            }),
        }
    }
}

/// The resulting status is always a failure, even if the message's code means success.
impl From<rpc::Status> for Status {
    fn from(rpc::Status { code, message, details }: rpc::Status) -> Self {
        Self { code: code.max(code::CANCELLED), message, details }
    }
}

impl From<Status> for rpc::Status {
    fn from(Status { code, message, details }: Status) -> Self {
        Self { code, message, details }
    }
}

impl From<Malformed> for Status {
    fn from(err: Malformed) -> Self {
        Self::invalid(err.to_string())
    }
}

impl From<h2::Error> for Status {
    fn from(err: h2::Error) -> Self {
        Self::new(code::UNKNOWN, format!("the connection between client and daemon broke: {err}"))
    }
}

impl From<io::Error> for Status {
    fn from(err: io::Error) -> Self {
        err.downcast().unwrap_or_else(|err| Self::new(code::UNKNOWN, err.to_string()))
    }
}

impl From<Status> for io::Error {
    fn from(status: Status) -> Self {
        Self::other(status)
    }
}

/// Returns a header's value, or an empty text if it is absent.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// A connection of any kind.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// The sending half of a call.
pub struct Outgoing(mpsc::Sender<Bytes>);

impl Outgoing {
    /// Sends a message, waiting if the receiver is not keeping up. Fails once the call has ended.
    pub async fn send(&self, message: impl Message) -> Result<()> {
        self.send_encoded(message.encode_to_vec().into()).await
    }

    /// Like [`Self::send`], for a message that is already encoded.
    pub async fn send_encoded(&self, message: Bytes) -> Result<()> {
        self.0.send(message).await.map_err(|_| Status::cancelled())
    }
}

/// Sends the channel's messages until it is closed. Fails as soon as the peer cancels the call.
async fn pump(stream: &mut SendStream<Bytes>, mut messages: mpsc::Receiver<Bytes>) -> Result<()> {
    loop {
        let next = tokio::select! {
            biased;
            next = messages.recv() => next,
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return Err(Status::cancelled()),
        };
        let Some(body) = next else { return Ok(()) };
        let mut rest =
            Bytes::from([&[0], &(body.len() as u32).to_be_bytes()[..], &body[..]].concat());
        while !rest.is_empty() {
            stream.reserve_capacity(rest.len());
            while stream.capacity() == 0 {
                poll_fn(|cx| stream.poll_capacity(cx)).await.ok_or_else(Status::cancelled)??;
            }
            stream.send_data(rest.split_to(stream.capacity().min(rest.len())), false)?;
        }
    }
}

/// The receiving half of a call.
pub struct Incoming {
    /// The pending response, until its head has arrived.
    response: Option<ResponseFuture>,
    body: Option<RecvStream>,
    is_response: bool,
    buffer: BytesMut,
}

impl Incoming {
    /// Receives the next message. Returns `None` once the peer has finished without an error.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>> {
        Ok(self.next_encoded().await?.map(decode).transpose()?)
    }

    async fn next_encoded(&mut self) -> Result<Option<Bytes>> {
        if let Some(response) = &mut self.response {
            let response = response.await;
            self.response = None;
            let (head, body) = response?.into_parts();
            if head.headers.contains_key("grpc-status") {
                return Status::of_trailers(&head.headers).map(|()| None);
            }
            self.body = Some(body);
        }
        let Some(body) = &mut self.body else { return Ok(None) };
        loop {
            if let Some(message) = take_message(&mut self.buffer)? {
                return Ok(Some(message));
            }
            let Some(chunk) = body.data().await.transpose()? else { break };
            body.flow_control().release_capacity(chunk.len())?;
            self.buffer.extend_from_slice(&chunk);
        }
        if self.is_response {
            Status::of_trailers(&body.trailers().await?.unwrap_or_default())?;
        }
        self.body = None;
        if self.buffer.is_empty() { Ok(None) } else { Err(Malformed.into()) }
    }

    /// Receives the next message, and fails if the call ends without one.
    pub async fn one<M: Message + Default>(&mut self) -> Result<M> {
        self.next()
            .await?
            .ok_or_else(|| Status::invalid("the gRPC call ended before its message was received"))
    }

    /// Waits for the outcome of the call.
    pub async fn end(&mut self) -> Result<()> {
        while self.next_encoded().await?.is_some() {}
        Ok(())
    }
}

fn take_message(buffer: &mut BytesMut) -> Result<Option<Bytes>> {
    let Some([compressed, length @ ..]) = buffer.first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if *compressed != 0 {
        return Err(Status::unsupported("compressed gRPC messages are not supported"));
    }
    if length > MESSAGE_BYTES_MAX {
        let text = format!("a gRPC message is larger than {MESSAGE_BYTES_MAX} bytes");
        return Err(Status::new(code::RESOURCE_EXHAUSTED, text));
    }
    if buffer.len() < PREFIX_BYTES + length {
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    // Copy the bytes, so that a small retained message does not keep the whole buffer alive.
    let bytes = Bytes::copy_from_slice(&buffer[..length]);
    buffer.advance(length);
    Ok(Some(bytes))
}

/// Joins a connection to a call whose messages are `BytesMessage`s, until the other side of the
/// call has finished.
pub async fn bridge(
    connection: Box<dyn Connection>,
    output: Outgoing,
    mut input: Incoming,
) -> Result<()> {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let outwards = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let count @ 1.. = reader.read(&mut buffer).await? {
            output.send(BytesMessage { data: buffer[..count].to_vec() }).await?;
        }
        Ok(())
    };
    let is_response = input.is_response;
    let mut inwards = std::pin::pin!(async move {
        while let Some(BytesMessage { data }) = input.next().await? {
            writer.write_all(&data).await?;
        }
        Ok(())
    });
    tokio::select! {
        ended = &mut inwards => ended,
        // A caller that has finished sending must still receive the remaining responses.
        ended = outwards => if is_response { inwards.await } else { ended },
    }
}

/// A call that a server has received.
pub struct Call {
    /// `/package.Service/Method`.
    pub path: String,
    pub headers: HeaderMap,
    pub input: Incoming,
    pub output: Outgoing,
    /// Cancelled when the caller cancels the call, or the server stops. A handler is never dropped,
    /// so that it can clean up.
    pub cancel: CancellationToken,
}

/// Answers one call.
pub type Handler = Arc<dyn Fn(Call) -> BoxFuture<'static, Result<()>> + Send + Sync>;

/// Answers calls until the connection ends or `stop` is cancelled.
pub async fn serve(connection: Box<dyn Connection>, handler: Handler, stop: CancellationToken) {
    let calls = stop.child_token();
    let serving = async {
        let mut server = h2::server::Builder::new()
            .max_concurrent_streams(CALLS_MAX)
            .initial_window_size(CALL_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .data_frame_budget(SMALL_FRAMES_BUDGET)
            .handshake(connection)
            .await?;
        while let Some((request, respond)) = server.accept().await.transpose()? {
            shoal_spawn::spawn(answer(request, respond, Arc::clone(&handler), calls.child_token()));
        }
        Ok::<_, h2::Error>(())
    };
    if let Some(Err(err)) = stop.run_until_cancelled(serving).await {
        tracing::debug!(%err, "a gRPC connection ended with an error");
    }
    calls.cancel();
}

async fn answer(
    request: http::Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    handler: Handler,
    cancel: CancellationToken,
) -> Result<()> {
    let mut response = http::Response::new(());
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    let mut stream = respond.send_response(response, false)?;
    let (head, body) = request.into_parts();
    let (output, messages) = mpsc::channel(1);
    let call = Call {
        path: head.uri.path().to_owned(),
        headers: head.headers,
        input: Incoming {
            response: None,
            body: Some(body),
            is_response: false,
            buffer: BytesMut::new(),
        },
        output: Outgoing(output),
        cancel: cancel.clone(),
    };
    let sending = async { pump(&mut stream, messages).await.inspect_err(|_| cancel.cancel()) };
    let (outcome, sent) = tokio::join!(handler(call), sending);
    sent?;
    Ok(stream.send_trailers(Status::trailers(&outcome))?)
}

/// Makes calls on one connection.
#[derive(Clone)]
pub struct Channel(SendRequest<Bytes>);

impl Channel {
    /// Opens a channel. The returned future drives the calls, and completes when the connection
    /// ends.
    pub async fn open(
        connection: Box<dyn Connection>,
    ) -> Result<(Self, impl Future<Output = Result<(), h2::Error>>)> {
        let (calls, carrying) = h2::client::Builder::new()
            .enable_push(false)
            .initial_window_size(CALL_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .data_frame_budget(SMALL_FRAMES_BUDGET)
            .handshake(connection)
            .await?;
        Ok((Self(calls), carrying))
    }

    /// Starts a call. Dropping the sending half ends the request. Dropping both halves cancels the
    /// call.
    pub async fn call(
        &self,
        path: &str,
        headers: &[(&str, String)],
    ) -> Result<(Outgoing, Incoming)> {
        let mut request = http::Request::post(format!("http://localhost{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in headers {
            // The value is passed as bytes, because paths need not be ASCII.
            request = request.header(*name, value.as_bytes());
        }
        let request = request.body(()).map_err(|err| Status::invalid(format!("{path}: {err}")))?;
        let (response, mut stream) = self.0.clone().ready().await?.send_request(request, false)?;
        let (output, messages) = mpsc::channel(1);
        // If sending fails, the caller learns of it from the response.
        shoal_spawn::spawn(async move {
            pump(&mut stream, messages).await?;
            Ok::<_, Status>(stream.send_data(Bytes::new(), true)?)
        });
        let response = Some(response);
        let buffer = BytesMut::new();
        Ok((Outgoing(output), Incoming { response, body: None, is_response: true, buffer }))
    }

    /// Makes a call with one request message and one response message.
    pub async fn ask<M: Message + Default>(&self, path: &str, request: impl Message) -> Result<M> {
        let (output, mut input) = self.call(path, &[]).await?;
        // The other side may refuse the call before it reads the request. Its status then explains
        // more than a failure to send.
        drop(output.send(request).await);
        drop(output);
        let answer = input.one().await?;
        input.end().await.map(|()| answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn echo(mut call: Call) -> Result<()> {
        let request: String = call.input.one().await?;
        match call.path.as_str() {
            "/echo" => call.output.send(request).await,
            _ => Err(Status::new(code::NOT_FOUND, request)),
        }
    }

    #[tokio::test]
    async fn messages_beyond_the_window_and_any_error_text_arrive_but_oversized_ones_do_not() {
        let (near, far) = tokio::io::duplex(CHUNK_BYTES);
        let handler: Handler = Arc::new(|call| Box::pin(echo(call)));
        shoal_spawn::spawn(serve(Box::new(far), handler, CancellationToken::new()));
        let (channel, carrying) = Channel::open(Box::new(near)).await.unwrap();
        shoal_spawn::spawn(carrying);
        let large = "x".repeat(3 * CALL_WINDOW_BYTES as usize);
        assert!(channel.ask::<String>("/echo", large.clone()).await.unwrap() == large);
        let text = "a+b=c & 100% é\nnext";
        let failed = channel.ask::<()>("/fail", text.to_owned()).await.unwrap_err();
        assert_eq!((failed.code, failed.message.as_str()), (code::NOT_FOUND, text));
        let refused = channel.ask::<()>("/echo", "x".repeat(MESSAGE_BYTES_MAX)).await;
        assert_eq!(refused.unwrap_err().code, code::RESOURCE_EXHAUSTED);
    }
}
