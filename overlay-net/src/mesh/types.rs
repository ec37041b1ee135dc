//! The mesh's inputs and outputs.

use super::WireGuardChoice;
use crate::InstanceTag;
use crate::check::PeerPath;
use crate::memory::Memory;
use crate::netd::Netd;
use ipnet::IpNet;
use shoal_model::network::MeshAddress;
use shoal_model::{NodeId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The MTU inside the mesh for a path MTU of 1,500 bytes. WireGuard over IPv6 adds 80 bytes of
/// headers.
pub const MESH_MTU: u32 = 1_420;

/// Settings for starting a mesh.
#[derive(Debug, Clone)]
pub struct MeshOptions {
    /// The instance's tag, which is part of the device's name. See [`device_name`].
    pub instance: InstanceTag,
    /// The directory for certificates and keys. The mesh stores `wireguard.key` there.
    pub certs_dir: PathBuf,
    pub choice: WireGuardChoice,
    /// The UDP port. 0 means any port, and the same one is reused after a restart if it is still
    /// free.
    pub port: u16,
    /// How many of the following ports may be tried if `port` is in use.
    pub spare_ports: u16,
    /// Whether to try `port` first at startup, even if a spare port was used last time.
    pub forget_spare_port: bool,
    /// MTU of the device in bytes.
    pub mtu: u32,
    /// The process that holds the userspace device.
    pub netd: Netd,
    /// The file in which the paths to peers are saved, for use after a daemon restart.
    pub memory: Memory,
}

/// Name of an instance's WireGuard device.
pub fn device_name(instance: &InstanceTag) -> String {
    format!("{}w", instance.link_prefix())
}

/// The whole mesh according to one version of the network state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MeshPlan {
    /// The version of the network state that this plan was made from.
    pub version: Version,
    /// This node's own keys, as the managers announce them to its peers. `None` if the managers do
    /// not know them yet.
    pub own: Option<OwnKeys>,
    pub peers: BTreeMap<NodeId, MeshPeer>,
}

/// A node's keys as its peers know them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwnKeys {
    pub public_key: [u8; 32],
    /// The key that will be used after a rotation.
    pub next_key: Option<[u8; 32]>,
}

/// A peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshPeer {
    /// Key in use.
    pub public_key: [u8; 32],
    /// The key that the peer will use next. Packets that use this key are accepted too.
    pub next_key: Option<[u8; 32]>,
    /// The addresses at which the peer may be reached, the likeliest first.
    pub endpoints: Vec<SocketAddr>,
    /// The peer's own addresses in the mesh.
    pub mesh: MeshAddress,
    /// All addresses that are routed to the peer: its own and those of its leases.
    pub allowed: BTreeSet<IpNet>,
    /// Whether the peer relays packets between nodes that can't reach each other.
    pub relay: bool,
}

/// The state of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshPeerStatus {
    pub node_id: NodeId,
    /// The path that packets to the peer take.
    pub path: PeerPath,
    /// The address that the peer's packets last came from, or else the one that is being tried.
    pub endpoint: Option<SocketAddr>,
    /// Age of the last handshake.
    pub handshake_age: Option<Duration>,
    pub rx_bytes: u64,
    pub tx_bytes: u64,
}
