//! A proxy for published ports in the cases that NAT can't handle: connections to `[::1]`, and IPv6
//! connections to a container without IPv6.
//!
//! IPv6 has no `route_localnet`. A packet from `::1` never leaves the loopback device, so NAT can't
//! forward it to a container.

use futures_util::FutureExt as _;
use nix::sys::socket::{setsockopt, sockopt};
use shoal_model::spec::Protocol;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout, timeout_at};

/// Maximum number of concurrent connections per port; any more wait in the backlog.
const CONNECTIONS_MAX: usize = 16_384;
/// Maximum number of concurrent clients per UDP port; the one that has been idle longest is
/// evicted.
const UDP_CLIENTS_MAX: usize = 256;
/// How long a backend may take to accept.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle timeout of a UDP client.
const UDP_IDLE: Duration = Duration::from_secs(60);
/// Bytes of the largest datagram.
const DATAGRAM_BYTES_MAX: usize = 65_535;

/// A proxy for one port. Dropping it stops the proxy and closes its connections.
pub(crate) struct Proxy {
    /// The task that runs the proxy's loop. Dropping the set aborts it.
    serving: JoinSet<()>,
}

impl Proxy {
    /// Starts serving a bound socket. A TCP socket must already be listening. Must be called within
    /// a tokio runtime.
    pub(super) fn start(protocol: Protocol, socket: OwnedFd, to: SocketAddr) -> io::Result<Self> {
        let mut serving = JoinSet::new();
        match protocol {
            Protocol::Tcp => {
                let listener = TcpListener::from_std(socket.into())?;
                serving.spawn(accept(listener, to).boxed());
            }
            Protocol::Udp => {
                let socket = UdpSocket::from_std(socket.into())?;
                serving.spawn(pass_on(Arc::new(socket), to).boxed());
            }
        }
        Ok(Self { serving })
    }

    /// Stops the proxy. The port is free afterwards.
    pub(crate) async fn close(mut self) {
        self.serving.shutdown().await;
        // The UDP clients' loops share the socket. They have just been aborted, so yield to let
        // them finish.
        tokio::task::yield_now().await;
    }
}

async fn accept(listener: TcpListener, to: SocketAddr) {
    /// How long to wait before accepting again when the process has run out of file descriptors.
    const PAUSE: Duration = Duration::from_millis(100);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
            return;
        };
        match listener.accept().await {
            Ok((client, _)) => {
                connections.spawn(
                    async move {
                        let _slot = slot;
                        if let Err(err) = join(client, to).await {
                            tracing::trace!(%to, %err, "a connection via [::1] ended");
                        }
                    }
                    .boxed(),
                );
            }
            Err(err) => {
                tracing::debug!(%to, %err, "failed to accept a connection on [::1]");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

async fn join(mut client: TcpStream, to: SocketAddr) -> io::Result<()> {
    let mut backend = timeout(CONNECT_TIMEOUT, TcpStream::connect(to)).await??;
    // Keepalives prevent a client that has vanished from occupying a connection slot forever.
    setsockopt(&client, sockopt::KeepAlive, &true)?;
    client.set_nodelay(true)?;
    backend.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut backend).await?;
    Ok(())
}

/// A UDP client, with its socket to the backend and the loop that forwards replies to it.
struct Client {
    socket: Arc<UdpSocket>,
    answering: AbortHandle,
    received_at: Instant,
}

async fn pass_on(socket: Arc<UdpSocket>, to: SocketAddr) {
    let mut clients: BTreeMap<SocketAddr, Client> = BTreeMap::new();
    let mut loops = JoinSet::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        let (length, from) = match socket.recv_from(&mut buffer).await {
            Ok(received) => received,
            Err(err) => {
                // This is an ICMP error for an earlier reply, whose client is gone.
                tracing::trace!(%to, %err, "a reply via [::1] was refused");
                continue;
            }
        };
        while loops.try_join_next().is_some() {}
        clients.retain(|_, client| !client.answering.is_finished());
        if !clients.contains_key(&from) {
            if clients.len() >= UDP_CLIENTS_MAX
                && let Some((&oldest, client)) =
                    clients.iter().min_by_key(|(_, client)| client.received_at)
            {
                client.answering.abort();
                clients.remove(&oldest);
            }
            let opened = async {
                let any = if to.is_ipv4() {
                    Ipv4Addr::UNSPECIFIED.into()
                } else {
                    Ipv6Addr::UNSPECIFIED.into()
                };
                let opened = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
                opened.connect(to).await?;
                Ok::<_, io::Error>(Arc::new(opened))
            };
            let Ok(opened) = opened.await else {
                continue;
            };
            let answering =
                loops.spawn(answer(Arc::clone(&opened), Arc::clone(&socket), from).boxed());
            let client = Client { socket: opened, answering, received_at: Instant::now() };
            clients.insert(from, client);
        }
        let Some(client) = clients.get_mut(&from) else { continue };
        client.received_at = Instant::now();
        if let Err(err) = client.socket.send(&buffer[..length]).await {
            tracing::trace!(%to, %err, "a datagram via [::1] was refused");
        }
    }
}

/// Forwards the backend's datagrams to the client at `to`, until none has come for `UDP_IDLE`.
async fn answer(from: Arc<UdpSocket>, by: Arc<UdpSocket>, to: SocketAddr) {
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    while let Ok(received) = timeout_at(Instant::now() + UDP_IDLE, from.recv(&mut buffer)).await {
        match received {
            Ok(length) => {
                if let Err(err) = by.send_to(&buffer[..length], to).await {
                    tracing::trace!(%to, %err, "a reply via [::1] was refused");
                }
            }
            // The backend has refused a datagram. Keep waiting, because it may accept later ones.
            Err(err) => tracing::trace!(%to, %err, "a datagram via [::1] was refused"),
        }
    }
}
