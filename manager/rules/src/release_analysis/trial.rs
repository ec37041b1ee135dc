//! Compares the two versions of one release.
//!
//! Failing a release takes two steps. First, some requests raise a *suspicion*, which costs only a
//! short wait and some probes. Only requests that are counted after that can fail the release. So
//! the old version has to be serving while the new one is known to fail, and an outage that affects
//! both versions never fails the release, whenever it begins.

use super::evidence::{
    Evidence, SERVED_MIN, WINDOW, Window, has_untried_paths, serves_other_paths,
};
use super::pauses::Pauses;
use super::refusals::{Finding, Refusals};
use super::release::{AnalysisResult, Lineup, Release, Rules};
use super::stall::Stall;
use super::statistics::{
    LARGE_SHARE, at_worst, failed_share, fails_most_unlike_old, is_clearly_worse, seems_worse,
};
use super::watch::{Degree, Watch};
use shoal_model::NodeId;
use shoal_model::route::RouteKey;
use shoal_model::route::traffic_poll::{Compared, Comparison, Counts, Score, Versions};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The longest that a whole update waits for a result, from when both versions first serve.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// An update continues once the new version has completed this many requests without raising a
/// suspicion.
const REQUESTS_FOR_UPDATE: u64 = 10;
/// If clients have not sent the new version `REQUESTS_FOR_UPDATE` requests within this time, the
/// proxies send probes instead.
const CLIENTS_AWAITED_FOR: Duration = Duration::from_secs(1);
/// The longest that an update of a site without clients waits for a result, in place of
/// [`WAIT_MAX`].
const QUIET_WAIT_MAX: Duration = Duration::from_secs(3);
/// Failed probes alone fail an update only after this long. The site has no clients that could be
/// affected meanwhile, and the program may be warming up.
const UNVISITED_FAILING_MAX: Duration = Duration::from_secs(60);
/// The number of client requests that a canary must serve before it is promoted.
pub const REQUESTS_FOR_PROMOTION: u64 = 50;
/// The number of successful probes that confirm a promotion that would otherwise depend on a single
/// client, path or node.
const PROBES_FOR_PROMOTION: u64 = 8;
/// The minimum number of failures that raise a suspicion within a subset of the requests. A stray
/// failure must not block a promotion for ever.
const FAILURES_IN_PART_MIN: u64 = 3;
/// How long the proxies are polled faster after a version first looks faulty.
const URGENT_FOR: Duration = Duration::from_secs(10);
/// A new version that has answered none of its requests for this long is probed, and keeps an
/// update waiting.
const SILENCE_NOTICED: Duration = Duration::from_secs(2);
/// A new version that answers no request for this long has failed, and so has one that
/// [stalls](Stall) for this long. Some servers listen at once, and take that long to load their
/// program.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The longest that an update waits for a result, instead of [`WAIT_MAX`], in two cases: the new
/// version is silent or stalls, or it is failing but has had too few requests for a decision.
const LONG_WAIT_MAX: Duration = Duration::from_secs(50);
/// Both versions get a probe within this time, even if the probes of one version time out.
const PROBED_WITHIN: Duration = Duration::from_secs(15);
/// While a trial is urgent, every poll requests probes until each node has sent this many to each
/// version. That is enough to decide a clear case.
const QUICK_PROBES_PER_NODE: u64 = 16;
/// The interval between polls that request probes, except for the quick probes of an urgent trial.
/// Each probe is a real request that adds load to both versions.
const PROBE_PERIOD: Duration = Duration::from_secs(4);

/// Whether a canary has served enough clients for a promotion, and no worse than the stable
/// version.
pub(super) fn has_served_well(score: Score) -> bool {
    score.users.new.served >= REQUESTS_FOR_PROMOTION
        && !seems_worse(score.users.map(|counts| at_worst(*counts)), true)
}

