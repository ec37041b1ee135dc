//! Counts requests for a [poll](shoal_model::route::traffic_poll), in a fixed amount of memory.

use crate::limits::customer;
use crate::reception::Asked;
use hyper::{Request, Response, StatusCode};
use parking_lot::Mutex;
use shoal_model::route::traffic_poll::{BUCKETS, Counts, Reception, Receptions, Refusal, Tally};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// Maximum number of paths per service that are remembered as having worked.
const KNOWN_PATHS_MAX: usize = 512;

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client, with the hashes of its address and of the requested path.
    Client { client: u32, path: u32 },
    /// The proxy itself, sending a probe.
    Probe,
}

/// The requests of a route or a version since the last poll.
#[derive(Default)]
pub(crate) struct Meter {
    tally: Mutex<Tally>,
    receptions: Mutex<Receptions>,
}

/// The meter in which a task or a route counts its requests. Nothing is counted once the poll has
/// dropped the meter.
#[derive(Default)]
pub(crate) struct MeterSlot(Mutex<Weak<Meter>>);

/// A request that was counted as sent. If this is dropped, the request counts as unanswered.
pub(crate) struct Attempt(Option<(Arc<Meter>, Origin)>);

/// A request whose answer will be counted as accepted or refused.
pub(crate) struct Question {
    meter: Arc<Meter>,
    origin: Origin,
    asked: Asked,
}

/// The hashes of paths that have worked. A newer hash may evict an older one.
pub(crate) struct KnownPaths(Box<[AtomicU32]>);

/// What client traffic has shown about a route's front page, which is the path that probes request.
///
/// The front page of an API may always fail. Probing it would then make a single request from a
/// scanner look like an outage.
#[derive(Default)]
pub(crate) struct FrontPage {
    has_worked: AtomicBool,
    have_others_worked: AtomicBool,
    /// Whether a request has failed since the last success on another path. A failure of the front
    /// page is not counted once other paths have worked.
    is_failing: AtomicBool,
}

impl FrontPage {
    /// Records the status of a response to a client. `is_for_front` says whether the request was
    /// for the front page.
    pub(crate) fn note(&self, is_for_front: bool, status: StatusCode) {
        if status.is_server_error() {
            let is_explained = is_for_front && self.have_others_worked.load(Relaxed);
            self.is_failing.fetch_or(!is_explained, Relaxed);
        } else if is_for_front {
            self.has_worked.store(true, Relaxed);
        } else if status.is_success() {
            self.have_others_worked.store(true, Relaxed);
            self.is_failing.store(false, Relaxed);
        }
    }

    /// Whether a failed probe would show that the route is failing.
    pub(crate) fn are_probes_telling(&self) -> bool {
        self.has_worked.load(Relaxed) || self.is_failing.load(Relaxed)
    }
}

impl Origin {
    /// `path` has no query, so that a page counts as one path regardless of its query parameters.
    pub(crate) fn user(address: IpAddr, path: &str) -> Self {
        let client = match customer(address).addr() {
            IpAddr::V4(address) => hash(&address.octets()),
            IpAddr::V6(address) => hash(&address.octets()),
        };
        Self::Client { client, path: hash(path.as_bytes()) }
    }
}

/// FNV-1a, folded. It has no key, because a client must be in the same bucket on all nodes.
pub(crate) fn hash(bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    let hash = bytes.iter().fold(0x811c_9dc5, step);
    hash ^ (hash >> 16)
}

impl Default for KnownPaths {
    fn default() -> Self {
        Self((0..KNOWN_PATHS_MAX).map(|_| AtomicU32::new(0)).collect())
    }
}

impl KnownPaths {
    /// Records the status of a response, and returns the origin that the route should attribute the
    /// request to.
    ///
    /// All traffic of a site behind a load balancer comes from one client address, and so does a
    /// scan. The difference is that a scanner fails on paths that have never worked. So a failure
    /// on a path that has worked is attributed to a separate pseudo-client for that path.
    pub(crate) fn witness(&self, origin: Origin, status: StatusCode) -> Origin {
        let Origin::Client { path, .. } = origin else { return origin };
        let known = &self.0[path as usize % KNOWN_PATHS_MAX];
        if status.is_success() {
            known.store(path, Relaxed);
        }
        let has_broken = status.is_server_error() && known.load(Relaxed) == path;
        if has_broken { Origin::Client { client: path, path } } else { origin }
    }
}

