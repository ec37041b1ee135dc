//! The netd process. It has one lock, one socket, a control thread and a packet thread.

use super::server::Server;
use super::{LOCK, READY_LINE, SOCKET};
use nix::fcntl::{Flock, FlockArg};
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};

/// How often netd checks that its run root still exists.
const WATCH_PERIOD: Duration = Duration::from_secs(1);

/// The arguments of the netd process.
#[derive(Debug, Clone)]
pub struct NetdArgs {
    /// The directory that holds netd's socket.
    pub run_root: PathBuf,
}

/// Why netd failed to start.
#[derive(Debug, thiserror::Error)]
pub enum NetdMainError {
    /// Another netd is already running.
    #[error("netd is already running in `{}`", run_root.display())]
    Running { run_root: PathBuf },
    /// A file or a socket could not be opened.
    #[error("failed to {action} `{}`", path.display())]
    File {
        /// The operation that failed: `open`, `lock` or `listen at`.
        action: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The async runtime could not be started.
    #[error("failed to start the event loop")]
    Runtime(#[source] io::Error),
}

/// Runs netd until it receives a stop request or its run root is gone. Its kernel objects disappear
/// with it.
///
/// # Errors
/// When it can't begin.
pub fn main(args: &NetdArgs) -> Result<(), NetdMainError> {
    // Starts a new session, so that signals from the daemon's terminal or to its process group
    // can't end netd. This fails harmlessly for a process that leads a group already, as when a
    // person starts it from a shell.
    if let Err(errno) = nix::unistd::setsid() {
        tracing::trace!(%errno, "failed to start a new session");
    }
    // Sets a readable process name, because the kernel named this process after `/proc/self/exe`.
    if let Err(errno) = nix::sys::prctl::set_name(c"shoal") {
        tracing::trace!(%errno, "failed to set the process name");
    }
    allow_many_files();
    let _lock = lock(&args.run_root)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(NetdMainError::Runtime)?;
    runtime.block_on(serve(&args.run_root))
}

/// Raises the limit on open files. Two sockets per container and one per upstream query exceed the
/// usual limit.
fn allow_many_files() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let raised = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(errno) = raised {
        tracing::warn!(%errno, "failed to raise netd's open file limit");
    }
}

fn lock(run_root: &Path) -> Result<Flock<File>, NetdMainError> {
    let path = run_root.join(LOCK);
    let file = File::create(&path).map_err(|err| NetdMainError::File {
        action: "open",
        path: path.clone(),
        err,
    })?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno {
        nix::errno::Errno::EWOULDBLOCK => NetdMainError::Running { run_root: run_root.to_owned() },
        errno => NetdMainError::File { action: "lock", path, err: errno.into() },
    })
}

async fn serve(run_root: &Path) -> Result<(), NetdMainError> {
    let path = run_root.join(SOCKET);
    let failed = |err| NetdMainError::File { action: "listen on", path: path.clone(), err };
    // An existing socket file is stale and can be removed: this process holds the lock, so the netd
    // that created the socket is gone.
    match fs::remove_file(&path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => return Err(failed(err)),
        _ => {}
    }
    let listener = UnixListener::bind(&path).map_err(failed)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600)).map_err(failed)?;
    let inode = fs::metadata(&path).map_err(failed)?.ino();
    let mut terminate = signal(SignalKind::terminate()).map_err(NetdMainError::Runtime)?;
    let mut server = Server::new();
    say_ready().map_err(NetdMainError::Runtime)?;
    tracing::info!(socket = %path.display(), "netd is listening");
    tokio::select! {
        () = server.accept(listener) => tracing::info!("netd was asked to exit"),
        _ = terminate.recv() => tracing::info!("netd was terminated"),
        () = gone(&path, inode) => tracing::info!("netd is exiting: its run root directory no \
             longer exists"),
    }
    server.end().await;
    match fs::remove_file(&path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(failed(err)),
        _ => Ok(()),
    }
}

/// Tells the waiting daemon that netd is ready, then closes the pipe to the daemon, because that
/// pipe may have no reader later.
fn say_ready() -> io::Result<()> {
    let mut stdout = io::stdout();
    stdout.write_all(READY_LINE)?;
    stdout.flush()?;
    let null = File::options().write(true).open("/dev/null")?;
    nix::unistd::dup2_stdout(null)?;
    Ok(())
}

/// Returns when the socket at `path` is no longer the one that this process created, which makes
/// the process permanently unreachable.
async fn gone(path: &Path, inode: u64) {
    let mut beat = tokio::time::interval(WATCH_PERIOD);
    loop {
        beat.tick().await;
        if !fs::metadata(path).is_ok_and(|found| found.ino() == inode) {
            return;
        }
    }
}