/// One leader's analysis state for one release. All times are by the loop's monotonic clock.
#[derive(Debug)]
pub struct Trial {
    pub release: Release,
    /// All probes use the same route, so that their responses are comparable.
    pub probed_route: Option<RouteKey>,
    /// A proxy is running or may come back, so an update waits while no proxy responds.
    pub expects_proxy: bool,
    lineup: Lineup,
    serial: u64,
    /// For each node that has responded, whether it has had clients recently.
    visited: BTreeMap<NodeId, bool>,
    /// The time since which both versions have been serving.
    compared_since: Option<Duration>,
    suspected_since: Option<Duration>,
    /// Since when the new version has been sent requests, and has answered none.
    silent_since: Option<Duration>,
    stall: Stall,
    pauses: Pauses,
    refusals: Refusals,
    total: Evidence,
    /// The last few seconds of requests to the current set of tasks.
    recent: Window<Evidence>,
    /// The requests to the current set of tasks while the new version was under suspicion.
    inquiry: Evidence,
    /// The canary's own requests. They are monitored even if release analysis makes no decision
    /// from them.
    canary: Watch,
    failure: Option<Score>,
    /// The score at the time when the update went on although the new version had failed most
    /// requests.
    unconfirmed: Option<Score>,
    /// The last assessment needed more probes.
    wants_probes: bool,
    next_probes: Duration,
}

impl Trial {
    /// Starts the analysis of a release. `serial` must differ from those of all earlier trials,
    /// including those of earlier leaders.
    pub fn new(release: Release, serial: u64) -> Self {
        Self {
            release,
            probed_route: None,
            expects_proxy: false,
            lineup: Lineup::default(),
            serial,
            visited: BTreeMap::new(),
            compared_since: None,
            suspected_since: None,
            silent_since: None,
            stall: Stall::default(),
            pauses: Pauses::default(),
            refusals: Refusals::default(),
            total: Evidence::default(),
            recent: Window::default(),
            inquiry: Evidence::default(),
            canary: Watch::default(),
            failure: None,
            unconfirmed: None,
            wants_probes: false,
            next_probes: Duration::ZERO,
        }
    }

    /// Records which tasks are serving, and returns whether that set has changed.
    ///
    /// The new version gets a growing share of the requests as an update proceeds. In totals over
    /// the whole update, a late outage of both versions would therefore look like a failure of the
    /// new one. So the counts that can fail the release are reset.
    pub fn line_up(&mut self, lineup: Lineup, now: Duration) -> bool {
        if lineup == self.lineup {
            return false;
        }
        // Restart the comparison when a canary task drops out, so that a canary whose tasks keep
        // crashing is never promoted.
        if self.release.is_canary && !self.lineup.tasks.new.is_subset(&lineup.tasks.new) {
            self.compared_since = None;
        }
        if lineup.has_both() {
            self.compared_since.get_or_insert(now);
        }
        self.refusals.line_up(&lineup, now);
        self.lineup = lineup;
        self.serial = self.serial.wrapping_add(1);
        self.recent = Window::default();
        self.inquiry = Evidence::default();
        self.silent_since = None;
        self.stall = Stall::default();
        self.suspected_since = None;
        true
    }

    /// Returns the tasks whose requests the proxies must count. The route for probes is left unset.
    pub fn comparison(&self) -> Comparison {
        Comparison { serial: self.serial, tasks: self.lineup.tasks.clone(), probe: None }
    }

    /// Adds a node's poll response, unless the response is about a different set of tasks.
    pub fn add(&mut self, node_id: NodeId, answer: &Compared, now: Duration) {
        if answer.serial != self.serial {
            return;
        }
        self.visited.insert(node_id, answer.is_visited);
        let users = answer.tallies.new.users();
        let probes = answer.tallies.new.probes;
        // A failed probe doesn't count as a response, because it may have timed out.
        if users.ended() > 0 || probes.served > 0 {
            self.silent_since = None;
        } else if users.plus(probes).sent > 0 {
            self.silent_since.get_or_insert(now);
        }
        self.refusals.add(node_id, &answer.receptions, now);
        self.pauses.add(node_id, answer, now);
        self.stall.add(node_id, &answer.tallies);
        self.total.add(node_id, &answer.tallies);
        self.recent.add(now, |slice| slice.add(node_id, &answer.tallies));
        if self.suspected_since.is_some() {
            self.inquiry.add(node_id, &answer.tallies);
        }
        if self.release.is_canary {
            self.canary.add(&answer.tallies.new, now);
        }
    }

