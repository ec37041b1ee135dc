//! The peers of a device: nodes, their keys, and the addresses that are routed to them.

use crate::netd::{DevicePeer, DevicePeerStatus, PeerUpdate};
use boringtun::noise::Tunn;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::x25519::{PublicKey, StaticSecret};
use ip_network::IpNetwork;
use ip_network_table::IpNetworkTable;
use ipnet::IpNet;
use shoal_model::NodeId;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The rate of handshakes per second, across all peers, above which cookies are required. Each
/// handshake is examined twice.
const HANDSHAKES_PER_SECOND: u64 = 400;
/// How long the session of a replaced key, ours or the peer's, still accepts packets. The session
/// is also used for sending while the new key has no session. This is long enough for a handshake's
/// second attempt.
const RETIRED_MAX: Duration = Duration::from_secs(10);
/// The maximum number of tunnels. A tunnel's number takes 24 bits of the index on the wire, and the
/// remaining bits count its sessions.
const TUNNELS_MAX: usize = 1 << 24;

/// The node's own key.
pub(super) struct OwnKey {
    pub(super) secret: StaticSecret,
    pub(super) public: PublicKey,
    pub(super) limiter: Arc<RateLimiter>,
}

impl OwnKey {
    pub(super) fn new(private_key: [u8; 32]) -> Self {
        let secret = StaticSecret::from(private_key);
        let public = PublicKey::from(&secret);
        let limiter = Arc::new(RateLimiter::new(&public, HANDSHAKES_PER_SECOND));
        Self { secret, public, limiter }
    }
}

/// The WireGuard sessions that use one of a peer node's keys.
pub(super) struct Tunnel {
    pub(super) tunn: Box<Tunn>,
    pub(super) key: [u8; 32],
    pub(super) group: usize,
}

/// A peer node. It has one tunnel, or two while its key is being rotated.
pub(super) struct Group {
    pub(super) node: NodeId,
    /// The tunnels for the node's `public_key` and for its `next_key`.
    tunnels: [Option<usize>; 2],
    /// The tunnel that packets are sent through.
    pub(super) active: usize,
    /// Tunnels of replaced keys, each with the time when it was retired. All are kept for
    /// [`RETIRED_MAX`], because when both ends change their keys at once, the node may be sending
    /// with any of the three earlier key pairs.
    retired: Vec<(usize, Instant)>,
    /// The UDP address that packets for the node are sent to.
    pub(super) endpoint: Option<SocketAddr>,
    /// The peer as the daemon configured it.
    told: DevicePeer,
    /// Whether the kernel can segment datagrams on the path to this node.
    pub(super) segmented: bool,
    pub(super) rx_bytes: u64,
    pub(super) tx_bytes: u64,
    /// When a handshake was last started because there was no session.
    pub(super) tried: Option<Instant>,
}

impl Group {
    /// The node's tunnels, the active one first.
    fn each(&self) -> impl Iterator<Item = usize> + use<> {
        let mut tunnels: Vec<usize> = self.tunnels.iter().flatten().copied().collect();
        tunnels.sort_by_key(|tunnel| *tunnel != self.active);
        tunnels.into_iter()
    }

    /// Whether packets are still sent with keys that were replaced.
    fn sends_by_retired(&self) -> bool {
        self.retired.iter().any(|(tunnel, _)| *tunnel == self.active)
    }
}

/// All peers.
pub(super) struct Peers {
    groups: Vec<Option<Group>>,
    tunnels: Vec<Option<Tunnel>>,
    /// The numbers of removed tunnels. They are reused oldest first, so that a late packet for a
    /// removed tunnel does not reach a new tunnel with the same number.
    free: VecDeque<usize>,
    by_node: BTreeMap<NodeId, usize>,
    by_key: HashMap<[u8; 32], usize>,
    allowed: IpNetworkTable<usize>,
    /// A cache of the last address that was looked up in each direction, with its node. Consecutive
    /// packets of a flow all hit this cache.
    recent: [Option<(IpAddr, usize)>; 2],
}

