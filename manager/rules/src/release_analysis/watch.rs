//! Whether a route, or a canary, fails a large share of its requests.
//!
//! The result is only informational, so a single node's report is enough.

use super::evidence::{SERVED_MIN, WINDOW, Window, serves_other_paths, views, without_each};
use super::paths::PathAlarm;
use super::statistics::{LARGE_SHARE, failed_share};
use shoal_model::ServiceId;
use shoal_model::route::RouteKey;
use shoal_model::route::traffic_poll::{Counts, Tally};
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of failed client requests within the window that raises an alarm. Fewer failures
/// raise one only if they are the majority of the requests, and probes fail too.
const FAILURES_MIN: u64 = 5;
/// The number of failed probes that confirm the failures that clients see. The same number of
/// consecutive successful probes withdraws the confirmation.
const PROBES_MIN: u64 = 2;
/// Below this share of failures, an alarm ends.
const USUAL_SHARE: f64 = 0.1;
/// An alarm is raised once its cause has been present for this long, and ends once the cause has
/// been absent for this long.
const PERSISTENCE: Duration = Duration::from_secs(10);
/// Successful responses for this long outweigh the failures in the rest of the window.
const RECOVERY: Duration = Duration::from_secs(6);

/// How large a share of the requests fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Degree {
    Many,
    Most,
}

/// Reports that a route or the canary of a service is failing requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alarm {
    /// The failing route. `None` if the service's canary is failing instead.
    pub route: Option<RouteKey>,
    pub degree: Degree,
}

/// The most severe alarm of each service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Alarms {
    pub services: BTreeMap<ServiceId, Alarm>,
    pub paths: BTreeMap<ServiceId, PathAlarm>,
    /// This leader has monitored requests for long enough that a service without an alarm is known
    /// to be healthy.
    pub are_complete: bool,
}

/// The recent requests of a route or a canary. All times are by the loop's monotonic clock.
#[derive(Debug, Default)]
pub struct Watch {
    recent: Window<Tally>,
    /// The requests that made the leader begin the watch, and when. Their clients and paths are not
    /// known.
    first: Option<(Duration, Counts)>,
    is_raised: bool,
    /// The time since which the request counts have contradicted `is_raised`.
    differs_since: Option<Duration>,
    /// The highest degree of failure since the alarm began.
    degree: Option<Degree>,
}

impl Watch {
    /// Starts a watch because some of the requests in `first` have failed.
    pub fn after(first: Counts, now: Duration) -> Self {
        Self { first: Some((now, first)), ..Self::default() }
    }

    /// Starts a watch because an earlier leader raised an alarm for the route's service. Failing
    /// probes are enough to renew that alarm.
    pub fn inherited() -> Self {
        Self { is_raised: true, ..Self::default() }
    }

    /// Adds the proxies' counts since the last poll.
    pub fn add(&mut self, tally: &Tally, now: Duration) {
        self.recent.add(now, |slice| slice.merge(tally));
    }

    /// Raises or ends the alarm, and returns it.
    pub fn assess(&mut self, now: Duration) -> Option<Degree> {
        let found = self.failing(now);
        if found.is_some() == self.is_raised {
            self.differs_since = None;
        } else if now >= *self.differs_since.get_or_insert(now) + PERSISTENCE
            && (self.is_raised || !self.serves_newest(now))
        {
            self.is_raised = !self.is_raised;
            self.differs_since = None;
        }
        self.degree = self.degree.max(found).filter(|_| self.is_raised);
        self.degree
    }

    /// Whether the proxies should send probes.
    pub fn wants_probes(&self, now: Duration) -> bool {
        self.is_raised || self.is_suspect(&self.sum(WINDOW, now), now)
    }

    /// Whether nothing has failed lately.
    pub fn is_over(&self, now: Duration) -> bool {
        !self.is_raised && self.sum(WINDOW, now).users().plus(self.first(now)).failed == 0
    }

    fn failing(&self, now: Duration) -> Option<Degree> {
        let all = self.sum(WINDOW, now);
        let latest = self.sum(RECOVERY, now);
        let is_well =
            |counts: Counts| counts.served >= SERVED_MIN && failed_share(counts) < USUAL_SHARE;
        // A single client can't raise an alarm, but an alarm that is already raised must not end
        // while that client's requests still fail.
        let goes_on = self.is_raised && without_each(&all.paths).all(|rest| self.is_large(rest));
        let is_widespread = goes_on || views(&all).all(|view| self.is_large(view));
        let is_confirmed = (self.is_raised || self.is_suspect(&all, now))
            && all.probes.failed >= PROBES_MIN
            && failed_share(all.probes) >= USUAL_SHARE
            && (latest.probes.served < PROBES_MIN || latest.probes.failed > 0)
            && !serves_other_paths(&all);
        // Use the clients' own failure rate if it is higher, so that successful probes of the front
        // page don't hide the failures that clients see.
        let share = failed_share(latest.users().plus(latest.probes)).max(failed_share(all.users()));
        let degree = if share > 0.5 { Degree::Most } else { Degree::Many };
        // Check only the latest counts here, so that failures from an earlier outage don't make one
        // failing path look like many.
        let is_one_path = latest.probes.failed == 0
            && latest.users().failed >= FAILURES_MIN
            && without_each(&latest.paths).any(|rest| rest.failed == 0);
        let has_recovered = is_one_path || is_well(latest.users());
        ((is_widespread || is_confirmed) && !has_recovered).then_some(degree)
    }

    /// Whether all recent clients were served. An alarm raised now might report an outage that is
    /// already over.
    fn serves_newest(&self, now: Duration) -> bool {
        let slices = self.recent.last(WINDOW, now).map(Tally::users);
        let newest = slices.filter(|counts| counts.served > 0 || counts.failed > 0).last();
        newest.is_some_and(|counts| counts.failed == 0)
    }

    fn is_suspect(&self, all: &Tally, now: Duration) -> bool {
        let with_first = all.users().plus(self.first(now));
        self.is_large(all.users()) || self.is_large(with_first) || failed_share(with_first) > 0.5
    }

    fn is_large(&self, counts: Counts) -> bool {
        let share_min = if self.is_raised { USUAL_SHARE } else { LARGE_SHARE };
        counts.failed >= FAILURES_MIN && failed_share(counts) >= share_min
    }

    fn first(&self, now: Duration) -> Counts {
        self.first.filter(|(at, _)| now < *at + WINDOW).unwrap_or_default().1
    }

    fn sum(&self, span: Duration, now: Duration) -> Tally {
        let mut sum = Tally::default();
        self.recent.last(span, now).for_each(|slice| sum.merge(slice));
        sum
    }
}