    /// Returns the result from all poll responses so far. `nodes` are the nodes that should
    /// respond: the ingress nodes that are up and have a proxy.
    pub fn assess(
        &mut self,
        rules: Option<Rules>,
        nodes: &BTreeSet<NodeId>,
        now: Duration,
    ) -> AnalysisResult {
        self.wants_probes = self.canary.wants_probes(now);
        let Some(rules) = rules else {
            self.suspected_since = None;
            return AnalysisResult::NoObjection;
        };
        if self.failure.is_none() && self.pause(nodes, now) {
            return self.undecided();
        }
        let finding = self.refusals.assess(nodes, now);
        if let Finding::Refuses(score) = finding {
            self.failure.get_or_insert(score);
        }
        let outcome = self.assess_failures(rules, nodes, now);
        self.wants_probes &= self.lineup.has_both();
        let (Finding::Open { wants_probes }, None) = (finding, self.failure) else {
            return outcome;
        };
        self.wants_probes |= wants_probes;
        self.undecided()
    }

    /// The result that leaves all tasks as they are.
    const fn undecided(&self) -> AnalysisResult {
        if self.release.is_canary { AnalysisResult::NoObjection } else { AnalysisResult::Probing }
    }

    /// Returns whether the trial is paused. During a pause its timers stop, and requests that fail
    /// or hang don't count against the new version.
    fn pause(&mut self, nodes: &BTreeSet<NodeId>, now: Duration) -> bool {
        let is_silent = self.silent_for(now) >= SILENCE_NOTICED;
        let is_blocked = self.pauses.is_blocked(is_silent, nodes) && self.lineup.has_both();
        // Wait for a proxy only while an old task is serving. Otherwise there is nothing that the
        // wait would protect.
        let awaits_proxy = self.expects_proxy
            && !self.lineup.tasks.old.is_empty()
            && self.pauses.lacks_proxy(nodes, now);
        let Some(pause) = self.pauses.take(is_blocked || awaits_proxy, now) else { return false };
        self.compared_since = self.compared_since.map(|since| since + pause);
        self.silent_since = self.silent_since.map(|since| since + pause);
        self.refusals.postpone(pause);
        if is_blocked {
            // A request that has timed out doesn't count as a response, so the version stays
            // silent.
            self.silent_since = Some(now.saturating_sub(SILENCE_NOTICED));
            self.inquiry = Evidence::default();
            self.stall = Stall::default();
            self.wants_probes = true;
        }
        true
    }

    /// The result based on the requests that have failed or hang.
    fn assess_failures(
        &mut self,
        rules: Rules,
        nodes: &BTreeSet<NodeId>,
        now: Duration,
    ) -> AnalysisResult {
        let has_second_node = nodes.len() > 1;
        let mut recent = Evidence::joined(self.recent.last(WINDOW, now));
        // Discard the counts of all nodes that are not in `nodes`. Otherwise a node could report
        // false counts and then leave, and those counts would be trusted as if they came from the
        // only node.
        for evidence in [&mut recent, &mut self.total, &mut self.inquiry] {
            evidence.keep(nodes);
        }
        let is_suspected = self.lineup.has_both()
            && [&recent, &self.total].iter().any(|part| self.is_suspect(part, has_second_node));
        self.suspected_since = is_suspected.then(|| self.suspected_since.unwrap_or(now));
        self.wants_probes |= is_suspected || self.silent_for(now) >= SILENCE_NOTICED;
        self.stall.assess(&self.recent, nodes, now);
        let has_failed = is_suspected && self.has_failed(&recent, has_second_node, now);
        if self.failure.is_none() && has_failed {
            self.failure = Some(self.score());
        } else if self.failure.is_none() && self.hangs(nodes, now) {
            self.failure = Some(self.score_with_unanswered());
        }
        if let Some(score) = self.failure {
            return AnalysisResult::Failed(score);
        }
        if !self.release.is_canary {
            return self.assess_update(nodes, now);
        }
        let is_due = rules.promote_after.is_some_and(|wait| self.compared_for(now) >= wait);
        if is_due && !is_suspected && self.lineup.has_both() {
            return self.assess_promotion(&recent, has_second_node);
        }
        AnalysisResult::NoObjection
    }

    /// Raises or ends the alarm about a canary that fails a large share of its requests, and
    /// returns it.
    pub fn alarm(&mut self, now: Duration) -> Option<Degree> {
        self.canary.assess(now)
    }

