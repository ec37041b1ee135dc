//! The network abstraction, which the simulation replaces: opens streams to nodes, and serves
//! incoming streams.

use crate::identity::PeerIdentity;
use crate::stream::{RpcStream, StreamError};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use shoal_model::cluster::node::KeyDigest;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::{Access, Method, RpcError};
use shoal_model::{NodeId, NodeRole};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The peer expected at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Expect {
    /// A manager of the cluster.
    AnyManager,
    /// A node of the cluster.
    AnyNode,
    /// The node with this id and, if it is known, this key. The key matters because a former
    /// manager can sign a certificate for any id.
    Node(NodeId, Option<KeyDigest>),
}

impl Expect {
    /// Exactly this manager.
    pub const fn exactly(manager: &ManagerPeer) -> Self {
        Self::Node(manager.node_id, manager.key)
    }

    /// Returns the expected peer for an entry in a node's list of managers: any manager, unless the
    /// entry includes a key.
    pub const fn listed(manager: &ManagerPeer) -> Self {
        if manager.key.is_some() { Self::exactly(manager) } else { Self::AnyManager }
    }

    /// Whether `peer` is the expected one.
    pub fn admits(self, peer: &PeerIdentity) -> bool {
        match self {
            Self::AnyManager => peer.role == NodeRole::Manager,
            Self::AnyNode => true,
            Self::Node(node_id, key) => {
                peer.node_id == node_id && key.is_none_or(|key| key == peer.public_key_digest)
            }
        }
    }
}

impl std::fmt::Display for Expect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AnyManager => f.write_str("a manager"),
            Self::AnyNode => f.write_str("a node of the cluster"),
            Self::Node(node_id, None) => write!(f, "node `{node_id}`"),
            Self::Node(node_id, Some(_)) => write!(f, "node `{node_id}` with its own key"),
        }
    }
}

/// The other end of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The caller's address. It must never be treated as an identity.
    pub addr: SocketAddr,
    /// The identity in the peer's certificate. `None` only for methods that need no authentication.
    pub identity: Option<PeerIdentity>,
}

/// Why no stream could be opened. Cheap to clone: callers that wait for one connection share its
/// failure.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TransportError {
    /// This node has no certificate yet.
    #[error("this node has no certificate: it is not part of a cluster")]
    NoIdentity,
    /// The certificate or key of this node can't be used.
    #[error("failed to set up TLS")]
    Tls(#[source] rustls::Error),
    /// The address can't be dialled from this socket.
    #[error("failed to connect to {addr}")]
    Connect {
        addr: SocketAddr,
        #[source]
        err: quinn::ConnectError,
    },
    /// There was no answer, or one side rejected the other.
    #[error("failed to connect to {addr}")]
    Handshake {
        addr: SocketAddr,
        #[source]
        err: quinn::ConnectionError,
    },
    /// The peer speaks none of this binary's versions of the transport.
    #[error("{addr} runs an incompatible version of Shoal: install the same version on both nodes")]
    Incompatible { addr: SocketAddr },
    /// No answer arrived in time.
    #[error("{addr} did not respond within {} ms", limit.as_millis())]
    TimedOut {
        addr: SocketAddr,
        /// How long the caller waited.
        limit: Duration,
    },
    /// An unexpected peer answered.
    #[error("{addr} identifies as {} `{}`, expected {expected}", found.role, found.node_id)]
    WrongPeer { addr: SocketAddr, expected: Expect, found: Box<PeerIdentity> },
    /// The certificate at that address does not identify the peer.
    #[error("the certificate of {addr} does not identify a node")]
    UnreadablePeer { addr: SocketAddr },
    /// An underlying connection failed. Used by other implementations of [`Connector`].
    #[error("failed to connect to {addr}")]
    Io {
        addr: SocketAddr,
        #[source]
        err: Arc<io::Error>,
    },
}

