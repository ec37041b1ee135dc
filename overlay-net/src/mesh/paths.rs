//! Decides at which address, or through which relay, to try each peer. It does no I/O, and uses the
//! device's reports.

use super::types::{MeshPeer, MeshPlan};
use crate::check::PeerPath;
use crate::memory::{Detour, Relayed};
use crate::netd::{DevicePeer, DevicePeerStatus, DeviceStatus, PeerUpdate};
use shoal_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long to wait for a peer to respond at one address before trying the next address.
pub(super) const CANDIDATE_GRACE: Duration = Duration::from_secs(5);
/// How long a peer may be unreachable at all of its addresses before its packets are relayed
/// through another node.
pub(super) const RELAY_GRACE: Duration = Duration::from_secs(12);
/// If this many bytes sent to a peer get no response within `ANSWER_WITHIN`, they are assumed not
/// to arrive. Probes alone send more than this in a second or two. Keepalive packets get no
/// response, but stay below this threshold.
const UNANSWERED_BYTES_MAX: u64 = 1_000;
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// A session older than this can't be used any more (REJECT_AFTER_TIME of WireGuard).
pub(super) const SESSION_LIFE: Duration = Duration::from_secs(180);
/// Seconds between packets that keep a path through a NAT open.
pub(super) const KEEPALIVE_S: u16 = 25;

/// The path search state of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Search {
    candidates: Vec<SocketAddr>,
    at: usize,
    /// When the current candidate address was first tried.
    since: Instant,
    /// When the peer was last heard from, or when the search for it began. `None` while the peer is
    /// reachable.
    silent_since: Option<Instant>,
    last_received: LastReceived,
    relay: Option<NodeId>,
}

impl Search {
    /// Resumes the previous daemon's search state, as far as the plan still allows it.
    fn resume(&mut self, detour: Detour, plan: &MeshPlan, now: Instant) {
        let at = self.candidates.iter().position(|at| Some(*at) == detour.endpoint);
        self.at = at.unwrap_or(0);
        let Some(Relayed { relay, rx_bytes, tx_bytes }) = detour.relayed else { return };
        if plan.peers.get(&relay).is_some_and(|peer| peer.relay) {
            let long_ago = now.checked_sub(RELAY_GRACE).unwrap_or(now);
            self.silent_since = Some(long_ago);
            // The saved byte counters are restored. Otherwise, bytes received earlier in a session
            // that has not expired yet would be mistaken for a response from the peer.
            self.last_received = LastReceived { at: long_ago, rx_bytes, tx_bytes };
            self.relay = Some(relay);
        }
    }

    fn detour(&self) -> Detour {
        let LastReceived { rx_bytes, tx_bytes, .. } = self.last_received;
        Detour {
            endpoint: self.candidates.get(self.at).copied().filter(|_| self.at > 0),
            relayed: self.relay.map(|relay| Relayed { relay, rx_bytes, tx_bytes }),
        }
    }
}

/// The last sign of life from a peer on its direct path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastReceived {
    at: Instant,
    /// The bytes received from the peer until then.
    rx_bytes: u64,
    /// The bytes sent to the peer until then.
    tx_bytes: u64,
}

impl LastReceived {
    /// Updates the state from the device's counters. Returns whether the peer is reachable by its
    /// direct path.
    fn follow(&mut self, peer: &DevicePeerStatus, now: Instant) -> bool {
        if peer.rx_bytes != self.rx_bytes || peer.tx_bytes < self.tx_bytes {
            let rx_bytes = peer.rx_bytes;
            let tx_bytes = peer.tx_bytes;
            *self = Self { at: now, rx_bytes, tx_bytes };
        }
        let age = peer.handshake_age_ms.map(Duration::from_millis);
        let in_session = age.is_some_and(|age| age < SESSION_LIFE);
        // A session stays valid after its path has broken, so unanswered traffic must be checked
        // too.
        let unanswered = peer.tx_bytes - self.tx_bytes > UNANSWERED_BYTES_MAX;
        in_session && !(unanswered && now.duration_since(self.at) >= ANSWER_WITHIN)
    }
}

/// The paths to all peers.
#[derive(Debug)]
pub(super) struct Paths {
    searches: BTreeMap<NodeId, Search>,
    /// The paths that the previous daemon had found to peers that were not reachable at their first
    /// address. They are kept until the first plan arrives.
    recalled: BTreeMap<NodeId, Detour>,
}

