//! Collects the open streams of a stopping daemon, and passes them to `shoal streams`.

use crate::feed::{Feed, Slot};
use crate::first_line::FirstLine;
use crate::hijack::{self, Session};
use crate::streams_process::{Job, LAST_CHUNK, OpenResponse};
use axum::body::Body;
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use shoal_engine::fd_message::{self, FdMessage};
use shoal_engine::{EngineHandle, OWN_PROGRAM};
use std::io::{self, IoSlice};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The streams that a server left open. Dropping this ends them.
pub struct OpenStreams {
    pub(crate) parking: Arc<Parking>,
    engine: EngineHandle,
    socket: PathBuf,
    _release: DropGuard,
}

#[derive(Default)]
pub(crate) struct Parking {
    pub(crate) stopping: CancellationToken,
    /// Cancelled to release the sessions of attached clients. Those sessions are served until the
    /// last request has ended, because a request may be waiting for the program that a session is
    /// attached to.
    release: CancellationToken,
    sessions: TaskTracker,
    jobs: Mutex<Vec<Job>>,
}

impl OpenStreams {
    pub(crate) fn new(engine: EngineHandle, socket: PathBuf, stopping: CancellationToken) -> Self {
        let parking = Arc::new(Parking { stopping, ..Parking::default() });
        Self { _release: parking.release.clone().drop_guard(), parking, engine, socket }
    }

    /// Starts `shoal streams` if any stream is open or any exec runs. The engine must still be
    /// running.
    pub fn hand_over(self, run_root: &Path) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.parking.release.cancel();
            self.parking.sessions.close();
            self.parking.sessions.wait().await;
            let streams = std::mem::take(&mut *self.parking.jobs.lock());
            // Execs are handed over first, because their output streams refer to them.
            let execs = self.engine.release_execs().await.into_iter().map(Box::new).map(Job::Exec);
            let jobs: Vec<Job> = execs.chain(streams).collect();
            let mut fd_messages = Vec::new();
            for mut job in jobs {
                job.suspend(&self.engine).await;
                match FdMessage::pack(&job) {
                    Ok(fd_message) => fd_messages.push(fd_message),
                    Err(err) => {
                        tracing::error!(%err, "failed to hand over an open stream; it will close \
                             when the daemon stops")
                    }
                }
            }
            if fd_messages.is_empty() {
                return;
            }
            match self.start_streams_process(&fd_messages, run_root) {
                Ok(()) => {
                    tracing::info!(
                        count = fd_messages.len(),
                        "open streams and execs were handed over and keep running"
                    )
                }
                Err(err) => {
                    tracing::error!(%err, "failed to start `shoal streams`; open streams will be \
                         closed")
                }
            }
        })
    }

    fn start_streams_process(&self, fd_messages: &[FdMessage], run_root: &Path) -> io::Result<()> {
        let log =
            std::fs::File::options().create(true).append(true).open(run_root.join("streams.log"));
        let mut command = Command::new(OWN_PROGRAM);
        command.arg0("shoal").args(["streams", "--"]).arg(&self.socket).env_clear();
        command.stdout(Stdio::null()).stderr(log.map_or_else(|_| Stdio::null(), Stdio::from));
        fd_message::send(fd_messages, command)
    }
}

/// The work that one HTTP connection would leave unfinished.
pub(crate) struct Unfinished {
    parking: Arc<Parking>,
    socket: Arc<OwnedFd>,
    /// `Some` if the latest response is a [`Feed`].
    response: Mutex<Option<OpenResponse>>,
}

impl Unfinished {
    pub(crate) fn new(parking: Arc<Parking>, socket: Arc<OwnedFd>) -> Arc<Self> {
        Arc::new(Self { parking, socket, response: Mutex::default() })
    }

