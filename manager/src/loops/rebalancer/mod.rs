//! Moves running tasks to better nodes: on request, for `--rebalance auto`, and where they break a
//! rule of `--near` or `--apart`.
//!
//! The cluster runs one move at a time. The move is recorded in its service, so that any leader can
//! finish it. The orchestrator replaces the task. If no service uses any of these features, the
//! rebalancer does no work.

mod moves;
mod search;

pub(crate) use search::recent_failure;

use search::{Finding, Mandate};
use shoal_model::spec::placement::Rebalance;
use shoal_model::{Service, ServiceId};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_scheduler::{Cluster, Gain};
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The least time between two sweeps, however often the store changes.
const SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// How many pairs of a service and a node one pass compares. A longer sweep goes on after
/// [`SWEEP_PAUSE`], so that waiting tasks get their nodes in between.
const PAIRS_PER_PASS_MAX: usize = 10_000;
const SWEEP_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Rebalancer {
    /// Whether the store has changed since the last sweep began.
    is_stale: bool,
    /// When the last sweep began, by the loop's own clock.
    swept_at: Option<Duration>,
    /// When a wait that the last sweep found will end.
    alarm: Option<Duration>,
    sweep: Option<Sweep>,
    /// For each service, the time since which every sweep has found a task to move. It keeps a
    /// temporary imbalance from causing a move.
    uneven_since: BTreeMap<ServiceId, Duration>,
    /// In a forecast, the services that the forecast has changed. Moves of other services are left
    /// out of its plan.
    focus: Option<BTreeSet<ServiceId>>,
}

/// One scan of all services that may have a task to move.
#[derive(Debug, Default)]
struct Sweep {
    left: Vec<ServiceId>,
    /// The best move so far: its gain, and whether its service has itself declared a rule.
    best: Option<((Gain, bool), ServiceId)>,
    /// The services that had a user's rebalance request when the sweep examined them.
    requested: BTreeSet<ServiceId>,
    /// Whether one of the `requested` services has a move now, or will soon.
    has_requested_work: bool,
}

impl Rebalancer {
    pub(super) fn for_forecast() -> Self {
        Self { focus: Some(BTreeSet::new()), ..Self::default() }
    }

    pub(super) const fn reset(&mut self) {
        self.is_stale = true;
    }

    pub(super) fn note(&mut self, change: &Change) {
        let service_id = match change.newest() {
            Some(Entity::Service(service)) => Some(service.id),
            Some(Entity::Task(task)) => Some(task.service_id),
            Some(Entity::Node(_)) => None,
            _ => return,
        };
        self.is_stale = true;
        self.focus.iter_mut().for_each(|focus| focus.extend(service_id));
    }

    /// Plans the next step of rebalancing. `cluster` must be the scheduler's view of `state`.
    pub(super) fn plan(
        &mut self,
        cluster: &Cluster,
        state: &State,
        now: Moment,
        ids: &dyn IdSource,
        pass: &mut Pass,
    ) {
        if let Some(service) = state.services_moving().find(|service| self.concerns(state, service))
        {
            self.sweep = None;
            return moves::advance(state, service, now, pass);
        }
        if state.services_levelled().next().is_none() {
            (self.sweep, self.alarm) = (None, None);
            return self.uneven_since.clear();
        }
        if let Some(mut sweep) = self.sweep.take().or_else(|| self.begin(state, now.elapsed)) {
            let at_once = (PAIRS_PER_PASS_MAX / cluster.ready_nodes().max(1)).max(1);
            for id in sweep.left.split_off(sweep.left.len().saturating_sub(at_once)) {
                if let Some(service) = state.service(id) {
                    self.look_at(cluster, state, service, now, &mut sweep);
                }
            }
            if sweep.left.is_empty() {
                self.conclude(cluster, state, &sweep, now, ids, pass);
            } else {
                self.sweep = Some(sweep);
                pass.wake_after(SWEEP_PAUSE);
            }
        }
        if let Some(at) = self.next_sweep() {
            pass.wake_after(at.saturating_sub(now.elapsed).max(SWEEP_PAUSE));
        }
    }

    fn concerns(&self, state: &State, service: &Service) -> bool {
        self.focus.as_ref().is_none_or(|focus| {
            let others = state.relations(service).into_iter().filter_map(|relation| relation.other);
            others.chain([service.id]).any(|id| focus.contains(&id))
        })
    }

