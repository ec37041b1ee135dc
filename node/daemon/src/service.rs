//! Service manager integration: a pid file, inherited sockets, and status notifications.

use crate::options::{DaemonOptions, Host};
use shoal_api::{BindError, Listener, SocketFile};
use shoal_model::primitives::error::chain;
use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};

/// The first descriptor of socket activation, see `sd_listen_fds(3)`.
const INHERITED_FIRST: i32 = 3;

/// The path of the read-only socket, relative to the run root.
const READ_ONLY_SOCKET: &str = "read-only/shoal.sock";

/// A pid file that contains this process's id until the value is dropped.
pub(crate) struct PidFile {
    path: PathBuf,
    _locked: File,
}

impl PidFile {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let old = io::read_to_string(&file)?;
        let own = std::process::id().to_string();
        let old = old.trim();
        // Docker does not lock its pid file, so the process itself is checked. Its name must be
        // `dockerd`, because after a reboot the pid may be any other program's.
        let name = std::fs::read_to_string(format!("/proc/{old}/comm")).unwrap_or_default();
        let alive = old != own && Path::new(&format!("/proc/{old}/exe")).exists();
        if (alive && name.trim() == "dockerd")
            || matches!(file.try_lock(), Err(TryLockError::WouldBlock))
        {
            let text = format!(
                "process with PID {old} is still running: stop it, or choose another --pidfile"
            );
            return Err(io::Error::other(text));
        }
        file.set_len(0)?;
        file.write_all(own.as_bytes())?;
        Ok(Self { path: path.to_owned(), _locked: file })
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(err) = std::fs::remove_file(&self.path) {
            tracing::warn!(%err, path = %self.path.display(), "failed to remove the pid file");
        }
    }
}

/// Returns the sockets inherited through socket activation. It must be called only once, before any
/// other file is opened.
pub(crate) fn inherited_sockets() -> Vec<OwnedFd> {
    let number = |name| std::env::var(name).ok()?.parse::<u32>().ok();
    let count = number("LISTEN_FDS").filter(|_| number("LISTEN_PID") == Some(std::process::id()));
    let adopt = |fd| {
        // SAFETY: fcntl touches no memory. If it succeeds the descriptor is open, and nothing here
        // owns it yet.
        unsafe {
            (libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC) == 0)
                .then(|| OwnedFd::from_raw_fd(fd))
        }
    };
    (INHERITED_FIRST..).take(count.unwrap_or(0) as usize).map_while(adopt).collect()
}

/// Why a socket of the API can't be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListenError {
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("no sockets found via socket activation: make sure the service was started by systemd")]
    NotActivated,
}

/// Opens every API socket. Sockets from socket activation get no file here, because the service
/// manager owns them.
pub(crate) fn listen(
    options: &DaemonOptions,
    mut inherited: Vec<OwnedFd>,
) -> Result<(Vec<Listener>, Vec<SocketFile>), ListenError> {
    let mut all = Vec::new();
    let mut files = Vec::new();
    for host in &options.hosts {
        match host {
            Host::Unix(path) => {
                let (listener, file) = with_group(options, options.group.as_deref(), |group| {
                    Listener::unix(path, group)
                })?;
                all.push(Ok(listener));
                files.push(file);
            }
            Host::Tcp(address) => all.push(Listener::tcp(address, options.tls())),
            Host::Inherited(number) => {
                let before = all.len();
                let chosen =
                    inherited.extract_if(.., |fd| number.is_none_or(|n| n == fd.as_raw_fd()));
                all.extend(chosen.map(|fd| Listener::adopt(fd, options.tls())));
                if all.len() == before {
                    return Err(ListenError::NotActivated);
                }
            }
        }
    }
    if options.read_only_socket {
        let path = options.engine.run_root.join(READ_ONLY_SOCKET);
        let group = options.read_only_group.as_deref().or(options.group.as_deref());
        match with_group(options, group, |group| Listener::read_only(&path, group)) {
            Ok((listener, file)) => {
                all.push(Ok(listener));
                files.push(file);
            }
            // The failure is only logged: the run root may be too long for the path of a socket,
            // and only monitoring depends on the read-only socket.
            Err(err @ BindError::Socket { .. }) => {
                tracing::error!(err = chain(&err), "failed to open the read-only socket");
            }
            Err(err) => return Err(err.into()),
        }
    }
    let listeners: Result<_, BindError> = all.into_iter().collect();
    Ok((listeners?, files))
}

fn with_group(
    options: &DaemonOptions,
    group: Option<&str>,
    bind: impl Fn(Option<&str>) -> Result<(Listener, SocketFile), BindError>,
) -> Result<(Listener, SocketFile), BindError> {
    match bind(group) {
        Err(BindError::NoGroup(name)) if name == options.program.group() => {
            tracing::info!("there is no group `{name}`, so only root may use the socket");
            bind(None)
        }
        bound => bound,
    }
}

/// Sends a state to the service manager, as `sd_notify(3)` does. Does nothing if there is none.
pub(crate) fn notify(state: &str) {
    let Ok(socket) = std::env::var("NOTIFY_SOCKET") else {
        return;
    };
    let address = match socket.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&socket),
    };
    let send = |address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address);
    if let Err(err) = address.and_then(send) {
        tracing::warn!(%err, socket, "failed to notify the service manager");
    }
}

/// Announces a reload. `Type=notify-reload` requires the current time with this notice.
pub(crate) fn notify_reloading() {
    let now = nix::time::ClockId::CLOCK_MONOTONIC.now().map(std::time::Duration::from);
    notify(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.unwrap_or_default().as_micros()));
}

/// Keeps the service manager from killing this process while containers use their grace periods.
/// The timeout is extended to half an hour, after which systemd ends any shutdown by force anyway.
pub(crate) fn notify_stopping_containers() {
    notify("EXTEND_TIMEOUT_USEC=1800000000");
}