/// Selects which address of a packet to look up.
#[derive(Debug, Clone, Copy)]
pub(super) enum End {
    Source,
    Destination,
}

impl Peers {
    pub(super) fn new() -> Self {
        Self {
            groups: Vec::new(),
            tunnels: Vec::new(),
            free: VecDeque::new(),
            by_node: BTreeMap::new(),
            by_key: HashMap::new(),
            allowed: IpNetworkTable::new(),
            recent: [None; 2],
        }
    }

    /// Returns the node that `address` is routed to. `end` is whether the address is the packet's
    /// source or destination.
    pub(super) fn behind(&mut self, address: IpAddr, end: End) -> Option<usize> {
        let recent = &mut self.recent[end as usize];
        if let Some((known, group)) = *recent
            && known == address
        {
            return Some(group);
        }
        let (_, group) = self.allowed.longest_match(address)?;
        *recent = Some((address, *group));
        Some(*group)
    }

    pub(super) fn with_key(&self, key: &[u8; 32]) -> Option<usize> {
        self.by_key.get(key).copied()
    }

    pub(super) fn group(&mut self, group: usize) -> Option<&mut Group> {
        self.groups.get_mut(group)?.as_mut()
    }

    pub(super) fn tunnel(&mut self, tunnel: usize) -> Option<&mut Tunnel> {
        self.tunnels.get_mut(tunnel)?.as_mut()
    }

    /// A tunnel and its node.
    pub(super) fn both(&mut self, tunnel: usize) -> Option<(&mut Tunnel, &mut Group)> {
        let tunnel = self.tunnels.get_mut(tunnel)?.as_mut()?;
        let group = self.groups.get_mut(tunnel.group)?.as_mut()?;
        Some((tunnel, group))
    }

    /// The tunnel that packets to a node are sent by.
    pub(super) fn active(&mut self, group: usize) -> Option<(&mut Tunnel, &mut Group)> {
        let active = self.groups.get(group)?.as_ref()?.active;
        self.both(active)
    }

    /// The tunnels to a node, the active one first.
    pub(super) fn tunnels_of(&self, group: usize) -> impl Iterator<Item = usize> + use<> {
        let group = self.groups.get(group).and_then(Option::as_ref);
        group.map(Group::each).into_iter().flatten()
    }

    /// All tunnels, active ones and others.
    pub(super) fn tunnel_numbers(&self) -> Vec<usize> {
        let groups = self.groups.iter().flatten();
        groups.flat_map(Group::each).collect()
    }

    /// Records that an authenticated packet arrived through this tunnel from `from`, which is
    /// therefore the node's address. If the tunnel is that of the node's next key, the node has
    /// switched to that key, and never switches back.
    pub(super) fn heard(&mut self, tunnel: usize, from: SocketAddr, bytes: usize) {
        if let Some((_, group)) = self.both(tunnel) {
            let by_new_key = group.sends_by_retired() && group.tunnels.contains(&Some(tunnel));
            if group.tunnels[1] == Some(tunnel) || by_new_key {
                group.active = tunnel;
            }
            group.rx_bytes += bytes as u64;
            if group.endpoint != Some(from) {
                group.endpoint = Some(from);
                group.segmented = true;
            }
        }
    }

    /// Applies the update, and returns the nodes with which a handshake must be started.
    pub(super) fn update(&mut self, update: PeerUpdate, own: &OwnKey, now: Instant) -> Vec<usize> {
        let unwanted: Vec<NodeId> = if update.complete {
            let known = self.by_node.keys();
            known.filter(|node| !update.set.contains_key(node)).copied().collect()
        } else {
            update.remove.into_iter().collect()
        };
        for node in unwanted {
            self.remove(node);
        }
        // If a key has moved to another node, remove it from its old node first.
        for (node, peer) in &update.set {
            self.drop_keys_of_others(*node, peer);
        }
        let mut fresh = Vec::new();
        for (node, peer) in update.set {
            let group = match self.by_node.get(&node) {
                Some(group) => *group,
                None => self.add_group(node, &peer),
            };
            if self.set(group, peer, own, now) {
                fresh.push(group);
            }
        }
        self.rebuild_allowed();
        fresh
    }

