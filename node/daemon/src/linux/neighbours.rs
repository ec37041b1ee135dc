//! Moves an automatically chosen bulk port when another daemon on this machine wants it as its
//! control port.
//!
//! The daemon that owns the port listens on a unix socket that is named after the port and its
//! network namespace. The socket is a file, because containers on the host network could connect to
//! an abstract socket.

use shoal_transport::Endpoint;
use std::io::{self, Read as _};
use std::net::UdpSocket;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The timeout for the port owner's response, and then again for its connections to release the
/// socket.
const WAIT_MAX: Duration = Duration::from_secs(2);
const BIND_PAUSE: Duration = Duration::from_millis(5);

/// The directory for the sockets. All daemons on a machine share it, regardless of their run roots.
const DIRECTORY: &str = "/run/shoal-ports";

fn name(port: u16) -> io::Result<PathBuf> {
    let namespace = std::fs::metadata("/proc/self/ns/net")?.ino();
    Ok(Path::new(DIRECTORY).join(format!("{namespace}-{port}.sock")))
}

/// A socket file, which is removed when this value is dropped.
struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // A failure is harmless, because the next owner of the port replaces the file.
        drop(std::fs::remove_file(&self.0));
    }
}

/// Moves `bulk` to another port when another daemon requests its port, and reports the new port.
pub(super) async fn give_way(bulk: Endpoint, port: watch::Sender<u16>) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(DIRECTORY)?;
    let path = name(bulk.local_addr().port())?;
    drop(SocketFile(path.clone()));
    let listener = tokio::net::UnixListener::bind(&path)?;
    let _file = SocketFile(path);
    let _client = listener.accept().await?;
    port.send_replace(bulk.move_away()?);
    tracing::info!(
        port = *port.borrow(),
        "changed the bulk port because another daemon needs that port"
    );
    Ok(())
}

/// Asks the daemon whose bulk port is at `addr`, if there is one, to release it. Then waits until
/// the address is free.
pub(super) fn ask_for(addr: std::net::SocketAddr) -> io::Result<()> {
    if is_free_within(addr, Duration::ZERO) {
        return Ok(());
    }
    let mut holder = UnixStream::connect(name(addr.port())?)?;
    holder.set_read_timeout(Some(WAIT_MAX))?;
    let _hung_up = holder.read(&mut [0])?;
    if is_free_within(addr, WAIT_MAX) { Ok(()) } else { Err(io::ErrorKind::AddrInUse.into()) }
}

/// Waits up to `wait_max` for the UDP socket that is bound to `addr` to close. Returns whether the
/// address became free.
pub(super) fn is_free_within(addr: std::net::SocketAddr, wait_max: Duration) -> bool {
    let deadline = Instant::now() + wait_max;
    while UdpSocket::bind(addr).is_err_and(|err| err.kind() == io::ErrorKind::AddrInUse) {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(BIND_PAUSE);
    }
    true
}
