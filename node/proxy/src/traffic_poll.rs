//! Handles the leader's [polls](shoal_model::route::traffic_poll), and keeps a meter for each route
//! and version that the last poll listed.

use crate::meter::Meter;
use crate::probe;
use crate::table::{Route, Table};
use crate::task::Task;
use shoal_model::route::RouteKey;
use shoal_model::route::traffic_poll::{
    Compared, Comparison, TrafficPoll, TrafficPollAnswer, Versions,
};
use shoal_model::{ServiceId, TaskId};
use shoal_spawn::JoinHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of probes that one poll sends to each version. A route gets one probe.
const PROBES_PER_VERSION: usize = 4;
/// If the leader requests probes of a service again within this time, the probes are sent without a
/// pause between them.
const HURRIED_WITHIN: Duration = Duration::from_secs(1);
/// The pause between probes if the leader requests them less often than once per `HURRIED_WITHIN`.
/// A program with a per-client rate limit would refuse a burst, and appear to be failing.
const UNHURRIED_PAUSE: Duration = Duration::from_millis(400);
/// If counts have not been fetched for this long, the leader that requested them is assumed to be
/// gone.
const LAPSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct TrafficPolls {
    answered_at: Option<Instant>,
    routes: BTreeMap<RouteKey, Arc<Meter>>,
    /// The meters of each service's versions, with the [serial](Comparison::serial) of its
    /// comparison.
    services: BTreeMap<ServiceId, (u64, Versions<Arc<Meter>>)>,
    /// Each service has at most one probe in flight, so probes slow down when the service does, and
    /// can't overload it.
    probing: BTreeMap<ServiceId, JoinHandle<()>>,
    /// When probes of each service's versions were last requested, if that was recent.
    ordered_at: BTreeMap<ServiceId, Instant>,
    /// Advances with each poll, so that probes reach all tasks in turn.
    turn: usize,
}

impl TrafficPolls {
    pub(crate) fn answer(
        &mut self,
        table: &Arc<Table>,
        traffic_poll: &TrafficPoll,
    ) -> TrafficPollAnswer {
        if self.answered_at.replace(Instant::now()).is_some_and(|at| at.elapsed() > LAPSE) {
            self.routes.clear();
            self.services.clear();
        }
        self.routes.retain(|key, _| traffic_poll.routes.contains_key(key));
        self.services.retain(|id, (serial, _)| {
            traffic_poll.services.get(id).is_some_and(|comparison| comparison.serial == *serial)
        });
        self.probing.retain(|_, probes| !probes.is_finished());
        self.ordered_at.retain(|_, at| at.elapsed() < LAPSE);
        self.turn = self.turn.wrapping_add(1);
        let mut answer = TrafficPollAnswer::default();
        for (id, comparison) in &traffic_poll.services {
            answer.services.insert(*id, self.compare(table, *id, comparison));
        }
        // A service has only one probe in flight, so its routes take turns.
        let mut routes = Vec::from_iter(&traffic_poll.routes);
        let first = self.turn.checked_rem(routes.len()).unwrap_or(0);
        routes.rotate_left(first);
        for (key, is_probed) in routes {
            let meter = Arc::clone(self.routes.entry(key.clone()).or_default());
            answer.routes.insert(key.clone(), meter.take());
            let Some(route) = table.route_of(key) else { continue };
            route.meter.attach(&meter);
            if *is_probed && route.front.are_probes_telling() {
                let task = self.in_turn(&route.service.tasks()).into_iter().next();
                self.probe(
                    table,
                    route,
                    Vec::from_iter(task.map(|task| (task, meter))),
                    Duration::ZERO,
                );
            }
        }
        answer
    }

    fn compare(&mut self, table: &Arc<Table>, id: ServiceId, comparison: &Comparison) -> Compared {
        let serial = comparison.serial;
        let meters = self.services.entry(id).or_insert_with(|| (serial, Versions::default()));
        let meters = meters.1.clone();
        let mut tallies = meters.map(|meter| meter.take());
        let receptions = meters.map(|meter| meter.take_receptions());
        let service = table.service_of(id);
        let all = service.map(|service| service.tasks()).unwrap_or_default();
        let tasks = comparison.tasks.map(|ids: &BTreeSet<TaskId>| {
            Vec::from_iter(all.iter().filter(|task| ids.contains(&task.id)).cloned())
        });
        let is_held = !tasks.new.is_empty() && tasks.new.iter().all(|task| task.is_held());
        let route = comparison.probe.as_ref().and_then(|key| table.route_of(key));
        let route = route.filter(|route| route.source.service_id == id);
        // The meters are attached only once both versions have tasks, because their counts are
        // comparable only if they start at the same time.
        if !tasks.old.is_empty() && !tasks.new.is_empty() {
            tasks.old.iter().for_each(|task| task.meter.attach(&meters.old));
            tasks.new.iter().for_each(|task| task.meter.attach(&meters.new));
            if let Some(route) = route {
                let pairs = self.in_turn(&tasks.new).into_iter().zip(self.in_turn(&tasks.old));
                let targets = pairs
                    .flat_map(|(new, old)| [(new, meters.new.clone()), (old, meters.old.clone())]);
                let earlier = self.ordered_at.insert(id, Instant::now());
                let is_hurried = earlier.is_none_or(|at| at.elapsed() < HURRIED_WITHIN);
                let pause = if is_hurried { Duration::ZERO } else { UNHURRIED_PAUSE };
                self.probe(table, route, targets.collect(), pause);
            }
        } else if comparison.tasks.old.is_empty() || comparison.tasks.new.is_empty() {
            // The tallies are not reported while only one version is serving, because its failures
            // may be caused by its database.
            tallies = Versions::default();
            let (tasks, meter) = if tasks.new.is_empty() {
                (tasks.old, meters.old)
            } else {
                (tasks.new, meters.new)
            };
            tasks.iter().for_each(|task| task.meter.attach(&meter));
            if let Some((route, task)) = route.zip(self.in_turn(&tasks).pop()) {
                self.probe(table, route, vec![(task, meter)], Duration::ZERO);
            }
        }
        Compared {
            serial,
            is_visited: service.is_some_and(|service| service.is_visited()),
            tallies,
            receptions,
            is_held,
        }
    }

    /// Returns the tasks that get this poll's probes. The selection rotates from poll to poll.
    fn in_turn(&self, tasks: &[Arc<Task>]) -> Vec<Arc<Task>> {
        let first = self.turn.checked_rem(tasks.len()).unwrap_or(0);
        tasks.iter().cycle().skip(first).take(PROBES_PER_VERSION).cloned().collect()
    }

    fn probe(
        &mut self,
        table: &Arc<Table>,
        route: &Arc<Route>,
        targets: Vec<(Arc<Task>, Arc<Meter>)>,
        pause: Duration,
    ) {
        let (table, route) = (Arc::clone(table), Arc::clone(route));
        self.probing.entry(route.source.service_id).or_insert_with(|| {
            shoal_spawn::spawn(async move { probe::send_all(&table, &route, targets, pause).await })
        });
    }
}
