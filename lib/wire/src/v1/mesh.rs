//! The encrypted mesh between the nodes.

use super::endpoint::{Endpoint, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

pub const CHECK: Endpoint<MeshCheck> = Endpoint::new(
    Method::Get,
    "/net/check",
    "Queries every node for the network paths to its peers.",
);
pub const ROTATE_KEYS: Endpoint<(), RotateKeysQuery> =
    Endpoint::new(Method::Post, "/net/rotate-keys", "Makes nodes replace their WireGuard keys.");

/// The state of the mesh.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct MeshCheck {
    /// The result for each node, sorted by name.
    pub nodes: Vec<NodeCheck>,
}

/// The state of one node's networks, according to the leader and to the node itself.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeCheck {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The node's state, as in `Status.State` of Docker's API.
    pub state: String,
    /// The node's address in the mesh.
    #[serde(rename = "IPv4")]
    pub ipv4: Option<Ipv4Addr>,
    #[serde(rename = "IPv6")]
    pub ipv6: Option<Ipv6Addr>,
    pub wire_guard: Option<WireGuard>,
    /// The version of the network state that the node has applied. Null if it is not connected to
    /// the leader.
    pub applied_version: Option<u64>,
    /// The version that it should have applied; zero if it needs none.
    pub wanted_version: u64,
    pub peers: Vec<Peer>,
    /// Published ports, such as `80/tcp`, that the node can't serve because one of its processes
    /// uses them.
    pub taken_ports: Vec<String>,
    /// The traffic that the node's firewall blocks. A warning about a published port includes the
    /// command that opens it.
    pub firewall_warnings: Vec<String>,
    /// Why the node gave no report.
    pub error: Option<String>,
}

/// A node's WireGuard device.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct WireGuard {
    /// In base64.
    pub public_key: String,
    pub port: u16,
    /// `kernel` or `userspace`.
    pub backend: String,
}

/// One node's path to one peer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Peer {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub path: PeerPath,
    /// The node that relays the packets, if the path is `relay`.
    #[serde(rename = "RelayID")]
    pub relay_id: Option<String>,
    /// The address to which WireGuard sends the peer's packets.
    pub endpoint: Option<SocketAddr>,
    /// Milliseconds since the last handshake. Null if there was none.
    pub handshake_age_ms: Option<u64>,
    /// The median round trip of the latest probes, in microseconds.
    pub round_trip_us: Option<u64>,
    #[serde(rename = "MTU")]
    pub mtu: u32,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub probes_sent: u64,
    pub probes_answered: u64,
    /// The peer does not answer, so its tasks get no new connections from this node.
    pub suspect: bool,
}

/// How packets reach a peer. `none` means that there was no handshake yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PeerPath {
    Direct,
    Relay,
    #[default]
    None,
}

/// The parameters of [`ROTATE_KEYS`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RotateKeysQuery {
    /// Only this node, by name or id. The default is all nodes.
    pub node: Option<String>,
}
