//! The protocol between the daemon and `shoal netd`.
//!
//! A frame is `u32 LE length | FRAMING_VERSION | bincode`. The framing, [`Hello`] and [`Welcome`]
//! are frozen, so any two versions can compare their protocols. docs/explanations/shim-and-netd.md
//! says how the rest can grow.

#[cfg(test)]
mod frozen;

use crate::dns::{DnsContainer, DnsCounters, DnsServiceUpdate, DnsUpdate, LocalNames};
use crate::ports::{HostPort, PortClaims};
use ipnet::IpNet;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use shoal_model::cluster::Redacted;
use shoal_model::codec::{CodecError, plain};
use shoal_model::{ContainerId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The first byte of every frame.
const FRAMING_VERSION: u8 = 1;

/// The version of all messages after `Hello` and `Welcome`. A netd that speaks another one is
/// replaced.
pub const PROTOCOL_VERSION: u16 = 2;

/// Maximum bytes of one frame.
pub(super) const FRAME_BYTES_MAX: usize = 32 << 20;

/// The daemon's first frame.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    /// [`PROTOCOL_VERSION`] of the daemon.
    pub protocol: u16,
    /// The version of the daemon's binary.
    pub version: String,
}

/// netd's answer to `Hello`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Welcome {
    /// [`PROTOCOL_VERSION`] of netd.
    pub protocol: u16,
    /// The version of netd's binary.
    pub version: String,
    pub pid: u32,
}

/// One request or its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Frame<T> {
    /// The request's number. A reply carries the number of its request.
    pub number: u64,
    pub body: T,
}

/// A request from the daemon. Requests that configure are idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetdRequest {
    /// Ensures that the WireGuard device exists with these settings. Its peers are kept.
    Device(DeviceSpec),
    Peers(PeerUpdate),
    /// Queries the device's status.
    DeviceStatus,
    /// Removes the device, if it exists.
    RemoveDevice,
    /// Updates the table of names that the resolvers answer from.
    DnsTable(DnsUpdate),
    /// Gives a container a resolver, or updates the one that it has.
    DnsOpen(DnsContainer),
    /// Closes a container's resolver.
    DnsClose(ContainerId),
    /// Lists the containers that have a resolver.
    DnsContainers,
    /// Queries the resolvers' counters.
    DnsCounters,
    /// Sets the address at which other nodes' probes are answered. With `None`, they are not
    /// answered.
    Responder(Option<Ipv4Addr>),
    /// Reserves exactly these host ports for the cluster.
    Ports(PortClaims),
    /// Makes netd exit, which also removes the device. If netd is still serving the engine, it
    /// keeps running and only discards the cluster's state.
    Stop,
    /// Sets the services that netd provides to one of the engine's containers, replacing the
    /// previous ones.
    Local(ContainerId, LocalNeeds),
    /// Stops providing services to all of the engine's containers except these.
    LocalOnly(Vec<ContainerId>),
    /// Updates the stacks and host names of services. It is sent before the [`Self::DnsTable`] that
    /// contains those services' other names.
    DnsServices(DnsServiceUpdate),
    /// Sets a container's stack. It is sent before the container's [`Self::DnsOpen`], and applies
    /// until its [`Self::DnsClose`].
    DnsStack(ContainerId, String),
}

/// The services that netd provides to a container independently of any cluster. The default is
/// none.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LocalNeeds {
    pub names: Option<LocalNames>,
    pub proxies: Vec<ProxySpec>,
}

/// The specification of a proxy: the protocol, the host's IPv6 address to listen on, and the
/// address to forward to.
pub type ProxySpec = (shoal_model::spec::Protocol, SocketAddr, SocketAddr);

/// A reply from netd.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetdReply {
    /// The request succeeded.
    Done,
    /// The device exists, and has these properties.
    Device(DeviceInfo),
    /// The reply to [`NetdRequest::DeviceStatus`].
    Status(DeviceStatus),
    /// The reply to [`NetdRequest::DnsContainers`].
    DnsContainers(Vec<DnsContainer>),
    /// The reply to [`NetdRequest::Ports`]: the ports that another process holds.
    TakenPorts(BTreeSet<HostPort>),
    /// The reply to [`NetdRequest::DnsCounters`].
    DnsCounters(DnsCounters),
    /// The request was rejected.
    Refused(Refusal),
}

/// Why netd rejected a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// The whole chain of causes.
    pub reason: String,
    /// The errno, if the error came from the kernel.
    pub errno: Option<i32>,
}

/// A WireGuard device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceSpec {
    /// Name of the link.
    pub name: String,
    /// The node's private key.
    pub private_key: Redacted<[u8; 32]>,
    /// The UDP port, or 0 for any free port.
    pub port: u16,
    /// MTU in bytes.
    pub mtu: u32,
}

/// The properties assigned to a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceInfo {
    /// The UDP port that the device listens on.
    pub port: u16,
}

/// A change of a device's peers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PeerUpdate {
    /// Whether `set` lists all peers. If so, all other peers are removed, with their WireGuard
    /// sessions.
    pub complete: bool,
    /// Peers that are added or changed.
    pub set: BTreeMap<NodeId, DevicePeer>,
    /// Peers that are removed, with their sessions.
    pub remove: BTreeSet<NodeId>,
}