    /// The sums of all requests of the trial so far.
    pub fn score(&self) -> Score {
        self.total.score()
    }

    /// Whether the poll that is sent at `now` should request probes.
    pub fn orders_probes(&mut self, now: Duration) -> bool {
        let sent = Evidence::joined(self.recent.last(WINDOW, now)).score().probes.new.sent;
        let quick_max = QUICK_PROBES_PER_NODE * self.visited.len().max(1) as u64;
        let is_quick = self.is_urgent(now) && sent < quick_max;
        let is_due = self.wants_probes && (is_quick || now >= self.next_probes);
        if is_due {
            self.next_probes = now + PROBE_PERIOD;
        }
        is_due
    }

    /// Whether an update is waiting for the next poll responses, or clients may see failures until
    /// they arrive.
    pub fn is_urgent(&self, now: Duration) -> bool {
        let is_young = self.lineup.has_both() && self.compared_for(now) < WAIT_MAX;
        (!self.release.is_canary && is_young)
            || self.is_newly_suspected(now)
            || self.refusals.is_urgent(now)
    }

    /// Returns the score with the new version's unanswered requests counted as failed.
    fn score_with_unanswered(&self) -> Score {
        let mut score = self.score();
        score.users.new = at_worst(score.users.new);
        if score.users.new.sent == 0 {
            score.probes.new = at_worst(score.probes.new);
        }
        score
    }

    fn is_newly_suspected(&self, now: Duration) -> bool {
        self.suspected_since.is_some_and(|since| now < since + URGENT_FOR)
    }

