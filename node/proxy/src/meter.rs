//! Counts requests for a [survey](shoal_model::survey), in a fixed amount of memory.

use crate::limits::customer;
use parking_lot::Mutex;
use shoal_model::survey::{BUCKETS, Counts, Tally};
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// Who has sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// The buckets of the visitor's address and of the path.
    Visitor { client: usize, path: usize },
    /// The proxy itself.
    Probe,
}

/// The requests of a route or a version since the last survey.
#[derive(Default)]
pub(crate) struct Meter(Mutex<Tally>);

/// Where a task or a route counts its requests. It counts nothing once the survey has dropped the meter.
#[derive(Default)]
pub(crate) struct MeterSlot(Mutex<Weak<Meter>>);

/// A request that was counted as sent. If it is dropped, it stays without an answer.
pub(crate) struct Attempt(Option<(Arc<Meter>, Origin)>);

impl Origin {
    /// `path` has no query, so that one page is one path however it is asked for.
    pub(crate) fn visitor(address: IpAddr, path: &str) -> Self {
        let client = match customer(address).addr() {
            IpAddr::V4(address) => bucket(&address.octets()),
            IpAddr::V6(address) => bucket(&address.octets()),
        };
        Self::Visitor { client, path: bucket(path.as_bytes()) }
    }
}

/// FNV-1a, folded. It has no key, because a client must be in the same bucket on all nodes.
fn bucket(bytes: &[u8]) -> usize {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = bytes.iter().fold(0x811c_9dc5, step);
    (hash ^ (hash >> 16)) as usize % BUCKETS
}

impl Meter {
    /// Returns the counts, and begins again.
    pub(crate) fn take(&self) -> Tally {
        std::mem::take(&mut self.0.lock())
    }

    pub(crate) fn begin(self: Arc<Self>, origin: Origin) -> Attempt {
        self.add(origin, Counts { sent: 1, ..Counts::default() });
        Attempt(Some((self, origin)))
    }

    fn add(&self, origin: Origin, more: Counts) {
        let mut tally = self.0.lock();
        match origin {
            Origin::Visitor { client, path } => {
                tally.clients[client] = tally.clients[client].plus(more);
                tally.paths[path] = tally.paths[path].plus(more);
            }
            Origin::Probe => tally.probes = tally.probes.plus(more),
        }
    }
}

impl MeterSlot {
    pub(crate) fn attach(&self, meter: &Arc<Meter>) {
        *self.0.lock() = Arc::downgrade(meter);
    }

    /// A request without an `origin` is not counted.
    pub(crate) fn begin(&self, origin: Option<Origin>) -> Attempt {
        let meter = self.0.lock().upgrade();
        meter.zip(origin).map_or(Attempt(None), |(meter, origin)| meter.begin(origin))
    }
}

impl Attempt {
    pub(crate) fn end(self, has_failed: bool) {
        if let Some((meter, origin)) = self.0 {
            let failed = u64::from(has_failed);
            meter.add(origin, Counts { sent: 0, served: 1 - failed, failed });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_of_one_customer_are_one_client() {
        let origin = |address: String| Origin::visitor(address.parse().unwrap(), "/");
        let first = origin("2001:db8::1".to_owned());
        assert!((2..100).all(|host| origin(format!("2001:db8::{host}")) == first));
        assert!((2..100).any(|net| origin(format!("2001:db8:{net}::1")) != first));
    }
}
