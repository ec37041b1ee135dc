//! Streams over turmoil's TCP, or over [`crate::wires`] on hosts that can be paused. There is no
//! TLS: a peer's certificate is looked up by its host, and its dates are not checked.

use crate::hosts;
use crate::wires::{self, Halves};
use crate::world::{World, host};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use shoal_model::rpc::Method;
use shoal_transport::join::AnonymousConnector;
use shoal_transport::{
    Caller, Connector, Expect, Identity, Peer, RpcHandler, RpcStream, TransportError,
};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use turmoil::net::{TcpListener, TcpStream};

/// Where every node listens.
pub const CONTROL_PORT: u16 = 2377;

/// Longest wait for a connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// Opens streams over simulated TCP.
#[derive(Debug, Clone)]
pub struct SimulatedLink(pub World);

#[async_trait]
impl Connector for SimulatedLink {
    async fn open(
        &self,
        addr: SocketAddr,
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        let failed = |err| TransportError::Io { addr, err: Arc::new(err) };
        let found = self.identity_at(addr)?.peer().clone();
        if !expect.admits(&found) {
            return Err(TransportError::WrongPeer {
                addr,
                expected: expect,
                found: Box::new(found),
            });
        }
        let (read, write) = tokio::time::timeout(CONNECT_LIMIT, connect(addr))
            .await
            .map_err(|_| TransportError::TimedOut { addr, limit: CONNECT_LIMIT })?
            .map_err(failed)?;
        Ok(RpcStream::caller(read, write, method))
    }
}

#[async_trait]
impl AnonymousConnector for SimulatedLink {
    async fn open_anonymous(
        &self,
        addr: SocketAddr,
        root_digest: [u8; 32],
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        if self.identity_at(addr)?.root_digest() != root_digest {
            return Err(TransportError::UnreadablePeer { addr });
        }
        self.open(addr, expect, method).await
    }
}

impl SimulatedLink {
    fn identity_at(&self, addr: SocketAddr) -> Result<Identity, TransportError> {
        let identity = node_at(addr).and_then(|number| self.0.identity(number));
        identity.ok_or(TransportError::UnreadablePeer { addr })
    }
}

/// The control port of a node.
pub(crate) fn addr(number: u64) -> SocketAddr {
    let ip =
        if turmoil::in_simulation() { turmoil::lookup(host(number)) } else { wires::ip(number) };
    SocketAddr::new(ip, CONTROL_PORT)
}

/// The number of the machine with this address.
pub(crate) fn node_at(addr: SocketAddr) -> Option<u64> {
    if !turmoil::in_simulation() {
        return wires::node_at(addr.ip());
    }
    turmoil::reverse_lookup(addr.ip())?.strip_prefix("node")?.parse().ok()
}

fn halves(stream: TcpStream) -> Halves {
    let (read, write) = stream.into_split();
    (Box::new(read), Box::new(write))
}

async fn connect(addr: SocketAddr) -> io::Result<Halves> {
    let Some((wires, own)) = hosts::current() else {
        return TcpStream::connect(addr).await.map(halves);
    };
    Ok(wires.connect(own, node_at(addr).ok_or(io::ErrorKind::HostUnreachable)?).await)
}

/// The control port of the host that is running.
enum Listener {
    Turmoil(TcpListener),
    Wires(UnboundedReceiver<(Halves, u64)>),
}

impl Listener {
    async fn bind() -> io::Result<Self> {
        if let Some((wires, own)) = hosts::current() {
            return Ok(Self::Wires(wires.listen(own)));
        }
        let any = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
        TcpListener::bind((any, CONTROL_PORT)).await.map(Self::Turmoil)
    }

    async fn accept(&mut self) -> io::Result<(Halves, SocketAddr)> {
        match self {
            Self::Turmoil(listener) => {
                listener.accept().await.map(|(stream, addr)| (halves(stream), addr))
            }
            Self::Wires(streams) => {
                let (stream, from) = streams.recv().await.ok_or(io::ErrorKind::AddrInUse)?;
                Ok((stream, addr(from)))
            }
        }
    }
}

/// Serves the streams of this host until it crashes or the future is dropped. There is no bulk
/// port, so the streams with the data of volumes come here too, and go to `take_data`.
///
/// # Errors
/// The socket can't be bound.
pub(crate) async fn serve(
    world: &World,
    number: u64,
    handler: Arc<dyn RpcHandler>,
    take_data: impl Fn(RpcStream) -> BoxFuture<'static, ()> + Clone + Send + Sync + 'static,
) -> io::Result<()> {
    let mut listener = Listener::bind().await?;
    let mut streams = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            accepted = listener.accept() => {
                let (stream, addr) = accepted?;
                // The simulated client is not a node, so it gets this node's identity, like a call
                // from the node's own API.
                let caller = world.identity(node_at(addr).unwrap_or(number));
                let peer = Peer { addr, identity: caller.map(|caller| caller.peer().clone()) };
                streams.spawn(serve_stream(Arc::clone(&handler), take_data.clone(), stream, peer));
            }
            Some(_) = streams.join_next() => {}
        }
    }
}

async fn serve_stream(
    handler: Arc<dyn RpcHandler>,
    take_data: impl Fn(RpcStream) -> BoxFuture<'static, ()>,
    (read, write): Halves,
    peer: Peer,
) {
    let Ok((method, stream)) = RpcStream::accept(read, write).await else {
        return;
    };
    if matches!(method, Method::VolumeFiles | Method::VolumeSnapshot) {
        return take_data(stream).await;
    }
    let caller = Caller::new(Arc::clone(&handler), peer.identity.clone());
    if caller.may_call(method) {
        handler.handle(peer, method, caller.guard(method, stream)).await;
    }
}
