//! Many connections to a daemon inside one ssh session, each as a stream of HTTP/2.
//!
//! The client first sends [`GREETING`]. A `system dial-stdio` that recognizes it responds itself,
//! and then connects each stream to the daemon. The `dial-stdio` of 0.1.0 or of Docker forwards it
//! as a harmless ping, and the session stays a plain connection.
//!
//! *Invariants:* opening a stream costs no round trip. A stream that is not being read does not
//! block the others. A broken session is reported as an error on each stream, never as EOF.

use super::stream::{Stream, Unreached};
use futures_util::future::BoxFuture;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use hyper::body::Bytes;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode, Uri};
use shoal_model::primitives::error::printable;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
    ReadBuf,
};

/// The request with which a client asks for multiplexing. Released clients send exactly these
/// bytes, so they must never change.
const GREETING: &[u8] = b"HEAD /_ping HTTP/1.1\r\nHost: shoal\r\nShoal-Multiplex: h2\r\n\r\n";
const AGREEMENT: &[u8] = b"HTTP/1.1 101 Switching Protocols\r\n";
/// The response header that says why the daemon could not be reached for a stream.
const CAUSE_HEADER: &str = "shoal-cause";
const CAUSE_CHARS_MAX: usize = 300;
const HEAD_BYTES_MAX: u32 = 8 << 10;
/// The flow-control window of a stream. It equals OpenSSH's session window, so a larger one would
/// gain nothing. It allows up to 20 MB/s at 100 ms.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// The flow-control window of a session. It is the HTTP/2 maximum, so that stalled streams do not
/// exhaust it.
const SESSION_WINDOW_BYTES: u32 = (1 << 31) - 1;
const CHUNK_BYTES: u32 = 64 << 10;
/// Limit on stream resets. A command may cancel any number of requests at once, and HTTP/2's
/// default limit would treat that as an attack.
const RESETS_MAX: usize = 10_000;
/// How long the last bytes of a connection that was dropped may take to arrive.
pub(super) const LINGER: Duration = Duration::from_secs(2);

/// The remote end's response to the greeting.
#[derive(Debug, PartialEq)]
pub(super) enum Answer {
    Multiplexed,
    /// The daemon itself responded, and is waiting for the next request.
    Plain,
    /// The first line of unexpected output, such as from a shell's start-up file.
    Noise(String),
}

/// Sends the greeting at the start of a session, and reads the response.
pub(super) async fn greet(session: &mut BufReader<impl Stream>) -> io::Result<Answer> {
    session.write_all(GREETING).await?;
    session.flush().await?;
    let mut bounded = session.take(HEAD_BYTES_MAX.into());
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if bounded.read_until(b'\n', &mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if !head.starts_with(b"HTTP/") {
            return Ok(Answer::Noise(printable(&String::from_utf8_lossy(&head), CAUSE_CHARS_MAX)));
        }
    }
    Ok(if head.starts_with(AGREEMENT) { Answer::Multiplexed } else { Answer::Plain })
}

/// The client's end of a session. The session ends when this value and all of its streams are
/// dropped.
pub(super) struct Multiplexer(SendRequest<Bytes>);

impl Multiplexer {
    /// Starts multiplexing on a session whose response to the greeting was [`Answer::Multiplexed`].
    pub(super) async fn start(session: Box<dyn Stream>) -> io::Result<Self> {
        let mut builder = h2::client::Builder::new();
        builder
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(SESSION_WINDOW_BYTES)
            .max_frame_size(CHUNK_BYTES)
            .max_header_list_size(HEAD_BYTES_MAX)
            .max_concurrent_reset_streams(RESETS_MAX)
            .max_local_error_reset_streams(None)
            .enable_push(false);
        let (sender, connection) = builder.handshake::<_, Bytes>(session).await.map_err(lost)?;
        // The task's result is not needed, because an error of the connection reaches every stream.
        shoal_spawn::spawn(connection);
        Ok(Self(sender))
    }

    /// Opens a new stream to the daemon. Fails if the session has ended. If the daemon can't be
    /// reached, reading from the stream fails with [`Unreached`].
    pub(super) async fn open(&mut self) -> io::Result<Box<dyn Stream>> {
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        *request.uri_mut() = Uri::from_static("http://shoal/");
        poll_fn(|cx| self.0.poll_ready(cx)).await.map_err(lost)?;
        let (response, sending) = self.0.send_request(request, false).map_err(lost)?;
        let reader = Reader { source: ResponseState::Awaited(response), unread: Bytes::new() };
        Ok(Box::new(tokio::io::join(reader, Writer::new(sending))))
    }
}

