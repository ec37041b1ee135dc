//! `shoal proxy-keeper`: keeps a proxy running, with or without a daemon.
//!
//! The proxy supervisor keeps running across upgrades, so it parses nothing whose format may
//! change, and treats a state as opaque bytes. It starts proxies from the binary of the daemon that
//! sent the last state.

use crate::frame::{BUSY, DONE, DRAIN, Frame, LOG, PORT_TAKEN, ROOT, SOCKET, STATE, STOP_TIMEOUT};
use crate::orphans::{self, Orphan};
use crate::proxies::Launch;
use crate::upkeep::{Setup, Upkeep};
use crate::{log_file, ports};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use shoal_model::route::proxy::PROXY_PORTS;
use std::fs::{self, File, Permissions};
use std::io;
use std::net::TcpListener;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{UnixListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, interval, sleep_until, timeout};

/// How often the supervisor checks whether its socket is still there.
const WATCH_PERIOD: Duration = Duration::from_secs(1);
/// How often the supervisor pings its proxies, to detect a hung proxy even while no daemon sends
/// requests.
const PING_PERIOD: Duration = Duration::from_secs(5);
/// The supervisor's `oom_score_adj`. The kernel should spare it, because it is small, and nothing
/// restarts a proxy without it.
const OOM_SCORE: &str = "-999";
/// The least time between two starts after a crash.
const RESTART_PERIOD: Duration = Duration::from_millis(500);
/// Timeout for a daemon that stalls in the middle of a frame. The daemon reconnects after such a
/// timeout.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
const LOG_BYTES_MAX: u64 = 1 << 20;
const ACCESS_LOG_BYTES_MAX: u64 = 50 << 20;

/// The arguments of the supervisor's process. Its standard input is the listening control socket.
#[derive(Debug, Clone)]
pub struct SupervisorArgs {
    pub run_root: PathBuf,
    pub access_log: PathBuf,
}