impl Paths {
    /// Creates the path state from the previous daemon's [`Self::detours`].
    pub(super) fn resume(recalled: BTreeMap<NodeId, Detour>) -> Self {
        Self { searches: BTreeMap::new(), recalled }
    }

    /// The paths to peers that are not reached at their first address.
    pub(super) fn detours(&self) -> BTreeMap<NodeId, Detour> {
        let all = self.searches.iter().map(|(node, search)| (*node, search.detour()));
        all.filter(|(_, detour)| *detour != Detour::default()).collect()
    }

    /// Adopts a plan's peers, keeping the state of those that remain.
    pub(super) fn follow(&mut self, plan: &MeshPlan, now: Instant) {
        self.searches.retain(|node, _| plan.peers.contains_key(node));
        for (node, peer) in &plan.peers {
            let search = self.searches.entry(*node).or_insert_with(|| Search {
                candidates: Vec::new(),
                at: 0,
                since: now,
                silent_since: Some(now),
                last_received: LastReceived { at: now, rx_bytes: 0, tx_bytes: 0 },
                relay: None,
            });
            if search.candidates != peer.endpoints {
                search.candidates.clone_from(&peer.endpoints);
                search.at = 0;
                search.since = now;
            }
        }
        for (node, detour) in std::mem::take(&mut self.recalled) {
            if let Some(search) = self.searches.get_mut(&node) {
                search.resume(detour, plan, now);
            }
        }
    }

    /// Examines the device's report on the peers.
    pub(super) fn observe(&mut self, plan: &MeshPlan, status: &DeviceStatus, now: Instant) {
        let reached = self.searches.iter_mut().filter_map(|(node, search)| {
            let peer = status.peers.get(node)?;
            search.last_received.follow(peer, now).then_some(*node)
        });
        let alive: BTreeSet<NodeId> = reached.collect();
        for (node, search) in &mut self.searches {
            if alive.contains(node) {
                search.silent_since = None;
                search.since = now;
                search.relay = None;
                continue;
            }
            let silent = *search.silent_since.get_or_insert(search.last_received.at);
            if now.duration_since(search.since) >= CANDIDATE_GRACE && !search.candidates.is_empty()
            {
                search.at = (search.at + 1) % search.candidates.len();
                search.since = now;
            }
            let lost = now.duration_since(silent) >= RELAY_GRACE;
            search.relay = if lost { relay_for(*node, plan, &alive) } else { None };
        }
    }

    /// Returns the path that packets to a peer currently take.
    pub(super) fn path(&self, node: NodeId) -> PeerPath {
        match self.searches.get(&node) {
            Some(Search { relay: Some(relay), .. }) => PeerPath::Relay(*relay),
            Some(search) if search.silent_since.is_none() => PeerPath::Direct,
            _ => PeerPath::None,
        }
    }

    /// The peers to configure on the device.
    pub(super) fn device_peers(&self, plan: &MeshPlan) -> BTreeMap<NodeId, DevicePeer> {
        let mut peers: BTreeMap<NodeId, DevicePeer> =
            plan.peers.iter().map(|(node, peer)| (*node, self.device_peer(*node, peer))).collect();
        // A device identifies a peer by its key, so a key in use can't be another peer's next key.
        let in_use: BTreeSet<_> = peers.values().map(|peer| peer.public_key).collect();
        for peer in peers.values_mut() {
            peer.next_key.take_if(|key| in_use.contains(key));
        }
        for (node, search) in &self.searches {
            let Some(relay) = search.relay else { continue };
            let moved = match peers.get_mut(node) {
                Some(peer) => std::mem::take(&mut peer.allowed),
                None => continue,
            };
            if let Some(relay) = peers.get_mut(&relay) {
                relay.allowed.extend(moved);
            }
        }
        peers
    }

    fn device_peer(&self, node: NodeId, peer: &MeshPeer) -> DevicePeer {
        let search = self.searches.get(&node);
        DevicePeer {
            public_key: peer.public_key,
            next_key: peer.next_key,
            endpoint: search.and_then(|search| search.candidates.get(search.at).copied()),
            allowed: peer.allowed.clone(),
            keepalive_s: Some(KEEPALIVE_S),
        }
    }
}

/// Chooses the relay through which two nodes reach each other. Both ends choose the same relay, as
/// long as both can reach the same relays. They must agree, because each end accepts packets only
/// on the path by which it would send its own.
fn relay_for(peer: NodeId, plan: &MeshPlan, alive: &BTreeSet<NodeId>) -> Option<NodeId> {
    plan.peers
        .iter()
        .filter(|(node, candidate)| candidate.relay && **node != peer && alive.contains(node))
        .map(|(node, _)| *node)
        .min()
}