    fn remove(&mut self, node: NodeId) {
        let Some(group) = self.by_node.remove(&node) else {
            return;
        };
        if let Some(gone) = self.groups[group].take() {
            let retired = gone.retired.iter().map(|(tunnel, _)| *tunnel);
            for tunnel in gone.each().chain(retired) {
                self.remove_tunnel(tunnel);
            }
        }
    }

    fn remove_tunnel(&mut self, tunnel: usize) {
        if let Some(gone) = self.tunnels[tunnel].take() {
            if self.by_key.get(&gone.key) == Some(&tunnel) {
                self.by_key.remove(&gone.key);
            }
            self.free.push_back(tunnel);
        }
    }

    fn drop_keys_of_others(&mut self, node: NodeId, peer: &DevicePeer) {
        let own = self.by_node.get(&node).copied();
        for key in std::iter::once(&peer.public_key).chain(&peer.next_key) {
            let Some(tunnel) = self.by_key.get(key).copied() else {
                continue;
            };
            let holder = self.tunnels[tunnel].as_ref().map(|tunnel| tunnel.group);
            if holder != own
                && let Some(group) = holder.and_then(|group| self.groups[group].as_mut())
            {
                for place in &mut group.tunnels {
                    place.take_if(|place| *place == tunnel);
                }
                self.remove_tunnel(tunnel);
            }
        }
    }

    fn add_group(&mut self, node: NodeId, peer: &DevicePeer) -> usize {
        let group = Group {
            node,
            tunnels: [None, None],
            active: usize::MAX,
            retired: Vec::new(),
            endpoint: peer.endpoint,
            told: peer.clone(),
            segmented: true,
            rx_bytes: 0,
            tx_bytes: 0,
            tried: None,
        };
        let place = match self.groups.iter().position(Option::is_none) {
            Some(place) => place,
            None => {
                self.groups.push(None);
                self.groups.len() - 1
            }
        };
        self.groups[place] = Some(group);
        self.by_node.insert(node, place);
        place
    }

    /// Sets a node's keys and settings, and returns whether it has a new tunnel to send through.
    fn set(&mut self, number: usize, peer: DevicePeer, own: &OwnKey, now: Instant) -> bool {
        let Some(group) = self.groups[number].as_ref() else {
            return false;
        };
        let before: Vec<usize> = group.each().collect();
        let active: usize = group.active;
        let changed_keepalive = group.told.keepalive_s != peer.keepalive_s;
        let keys = [Some(peer.public_key), peer.next_key];
        let mut fresh = false;
        let mut places = [None, None];
        for (place, key) in places.iter_mut().zip(keys) {
            let Some(key) = key else { continue };
            let present = before.iter().copied().find(|tunnel| {
                let tunnel = self.tunnels[*tunnel].as_ref();
                tunnel.is_some_and(|tunnel| tunnel.key == key)
            });
            *place = match present {
                Some(tunnel) if !changed_keepalive => Some(tunnel),
                _ => {
                    if let Some(tunnel) = present {
                        self.remove_tunnel(tunnel);
                    }
                    fresh = true;
                    self.add_tunnel(number, key, peer.keepalive_s, own)
                }
            };
        }
        // A tunnel whose key was replaced is still used for sending if it has a session, because no
        // packet with the node's new key may have arrived yet.
        let was_current = before.contains(&active);
        let retires = was_current && !places.contains(&Some(active)) && self.has_session(active);
        for tunnel in before.into_iter().filter(|tunnel| !places.contains(&Some(*tunnel))) {
            self.retire(tunnel, now);
        }
        let Some(group) = self.groups[number].as_mut() else {
            return false;
        };
        group.tunnels = places;
        let was_retired = !was_current && group.sends_by_retired();
        let known = places.contains(&Some(active)) || retires || was_retired;
        if !known {
            group.active = places[0].unwrap_or(usize::MAX);
        }
        if peer.endpoint.is_some() && peer.endpoint != group.told.endpoint {
            group.endpoint = peer.endpoint;
            group.segmented = true;
        }
        group.told = peer;
        retires || (fresh && !known)
    }

