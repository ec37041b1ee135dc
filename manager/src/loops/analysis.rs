//! The loop that polls the proxies during release analysis, or while a route has failures.
//!
//! It writes nothing to the store, and keeps no state beyond its term: a new leader counts from
//! zero. The decisions are in [`shoal_rules::release_analysis`]. The orchestrator acts on the
//! results, and the conditions loop acts on the alarms.

use crate::analysis_results::AnalysisResults;
use crate::netfeed::{NetFeeds, is_ingress_node};
use crate::runner::Reconciler;
use shoal_model::cluster::level;
use shoal_model::monitoring::condition::{ConditionKind, Subject};
use shoal_model::route::RouteKey;
use shoal_model::route::traffic_poll::TrafficPoll;
use shoal_model::{NodeId, ServiceId};
use shoal_rules::release_analysis::{
    Alarm, Alarms, Lineup, Release, ReleaseResults, Trial, Watch, path_alarms,
};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time between two polls of the proxies. While a trial is urgent, `URGENT_PERIOD` applies
/// instead.
const PERIOD: Duration = Duration::from_secs(1);
const URGENT_PERIOD: Duration = Duration::from_millis(200);
/// The time between two polls with probes of a route. A trial has its own pace.
const PROBE_PERIOD: Duration = Duration::from_secs(2);
/// The maximum time between two checks of failing paths.
const PATHS_PERIOD: Duration = Duration::from_secs(10);
/// How long a new leader needs to rediscover everything that the previous leader had found.
const WARM_UP: Duration = Duration::from_secs(25);

/// The leader's loop for release analysis.
pub(crate) struct AnalysisLoop {
    netfeeds: NetFeeds,
    analysis_results: AnalysisResults,
    dirty: BTreeSet<ServiceId>,
    trials: BTreeMap<ServiceId, Trial>,
    watches: BTreeMap<RouteKey, Watch>,
    /// The ingress nodes whose last answer was that no proxy runs.
    without_proxy: BTreeSet<NodeId>,
    /// Some proxy has answered this leader.
    has_seen_proxy: bool,
    /// `None` while the proxies have nothing to count.
    next_traffic_poll: Option<Duration>,
    next_probes: Duration,
    has_inherited: bool,
}

impl AnalysisLoop {
    /// Creates the loop, and clears the results that this manager has published in an earlier term.
    pub(crate) fn new(netfeeds: NetFeeds, analysis_results: AnalysisResults) -> Self {
        analysis_results.publish(ReleaseResults::new(), BTreeMap::new(), Alarms::default());
        Self {
            netfeeds,
            analysis_results,
            dirty: BTreeSet::new(),
            trials: BTreeMap::new(),
            watches: BTreeMap::new(),
            without_proxy: BTreeSet::new(),
            has_seen_proxy: false,
            next_traffic_poll: None,
            next_probes: Duration::ZERO,
            has_inherited: false,
        }
    }

    /// Watches the routes of the services that an earlier leader has found failing.
    fn inherit(&mut self, state: &State) {
        let failing = state.conditions().filter(|found| found.kind == ConditionKind::RouteFailing);
        for condition in failing {
            let Subject::Service(id) = condition.subject else { continue };
            let keys = state.routes_of(id).map(|route| route.spec.key.clone());
            self.watches.extend(keys.map(|key| (key, Watch::inherited())));
        }
    }

    fn take_news(&mut self, now: Duration) {
        let news = self.netfeeds.take_news();
        for (key, counts) in news.failures {
            self.watches.entry(key).or_insert_with(|| Watch::after(counts, now));
        }
        for (node_id, answer) in news.answers {
            let Some(answer) = answer else {
                self.without_proxy.insert(node_id);
                continue;
            };
            self.without_proxy.remove(&node_id);
            self.has_seen_proxy = true;
            for (id, compared) in &answer.services {
                if let Some(trial) = self.trials.get_mut(id) {
                    trial.add(node_id, compared, now);
                }
            }
            for (key, tally) in &answer.routes {
                if let Some(watch) = self.watches.get_mut(key) {
                    watch.add(tally, now);
                }
            }
        }
    }

    /// Starts and ends trials. Returns whether the set of tasks for which the proxies count
    /// requests has changed.
    fn follow_releases(&mut self, state: &State, now: Duration, ids: &dyn IdSource) -> bool {
        let mut has_changed = false;
        for id in std::mem::take(&mut self.dirty) {
            let found = state.service(id).and_then(|service| {
                Some((Release::of(state, service)?, Lineup::of(state, service)))
            });
            let known = self.trials.remove(&id);
            let Some((release, lineup)) = found else { continue };
            let known = known.filter(|trial| trial.release == release);
            has_changed |= known.is_none();
            let mut trial = known.unwrap_or_else(|| Trial::new(release, ids.bits() as u64));
            has_changed |= trial.line_up(lineup, now);
            self.trials.insert(id, trial);
        }
        has_changed
    }