/// Reads the first bytes of a session, until it is clear whether they are the greeting. Returns
/// them if they are not.
pub(crate) async fn await_greeting(
    input: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<Vec<u8>>> {
    let mut seen = Vec::new();
    let mut buffer = [0; GREETING.len()];
    while seen != GREETING {
        let count = input.read(&mut buffer[..GREETING.len() - seen.len()]).await?;
        seen.extend_from_slice(&buffer[..count]);
        if count == 0 || !GREETING.starts_with(&seen) {
            return Ok(Some(seen));
        }
    }
    Ok(None)
}

/// Serves a session whose greeting has been read, until the client disconnects. Each stream has its
/// own connection to the daemon, so the session survives a daemon restart.
pub(crate) async fn serve(
    mut session: Box<dyn Stream>,
    connect: impl Fn() -> BoxFuture<'static, io::Result<Box<dyn Stream>>>,
) -> io::Result<()> {
    session.write_all(&[AGREEMENT, b"\r\n"].concat()).await?;
    session.flush().await?;
    let mut builder = h2::server::Builder::new();
    builder
        .initial_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(SESSION_WINDOW_BYTES)
        .max_frame_size(CHUNK_BYTES)
        .max_concurrent_reset_streams(RESETS_MAX)
        .max_pending_accept_reset_streams(RESETS_MAX)
        .max_local_error_reset_streams(None);
    let mut connection = builder.handshake::<_, Bytes>(session).await.map_err(lost)?;
    // A client disconnect is not a failure, whether it was clean or not.
    while let Some(Ok((request, respond))) = connection.accept().await {
        let reader =
            Reader { source: ResponseState::Open(request.into_body()), unread: Bytes::new() };
        shoal_spawn::spawn(carry(reader, respond, connect()));
    }
    Ok(())
}

/// Connects one stream to the daemon. An error means that the client has cancelled the stream.
async fn carry(
    mut reader: Reader,
    mut respond: SendResponse<Bytes>,
    daemon: BoxFuture<'static, io::Result<Box<dyn Stream>>>,
) -> io::Result<()> {
    let mut response = Response::new(());
    let daemon = match daemon.await {
        Ok(daemon) => daemon,
        Err(err) => {
            *response.status_mut() = StatusCode::BAD_GATEWAY;
            if let Ok(cause) = HeaderValue::try_from(printable(&err.to_string(), CAUSE_CHARS_MAX)) {
                response.headers_mut().insert(CAUSE_HEADER, cause);
            }
            respond.send_response(response, true).map_err(lost)?;
            return discard(&mut reader).await;
        }
    };
    let mut writer = Writer::new(respond.send_response(response, false).map_err(lost)?);
    let (mut from_daemon, mut to_daemon) = tokio::io::split(daemon);
    let mut feeding = pin!(async {
        // The daemon may respond without reading the whole request, so a failed write is not an
        // error.
        let mut buffered = BufReader::with_capacity(CHUNK_BYTES as usize, &mut reader);
        drop(tokio::io::copy_buf(&mut buffered, &mut to_daemon).await);
        drop(to_daemon.shutdown().await);
        discard(&mut buffered).await
    });
    let mut answering = pin!(answer(&mut from_daemon, &mut writer));
    tokio::select! {
        _ = &mut feeding => answering.await,
        answered = &mut answering => match answered {
            Ok(()) => feeding.await,
            Err(_) => tokio::time::timeout(LINGER, feeding).await?,
        },
    }
}

/// Forwards the daemon's output. Fails when the client cancels the stream, even if the daemon is
/// sending nothing.
async fn answer(daemon: &mut (impl AsyncRead + Unpin), writer: &mut Writer) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES as usize];
    loop {
        let read = tokio::select! {
            read = daemon.read(&mut buffer) => read,
            () = poll_fn(|cx| writer.poll_reset(cx)) => return Err(io::ErrorKind::BrokenPipe.into()),
        };
        match read {
            Ok(count @ 1..) => writer.write_all(&buffer[..count]).await?,
            // Treat a read error as EOF, because a socket that was closed with unread input reports
            // an error after its last byte.
            Ok(_) | Err(_) => return writer.shutdown().await,
        }
    }
}

/// Reads to EOF and discards the data. A stream that is dropped before EOF is reset, which could
/// make the client lose the response.
async fn discard(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    tokio::io::copy(reader, &mut tokio::io::sink()).await.map(drop)
}