impl PeerUpdate {
    /// Whether the update changes nothing.
    pub fn is_empty(&self) -> bool {
        !self.complete && self.set.is_empty() && self.remove.is_empty()
    }
}

/// A peer of a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevicePeer {
    /// The key that packets are encrypted for, until the peer itself uses the next one.
    pub public_key: [u8; 32],
    /// The peer's next key. Packets that use it are accepted too.
    pub next_key: Option<[u8; 32]>,
    /// The address at which to try the peer, unless the device has since received its packets from
    /// another address. With `None`, the device waits for the peer to make contact.
    pub endpoint: Option<SocketAddr>,
    /// The addresses that are routed to the peer.
    pub allowed: BTreeSet<IpNet>,
    /// Seconds between packets that keep a path through a NAT open.
    pub keepalive_s: Option<u16>,
}

/// The status of a device.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DeviceStatus {
    pub peers: BTreeMap<NodeId, DevicePeerStatus>,
    /// Packets that were dropped, by reason.
    pub drops: BTreeMap<String, u64>,
}

/// The status of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DevicePeerStatus {
    /// The public key used by the most recent WireGuard session.
    pub public_key: [u8; 32],
    /// The address that the peer's packets last came from, or else the one that is being tried.
    pub endpoint: Option<SocketAddr>,
    /// Milliseconds since the last handshake.
    pub handshake_age_ms: Option<u64>,
    pub rx_bytes: u64,
    pub tx_bytes: u64,
}

/// Why a frame could not be sent or received.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The connection broke.
    #[error("the connection failed")]
    Io(#[source] io::Error),
    /// The value does not fit in a frame.
    #[error("a frame of {bytes} bytes is larger than {FRAME_BYTES_MAX}")]
    TooLarge { bytes: usize },
    /// The peer is not a netd or a daemon.
    #[error("a frame does not start with version {FRAMING_VERSION}")]
    Framing,
    /// The value could not be encoded or decoded.
    #[error("failed to decode a frame")]
    Codec(#[source] CodecError),
}

/// Encodes a value as a frame.
///
/// # Errors
/// When it is too large.
pub(super) fn to_bytes<T: Serialize>(value: &T) -> Result<Vec<u8>, FrameError> {
    let mut bytes = vec![0; 4];
    bytes.push(FRAMING_VERSION);
    plain::encode_into(value, &mut bytes).map_err(FrameError::Codec)?;
    let length = bytes.len() - 4;
    if length > FRAME_BYTES_MAX {
        return Err(FrameError::TooLarge { bytes: length });
    }
    bytes[..4].copy_from_slice(&(length as u32).to_le_bytes());
    Ok(bytes)
}

/// Sends one value.
///
/// # Errors
/// When the connection breaks.
pub(super) async fn send<T: Serialize>(
    to: &mut (impl AsyncWrite + Unpin),
    value: &T,
) -> Result<(), FrameError> {
    let bytes = to_bytes(value)?;
    to.write_all(&bytes).await.map_err(FrameError::Io)
}

/// Receives one value, or returns `None` at the end of the connection. Not cancel-safe.
///
/// # Errors
/// When the connection breaks, or the other side sends an undecodable message.
pub(super) async fn receive<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> Result<Option<T>, FrameError> {
    let bytes = receive_bytes(from).await?;
    bytes.map(|bytes| plain::decode(&bytes).map_err(FrameError::Codec)).transpose()
}

/// Like [`receive`], but returns a body that can't be decoded as `None`, and leaves the connection
/// usable.
pub(super) async fn receive_numbered<T: DeserializeOwned>(
    from: &mut (impl AsyncRead + Unpin),
) -> Result<Option<Frame<Option<T>>>, FrameError> {
    let Some(bytes) = receive_bytes(from).await? else {
        return Ok(None);
    };
    let (number, body) = plain::decode_prefix(&bytes).map_err(FrameError::Codec)?;
    Ok(Some(Frame { number, body: plain::decode(body).ok() }))
}

/// Returns the refusal that is used when a request or a reply is unknown to this version.
pub(super) fn unsupported() -> NetdReply {
    let reason = "netd and the daemon are different versions, and only one knows this message: \
                  end the `shoal netd` process, and the daemon starts its own";
    NetdReply::Refused(Refusal { reason: reason.to_owned(), errno: Some(libc::ENOSYS) })
}

async fn receive_bytes(from: &mut (impl AsyncRead + Unpin)) -> Result<Option<Vec<u8>>, FrameError> {
    let mut length = [0; 4];
    match from.read_exact(&mut length).await {
        Ok(_) => {}
        Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(err) => return Err(FrameError::Io(err)),
    }
    let bytes = u32::from_le_bytes(length) as usize;
    if bytes > FRAME_BYTES_MAX {
        return Err(FrameError::TooLarge { bytes });
    }
    let mut body = vec![0; bytes];
    from.read_exact(&mut body).await.map_err(FrameError::Io)?;
    if body.is_empty() || body.remove(0) != FRAMING_VERSION {
        return Err(FrameError::Framing);
    }
    Ok(Some(body))
}
