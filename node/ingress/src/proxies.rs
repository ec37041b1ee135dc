//! The supervisor's child processes: the proxy that accepts connections, and earlier proxies that
//! are draining their connections.

use crate::frame::{BUSY, DONE, DRAIN, Frame};
use futures_util::future::select_all;
use nix::errno::Errno;
use std::fs::File;
use std::io::{self, PipeWriter};
use std::net::TcpListener;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// A proxy that does not respond for this long is considered hung, not just busy. It is killed,
/// since it would keep routing to tasks that are gone.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of draining proxies. Beyond this number, the oldest is killed, because a
/// WebSocket can keep a replaced proxy running indefinitely.
const DRAINING_MAX: usize = 4;

/// The settings and resources with which a proxy is started.
pub(crate) struct Launch {
    /// An empty directory, which becomes the proxy's root directory.
    pub(crate) root: PathBuf,
    pub(crate) access_log: PipeWriter,
    /// The listeners stay open while no proxy runs, so connections wait instead of being refused.
    pub(crate) listeners: Vec<TcpListener>,
}

/// The proxy child processes. They are killed when this is dropped.
#[derive(Default)]
pub(crate) struct Proxies {
    current: Option<Process>,
    /// The replaced proxies that are still draining their connections, oldest first.
    draining: Vec<Process>,
}

struct Process {
    child: Child,
    control: UnixStream,
    /// The binary is kept open, because an upgrade replaces the file at its path.
    binary: Arc<File>,
}

impl Proxies {
    /// Whether the current proxy runs `binary`.
    pub(crate) fn runs(&self, binary: &File) -> bool {
        self.current.as_ref().is_some_and(|current| is_same_file(&current.binary, binary))
    }

    pub(crate) const fn has_current(&self) -> bool {
        self.current.is_some()
    }

    /// Starts a proxy. The previous proxy keeps accepting connections until the new one does, and
    /// remains in service if the new one fails to start.
    pub(crate) async fn start(
        &mut self,
        launch: &Launch,
        binary: &Arc<File>,
        state: &Frame,
    ) -> io::Result<()> {
        let mut new = Process::spawn(launch, binary)?;
        let reply = new.ask(state).await;
        if reply.kind != DONE {
            return Err(io::Error::other(reply.reason()));
        }
        tracing::info!(pid = new.child.id(), "a proxy accepts connections");
        self.drain().await;
        self.current = Some(new);
        Ok(())
    }

    pub(crate) async fn ask_current(&mut self, request: &Frame) -> Frame {
        match &mut self.current {
            Some(current) => current.ask(request).await,
            None => Frame::failed("the proxy is not running"),
        }
    }

    /// Sends the state to the draining proxies, because their open connections must also follow
    /// task changes. A proxy that does not accept the state is killed.
    pub(crate) async fn tell_draining(&mut self, state: &Frame) {
        for process in &mut self.draining {
            let reply = process.ask(state).await;
            if reply.kind != DONE {
                tracing::warn!(
                    err = reply.reason(),
                    "a draining proxy did not accept the new configuration"
                );
                process.kill();
            }
        }
    }

    /// Whether any proxy still has a request in flight to a removed task. Any reply but a clear no
    /// counts as busy. Every proxy is queried, and as a side effect hung proxies are killed.
    pub(crate) async fn is_any_busy(&mut self) -> bool {
        let mut is_busy = false;
        for process in self.draining.iter_mut().chain(&mut self.current) {
            let reply = process.ask(&Frame::empty(BUSY)).await;
            is_busy |= reply.kind != DONE || reply.body != [0];
        }
        is_busy
    }

    /// Makes the current proxy close its listeners.
    pub(crate) async fn drain(&mut self) {
        let Some(mut old) = self.current.take() else { return };
        if old.ask(&Frame::empty(DRAIN)).await.kind == DONE {
            self.draining.push(old);
        }
        if self.draining.len() > DRAINING_MAX {
            self.draining.remove(0);
        }
    }

    /// Waits until a proxy exits.
    pub(crate) async fn exited(&mut self) {
        let all = self.draining.iter_mut().chain(&mut self.current);
        let waits: Vec<_> = all.map(|process| Box::pin(process.child.wait())).collect();
        if waits.is_empty() {
            return std::future::pending().await;
        }
        let (status, index, _) = select_all(waits).await;
        let status = status.map_or_else(|err| err.to_string(), |status| status.to_string());
        if index < self.draining.len() {
            tracing::info!(status, "a draining proxy has exited");
            self.draining.remove(index);
            return;
        }
        tracing::error!(status, "the proxy has exited");
        self.current = None;
    }

    pub(crate) async fn all_exited(&mut self) {
        while !self.draining.is_empty() {
            self.exited().await;
        }
    }
}

impl Process {
    /// Starts a proxy process. Its command line and the use of its standard streams must never
    /// change, because `binary` may be of any version.
    fn spawn(launch: &Launch, binary: &Arc<File>) -> io::Result<Self> {
        let (control, theirs) = UnixStream::pair()?;
        let theirs = theirs.into_std()?;
        theirs.set_nonblocking(false)?;
        let fds: Vec<_> = launch.listeners.iter().map(TcpListener::as_raw_fd).collect();
        let mut command = Command::new(format!("/proc/self/fd/{}", binary.as_raw_fd()));
        command
            .arg0("shoal")
            .arg("proxy")
            .args(fds.iter().map(ToString::to_string))
            .stdin(OwnedFd::from(theirs))
            .stdout(launch.access_log.try_clone()?)
            .current_dir(&launch.root)
            .kill_on_drop(true);
        // SAFETY: the closure only makes system calls, on descriptors that `launch` keeps open.
        unsafe {
            command.pre_exec(move || {
                for fd in &fds {
                    Errno::result(libc::fcntl(*fd, libc::F_SETFD, 0))?;
                }
                Ok(())
            });
        }
        Ok(Self { child: command.spawn()?, control, binary: binary.clone() })
    }

    async fn ask(&mut self, request: &Frame) -> Frame {
        let err = match timeout(ANSWER_TIMEOUT, request.ask(&mut self.control)).await {
            Ok(Ok(reply)) => return reply,
            Ok(Err(err)) => err,
            Err(elapsed) => elapsed.into(),
        };
        self.kill();
        Frame::failed(format!("the proxy did not respond: {err}"))
    }

    fn kill(&mut self) {
        // The error is ignored, because this fails only if the process has already exited.
        drop(self.child.start_kill());
    }
}

pub(crate) fn is_same_file(one: &File, other: &File) -> bool {
    let id = |file: &File| file.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    id(one) == id(other)
}