    fn has_session(&self, tunnel: usize) -> bool {
        let tunnel = self.tunnels.get(tunnel).and_then(Option::as_ref);
        tunnel.is_some_and(|tunnel| tunnel.tunn.stats().0.is_some())
    }

    /// Retires a tunnel. It still receives packets on its existing sessions, but accepts no new
    /// handshake.
    fn retire(&mut self, number: usize, now: Instant) {
        let Some((tunnel, group)) = self.both(number) else {
            return;
        };
        group.retired.push((number, now));
        let key = tunnel.key;
        if self.by_key.get(&key) == Some(&number) {
            self.by_key.remove(&key);
        }
    }

    fn add_tunnel(
        &mut self,
        group: usize,
        key: [u8; 32],
        keepalive_s: Option<u16>,
        own: &OwnKey,
    ) -> Option<usize> {
        // The number that has been free for longest is reused first.
        let place = match self.free.pop_front() {
            Some(place) => place,
            None if self.tunnels.len() < TUNNELS_MAX => {
                self.tunnels.push(None);
                self.tunnels.len() - 1
            }
            None => return None,
        };
        let tunn = Tunn::new(
            own.secret.clone(),
            PublicKey::from(key),
            None,
            keepalive_s,
            place as u32,
            Some(Arc::clone(&own.limiter)),
        );
        self.tunnels[place] = Some(Tunnel { tunn: Box::new(tunn), key, group });
        self.by_key.insert(key, place);
        Some(place)
    }

    /// Switches to a new key of our own, and returns the peers that need a handshake. Packets use
    /// the sessions of the old key until the new key has one.
    pub(super) fn set_own(&mut self, own: &OwnKey, now: Instant) -> Vec<usize> {
        let numbers: Vec<usize> = self.by_node.values().copied().collect();
        for number in &numbers {
            self.set_own_of(*number, own, now);
        }
        numbers
    }

    fn set_own_of(&mut self, number: usize, own: &OwnKey, now: Instant) {
        let Some(group) = self.groups[number].as_ref() else {
            return;
        };
        let before = group.tunnels;
        let active = group.active;
        let keepalive_s = group.told.keepalive_s;
        let retires = self.has_session(active);
        let mut places = [None, None];
        let mut successor = None;
        for (place, tunnel) in places.iter_mut().zip(before) {
            let Some(tunnel) = tunnel else { continue };
            let Some(key) = self.tunnels[tunnel].as_ref().map(|tunnel| tunnel.key) else {
                continue;
            };
            *place = self.add_tunnel(number, key, keepalive_s, own);
            if tunnel == active {
                successor = *place;
            }
            self.retire(tunnel, now);
        }
        if let Some(group) = self.groups[number].as_mut() {
            group.tunnels = places;
            if !retires {
                group.active = successor.or(places[0]).unwrap_or(usize::MAX);
            }
        }
    }