fn lost(_: h2::Error) -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "the ssh connection was lost")
}

struct Reader {
    source: ResponseState,
    unread: Bytes,
}

enum ResponseState {
    Awaited(ResponseFuture),
    Open(RecvStream),
    /// The daemon was not reached, for this reason.
    Unreached(String),
}

impl ResponseState {
    fn of(response: Response<RecvStream>) -> Self {
        if response.status().is_success() {
            return Self::Open(response.into_body());
        }
        let cause = response.headers().get(CAUSE_HEADER).and_then(|cause| cause.to_str().ok());
        Self::Unreached(printable(
            cause.unwrap_or("no daemon responds on that host"),
            CAUSE_CHARS_MAX,
        ))
    }
}

impl AsyncRead for Reader {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { source, unread } = self.get_mut();
        while unread.is_empty() {
            match source {
                ResponseState::Awaited(response) => {
                    let response = ready!(Pin::new(response).poll(cx)).map_err(lost)?;
                    *source = ResponseState::of(response);
                }
                ResponseState::Open(stream) => {
                    let Some(chunk) = ready!(stream.poll_data(cx)) else {
                        return Poll::Ready(Ok(()));
                    };
                    *unread = chunk.map_err(lost)?;
                    // Ignore the error: the call fails only on a stream that has ended, which needs
                    // no more flow-control capacity.
                    drop(stream.flow_control().release_capacity(unread.len()));
                }
                ResponseState::Unreached(cause) => {
                    return Poll::Ready(Err(io::Error::other(Unreached(cause.clone()))));
                }
            }
        }
        let count = unread.len().min(buffer.remaining());
        buffer.put_slice(&unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

struct Writer {
    /// Always `Some`, except during `drop`.
    stream: Option<SendStream<Bytes>>,
    has_ended: bool,
}

impl Writer {
    const fn new(stream: SendStream<Bytes>) -> Self {
        Self { stream: Some(stream), has_ended: false }
    }

    fn poll_reset(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.stream.as_mut().map_or(Poll::Ready(()), |stream| stream.poll_reset(cx).map(drop))
    }

    fn end(&mut self) -> io::Result<()> {
        match (&mut self.stream, std::mem::replace(&mut self.has_ended, true)) {
            (Some(stream), false) => stream.send_data(Bytes::new(), true).map_err(lost),
            _ => Ok(()),
        }
    }
}

impl AsyncWrite for Writer {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let Self { stream: Some(stream), has_ended: false } = self.get_mut() else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        stream.reserve_capacity(bytes.len());
        while stream.capacity() == 0 {
            let space = ready!(stream.poll_capacity(cx));
            space.unwrap_or_else(|| Err(h2::Reason::STREAM_CLOSED.into())).map_err(lost)?;
        }
        let count = stream.capacity().min(bytes.len());
        stream.send_data(Bytes::copy_from_slice(&bytes[..count]), false).map_err(lost)?;
        Poll::Ready(Ok(count))
    }

    /// Does nothing, because the session's background task sends all written data without a flush.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.get_mut().end())
    }
}