/// Opens streams to other nodes.
#[async_trait]
pub trait Connector: Send + Sync + 'static {
    /// The identity that this connector shows to peers, if it has a real one.
    fn own_identity(&self) -> crate::identity::IdentityHandle {
        crate::identity::IdentityHandle::new(None)
    }

    /// Sets the cluster's [`shoal_model::Cluster::slowdown`], the factor by which a worker extends
    /// its timeouts for managers.
    fn set_slowdown(&self, _slowdown: u32) {}

    /// Opens a stream for one call of `method`. The peer learns of the stream only when the first
    /// frame is sent.
    ///
    /// # Errors
    /// See [`TransportError`]; nothing has been executed then.
    async fn open(
        &self,
        addr: SocketAddr,
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError>;
}

/// Serves streams of other nodes.
#[async_trait]
pub trait RpcHandler: Send + Sync + 'static {
    /// Serves one call. The access table was checked already.
    async fn handle(&self, peer: Peer, method: Method, stream: RpcStream);

    /// Returns the rights of a peer with a valid certificate, according to this node's latest
    /// knowledge of the peer's id and key. The role in the certificate is an upper limit. This is
    /// called for every frame, including on Raft's thread, so it must not block.
    fn rights(&self, caller: &PeerIdentity) -> Access;

    /// False if [`Self::rights`] grants [`Access::Node`] without knowing the key. Such callers
    /// share their limits with all others at their address.
    fn knows_workers(&self) -> bool {
        true
    }

    /// The cluster's [`shoal_model::Cluster::slowdown`]. It extends the timeouts of workers'
    /// connections. After a change, existing connections are closed gradually.
    fn slowdown(&self) -> u32 {
        1
    }

    /// Resolves once the result of [`Self::rights`] may have changed since this call, for a caller
    /// whose current rights are `held`.
    fn rights_changed(&self, _held: Access) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Called when `caller` lacked the rights for `method`. This node's knowledge of those rights
    /// may be out of date.
    fn refused(&self, _caller: &PeerIdentity, _method: Method) {}
}

/// Why a unary call has no answer.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No stream could be opened, so nothing was executed.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The stream broke: it is unknown whether the call was executed.
    #[error("the call to {addr} failed")]
    Stream {
        addr: SocketAddr,
        #[source]
        err: StreamError,
    },
    /// The peer answered with an error.
    #[error(transparent)]
    Remote(#[from] RpcError),
    /// The deadline passed, so it is unknown whether the call was executed.
    #[error("{addr} did not respond to the call within {} ms", deadline.as_millis())]
    TimedOut {
        addr: SocketAddr,
        /// How long the caller waited.
        deadline: Duration,
    },
}

/// A unary call: one request, one `Result<Resp, RpcError>`.
///
/// # Errors
/// See [`CallError`].
pub async fn call<Req, Resp>(
    connector: &dyn Connector,
    addr: SocketAddr,
    expect: Expect,
    method: Method,
    request: &Req,
    deadline: Duration,
) -> Result<Resp, CallError>
where
    Req: Serialize + Sync,
    Resp: DeserializeOwned,
{
    let exchange = async {
        let stream = connector.open(addr, expect, method).await?;
        exchange(stream, addr, request).await
    };
    tokio::time::timeout(deadline, exchange)
        .await
        .map_err(|_| CallError::TimedOut { addr, deadline })?
}

pub(crate) async fn exchange<Req, Resp>(
    mut stream: RpcStream,
    addr: SocketAddr,
    request: &Req,
) -> Result<Resp, CallError>
where
    Req: Serialize + Sync,
    Resp: DeserializeOwned,
{
    let broken = |err| CallError::Stream { addr, err };
    stream.send(request).await.map_err(broken)?;
    stream.finish().await.map_err(broken)?;
    let answer: Option<Result<Resp, RpcError>> = stream.recv().await.map_err(broken)?;
    Ok(answer.ok_or(broken(StreamError::Truncated))??)
}