    fn compared_for(&self, now: Duration) -> Duration {
        self.compared_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    fn silent_for(&self, now: Duration) -> Duration {
        self.silent_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Any subset of the requests can raise a suspicion, so that a flood of successful requests
    /// can't hide failures.
    fn is_suspect(&self, evidence: &Evidence, has_second_node: bool) -> bool {
        let is_worse = |counts| seems_worse(counts, self.release.is_canary);
        let score = evidence.score();
        let mut parts = evidence.client_views(has_second_node).into_iter();
        is_worse(score.users)
            || is_worse(score.probes)
            || parts.any(|part| part.new.failed >= FAILURES_IN_PART_MIN && is_worse(part))
    }

    fn has_failed(&self, recent: &Evidence, has_second_node: bool, now: Duration) -> bool {
        let is_worse = |counts| is_clearly_worse(counts, self.release.is_canary);
        if self.inquiry.client_views(has_second_node).into_iter().all(is_worse) {
            return true;
        }
        // Too few clients, paths or nodes have seen the failures, so probes have to confirm them.
        let tallies = recent.tallies();
        let is_old_well = |counts: Counts| failed_share(counts) < 0.5;
        let mut parts = recent.client_views(false).into_iter();
        let does_old_serve = is_old_well(tallies.old.users())
            || parts.any(|part| part.old.served >= SERVED_MIN && is_old_well(part.old));
        tallies.new.users().failed > 0
            && does_old_serve
            && !serves_other_paths(&tallies.new)
            && !(self.is_newly_suspected(now) && has_untried_paths(&tallies))
            && self.inquiry.probe_views(has_second_node).into_iter().all(is_worse)
    }

    /// Whether the old version serves while the new one has not responded for a long time, either
    /// to most clients, or to all clients and to the probes of two nodes.
    fn hangs(&self, nodes: &BTreeSet<NodeId>, now: Duration) -> bool {
        if self.stall.lasted(now) >= Some(SILENCE_MAX) && self.stall.is_widespread(nodes.len() > 1)
        {
            return true;
        }
        let is_unvisited = !self.release.is_canary && self.score().users.new.sent == 0;
        if is_unvisited || self.silent_for(now) < SILENCE_MAX {
            return false;
        }
        let mut latest = Evidence::joined(self.recent.last(PROBED_WITHIN, now));
        latest.keep(nodes);
        let serves = |counts: Counts| failed_share(at_worst(counts)) < 0.5;
        let confirms = |probes: &Versions<Counts>| {
            probes.new.sent > 0 && probes.old.served > 0 && serves(probes.old)
        };
        serves(latest.score().users.old) && latest.probe_views(nodes.len() > 1).iter().all(confirms)
    }

    /// Whether the new version has served nobody yet, while the old one answers the latest probes
    /// of two nodes.
    fn serves_nobody(&self, nodes: &BTreeSet<NodeId>, now: Duration) -> bool {
        let mut latest = Evidence::joined(self.recent.last(PROBED_WITHIN, now));
        latest.keep(nodes);
        let score = self.score();
        let confirms = |probes: &Versions<Counts>| {
            probes.new.sent > 0 && probes.old.served > 0 && failed_share(probes.old) < 0.5
        };
        score.users.new.plus(score.probes.new).served == 0
            && latest.probe_views(nodes.len() > 1).iter().all(confirms)
    }

    fn assess_update(&mut self, nodes: &BTreeSet<NodeId>, now: Duration) -> AnalysisResult {
        if self.serves_nobody(nodes, now) {
            self.wants_probes = true;
            if self.compared_for(now) >= UNVISITED_FAILING_MAX {
                self.failure = Some(self.score_with_unanswered());
            }
            return self.failure.map_or(AnalysisResult::Pending, AnalysisResult::Failed);
        }
        // The site counts as having no clients only if every node has reported that. A node that
        // has not responded yet may be the one that receives all client traffic.
        let is_quiet = nodes.iter().all(|node_id| self.visited.get(node_id) == Some(&false));
        let score = self.score();
        // Ignore client requests if many of them fail. When both versions fail them, the cause may
        // be one busy URL, which would hide the results of all other URLs.
        let is_well = failed_share(score.users.new) < LARGE_SHARE;
        let users = if is_well { score.users.new } else { Counts::default() };
        let is_tried = users.plus(score.probes.new).ended() >= REQUESTS_FOR_UPDATE;
        let is_cleared = is_tried && self.suspected_since.is_none();
        let is_failing =
            self.total.client_views(nodes.len() > 1).into_iter().all(fails_most_unlike_old);
        // On a site without clients, the new version counts as unresponsive only if the old one has
        // served a probe, which shows that probes can succeed at all.
        let is_silent =
            self.silent_for(now) >= SILENCE_NOTICED && (!is_quiet || score.probes.old.served > 0);
        let stalls = self.stall.lasted(now).is_some();
        if (is_failing || is_silent || stalls) && self.compared_for(now) < LONG_WAIT_MAX {
            return AnalysisResult::Pending;
        }
        // Wait longer if only the old version has served probes. New tasks reset the counts, which
        // must not let a version pass that has served nothing so far.
        let is_unserved = score.probes.old.served > 0 && score.probes.new.served == 0;
        let wait_max = if is_quiet && is_unserved {
            UNVISITED_FAILING_MAX
        } else if is_quiet {
            QUIET_WAIT_MAX
        } else {
            WAIT_MAX
        };
        if nodes.is_empty() || is_cleared || self.compared_for(now) >= wait_max {
            // Count unanswered requests as failed only if the version hangs now, because the totals
            // also include requests that earlier tasks left unanswered while they were starting.
            let hangs = stalls && self.stall.is_most();
            let score = if hangs { self.score_with_unanswered() } else { score };
            if is_clearly_worse(score.users, false) {
                self.unconfirmed.get_or_insert(score);
            }
            return self
                .unconfirmed
                .map_or(AnalysisResult::NoObjection, AnalysisResult::Unconfirmed);
        }
        self.wants_probes |=
            (is_quiet && self.lineup.has_both()) || self.compared_for(now) >= CLIENTS_AWAITED_FOR;
        AnalysisResult::Pending
    }

    fn assess_promotion(&mut self, recent: &Evidence, has_second_node: bool) -> AnalysisResult {
        let score = self.score();
        let is_well = |counts: Counts| failed_share(counts) < LARGE_SHARE;
        if !has_served_well(score) || !is_well(recent.score().users.new) {
            return AnalysisResult::NoObjection;
        }
        let has_served = |views: Vec<Versions<Counts>>, served_min: u64| {
            views.iter().all(|view| view.new.served >= served_min && is_well(view.new))
        };
        if has_served(self.total.client_views(has_second_node), REQUESTS_FOR_PROMOTION / 2)
            || has_served(recent.probe_views(has_second_node), PROBES_FOR_PROMOTION)
        {
            return AnalysisResult::Proven(score);
        }
        self.wants_probes = true;
        AnalysisResult::NoObjection
    }
}
