//! A bulk port that nobody chose gives way to a daemon beside this one that wants it as its control port.
//!
//! Its holder listens on an abstract unix socket, which belongs to the network namespace as the port does.

use shoal_transport::Endpoint;
use std::io::{self, Read as _};
use std::net::UdpSocket;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Longest wait for the holder's answer, and then for its connections to let go of the socket.
const PATIENCE: Duration = Duration::from_secs(2);
const BIND_PAUSE: Duration = Duration::from_millis(5);

fn name(port: u16) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("shoal/bulk-port/{port}"))
}

/// Moves `bulk` away when another daemon asks, and reports the new port.
pub(super) async fn give_way(bulk: Endpoint, port: watch::Sender<u16>) -> io::Result<()> {
    let listener = UnixListener::bind_addr(&name(bulk.local_addr().port())?)?;
    listener.set_nonblocking(true)?;
    let listener = tokio::net::UnixListener::from_std(listener)?;
    loop {
        let (asker, _) = listener.accept().await?;
        if asker.peer_cred()?.uid() == nix::unistd::geteuid().as_raw() {
            port.send_replace(bulk.move_away()?);
            tracing::info!(port = *port.borrow(), "the bulk port made way for another daemon");
            return Ok(());
        }
    }
}

/// Asks the daemon whose bulk port is at `addr`, if there is one, and waits until the address is free.
pub(super) fn ask_for(addr: std::net::SocketAddr) -> io::Result<()> {
    use nix::sys::socket::{AddressFamily, SockFlag, SockType, UnixAddr, connect, socket};
    use std::os::fd::AsRawFd as _;
    if is_free_within(addr, Duration::ZERO) {
        return Ok(());
    }
    // Any user can listen under the name and never accept, so `connect` must not block.
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let fd = socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
    let name = name(addr.port())?;
    connect(fd.as_raw_fd(), &UnixAddr::new_abstract(name.as_abstract_name().unwrap_or_default())?)?;
    let mut holder = UnixStream::from(fd);
    holder.set_nonblocking(false)?;
    holder.set_read_timeout(Some(PATIENCE))?;
    let _hung_up = holder.read(&mut [0])?;
    if is_free_within(addr, PATIENCE) { Ok(()) } else { Err(io::ErrorKind::AddrInUse.into()) }
}

/// Waits for a socket that is being closed.
pub(super) fn is_free_within(addr: std::net::SocketAddr, patience: Duration) -> bool {
    let deadline = Instant::now() + patience;
    while UdpSocket::bind(addr).is_err_and(|err| err.kind() == io::ErrorKind::AddrInUse) {
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(BIND_PAUSE);
    }
    true
}
