//! Shares a bounded number of connection slots among unauthenticated peers, at the control port and
//! at the access port.
//!
//! An address may use any free slot, since many machines can sit behind one address. Once the slots
//! run out, the address with the most slots loses one. All addresses of an IPv6 /64 count as one,
//! because one machine can use them all.

use parking_lot::{Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A peer that has made a call is protected from eviction for this long, and then counts as idle
/// again. A join takes only milliseconds.
const CALL_GRACE: Duration = Duration::from_secs(2);

/// The peers that occupy connection slots.
#[derive(Default)]
pub struct Unauthenticated(Mutex<Table>);

#[derive(Default)]
struct Table {
    /// The peers by ticket, so the oldest comes first.
    peers: BTreeMap<u64, Peer>,
    tickets: u64,
}

struct Peer {
    ip: IpAddr,
    first_call: Option<Instant>,
    evicted: CancellationToken,
}

/// Counts as one unauthenticated peer until it is dropped.
pub struct PeerGuard<'a> {
    all: &'a Unauthenticated,
    ticket: u64,
    /// Cancelled when the peer is evicted to admit another.
    pub evicted: CancellationToken,
}

impl Unauthenticated {
    /// Gives a peer a connection slot, even if none is free.
    pub fn enter(&self, ip: IpAddr) -> PeerGuard<'_> {
        let (ip, mut table) = (origin(ip), self.lock());
        table.tickets += 1;
        let ticket = table.tickets;
        let evicted = CancellationToken::new();
        table.peers.insert(ticket, Peer { ip, first_call: None, evicted: evicted.clone() });
        PeerGuard { all: self, ticket, evicted }
    }

    pub(crate) fn count(&self) -> usize {
        self.lock().peers.len()
    }

    /// Whether `ip` may have one more slot, out of `places` in total. The second half of the slots
    /// is reserved for addresses that have few.
    pub(crate) fn has_space_for(&self, ip: IpAddr, places: usize) -> bool {
        let (ip, peers) = (origin(ip), &self.lock().peers);
        let held = || peers.values().filter(|peer| peer.ip == ip).count();
        peers.len() < places / 2 || (peers.len() < places && held() < places / 64)
    }

    /// If there are more peers than `places`, evicts the oldest idle peer of the address with the
    /// most peers, and returns that address.
    ///
    /// A legitimate client may open `usual` connections at once. If no address has more than that,
    /// peers from the older half are evicted first, so that such a client is not evicted as soon as
    /// it arrives.
    pub fn evict_beyond(&self, places: usize, usual: usize) -> Option<IpAddr> {
        let peers = &mut self.lock().peers;
        if peers.len() <= places {
            return None;
        }
        let mut held: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for peer in peers.values() {
            *held.entry(peer.ip).or_default() += 1;
        }
        let (_, (&ticket, _)) = peers.iter().enumerate().max_by_key(|(rank, (_, peer))| {
            let silent = peer.first_call.is_none_or(|at| at.elapsed() > CALL_GRACE);
            let (held, is_in_older_half) = (held[&peer.ip], *rank < places / 2);
            (held.max(usual), silent, is_in_older_half, held, Reverse(*rank))
        })?;
        let peer = peers.remove(&ticket)?;
        peer.evicted.cancel();
        Some(peer.ip)
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock()
    }
}

/// Returns the address under which a peer is counted. An IPv6 address is counted as its /64.
pub fn origin(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => ip,
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
    }
}

impl PeerGuard<'_> {
    /// Records a call. For a short time, the idle peers from the same address are then evicted
    /// before this one.
    pub(crate) fn note_call(&self) {
        if let Some(peer) = self.all.lock().peers.get_mut(&self.ticket) {
            peer.first_call.get_or_insert_with(Instant::now);
        }
    }
}

impl Drop for PeerGuard<'_> {
    fn drop(&mut self) {
        self.all.lock().peers.remove(&self.ticket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(host: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, host])
    }

    #[test]
    fn the_addresses_of_one_ipv6_network_count_as_one() {
        let unauthenticated = Unauthenticated::default();
        let ip = |network, host| IpAddr::from([0xfd00, 0, 0, network, 0, 0, 0, host]);
        let _places: Vec<_> = (0..64).map(|host| unauthenticated.enter(ip(1, host))).collect();
        assert!(!unauthenticated.has_space_for(ip(1, 99), 128));
        assert!(unauthenticated.has_space_for(ip(2, 1), 128));
    }

    #[test]
    fn the_busiest_address_loses_its_oldest_silent_peer() {
        let all = Unauthenticated::default();
        let places = [1, 2, 2, 2, 3].map(|host| all.enter(ip(host)));
        places[1].note_call();
        let evicted = || places.each_ref().map(|place| place.evicted.is_cancelled());
        assert_eq!(all.evict_beyond(5, 1), None);
        assert_eq!(all.evict_beyond(4, 1), Some(ip(2)));
        assert_eq!(evicted(), [false, false, true, false, false]);
        // An address can't avoid eviction by making a call on each of its connections.
        places[3].note_call();
        all.evict_beyond(3, 1);
        assert_eq!(evicted(), [false, true, true, false, false]);
    }

    #[test]
    fn a_client_with_several_connections_outlasts_the_older_half() {
        let all = Unauthenticated::default();
        let enter = |host| (all.enter(ip(host)), all.evict_beyond(32, 4)).0;
        let _holders: Vec<_> = (10..42).map(enter).collect();
        let client = [1; 4].map(enter);
        let _later: Vec<_> = (50..63).map(enter).collect();
        assert!(client.iter().all(|place| !place.evicted.is_cancelled()));
        // With one connection more than usual, the client's address becomes the busiest, and loses
        // its oldest connection.
        let _fifth = enter(1);
        assert!(client[0].evicted.is_cancelled());
    }

    #[test]
    fn one_address_gets_at_most_half_of_the_handshakes() {
        let all = Unauthenticated::default();
        let enter = || all.has_space_for(ip(1), 128).then(|| all.enter(ip(1)));
        let held: Vec<_> = std::iter::from_fn(enter).collect();
        assert_eq!(held.len(), 64);
        assert!(all.has_space_for(ip(2), 128));
        drop(held);
        assert_eq!(all.count(), 0);
    }
}