    fn next_sweep(&self) -> Option<Duration> {
        let due = if self.is_stale { Duration::ZERO } else { self.alarm? };
        Some(due.max(self.swept_at.map_or(Duration::ZERO, |at| at + SWEEP_PERIOD)))
    }

    /// Starts and returns a new sweep, if one is due.
    fn begin(&mut self, state: &State, now: Duration) -> Option<Sweep> {
        self.next_sweep().filter(|at| *at <= now)?;
        (self.is_stale, self.swept_at, self.alarm) = (false, Some(now), None);
        // A rule also applies to the service that it refers to, whose tasks may be the only ones
        // that can move.
        let named = |service: &Service| {
            let rules = state.relations(service).into_iter().filter(|relation| relation.is_rule());
            rules
                .filter(|relation| !relation.is_near())
                .filter_map(|rule| rule.other)
                .chain([service.id])
        };
        let mut all: BTreeSet<_> =
            state.services_levelled().flat_map(|service| named(service)).collect();
        all.retain(|id| state.service(*id).is_some_and(|service| self.concerns(state, service)));
        self.uneven_since.retain(|id, _| all.contains(id));
        Some(Sweep { left: all.into_iter().collect(), ..Sweep::default() })
    }

    fn look_at(
        &mut self,
        cluster: &Cluster,
        state: &State,
        service: &Service,
        now: Moment,
        sweep: &mut Sweep,
    ) {
        sweep.requested.extend(service.rebalance.requested_at.map(|_| service.id));
        let wait = match self.find(cluster, state, service, now) {
            Finding::Level => return,
            Finding::Later(wait) => Some(wait),
            Finding::Now(relief) => {
                let has_rule =
                    service.spec.affinities.iter().any(|affinity| !affinity.is_preference);
                sweep.best = sweep.best.max(Some(((relief.gain, has_rule), service.id)));
                None
            }
        };
        sweep.has_requested_work |= service.rebalance.requested_at.is_some();
        self.alarm = self.alarm.into_iter().chain(wait.map(|it| now.elapsed + it)).min();
    }

    /// The service's next move. A broken placement rule has a shorter grace period than an
    /// imbalance. A user's request waits only until the nodes are stable.
    fn find(
        &mut self,
        cluster: &Cluster,
        state: &State,
        service: &Service,
        now: Moment,
    ) -> Finding {
        if let Some(left) = search::back_off(service, now.wall) {
            // A forecast does not wait for the retry, because the move would fail again and again
            // in the simulation.
            return if self.focus.is_some() { Finding::Level } else { Finding::Later(left) };
        }
        let search = |mandate| search::find(cluster, state, service, mandate, now.wall);
        if service.rebalance.requested_at.is_some() {
            return search(Mandate::Request);
        }
        let (mandate, found) = match search(Mandate::Rules) {
            Finding::Level if service.spec.auto_rebalance => (Mandate::Auto, search(Mandate::Auto)),
            found => (Mandate::Rules, found),
        };
        if matches!(found, Finding::Level) {
            self.uneven_since.remove(&service.id);
            return found;
        }
        let since = *self.uneven_since.entry(service.id).or_insert(now.elapsed);
        let left = mandate.grace(service).saturating_sub(now.elapsed.saturating_sub(since));
        if left.is_zero() { found } else { Finding::Later(left) }
    }

    /// Starts the best move. All rebalance requests end at the same time, because moving one
    /// service's task can free capacity for another's.
    fn conclude(
        &mut self,
        cluster: &Cluster,
        state: &State,
        sweep: &Sweep,
        now: Moment,
        ids: &dyn IdSource,
        pass: &mut Pass,
    ) {
        // The store may have changed during a long sweep, so the move is searched for again.
        let chosen = sweep.best.and_then(|(_, id)| state.service(id));
        if let Some(service) = chosen
            && let Finding::Now(relief) = self.find(cluster, state, service, now)
        {
            pass.actions.extend(moves::begin(state, service, relief, now, ids));
        } else if !sweep.has_requested_work {
            let done = sweep.requested.iter().filter_map(|id| state.service(*id));
            pass.actions.extend(done.map(|service| {
                let rebalance = Rebalance { requested_at: None, ..service.rebalance.clone() };
                moves::recorded(service, rebalance)
            }));
        }
    }
}
