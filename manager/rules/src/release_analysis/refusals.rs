//! Detects a new version that rejects nearly all requests that the old version accepts.
//!
//! Every site rejects some requests, and a client can cause as many rejections as it likes. So the
//! main evidence is the front page, which the proxies probe themselves. The response is remembered,
//! so the two versions can be compared even if they never run together. Client requests that
//! succeed on other paths can clear a version of suspicion. Client requests can fail a version only
//! while both versions receive the same requests.

use super::evidence::{Evidence, SERVED_MIN};
use super::release::Lineup;
use super::statistics::{accepts_far_less, clearly_accepts_far_less};
use shoal_model::NodeId;
use shoal_model::route::traffic_poll::{Reception, Receptions, Refusal, Score, Versions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long an update waits for the old version to respond to a probe. The old version may hang,
/// and the update may be the fix.
const OLD_AWAITED_FOR: Duration = Duration::from_secs(10);
/// How long an update waits for the new version to respond to a probe. That version may open its
/// port before it has finished loading.
const NEW_AWAITED_FOR: Duration = Duration::from_secs(30);
/// How long the proxies are polled faster while an update waits for either version's answer to a
/// probe.
const URGENT_FOR: Duration = Duration::from_secs(3);
/// Client requests usually show within this time that a new version works, in which case no probe
/// is needed.
const CLIENTS_AWAITED_FOR: Duration = Duration::from_secs(1);
/// An unconfirmed suspicion delays an update for this long beyond its [`patience`].
const CONFIRMATION_AWAITED_FOR: Duration = Duration::from_secs(12);
/// A version stays under suspicion only if it has lost at least this many paths for each path that
/// it still serves.
const LOST_PER_KEPT_MIN: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    Nothing,
    /// The release has to wait for more answers.
    Open {
        wants_probes: bool,
    },
    Refuses(Score),
}

/// The rejections observed during one release. All times are by the loop's monotonic clock.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    serves: Versions<bool>,
    serves_since: Versions<Option<Duration>>,
    fronts: BTreeMap<NodeId, Front>,
    total: Evidence,
    /// The requests counted since the set of serving tasks last changed.
    present: Evidence,
    answers: BTreeMap<Refusal, Versions<u64>>,
    suspected_since: Option<Duration>,
    first_suspected_at: Option<Duration>,
}

/// The latest responses to one node's probes of the front page.
#[derive(Debug, Default)]
struct Front {
    old: Option<Reception>,
    new: Option<Reception>,
    new_at: Duration,
}

impl Refusals {
    pub(super) fn line_up(&mut self, lineup: &Lineup, now: Duration) {
        self.serves = lineup.tasks.map(|tasks| !tasks.is_empty());
        self.serves_since.old = self.serves_since.old.or(self.serves.old.then_some(now));
        self.serves_since.new = self.serves_since.new.or(self.serves.new.then_some(now));
        self.present = Evidence::default();
    }

    /// Extends the waits for both versions' answers.
    pub(super) fn postpone(&mut self, pause: Duration) {
        self.serves_since = self.serves_since.map(|since| since.map(|since| since + pause));
    }

    pub(super) fn add(&mut self, node_id: NodeId, both: &Versions<Receptions>, now: Duration) {
        let tallies = both.map(|version| version.users.clone());
        self.total.add(node_id, &tallies);
        self.present.add(node_id, &tallies);
        for (refusal, count) in &both.old.refusals {
            let sum = &mut self.answers.entry(*refusal).or_default().old;
            *sum = sum.saturating_add(*count);
        }
        for (refusal, count) in &both.new.refusals {
            let sum = &mut self.answers.entry(*refusal).or_default().new;
            *sum = sum.saturating_add(*count);
        }
        let front = self.fronts.entry(node_id).or_default();
        front.old = both.old.front.or(front.old);
        if both.new.front.is_some() {
            (front.new, front.new_at) = (both.new.front, now);
        }
    }