    /// Removes the tunnels that were retired more than `RETIRED_MAX` ago.
    pub(super) fn end_retired(&mut self, now: Instant) {
        for number in 0..self.groups.len() {
            let Some(group) = self.groups[number].as_mut() else {
                continue;
            };
            let long_ago =
                |(_, since): &mut (usize, Instant)| now.duration_since(*since) > RETIRED_MAX;
            let ended: Vec<_> = group.retired.extract_if(.., long_ago).collect();
            if ended.iter().any(|(tunnel, _)| *tunnel == group.active) {
                group.active = group.tunnels[0].unwrap_or(usize::MAX);
            }
            for (tunnel, _) in ended {
                self.remove_tunnel(tunnel);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.iter().all(Option::is_none)
    }

    fn rebuild_allowed(&mut self) {
        let mut allowed = IpNetworkTable::new();
        for (number, group) in self.groups.iter().enumerate() {
            for network in group.iter().flat_map(|group| &group.told.allowed) {
                allowed.insert(to_network(*network), number);
            }
        }
        self.allowed = allowed;
        self.recent = [None; 2];
    }

    pub(super) fn status(&self) -> BTreeMap<NodeId, DevicePeerStatus> {
        let groups = self.groups.iter().flatten();
        groups
            .map(|group| {
                let tunnel = self.tunnels.get(group.active).and_then(Option::as_ref);
                let age = tunnel.and_then(|tunnel| tunnel.tunn.stats().0);
                let status = DevicePeerStatus {
                    public_key: tunnel.map_or(group.told.public_key, |tunnel| tunnel.key),
                    endpoint: group.endpoint,
                    handshake_age_ms: age.map(millis),
                    rx_bytes: group.rx_bytes,
                    tx_bytes: group.tx_bytes,
                };
                (group.node, status)
            })
            .collect()
    }

    /// Nodes that we must stay in contact with, but have no session with.
    pub(super) fn without_session(&self) -> Vec<usize> {
        let groups = self.groups.iter().enumerate();
        groups
            .filter_map(|(number, group)| {
                let group = group.as_ref()?;
                let tunnel = self.tunnels.get(group.active)?.as_ref()?;
                let wanted = group.told.keepalive_s.is_some() && group.endpoint.is_some();
                let none = group.sends_by_retired() || tunnel.tunn.stats().0.is_none();
                (wanted && none).then_some(number)
            })
            .collect()
    }
}

fn millis(age: Duration) -> u64 {
    u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
}

fn to_network(network: IpNet) -> IpNetwork {
    let network = network.trunc();
    IpNetwork::new_truncate(network.network(), network.prefix_len())
        .unwrap_or_else(|_| IpNetwork::from(network.network()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use boringtun::noise::TunnResult;

    #[test]
    fn session_begun_by_a_peers_new_key_outlives_a_change_of_our_own() {
        let [ours, our_next, theirs, their_next] = [1, 2, 3, 4].map(|byte| OwnKey::new([byte; 32]));
        let peer = DevicePeer {
            public_key: theirs.public.to_bytes(),
            next_key: Some(their_next.public.to_bytes()),
            endpoint: None,
            allowed: Default::default(),
            keepalive_s: None,
        };
        let mut peers = Peers::new();
        let now = Instant::now();
        let set = BTreeMap::from([(NodeId::from_bits(1), peer)]);
        peers.update(PeerUpdate { set, ..PeerUpdate::default() }, &ours, now);
        let number = peers.with_key(their_next.public.as_bytes()).unwrap();
        let mut remote = Tunn::new(their_next.secret, ours.public, None, None, 0, None);
        let space = &mut [0; 256];
        let initiation = sent(remote.format_handshake_initiation(space, true));
        let response =
            sent(peers.tunnel(number).unwrap().tunn.decapsulate(None, &initiation, space));

        peers.set_own(&our_next, now);

        let data = sent(remote.decapsulate(None, &response, space));
        let received = peers.tunnel(number).unwrap().tunn.decapsulate(None, &data, space);
        assert!(matches!(received, TunnResult::Done), "{received:?}");
        peers.end_retired(now + RETIRED_MAX * 2);
        assert!(peers.tunnel(number).is_none());
    }

    fn sent(result: TunnResult<'_>) -> Vec<u8> {
        match result {
            TunnResult::WriteToNetwork(message) => message.to_vec(),
            other => panic!("{other:?}"),
        }
    }
}
