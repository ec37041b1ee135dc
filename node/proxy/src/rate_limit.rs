//! Limits the rate of each client's requests with the generic cell rate algorithm (GCRA), which
//! stores a token bucket as a single number.
//!
//! All routes share one fixed-size table, which survives every change of the routes. When it is
//! full, the client that has used the least of its limit is evicted. So a flood of addresses locks
//! nobody out, and does not reset the limit of a client that is being throttled.

use crate::limits::customer;
use crate::reply::{self, Content};
use crate::router::host_name;
use hyper::header::{self, HeaderMap};
use hyper::{Response, StatusCode};
use parking_lot::Mutex;
use shoal_model::route::options::{CountedBy, RateLimit};
use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The capacity of the table. It takes 2 MiB, allocated at the first request to a rate-limited
/// route.
const CLIENTS_MAX: usize = 128 * 1024;
/// The number of neighbouring slots in which a client's bucket may be stored.
const SLOTS_PER_SET: usize = 8;
/// A request may arrive early by half the interval between two requests, but by no more than this.
/// A client that keeps to the rate is then not refused because of network jitter.
const EARLINESS_MAX_NS: u64 = 500_000_000;

/// The buckets of all clients.
pub(crate) struct Buckets {
    /// The hash key is secret, so that an attacker can't target another client's slots.
    hasher: RandomState,
    epoch: Instant,
    slots: Mutex<Vec<Slot>>,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    key: u64,
    /// When the bucket will be full again, in nanoseconds since `Buckets::epoch`.
    full_at_ns: u64,
}

impl Default for Buckets {
    fn default() -> Self {
        Self { hasher: RandomState::new(), epoch: Instant::now(), slots: Mutex::default() }
    }
}

impl Buckets {
    /// Counts a request, or returns the response that refuses it. `scope` distinguishes this limit
    /// from the proxy's other limits.
    pub(crate) fn refusal(
        &self,
        scope: impl Hash,
        limit: &RateLimit,
        address: IpAddr,
        headers: &HeaderMap,
    ) -> Option<Response<Content>> {
        let key = match &limit.counted_by {
            CountedBy::Address => self.hasher.hash_one((scope, limit, customer(address))),
            CountedBy::Header(name) => {
                self.hasher.hash_one((scope, limit, headers.get(name.as_str())))
            }
            CountedBy::Host => {
                let host =
                    headers.get(header::HOST).and_then(|host| host_name(host.to_str().ok()?));
                self.hasher.hash_one((scope, limit, host))
            }
        };
        let wait = self.take(key, limit, self.epoch.elapsed().as_nanos() as u64).err()?;
        let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
        let mut response = reply::own(StatusCode::TOO_MANY_REQUESTS);
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
        Some(response)
    }

    /// Takes a token from the client's bucket, or returns how long the client has to wait. A
    /// refused request takes no token.
    fn take(&self, key: u64, limit: &RateLimit, now_ns: u64) -> Result<(), Duration> {
        let interval_ns =
            limit.period_ms.saturating_mul(1_000_000) / u64::from(limit.requests.max(1));
        let spare = u64::from(limit.burst.unwrap_or(limit.requests).saturating_sub(1));
        let earliness_ns = (interval_ns / 2).min(EARLINESS_MAX_NS);
        let debt_max_ns = interval_ns.saturating_mul(spare).saturating_add(earliness_ns);

        let mut slots = self.slots.lock();
        slots.resize(CLIENTS_MAX, Slot::default());
        let first = key as usize % (CLIENTS_MAX / SLOTS_PER_SET) * SLOTS_PER_SET;
        let set = slots[first..first + SLOTS_PER_SET].iter_mut();
        let Some(slot) = set.min_by_key(|slot| (slot.key != key, slot.full_at_ns)) else {
            return Ok(());
        };
        let debt_ns = if slot.key == key { slot.full_at_ns.saturating_sub(now_ns) } else { 0 };
        if debt_ns > debt_max_ns {
            return Err(Duration::from_nanos(debt_ns - debt_max_ns));
        }
        *slot = Slot { key, full_at_ns: (now_ns + debt_ns).saturating_add(interval_ns) };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::route::options::Stage;

    const SECOND_NS: u64 = 1_000_000_000;

    fn limit(requests: u32, period_ms: u64, burst: Option<u32>) -> RateLimit {
        let counted_by = CountedBy::Address;
        RateLimit { requests, period_ms, burst, counted_by, stage: Stage::BeforeLogin }
    }

    #[test]
    fn a_client_gets_its_burst_and_then_its_rate() {
        let buckets = Buckets::default();
        let limit = limit(10, 1_000, Some(5));
        let admitted =
            |now_ns: u64| (0..99).filter(|_| buckets.take(7, &limit, now_ns).is_ok()).count();
        assert_eq!(admitted(0), 5);
        assert_eq!(buckets.take(7, &limit, 0), Err(Duration::from_millis(50)));
        assert_eq!((1..=1_000).map(|ms| admitted(ms * 1_000_000)).sum::<usize>(), 10);
        assert_eq!(admitted(60 * SECOND_NS), 5);
    }

    #[test]
    fn a_flood_of_addresses_shuts_nobody_out_and_frees_nobody() {
        let buckets = Buckets::default();
        let limit = limit(3, 3_600_000, None);
        while buckets.take(7, &limit, 0).is_ok() {}
        for key in 8..3 * CLIENTS_MAX as u64 {
            assert_eq!(buckets.take(key, &limit, SECOND_NS), Ok(()));
        }
        assert!(buckets.take(7, &limit, 2 * SECOND_NS).is_err());
        assert_eq!(buckets.slots.lock().capacity(), CLIENTS_MAX);
    }

    #[test]
    fn a_customer_of_ipv6_is_one_client() {
        let buckets = Buckets::default();
        let limit = limit(1, 3_600_000, None);
        let is_refused = |address: &str| {
            buckets.refusal(0, &limit, address.parse().unwrap(), &HeaderMap::new()).is_some()
        };
        let addresses = ["2001:db8::1", "2001:db8::2", "2001:db8:0:1::1"];
        assert_eq!(addresses.map(is_refused), [false, true, false]);
    }
}
