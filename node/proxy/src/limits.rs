//! All bounds of the proxy, and how clients share what is bounded.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Bounds on counts and on silence. Nothing bounds the total time of a request that moves.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Each takes a file descriptor, and so does each request.
    pub connections: usize,
    pub requests: usize,
    pub requests_per_address: usize,
    /// From `accept` to the end of the first request's headers.
    pub handshake: Duration,
    /// From the end of a response to the end of the next request's headers.
    pub idle: Duration,
    /// For how long a client may neither send its body nor take the response.
    pub client_silence: Duration,
    /// For how long a backend may be silent before it answers.
    pub answer: Duration,
    /// For how long a response that has begun, or a web socket, may be silent.
    pub stream_silence: Duration,
    /// For each attempt to reach a backend.
    pub connect: Duration,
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
            stream_silence: Duration::from_secs(3600),
            connect: Duration::from_secs(2),
            hold: Duration::from_secs(10),
        }
    }
}

/// What an address may have when the proxy is half full.
const MODEST: usize = 32;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A number of places. The second half is kept for addresses that have few, so that greedy ones shut nobody out.
pub(crate) struct Places {
    total: usize,
    each: usize,
    taken: Mutex<(usize, HashMap<IpAddr, usize>)>,
}

/// Is given back when it is dropped.
pub(crate) struct Place(Arc<Places>, Option<IpAddr>);

impl Places {
    pub(crate) fn new(total: usize, each: usize) -> Arc<Self> {
        Arc::new(Self { total, each, taken: Mutex::default() })
    }

    /// A trusted proxy speaks for many, and gives no `address`.
    pub(crate) fn take(self: &Arc<Self>, address: Option<IpAddr>) -> Option<Place> {
        let owner = address.map(owner);
        let (all, owners) = &mut *lock(&self.taken);
        if *all >= self.total {
            return None;
        }
        if let Some(owner) = owner {
            let most = if *all < self.total / 2 { self.each } else { MODEST.min(self.total / 8) };
            let held = owners.entry(owner).or_default();
            if *held >= most.max(1) {
                return None;
            }
            *held += 1;
        }
        *all += 1;
        Some(Place(Arc::clone(self), owner))
    }
}

/// One customer has a whole /64.
fn owner(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let (all, owners) = &mut *lock(&self.0.taken);
        *all -= 1;
        if let Some(std::collections::hash_map::Entry::Occupied(mut held)) =
            self.1.map(|it| owners.entry(it))
        {
            *held.get_mut() -= 1;
            if *held.get() == 0 {
                held.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greedy_addresses_leave_room_for_others() {
        let places = Places::new(1000, 1000);
        let grab = |address: &str| -> Vec<_> {
            std::iter::from_fn(|| places.take(address.parse().ok())).collect()
        };
        let held =
            [grab("2001:db8::1"), grab("2001:db8::2"), grab("192.0.2.1"), grab("a trusted proxy")];
        assert_eq!(held.each_ref().map(Vec::len), [500, 0, 32, 468]);
        drop(held);
        assert_eq!(*lock(&places.taken), (0, HashMap::new()));
    }
}