/// Runs the supervisor until it is told to stop, is terminated, or its socket is gone.
///
/// # Errors
/// When it can't begin.
pub fn supervisor_main(args: SupervisorArgs) -> io::Result<()> {
    // The supervisor starts a new session, so that no signal to the daemon's terminal or process
    // group ends it.
    nix::unistd::setsid()?;
    nix::sys::prctl::set_name(c"shoal")?;
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    // Disable core dumps, which would contain the sites' private keys.
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    if let Err(err) = fs::write("/proc/self/oom_score_adj", OOM_SCORE) {
        tracing::debug!(%err, "failed to lower the OOM score");
    }
    let root = args.run_root.join(ROOT);
    fs::create_dir_all(&root)?;
    fs::set_permissions(&root, Permissions::from_mode(0o700))?;
    let access_log = log_file::pipe_to(args.access_log, ACCESS_LOG_BYTES_MAX)?;
    let control = std::os::unix::net::UnixListener::from(io::stdin().as_fd().try_clone_to_owned()?);
    control.set_nonblocking(true)?;
    nix::unistd::dup2_stdin(File::open("/dev/null")?)?;
    let socket = args.run_root.join(SOCKET);
    let supervisor = Supervisor {
        inode: socket.metadata()?.ino(),
        socket,
        orphans: orphans::find(&root),
        upkeep: Upkeep::new(Launch { root, access_log, listeners: Vec::new() }),
        restart_at: Instant::now(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    nix::unistd::dup2_stderr(log_file::pipe_to(args.run_root.join(LOG), LOG_BYTES_MAX)?)?;
    runtime.block_on(async { supervisor.run(UnixListener::from_std(control)?).await })
}

struct Supervisor {
    socket: PathBuf,
    inode: u64,
    /// The proxies of earlier supervisors, which keep serving until the first state arrives.
    orphans: Vec<Orphan>,
    upkeep: Upkeep,
    restart_at: Instant,
}

/// The connection of a daemon.
struct Daemon {
    stream: UnixStream,
    binary: Arc<File>,
}

impl Daemon {
    fn new(stream: UnixStream) -> io::Result<Self> {
        let pid = stream.peer_cred()?.pid().ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { stream, binary: Arc::new(File::open(format!("/proc/{pid}/exe"))?) })
    }
}

impl Supervisor {
    async fn run(mut self, control: UnixListener) -> io::Result<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut watch = interval(WATCH_PERIOD);
        let mut daemon: Option<Daemon> = None;
        let mut ping = interval(PING_PERIOD);
        loop {
            let is_down = self.upkeep.is_down();
            tokio::select! {
                Ok((stream, _)) = control.accept() => daemon = Daemon::new(stream).ok(),
                () = has_request(daemon.as_ref()) => {
                    let Some(mut asking) = daemon.take() else { continue };
                    match self.answer(&mut asking).await {
                        Ok(DRAIN) => break,
                        Ok(_) => daemon = Some(asking),
                        Err(err) => tracing::debug!(%err, "the daemon is gone"),
                    }
                }
                () = self.upkeep.proxies.exited() => {}
                () = sleep_until(self.restart_at), if is_down => {
                    self.restart_at = Instant::now() + RESTART_PERIOD;
                    self.upkeep.restart().await;
                }
                _ = ping.tick() => { self.upkeep.proxies.is_any_busy().await; }
                _ = terminate.recv() => break,
                _ = watch.tick() => if !self.has_socket() { break },
            }
        }
        self.close().await;
        drop((control, daemon));
        if timeout(STOP_TIMEOUT, self.upkeep.proxies.all_exited()).await.is_err() {
            tracing::info!("closing the connections that are still open");
        }
        Ok(())
    }

    fn has_socket(&self) -> bool {
        self.socket.metadata().is_ok_and(|found| found.ino() == self.inode)
    }

    /// Answers one request, and returns its kind.
    async fn answer(&mut self, daemon: &mut Daemon) -> io::Result<u8> {
        let request = timeout(FRAME_TIMEOUT, Frame::read(&mut daemon.stream, usize::MAX)).await??;
        let kind = request.kind;
        let reply = match kind {
            STATE => self.apply(request, &daemon.binary).await,
            BUSY => {
                Frame { kind: DONE, body: vec![self.upkeep.proxies.is_any_busy().await.into()] }
            }
            DRAIN => {
                self.close().await;
                Frame::empty(DONE)
            }
            // Other requests are forwarded to the proxy, because a newer daemon and its proxy may
            // support request kinds that this supervisor does not know.
            _ => self.upkeep.proxies.ask_current(&request).await,
        };
        let written = timeout(FRAME_TIMEOUT, reply.write(&mut daemon.stream)).await;
        if kind != DRAIN {
            written??;
        }
        Ok(kind)
    }

    async fn apply(&mut self, state: Frame, binary: &Arc<File>) -> Frame {
        if self.upkeep.launch.listeners.is_empty() {
            match self.listen() {
                Ok(listeners) => self.upkeep.launch.listeners = listeners,
                Err((port, err)) if err.kind() == io::ErrorKind::AddrInUse => {
                    return Frame { kind: PORT_TAKEN, body: port.to_le_bytes().into() };
                }
                Err((port, err)) => {
                    return Frame::failed(format!("failed to listen on port {port}: {err}"));
                }
            }
        }
        let reply = self.upkeep.apply(Setup { binary: binary.clone(), state: state.into() }).await;
        // Orphaned proxies are told to exit even if no new proxy has started. From now on the
        // daemon acknowledges new states, and an orphan would not receive them.
        self.dismiss_orphans();
        reply
    }

    /// Binds both ports or neither. If a dead supervisor's proxy still has the listeners, they are
    /// taken over, so that no connection is refused.
    fn listen(&mut self) -> Result<Vec<TcpListener>, (u16, io::Error)> {
        if let Some(listeners) = self.orphans.iter().find_map(Orphan::listeners) {
            return Ok(listeners);
        }
        self.dismiss_orphans();
        PROXY_PORTS.into_iter().map(|port| ports::listen(port).map_err(|err| (port, err))).collect()
    }

    fn dismiss_orphans(&mut self) {
        self.orphans.drain(..).for_each(Orphan::dismiss);
    }

    /// Frees the ports and the socket's path for another supervisor.
    async fn close(&mut self) {
        self.dismiss_orphans();
        self.upkeep.launch.listeners.clear();
        self.upkeep.proxies.drain().await;
        if self.has_socket()
            && let Err(err) = fs::remove_file(&self.socket)
        {
            tracing::warn!(%err, "failed to remove the proxy's socket");
        }
    }
}

/// Waits until the daemon's connection is readable. Consumes no bytes, and so is safe to cancel.
async fn has_request(daemon: Option<&Daemon>) {
    use nix::sys::socket::{MsgFlags, recv};
    use std::os::fd::AsRawFd as _;
    let Some(Daemon { stream, .. }) = daemon else { return std::future::pending().await };
    let peek = || Ok(recv(stream.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK)?);
    // An error is ignored here, because the following read fails with the same error.
    drop(stream.async_io(tokio::io::Interest::READABLE, peek).await);
}