/// The difference between a device's current and desired configuration.
pub(super) fn difference(
    configured: &BTreeMap<NodeId, DevicePeer>,
    wanted: &BTreeMap<NodeId, DevicePeer>,
) -> PeerUpdate {
    // If two peers have the same key, the device keeps only one of them. The other is configured
    // again when the kept peer changes or is removed.
    let keys = |peer: &DevicePeer| std::iter::once(peer.public_key).chain(peer.next_key);
    let changed = configured.iter().filter(|(node, peer)| wanted.get(node) != Some(peer));
    let released: BTreeSet<_> = changed.flat_map(|(_, peer)| keys(peer)).collect();
    let set = wanted
        .iter()
        .filter(|(node, peer)| {
            configured.get(node) != Some(peer) || keys(peer).any(|key| released.contains(&key))
        })
        .map(|(node, peer)| (*node, peer.clone()))
        .collect();
    let remove = configured.keys().filter(|node| !wanted.contains_key(node)).copied().collect();
    PeerUpdate { complete: false, set, remove }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::network::MeshAddress;
    use std::net::{Ipv4Addr, Ipv6Addr};

    const RELAY: NodeId = NodeId::from_bits(1);
    const FAR: NodeId = NodeId::from_bits(2);

    fn plan() -> MeshPlan {
        let peer = |relay| MeshPeer {
            public_key: [u8::from(relay); 32],
            next_key: None,
            endpoints: Vec::new(),
            mesh: MeshAddress { ipv4: Ipv4Addr::LOCALHOST, ipv6: Ipv6Addr::LOCALHOST },
            allowed: BTreeSet::new(),
            relay,
        };
        MeshPlan { peers: [(RELAY, peer(true)), (FAR, peer(false))].into(), ..MeshPlan::default() }
    }

    #[test]
    fn a_peer_keeps_its_key_against_another_and_is_set_again_when_that_one_goes() {
        let mut plan = plan();
        let paths = Paths::resume(BTreeMap::new());
        let victims = plan.peers[&RELAY].public_key;
        plan.peers.get_mut(&FAR).unwrap().next_key = Some(victims);
        assert_eq!(paths.device_peers(&plan)[&FAR].next_key, None);
        plan.peers.get_mut(&FAR).unwrap().public_key = victims;
        let configured = paths.device_peers(&plan);
        plan.peers.remove(&FAR);
        let update = difference(&configured, &paths.device_peers(&plan));
        assert!(update.set.keys().eq([&RELAY]), "{update:?}");
    }

    /// Returns a device status in which both peers have a WireGuard session. The counters are those
    /// of the peer `FAR`.
    fn status(rx_bytes: u64, tx_bytes: u64) -> DeviceStatus {
        let idle = DevicePeerStatus { handshake_age_ms: Some(0), ..DevicePeerStatus::default() };
        let far = DevicePeerStatus { rx_bytes, tx_bytes, ..idle.clone() };
        DeviceStatus { peers: [(RELAY, idle), (FAR, far)].into(), drops: BTreeMap::new() }
    }

    /// Simulates a direct path that breaks so that the relay takes over, followed by a daemon
    /// restart with the plan `next`. Returns the resumed state and the current time.
    fn restarted(next: &MeshPlan) -> (Paths, Instant) {
        let mut paths = Paths::resume(BTreeMap::new());
        let start = Instant::now();
        let now = start + RELAY_GRACE;
        paths.follow(&plan(), start);
        paths.observe(&plan(), &status(500, 500), start);
        paths.observe(&plan(), &status(500, 5_000), now);
        let mut paths = Paths::resume(paths.detours());
        paths.follow(next, now);
        (paths, now)
    }

    #[test]
    fn a_recalled_relay_stays_until_the_peer_is_heard_directly() {
        let (mut paths, now) = restarted(&plan());
        assert_eq!(paths.path(FAR), PeerPath::Relay(RELAY));
        paths.observe(&plan(), &status(500, 5_000), now);
        assert_eq!(paths.path(FAR), PeerPath::Relay(RELAY));
        paths.observe(&plan(), &status(532, 5_000), now);
        assert_eq!(paths.path(FAR), PeerPath::Direct);
        assert!(paths.detours().is_empty());
    }

    #[test]
    fn a_recalled_relay_that_has_left_is_not_used() {
        let mut next = plan();
        next.peers.remove(&RELAY);
        assert_eq!(restarted(&next).0.path(FAR), PeerPath::None);
    }
}
