//! Metrics of a node's networks.

use crate::check::PeerCheck;
use crate::dns::DnsCounters;
use crate::ports::HostPort;
use serde::{Deserialize, Serialize};
use shoal_model::Version;
use std::collections::{BTreeMap, BTreeSet};

/// Packets of one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Traffic {
    pub packets: u64,
    /// The packets' total size in bytes.
    pub bytes: u64,
}

/// The metrics of a node's networks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OverlayMetrics {
    /// Version of the network state that is in force.
    pub applied: Version,
    /// Newest version that the managers have sent.
    pub wanted: Version,
    /// The peers, in the order of their ids.
    pub peers: Vec<PeerCheck>,
    /// Published ports that other processes on the host already use.
    pub taken_ports: BTreeSet<HostPort>,
    /// Dropped traffic, by reason.
    pub drops: BTreeMap<String, Traffic>,
    pub containers: u64,
    /// DNS query counters; `None` if the resolver could not be reached.
    pub dns: Option<DnsCounters>,
}
