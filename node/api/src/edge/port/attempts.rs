//! Limits how often one address may try to log in.

use parking_lot::Mutex;
use shoal_transport::unauthenticated::origin;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

/// An address may make this many attempts at once, as the jobs of a CI runner do.
const BURST: u32 = 60;
/// Once an address has used up its `BURST`, it gets one login attempt in each such period.
const PERIOD: Duration = Duration::from_millis(500);
const ADDRESSES_MAX: usize = 4_096;

/// For each address, the time at which its full burst is available again.
#[derive(Default)]
pub(super) struct Attempts(Mutex<BTreeMap<IpAddr, Instant>>);

impl Attempts {
    /// Counts an attempt. Returns false if it exceeds the limit.
    pub(super) fn admits(&self, address: IpAddr, now: Instant) -> bool {
        let (address, mut all) = (origin(address), self.0.lock());
        let rested_at = all.get(&address).map_or(now, |at| now.max(*at)) + PERIOD;
        if rested_at > now + PERIOD * BURST {
            return false;
        }
        all.insert(address, rested_at);
        if all.len() > ADDRESSES_MAX {
            // A full table must not cause any client to be refused, so drop the half of the
            // addresses that made the fewest attempts.
            let mut entries = Vec::from_iter(std::mem::take(&mut *all));
            entries.sort_by_key(|(_, at)| *at);
            all.extend(entries.split_off(ADDRESSES_MAX / 2));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted(attempts: &Attempts, address: &str, now: Instant) -> usize {
        (0..100).filter(|_| attempts.admits(address.parse().unwrap(), now)).count()
    }

    #[test]
    fn an_address_gets_a_burst_and_then_a_steady_rate() {
        let (attempts, start) = (Attempts::default(), Instant::now());
        assert_eq!(admitted(&attempts, "2001:db8::1", start), 60);
        assert_eq!(admitted(&attempts, "2001:db8::2", start), 0, "the same /64");
        assert_eq!(admitted(&attempts, "192.0.2.1", start), 60);
        assert_eq!(admitted(&attempts, "192.0.2.1", start + PERIOD * 3), 3);
    }

    #[test]
    fn many_addresses_neither_fill_the_memory_nor_free_a_busy_one() {
        let (attempts, start) = (Attempts::default(), Instant::now());
        admitted(&attempts, "192.0.2.1", start);
        assert!((0..20_000_u32).all(|bits| attempts.admits(bits.to_be_bytes().into(), start)));
        assert!(attempts.0.lock().len() <= ADDRESSES_MAX);
        assert_eq!(admitted(&attempts, "192.0.2.1", start), 0);
    }
}
