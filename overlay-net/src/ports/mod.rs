//! How published ports interact with the host's own processes.
//!
//! NAT redirects packets before any socket sees them. So each port that the cluster publishes on
//! this node is also bound, without listening, and a process that tries to bind it finds it in use.
//! If a process already uses the port, NAT does not redirect that port, and the conflict is
//! reported. NAT can't serve `[::1]`, so a small proxy forwards from there to 127.0.0.1.
//!
//! All of this runs in netd, because a port must stay reserved while the daemon restarts.

mod claims;
mod loopback;

pub(crate) use claims::{Claims, proxy};
pub(crate) use loopback::Proxy;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_model::messages::netstate::{NetService, NetState};
use shoal_model::spec::{Protocol, PublishMode};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A port of the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HostPort {
    /// TCP or UDP.
    pub protocol: Protocol,
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol.as_str())
    }
}

/// For each port that the cluster publishes, the address blocks on which it is published. An empty
/// set means all addresses.
pub type PortClaims = BTreeMap<HostPort, BTreeSet<IpNet>>;

/// The ports that a node publishes for the cluster.
pub(crate) fn claims_of(state: &NetState) -> PortClaims {
    let mut claims = PortClaims::new();
    let mut seen = BTreeSet::new();
    let publishers = state.services.with_any_key().filter(|service| seen.insert(service.id));
    let ports = publishers.flat_map(NetService::served_ports);
    let everywhere = ports.filter(|port| port.mode == PublishMode::Ingress && port.published != 0);
    for port in everywhere {
        let key = HostPort { protocol: port.protocol, port: port.published };
        let blocks: BTreeSet<IpNet> = port.addrs.iter().copied().collect();
        claims
            .entry(key)
            // An empty set means all addresses, so it absorbs any other set.
            .and_modify(|known| {
                if known.is_empty() || blocks.is_empty() {
                    known.clear();
                } else {
                    known.extend(&blocks);
                }
            })
            .or_insert(blocks);
    }
    claims
}