    /// Starts the feed or the session that a response carries.
    pub(crate) fn adopt(
        self: &Arc<Self>,
        mut response: Response,
        version: http::Version,
    ) -> Response {
        let extensions = response.extensions_mut();
        if let Some((upgrade, session)) = extensions.remove().as_ref().and_then(Slot::take) {
            self.parking
                .sessions
                .spawn(converse(upgrade, session, Arc::clone(&self.parking)).boxed());
        }
        let feed: Option<Feed> = extensions.remove().as_ref().and_then(Slot::take);
        let chunked = version != http::Version::HTTP_10;
        *self.response.lock() =
            feed.as_ref().map(|_| OpenResponse { unsent: Vec::new(), feed: None, chunked });
        let Some(feed) = feed else {
            return response;
        };
        // Remove the `Content-Length` that the router computed for the feed's empty placeholder
        // body.
        response.headers_mut().remove(http::header::CONTENT_LENGTH);
        let body =
            futures_util::stream::unfold((feed, Arc::clone(self)), |(mut feed, this)| async move {
                let Some(bytes) = this.parking.stopping.run_until_cancelled(feed.next()).await
                else {
                    this.response.lock().as_mut()?.feed = Some(feed);
                    return None;
                };
                Some((Ok::<_, !>(bytes?), (feed, this)))
            });
        response.map(|_| Body::from_stream(body))
    }

    /// Saves an unfinished response for the handover to `shoal streams`. Called when hyper is done
    /// with the connection.
    pub(crate) fn park(&self) {
        let is_open =
            |response: &OpenResponse| response.feed.is_some() || !response.unsent.is_empty();
        let Some(mut response) = self.response.lock().take().filter(is_open) else {
            return;
        };
        if response.feed.is_some() && response.chunked {
            // hyper believes that the body has ended, so the final chunk that it wrote is removed.
            response.unsent.truncate(response.unsent.len().saturating_sub(LAST_CHUNK.len()));
        }
        match self.socket.try_clone() {
            Ok(socket) => self.parking.jobs.lock().push(Job::Response(socket.into(), response)),
            Err(err) => {
                tracing::error!(%err, "failed to hand over an open stream; it will close when the \
                     daemon stops")
            }
        }
    }

    fn divert(&self, data: &[IoSlice<'_>]) -> Option<usize> {
        let mut response = self.response.lock();
        let response = response.as_mut().filter(|_| self.parking.stopping.is_cancelled())?;
        for slice in data {
            response.unsent.extend_from_slice(slice);
        }
        Some(data.iter().map(|slice| slice.len()).sum())
    }
}

async fn converse(upgrade: OnUpgrade, mut session: Box<Session>, parking: Arc<Parking>) {
    let Ok(Ok(parts)) = upgrade.await.map(|upgraded| upgraded.downcast::<TokioIo<Socket>>()) else {
        return tracing::debug!("a client did not finish its upgrade");
    };
    let mut socket = parts.io.into_inner().stream;
    session.typed(&parts.read_buf);
    let pumped = parking.release.run_until_cancelled(session.pump(&mut socket)).await;
    // If the daemon is stopping, hand over even a finished session, because its client may need the
    // next daemon to get an exit code.
    let result = if parking.stopping.is_cancelled() {
        socket.into_std().map(|socket| parking.jobs.lock().push(Job::Session(socket, session)))
    } else {
        drop(session);
        let closed = parking.release.run_until_cancelled(hijack::close(socket)).await;
        pumped.into_iter().chain(closed).collect()
    };
    if let Err(err) = result {
        tracing::debug!(%err, "an attached client disconnected");
    }
}

/// A client's socket. Once the daemon stops, the writes of a feed are collected instead of sent.
/// That empties hyper's buffer, which is otherwise out of reach, without waiting for a slow client.
pub(crate) struct Socket {
    pub(crate) stream: UnixStream,
    pub(crate) first_line: FirstLine,
    pub(crate) unfinished: Arc<Unfinished>,
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, first_line, .. } = &mut *self;
        first_line.poll_read(stream, cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.unfinished.divert(data) {
            Some(count) => Poll::Ready(Ok(count)),
            None => Pin::new(&mut self.stream).poll_write_vectored(cx, data),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.unfinished.divert(&[]) {
            Some(_) => Poll::Ready(Ok(())),
            None => Pin::new(&mut self.stream).poll_shutdown(cx),
        }
    }
}