/// Closes the stream like a socket: data that was already written is still delivered. An immediate
/// reset would discard it.
impl Drop for Writer {
    fn drop(&mut self) {
        if self.end().is_ok()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let stream = self.stream.take();
            shoal_spawn::spawn_on(&runtime, async move {
                tokio::time::sleep(LINGER).await;
                drop(stream);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use tokio::io::{DuplexStream, duplex};
    use tokio::sync::mpsc::{Receiver, channel};

    /// A test session. `accepted` receives the daemon's end of each stream, and dropping it
    /// simulates a daemon that is down.
    struct Session {
        client: Multiplexer,
        accepted: Receiver<DuplexStream>,
        server: shoal_spawn::JoinHandle<io::Result<()>>,
    }

    impl Session {
        async fn start() -> Self {
            let (near, mut far) = duplex(4096);
            let (accept, accepted) = channel(1_000);
            let connect = move || {
                let (ours, theirs) = duplex(4096);
                let sent = accept.try_send(theirs).map_err(|_| io::Error::other("it is down"));
                std::future::ready(sent.map(|()| Box::new(ours) as Box<dyn Stream>)).boxed()
            };
            let server = shoal_spawn::spawn(async move {
                assert_eq!(await_greeting(&mut far).await.unwrap(), None);
                serve(Box::new(far), connect).await
            });
            let mut near = BufReader::new(near);
            assert_eq!(greet(&mut near).await.unwrap(), Answer::Multiplexed);
            Self { client: Multiplexer::start(Box::new(near)).await.unwrap(), accepted, server }
        }

        async fn pair(&mut self) -> (Box<dyn Stream>, DuplexStream) {
            let stream = self.client.open().await.unwrap();
            (stream, soon(self.accepted.recv()).await.unwrap())
        }
    }

    #[tokio::test]
    async fn each_direction_ends_by_itself() {
        let mut session = Session::start().await;
        let (mut client, mut daemon) = session.pair().await;
        client.write_all(b"input").await.unwrap();
        client.shutdown().await.unwrap();
        assert_eq!(all(&mut daemon).await.unwrap(), b"input");
        daemon.write_all(b"output").await.unwrap();
        drop(daemon);
        assert_eq!(all(&mut client).await.unwrap(), b"output");
    }

    #[tokio::test]
    async fn stalled_streams_hold_up_no_other() {
        let mut session = Session::start().await;
        let mut stalled = Vec::new();
        let window = vec![7; STREAM_WINDOW_BYTES as usize];
        for _ in 0..3 {
            let (mut client, mut daemon) = session.pair().await;
            soon(client.write_all(&window)).await.unwrap();
            soon(daemon.write_all(&window)).await.unwrap();
            stalled.push((client, daemon));
        }
        let (mut client, mut daemon) = session.pair().await;
        let upload = window.repeat(3);
        let sending = async {
            client.write_all(&upload).await.unwrap();
            drop(client);
        };
        let ((), arrived) = tokio::join!(sending, all(&mut daemon));
        assert!(arrived.unwrap() == upload);
    }

    #[tokio::test]
    async fn an_answer_arrives_although_the_request_is_not_read() {
        let mut session = Session::start().await;
        let (mut client, mut daemon) = session.pair().await;
        daemon.write_all(b"no").await.unwrap();
        drop(daemon);
        soon(client.write_all(&vec![0; 2 * STREAM_WINDOW_BYTES as usize])).await.unwrap();
        assert_eq!(all(&mut client).await.unwrap(), b"no");
    }

    #[tokio::test]
    async fn silent_streams_that_are_dropped_close_their_connections() {
        let mut session = Session::start().await;
        let mut daemons = Vec::new();
        for _ in 0..100 {
            daemons.push(session.pair().await.1);
        }
        for daemon in &mut daemons {
            // Wait until the other end has closed. An empty write succeeds until then.
            soon(async {
                while daemon.write(&[]).await.is_ok() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            })
            .await;
        }
        session.pair().await;
    }

    #[tokio::test]
    async fn a_daemon_that_is_down_has_got_nothing() {
        let mut session = Session::start().await;
        session.accepted.close();
        let mut client = session.client.open().await.unwrap();
        client.write_all(b"request").await.unwrap();
        let error = all(&mut client).await.unwrap_err();
        assert_eq!(Unreached::behind(&error).unwrap().0, "it is down");
    }

    #[tokio::test]
    async fn a_broken_session_is_not_the_end_of_a_stream() {
        let mut session = Session::start().await;
        let (mut client, _daemon) = session.pair().await;
        session.server.abort();
        assert!(Unreached::behind(&all(&mut client).await.unwrap_err()).is_none());
        assert!(session.client.open().await.is_err());
    }

    #[tokio::test]
    async fn other_clients_and_servers_are_told_apart() {
        for first in [&b"HEAD /_ping HTTP/1.1\r\nHost: docker\r\n\r\n"[..], b"HEAD", b""] {
            let mut input = first;
            let seen = await_greeting(&mut input).await.unwrap().unwrap();
            assert_eq!([&seen[..], input].concat(), first);
        }
        let noise = Answer::Noise("Welcome".to_owned());
        for (said, answer) in
            [("HTTP/1.1 200 OK\r\nA: b\r\n\r\n", Answer::Plain), ("Welcome\n", noise)]
        {
            let session = tokio::io::join(said.as_bytes(), tokio::io::sink());
            assert_eq!(greet(&mut BufReader::new(session)).await.unwrap(), answer);
        }
    }

    async fn soon<T>(work: impl Future<Output = T>) -> T {
        tokio::time::timeout(Duration::from_secs(60), work).await.unwrap()
    }

    async fn all(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        soon(stream.read_to_end(&mut bytes)).await.map(|_| bytes)
    }
}
