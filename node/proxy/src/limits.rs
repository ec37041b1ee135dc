//! The proxy's limits and timeouts, and how limited resources are shared among clients.

use ipnet::IpNet;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// Limits on counts, and inactivity timeouts. There is no limit on the total duration of a request
/// that makes progress.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of concurrent client connections. Each takes a file descriptor, and so does
    /// each request.
    pub connections: usize,
    pub requests: usize,
    pub requests_per_address: usize,
    /// Timeout from `accept` to the end of the first request's headers.
    pub handshake: Duration,
    /// Timeout from the end of a response to the end of the next request's headers.
    pub idle: Duration,
    /// How long a client may go without sending its body or reading the response.
    pub client_silence: Duration,
    /// Inactivity timeout while waiting for a backend's response.
    pub answer: Duration,
    /// How long a request body waits for the backend's `100 Continue`, which some backends never
    /// send. An HTTP/2 `GET` that leaves its stream open waits equally long for a body.
    pub continuation: Duration,
    /// Inactivity timeout for a response that has started, or for a WebSocket.
    pub stream_silence: Duration,
    /// The timeout of each attempt to connect to a backend.
    pub connect: Duration,
    /// How long a task's machine may take to acknowledge a small request that can't be retried.
    pub unacknowledged: Duration,
    /// For how long a request waits while no backend can be reached.
    pub hold: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 32_768,
            requests: 16_384,
            requests_per_address: 2048,
            handshake: Duration::from_secs(10),
            idle: Duration::from_secs(75),
            client_silence: Duration::from_secs(60),
            answer: Duration::from_secs(300),
            continuation: Duration::from_millis(250),
            stream_silence: Duration::from_secs(3600),
            connect: Duration::from_secs(2),
            unacknowledged: Duration::from_secs(15),
            hold: Duration::from_secs(10),
        }
    }
}

/// The most permits that one address may hold once half of all permits are taken.
const MODEST: usize = 32;
/// An IPv6 /48 may hold this many times the permits of one address, up to a quarter of all permits.
const ADDRESSES_PER_SITE: usize = 4;

/// A limit on connections or requests, counted in permits. The second half of the permits is
/// reserved for addresses that hold few, so that a few greedy clients can't shut others out.
pub(crate) struct Permits {
    total: usize,
    each: usize,
    taken: Mutex<(usize, BTreeMap<IpNet, usize>)>,
}

/// A permit for one connection or request. It is released on drop.
pub(crate) struct Permit(Arc<Permits>, Option<IpAddr>);

impl Permits {
    /// Creates `total` permits. One address may hold up to `each` of them, but at most an eighth of
    /// `total`.
    pub(crate) fn new(total: usize, each: usize) -> Arc<Self> {
        Arc::new(Self { total, each: each.min(total / 8), taken: Mutex::default() })
    }

    /// Acquires a permit, unless none is left or `address` has reached its limit. For a trusted
    /// proxy `address` is `None`, because such a proxy carries many clients.
    pub(crate) fn take(self: &Arc<Self>, address: Option<IpAddr>) -> Option<Permit> {
        let (all, counts) = &mut *self.taken.lock();
        let each = if *all < self.total / 2 { self.each } else { MODEST.min(self.each) };
        let shares = [each, (each * ADDRESSES_PER_SITE).min(self.total / 4)];
        let is_greedy = std::iter::zip(owners(address), shares)
            .any(|(owner, most)| counts.get(&owner).is_some_and(|held| *held >= most));
        if *all >= self.total || is_greedy {
            return None;
        }
        owners(address).for_each(|owner| *counts.entry(owner).or_default() += 1);
        *all += 1;
        Some(Permit(Arc::clone(self), address))
    }
}

/// Returns the network that counts as one client address. For IPv6 this is the /64, because each
/// customer has a whole /64.
pub(crate) fn customer(address: IpAddr) -> IpNet {
    IpNet::new_assert(address, if address.is_ipv4() { 32 } else { 64 }).trunc()
}

/// The networks that a permit counts against: the customer's, and for IPv6 also its /48, because
/// anybody can get a /48 for free.
fn owners(address: Option<IpAddr>) -> impl Iterator<Item = IpNet> {
    let site =
        address.filter(IpAddr::is_ipv6).map(|address| IpNet::new_assert(address, 48).trunc());
    address.map(customer).into_iter().chain(site)
}

impl Permit {
    /// The client address that this permit counts against. It is `None` for a trusted proxy.
    pub(crate) fn address(&self) -> Option<IpAddr> {
        self.1
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (all, counts) = &mut *self.0.taken.lock();
        *all -= 1;
        for owner in owners(self.1) {
            if let Entry::Occupied(mut held) = counts.entry(owner) {
                *held.get_mut() -= 1;
                if *held.get() == 0 {
                    held.remove();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_addresses_leave_space_for_others() {
        let permits = Permits::new(1000, 1000);
        let mut held = Vec::new();
        for (address, expected) in [
            ("2001:db8::1", 125),
            ("2001:db8::2", 0),
            ("2001:db8:0:1::1", 125),
            ("2001:db8:0:2::1", 0),
            ("2001:db8:1::1", 125),
            ("192.0.2.1", 125),
            ("192.0.2.2", 32),
            ("a trusted proxy", 468),
        ] {
            let before = held.len();
            held.extend(std::iter::from_fn(|| permits.take(address.parse().ok())));
            assert_eq!(held.len() - before, expected, "{address}");
        }
        drop(held);
        assert_eq!(*permits.taken.lock(), (0, BTreeMap::new()));
    }
}
