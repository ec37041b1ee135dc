//! `shoal streams`: takes over the streams and execs of a daemon that has stopped, and exits when
//! the last of them ends.
//!
//! This process runs the same binary as the stopped daemon, so the format of a [`Job`] needs no
//! version. It accepts no new clients.

use crate::feed::{Feed, Wait, wait_line};
use crate::hangup;
use crate::hijack::{self, Session};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Method, Request, StatusCode};
use serde::{Deserialize, Serialize};
use shoal_engine::{EngineHandle, KeptExec, KeptExecs, WaitCondition, fd_message};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream as StdSocket;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;

/// Ends a chunked body.
pub(crate) const LAST_CHUNK: &[u8] = b"0\r\n\r\n";
/// The maximum time for which the end of an exec or a wait is withheld from a client while no
/// daemon runs. The client's next request, such as the one for the exit code, would fail without a
/// daemon.
const DAEMON_WAIT_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The longest answer that is read from the next daemon. The answers to a ping and to a wait are
/// single lines.
const ANSWER_BYTES_MAX: usize = 64 << 10;
const EXIT_UNKNOWN: i32 = 255;

#[derive(Serialize, Deserialize)]
pub(crate) enum Job {
    Exec(Box<KeptExec>),
    Session(#[serde(with = "fd_message")] StdSocket, Box<Session>),
    Response(#[serde(with = "fd_message")] StdSocket, OpenResponse),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct OpenResponse {
    /// The response bytes that have not been sent yet, already encoded for HTTP.
    pub(crate) unsent: Vec<u8>,
    /// The source of the rest of the body. `None` if `unsent` completes the response.
    pub(crate) feed: Option<Feed>,
    pub(crate) chunked: bool,
}

/// Runs `shoal streams`. `daemon` is the API socket on which the next daemon is expected.
///
/// # Errors
/// When the streams can't be taken over.
pub fn streams_main(daemon: &Path) -> io::Result<()> {
    // SAFETY: this hidden command is only started by `fd_message::send`.
    let fd_messages = unsafe { fd_message::receive() }?;
    nix::sys::prctl::set_name(c"shoal")?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let mut execs = KeptExecs::default();
        let mut jobs = tokio::task::JoinSet::new();
        for fd_message in fd_messages {
            match fd_message.unpack::<Job>() {
                Ok(job) => drop(jobs.spawn(job.resume(&mut execs, daemon.to_owned()).boxed())),
                Err(err) => eprintln!("failed to take over a stream: {err}"),
            }
        }
        while let Some(ended) = jobs.join_next().await {
            if let Ok(Err(err)) = ended {
                eprintln!("a stream ended with an error: {err}");
            }
        }
    });
    Ok(())
}

impl Job {
    pub(crate) async fn suspend(&mut self, engine: &EngineHandle) {
        match self {
            Self::Session(_, session) => {
                if let Some(stdin) = &mut session.streams.stdin {
                    stdin.suspend();
                }
                session.streams.output.suspend().await;
            }
            Self::Response(_, OpenResponse { feed: Some(feed), .. }) => feed.suspend(engine).await,
            Self::Response(..) | Self::Exec(_) => {}
        }
    }

    fn resume(self, execs: &mut KeptExecs, daemon: PathBuf) -> BoxFuture<'static, io::Result<()>> {
        match self {
            Self::Exec(exec) => execs.keep(*exec),
            Self::Session(socket, mut session) => {
                execs.resume(&mut session.streams.output);
                converse(socket, session, daemon).boxed()
            }
            Self::Response(socket, mut response) => {
                match &mut response.feed {
                    Some(Feed::Output { output, .. }) => execs.resume(output),
                    Some(Feed::Log { log, .. }) => log.resume(),
                    Some(Feed::Wait(_) | Feed::Last(_)) | None => {}
                }
                Box::pin(async move {
                    let gone = hangup::gone(Arc::new(socket.as_fd().try_clone_to_owned()?))?;
                    tokio::select! {
                        result = respond(socket, response, &daemon) => result,
                        result = gone => result,
                    }
                })
            }
        }
    }
}

async fn converse(socket: StdSocket, mut session: Box<Session>, daemon: PathBuf) -> io::Result<()> {
    let mut socket = UnixStream::from_std(socket)?;
    let needs_daemon = session.streams.output.is_of_exec();
    session.pump(&mut socket).await?;
    drop(session);
    if needs_daemon {
        ask(&daemon, Method::GET, "/_ping").await;
    }
    hijack::close(socket).await
}

async fn respond(socket: StdSocket, response: OpenResponse, daemon: &Path) -> io::Result<()> {
    let OpenResponse { unsent, feed, chunked } = response;
    let mut socket = UnixStream::from_std(socket)?;
    socket.write_all(&unsent).await?;
    let mut feed = match feed {
        None => return Ok(()),
        Some(Feed::Wait(wait)) => Feed::Last(Some(finish_wait(*wait, daemon).await)),
        Some(feed) => feed,
    };
    while let Some(mut bytes) = feed.next().await {
        if chunked && !bytes.is_empty() {
            bytes = [format!("{:x}\r\n", bytes.len()).as_bytes(), &bytes, b"\r\n"].concat().into();
        }
        socket.write_all(&bytes).await?;
    }
    if matches!(feed, Feed::Output { output, .. } if output.is_of_exec()) {
        ask(daemon, Method::GET, "/_ping").await;
    }
    socket.write_all(if chunked { LAST_CHUNK } else { b"" }).await
}

/// Completes a wait. Only a daemon can report the container's removal. But the exit code is taken
/// from the shim, because the next daemon may remove the container before the daemon can be asked
/// for it.
async fn finish_wait(wait: Wait, daemon: &Path) -> Bytes {
    let code = match wait.end {
        Some(end) => Some(end.wait().await.map_or(EXIT_UNKNOWN, |exit| exit.code)),
        None => None,
    };
    let condition = match (wait.condition, code) {
        (WaitCondition::NextExit | WaitCondition::NotRunning, Some(code)) => {
            ask(daemon, Method::GET, "/_ping").await;
            return wait_line(code, "");
        }
        (WaitCondition::NextExit, None) => "next-exit",
        (WaitCondition::NotRunning, None) => "not-running",
        (WaitCondition::Removed, _) => "removed",
    };
    let path = format!("/containers/{}/wait?condition={condition}", wait.container);
    match (ask(daemon, Method::POST, &path).await, code) {
        (Some(answer), _) => answer,
        (None, Some(code)) => wait_line(code, ""),
        (None, None) => wait_line(
            EXIT_UNKNOWN,
            "the daemon has stopped, and no restarted daemon has a record of the container",
        ),
    }
}

/// Sends a request to the next daemon, and returns the response body. Returns `None` if the daemon
/// refuses the request, or if no daemon starts in time.
async fn ask(daemon: &Path, method: Method, path: &str) -> Option<Bytes> {
    let mut last_seen = Instant::now();
    while last_seen.elapsed() < DAEMON_WAIT_MAX {
        let request = Request::builder().method(&method).uri(path).body(Bytes::new()).ok()?;
        if let Ok(socket) = UnixStream::connect(daemon).await
            && let Ok(answer) = shoal_http::exchange(socket, request, ANSWER_BYTES_MAX).await
        {
            if answer.status() != StatusCode::OK {
                return None;
            }
            if !answer.body().is_empty() {
                return Some(answer.into_body().into());
            }
            // An empty body means that the new daemon has stopped too, so the wait for the next one
            // starts over.
            last_seen = Instant::now();
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    None
}