    /// Evaluates the rejections seen so far. `nodes` are the nodes that should respond to polls. If
    /// there are at least two, two of them must agree.
    pub(super) fn assess(&mut self, nodes: &BTreeSet<NodeId>, now: Duration) -> Finding {
        self.fronts.retain(|node_id, _| nodes.contains(node_id));
        self.total.keep(nodes);
        self.present.keep(nodes);
        let witnesses = nodes.len().min(2);
        let of_front = self.fronts.values().find_map(Front::new_refusal);
        let of_clients = self.refusal_of_clients();
        let refusal = of_front.or(of_clients).filter(|it| self.serves.new && !self.is_cleared(*it));
        let Some(refusal) = refusal else {
            self.suspected_since = None;
            return self.await_fronts(witnesses, now);
        };
        let due = *self.suspected_since.get_or_insert(now) + patience(refusal);
        let confirms = |front: &&Front| front.new_at >= due && front.new_refusal() == Some(refusal);
        let views = || self.present.client_views(witnesses > 1).into_iter();
        if self.fronts.values().filter(confirms).count() >= witnesses
            || (now >= due && of_clients.is_some() && views().all(clearly_accepts_far_less))
        {
            return Finding::Refuses(Score { refusal: Some(refusal), ..self.total.score() });
        }
        let first = *self.first_suspected_at.get_or_insert(now);
        if now < first + patience(refusal) + CONFIRMATION_AWAITED_FOR {
            Finding::Open { wants_probes: true }
        } else {
            Finding::Nothing
        }
    }

    /// Whether a version has just begun to serve alone, and the update waits for its first probe.
    pub(super) fn is_urgent(&self, now: Duration) -> bool {
        let since = self.serves_since.new.or(self.serves_since.old);
        self.serves.old != self.serves.new && is_within(since, URGENT_FOR, now)
    }

    fn await_fronts(&self, witnesses: usize, now: Duration) -> Finding {
        let old_known = self.fronts.values().filter(|front| front.old.is_some()).count();
        let new_known = self.fronts.values().filter(|front| front.new.is_some()).count();
        let users = self.total.score().users.new;
        let Versions { old, new } = self.serves_since;
        let is_open = if self.serves.new {
            let can_compare = old_known > 0 || (self.serves.old && users.failed > 0);
            can_compare
                && new_known < witnesses
                && users.served <= users.failed
                && is_within(new, NEW_AWAITED_FOR, now)
        } else {
            self.serves.old && old_known < witnesses && is_within(old, OLD_AWAITED_FOR, now)
        };
        let wants_probes = !self.serves.old || !is_within(new, CLIENTS_AWAITED_FOR, now);
        if is_open { Finding::Open { wants_probes } } else { Finding::Nothing }
    }

    /// Returns the rejection that clients receive, if the new version accepts far fewer of their
    /// requests than the old one.
    fn refusal_of_clients(&self) -> Option<Refusal> {
        let present = self.present.score().users;
        if present.new.failed < SERVED_MIN || !accepts_far_less(present) {
            return None;
        }
        let totals = self.total.score().users.map(|counts| counts.total().max(1) as f64);
        let growth =
            |sums: &Versions<u64>| sums.new as f64 / totals.new - sums.old as f64 / totals.old;
        let (refusal, _) =
            self.answers.iter().max_by(|a, b| growth(a.1).total_cmp(&growth(b.1)))?;
        let front_works = self.fronts.values().any(|front| front.new == Some(Reception::Accepted));
        (!(refusal.may_be_meant() && front_works)).then_some(*refusal)
    }

    /// Whether the new version serves a fair part of the site. Paths are counted and not requests,
    /// so that one busy page which was removed does not outweigh the others.
    fn is_cleared(&self, refusal: Refusal) -> bool {
        let Versions { old, new } = self.total.tallies();
        let kept = new.paths.iter().filter(|path| path.served > 0).count();
        let refused =
            old.paths.iter().zip(&new.paths).filter(|(_, new)| new.served == 0 && new.failed > 0);
        let lost = refused.filter(|(old, _)| old.served > 0).count();
        // One working page is not enough if many others were lost, because it may be a newly added
        // login page.
        kept > 0 && (refusal == Refusal::Status(403) || lost < kept * LOST_PER_KEPT_MIN)
    }
}

impl Front {
    /// Returns how the new version rejects requests for the front page, unless the old version
    /// rejected them similarly.
    fn new_refusal(&self) -> Option<Refusal> {
        let Reception::Refused(new) = self.new? else { return None };
        let is_new = match self.old? {
            Reception::Accepted => true,
            // Both versions reject the probe, as an API without a front page does. Count the
            // rejection as new only if the old status could be intended and the new status can't.
            Reception::Refused(old) => old.may_be_meant() && !new.may_be_meant(),
            Reception::Unknown => false,
        };
        is_new.then_some(new)
    }
}

/// How long a version may refuse everything before it has failed.
const fn patience(refusal: Refusal) -> Duration {
    Duration::from_secs(match refusal {
        // An application server returns 404 until it has loaded its application.
        Refusal::Status(404) => 30,
        // Allow time for client requests to show that other pages work.
        _ if refusal.may_be_meant() => 10,
        Refusal::Status(_) | Refusal::Loop => 3,
    })
}

fn is_within(since: Option<Duration>, span: Duration, now: Duration) -> bool {
    since.is_some_and(|since| now < since + span)
}