impl Meter {
    /// Returns the counts, and resets them.
    pub(crate) fn take(&self) -> Tally {
        std::mem::take(&mut self.tally.lock())
    }

    /// Returns the counts of accepted and refused requests, and resets them.
    pub(crate) fn take_receptions(&self) -> Receptions {
        std::mem::take(&mut self.receptions.lock())
    }

    pub(crate) fn begin(self: Arc<Self>, origin: Origin) -> Attempt {
        self.add(origin, Counts { sent: 1, ..Counts::default() });
        Attempt(Some((self, origin)))
    }

    fn add(&self, origin: Origin, more: Counts) {
        count(&mut self.tally.lock(), origin, more);
    }
}

fn count(tally: &mut Tally, origin: Origin, more: Counts) {
    match origin {
        Origin::Client { client, path } => {
            let [client, path] = [client, path].map(|hash| hash as usize % BUCKETS);
            tally.clients[client] = tally.clients[client].plus(more);
            tally.paths[path] = tally.paths[path].plus(more);
        }
        Origin::Probe => tally.probes = tally.probes.plus(more),
    }
}

impl MeterSlot {
    pub(crate) fn attach(&self, meter: &Arc<Meter>) {
        *self.0.lock() = Arc::downgrade(meter);
    }

    /// Counts a request as sent. A request without an `origin` is not counted.
    pub(crate) fn begin(&self, origin: Option<Origin>) -> Attempt {
        let meter = self.0.lock().upgrade();
        meter.zip(origin).map_or(Attempt(None), |(meter, origin)| meter.begin(origin))
    }
}

impl Question {
    /// Records that a probe ran into a redirect loop.
    pub(crate) fn went_in_circles(&self) {
        self.meter.receptions.lock().front = Some(Reception::Refused(Refusal::Loop));
    }

    pub(crate) fn answered<B>(&self, response: &Response<B>) {
        let reception = self.asked.reception(response);
        let mut all = self.meter.receptions.lock();
        if self.origin == Origin::Probe {
            all.front = Some(reception);
            return;
        }
        let failed = match reception {
            // A redirect after a form, or within the site, is not counted. Only the page that it
            // leads to shows whether the version works.
            Reception::Accepted
                if (response.status().is_redirection() && !self.asked.method.is_safe())
                    || self.asked.redirect_within_site(response).is_some() =>
            {
                return;
            }
            Reception::Accepted => 0,
            Reception::Refused(refusal) => {
                *all.refusals.entry(refusal).or_default() += 1;
                1
            }
            Reception::Unknown => return,
        };
        count(&mut all.users, self.origin, Counts { sent: 1, served: 1 - failed, failed });
    }
}

impl Attempt {
    /// Returns `None` unless a poll is tracking whether `request` is refused. The result is boxed,
    /// so that the futures of all other requests stay small.
    pub(crate) fn question<B>(&self, request: &Request<B>) -> Option<Box<Question>> {
        let (meter, origin) = self.0.clone()?;
        let asked = Asked::forwarded(request);
        let counts = origin == Origin::Probe || !asked.is_for_static_file();
        counts.then(|| Box::new(Question { meter, origin, asked }))
    }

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
    fn only_the_failures_of_paths_that_have_worked_count_beyond_their_client() {
        let known = KnownPaths::default();
        let origin = |path| Origin::user([192, 0, 2, 1].into(), path);
        known.witness(origin("/cart"), StatusCode::OK);
        known.witness(origin("/.env"), StatusCode::NOT_FOUND);
        let failed = |path| known.witness(origin(path), StatusCode::INTERNAL_SERVER_ERROR);
        assert_ne!(failed("/cart"), origin("/cart"));
        assert_eq!(failed("/.env"), origin("/.env"));
    }

    #[test]
    fn all_addresses_of_one_customer_are_one_client() {
        let origin = |address: String| Origin::user(address.parse().unwrap(), "/");
        let first = origin("2001:db8::1".to_owned());
        assert!((2..100).all(|host| origin(format!("2001:db8::{host}")) == first));
        assert!((2..100).any(|net| origin(format!("2001:db8:{net}::1")) != first));
    }
}
