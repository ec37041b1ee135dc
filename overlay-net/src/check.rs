//! One node's report on its path to another: the rows of `shoal net check`.

use crate::ports::HostPort;
use serde::{Deserialize, Serialize};
use shoal_model::NodeId;
use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

/// How packets reach a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerPath {
    /// Packets go directly from node to node.
    Direct,
    /// Another node relays the packets.
    Relay(NodeId),
    /// There is no path, because no handshake has succeeded yet.
    None,
}

impl fmt::Display for PeerPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct => f.pad("direct"),
            Self::Relay(node) => f.pad(&format!("relay {node}")),
            Self::None => f.pad("none"),
        }
    }
}

/// One node's report on its networks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeNetCheck {
    /// The state of the node's path to each peer.
    pub peers: Vec<PeerCheck>,
    /// Published ports of the cluster that the node does not serve, because one of its processes
    /// uses them.
    pub taken_ports: BTreeSet<HostPort>,
    /// Warnings about the node's firewall: closed published ports with the command that opens them,
    /// and chains that stop containers' traffic.
    pub firewall_warnings: Vec<String>,
}

/// The state of one node's path to one peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerCheck {
    pub node_id: NodeId,
    pub name: String,
    /// How packets reach the peer.
    pub path: PeerPath,
    /// The address to which WireGuard sends the peer's packets.
    pub endpoint: Option<SocketAddr>,
    /// Time since the last handshake, in milliseconds; `None`: never.
    pub handshake_age_ms: Option<u64>,
    /// Round trip of the last probe that was answered, in microseconds.
    pub rtt_last_us: Option<u64>,
    /// Median round trip of the latest probes, in microseconds.
    pub rtt_p50_us: Option<u64>,
    /// MTU towards the peer, in bytes.
    pub mtu: u32,
    /// Decrypted bytes received from the peer.
    pub rx_bytes: u64,
    /// Bytes sent to the peer.
    pub tx_bytes: u64,
    /// Probes sent to the peer since the daemon started.
    pub probes_sent: u64,
    /// Probes that the peer answered.
    pub probes_answered: u64,
    /// Whether the peer has stopped answering. Its tasks then get no new connections from this
    /// node.
    pub suspect: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check("mesh-check", &[message::<NodeNetCheck>("NodeNetCheck")]);
    }
}