    fn assess(&mut self, state: &State, now: Moment) {
        self.without_proxy.retain(|id| state.node(*id).is_some());
        let ingress = state.nodes().filter(|node| is_ingress_node(node) && !node.is_down());
        let nodes = ingress.map(|node| node.id).filter(|id| !self.without_proxy.contains(id));
        let nodes = BTreeSet::from_iter(nodes);
        // Don't expect a proxy if all ingress nodes report none and none was ever seen. It may
        // never start, for example if another server is using its ports.
        let expects_proxy = state.nodes().any(|node| {
            is_ingress_node(node) && (self.has_seen_proxy || !self.without_proxy.contains(&node.id))
        });
        let mut outcomes = ReleaseResults::new();
        let paths = path_alarms(state, &self.netfeeds.failing_paths());
        let mut alarms =
            Alarms { services: BTreeMap::new(), paths, are_complete: now.elapsed >= WARM_UP };
        for (id, trial) in &mut self.trials {
            trial.expects_proxy = expects_proxy;
            let rules = state.service(*id).and_then(|stored| trial.release.rules(stored, now.wall));
            outcomes.insert(*id, (trial.release, trial.assess(rules, &nodes, now.elapsed)));
            let alarm = trial.alarm(now.elapsed).map(|degree| (*id, Alarm { route: None, degree }));
            alarms.services.extend(alarm);
        }
        self.watches.retain(|key, watch| {
            // Stop watching the route if its service has no ready task. Such a service has
            // conditions of its own, or was scaled to zero on purpose.
            let route = state.route(key).filter(|route| route.spec.leads_to_tasks());
            let Some(service) = route.map(|route| route.service) else { return false };
            if Lineup::of(state, service).is_empty() {
                return false;
            }
            if let Some(degree) = watch.assess(now.elapsed) {
                let known = alarms.services.get(&service.id);
                if known.is_none_or(|known| known.route.is_none() || known.degree < degree) {
                    alarms.services.insert(service.id, Alarm { route: Some(key.clone()), degree });
                }
            }
            !watch.is_over(now.elapsed)
        });
        let scores = self.trials.iter().map(|(id, trial)| (*id, trial.score())).collect();
        self.analysis_results.publish(outcomes, scores, alarms);
    }

    fn traffic_poll(&mut self, state: &State, now: Duration) -> TrafficPoll {
        let are_probes_due = now >= self.next_probes;
        if are_probes_due {
            self.next_probes = now + PROBE_PERIOD;
        }
        let mut traffic_poll = TrafficPoll::default();
        for (key, watch) in &self.watches {
            traffic_poll.routes.insert(key.clone(), are_probes_due && watch.wants_probes(now));
        }
        let mut traffic = None;
        for (id, trial) in &mut self.trials {
            let mut comparison = trial.comparison();
            if trial.orders_probes(now) {
                let counted = &traffic.get_or_insert_with(|| self.netfeeds.traffic()).routes;
                let routes = state.routes_of(*id).filter(|route| route.spec.leads_to_tasks());
                let keys = routes.map(|route| &route.spec.key);
                let chosen = keys.max_by_key(|key| {
                    let requests = counted.get(*key).map(|route| route.requests);
                    (trial.probed_route.as_ref() == Some(*key), requests)
                });
                trial.probed_route = chosen.cloned();
                comparison.probe = chosen.cloned();
            }
            traffic_poll.services.insert(*id, comparison);
        }
        traffic_poll
    }
}

impl Reconciler for AnalysisLoop {
    const NAME: &'static str = "judge";

    fn wakeup(&mut self) -> impl Future<Output = ()> + Send {
        self.netfeeds.failures_reported()
    }

    fn ignores(&self, change: &Change, _: &State) -> bool {
        match change.newest() {
            Some(Entity::Service(_)) => false,
            Some(Entity::Task(task)) => !self.trials.contains_key(&task.service_id),
            _ => true,
        }
    }

    fn reset(&mut self, state: &State) {
        let updated = state.services().filter(|service| service.update_status.is_some());
        self.dirty.extend(updated.map(|service| service.id));
        if !std::mem::replace(&mut self.has_inherited, true) {
            self.inherit(state);
        }
    }

    fn note(&mut self, change: &Change, _: &State) {
        if let Some(Entity::Service(service)) = change.newest() {
            self.dirty.insert(service.id);
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        self.take_news(now.elapsed);
        if state.feature_level() < level::V0_2 {
            // Don't poll while the cluster may have nodes of version 0.1.0, which can't decode the
            // request.
            self.watches.clear();
        }
        self.dirty.extend(self.trials.keys());
        let has_changed = self.follow_releases(state, now.elapsed, ids);
        if has_changed || self.next_traffic_poll.is_none_or(|at| at <= now.elapsed) {
            self.assess(state, now);
            let traffic_poll = self.traffic_poll(state, now.elapsed);
            let is_empty = traffic_poll == TrafficPoll::default();
            // A last, empty poll makes the proxies stop counting.
            if !is_empty || self.next_traffic_poll.is_some() {
                self.netfeeds.traffic_poll(traffic_poll);
            }
            let is_urgent = self.trials.values().any(|trial| trial.is_urgent(now.elapsed));
            let period = if is_urgent { URGENT_PERIOD } else { PERIOD };
            self.next_traffic_poll = (!is_empty).then_some(now.elapsed + period);
        }
        let next = self.next_traffic_poll.or((now.elapsed < WARM_UP).then_some(WARM_UP));
        // Nothing tells this loop that a node has gone, and its failing paths with it, so the loop
        // wakes periodically while any path fails.
        let has_paths = !self.analysis_results.alarms.borrow().paths.is_empty();
        let next = next.or(has_paths.then_some(now.elapsed + PATHS_PERIOD));
        Pass { actions: Vec::new(), wake_after: next.map(|at| at.saturating_sub(now.elapsed)) }
    }
}
