//! Plays one schedule: the cluster forms, the events fire, the faults end, and all converges.

use super::contact::{self, Contacts, Reign};
use super::coverage::{Accepted, Feature, Goal};
use super::injector::Injector;
use super::observer::{Scene, ServiceObserver};
use super::report::{Breach, Report};
use super::schedule::{Action, Event, FaultKind, NodeChoice, Schedule, Trigger};
use super::traffic::Traffic;
use super::triggers::Triggers;
use super::user::{self, Desk, Errand};
use crate::checks::{Watch, killed_without_a_lease, outdated_networks};
use crate::engine::Container;
use crate::simulation::data_roots;
use crate::wires::USER;
use crate::world::World;
use crate::{Trace, damage};
use parking_lot::Mutex;
use shoal_guarantees::{Disturbance, Guarantee, Violation, expected};
use shoal_model::NodeState;
use shoal_model::cluster::node::DRAIN_TIMEOUT_DEFAULT;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Simulated time of one step: packets that arrive during it are delivered with the next one.
const STEP: Duration = Duration::from_millis(5);
/// The longest time between two observations. Every change is observed in its own step.
const OBSERVATION_PERIOD: Duration = Duration::from_millis(100);
/// The cluster must form within this time, and its services must then start within as long.
const FORMING: Duration = Duration::from_secs(30);
/// An event whose trigger has not come within this time fires anyway.
const PATIENCE: Duration = Duration::from_secs(20);
/// All must converge within this time after the last fault.
const HEALING: Duration = Duration::from_secs(150);
/// How long it must then stay that way.
const CALM: Duration = Duration::from_secs(2);

/// Plays a schedule. `trace` collects what happens.
pub fn run(schedule: &Schedule, trace: Trace) -> Report {
    let directory = match data_roots(schedule.seed) {
        Ok(directory) => directory,
        Err(failure) => {
            let breaches = vec![Breach::unknown(Breach::CRASH, failure.to_string())];
            return Report { breaches, ..Report::default() };
        }
    };
    let cluster = schedule.cluster;
    let world =
        World::sized(schedule.seed, trace, directory.path(), cluster.managers, cluster.nodes());
    let mut run = SmallRun::new(schedule, world.clone());
    if let Err(breach) = run.play() {
        run.report.breaches.push(breach);
    }
    let operations =
        Vec::from_iter(run.desk.lock().operations.iter().map(|it| Goal::Operation(it.0)));
    let sightings = run.observers.iter().flat_map(|it| &it.sightings).copied().map(Goal::Outcome);
    run.report.reached.0.extend(sightings.chain(operations));
    let simulated_ms = u64::try_from(run.now().as_millis()).unwrap_or(u64::MAX);
    Report { trace_hash: world.trace().hash(), simulated_ms, ..run.report }
}

struct SmallRun<'a> {
    schedule: &'a Schedule,
    world: World,
    injector: Injector,
    desk: Arc<Mutex<Desk>>,
    watch: Watch,
    contacts: Contacts,
    traffic: Traffic,
    triggers: Triggers,
    observers: Vec<ServiceObserver>,
    /// The containers that run, each with its node.
    running: Vec<(u64, Container)>,
    /// The triggers that occurred in the last step, each with its node.
    news: Vec<(Trigger, Option<u64>)>,
    reign: Option<Reign>,
    /// The time of the last observation, and counters that show any change since.
    observed: (Duration, Vec<u64>),
    /// The kinds of disturbance that the faults so far correspond to.
    disturbances: Vec<Disturbance>,
    /// The guarantees that each service has violated.
    violated: BTreeSet<(usize, Guarantee)>,
    triggering_worker: Option<u64>,
    last_worker: Option<u64>,
    report: Report,
}

impl<'a> SmallRun<'a> {
    fn new(schedule: &'a Schedule, world: World) -> Self {
        let mut injector = Injector::new(world.clone(), schedule.cluster);
        let desk = Arc::default();
        injector.hosts.start(USER, user::run(world.clone(), Arc::clone(&desk)));
        let observer =
            |(index, shape): (_, &_)| ServiceObserver::new(user::service_id(index), *shape);
        Self {
            schedule,
            world,
            injector,
            desk,
            watch: Watch::default(),
            contacts: Contacts::default(),
            traffic: Traffic::default(),
            triggers: Triggers::default(),
            observers: schedule.services.iter().enumerate().map(observer).collect(),
            running: Vec::new(),
            news: Vec::new(),
            reign: None,
            observed: Default::default(),
            disturbances: Vec::new(),
            violated: BTreeSet::new(),
            triggering_worker: None,
            last_worker: None,
            report: Report::default(),
        }
    }

    const fn now(&self) -> Duration {
        self.injector.hosts.now()
    }

    fn play(&mut self) -> Result<(), Breach> {
        let Schedule { cluster, services, events, .. } = self.schedule;
        self.converge(FORMING, Duration::ZERO, |_| true)?;
        let errands = services.iter().enumerate().map(|(index, it)| Errand::Create(index, *it));
        self.desk.lock().errands.extend(errands);
        if !self.converge(FORMING, Duration::ZERO, ServiceObserver::is_settled)? {
            return Err(Breach::unknown(Breach::RECOVERY, "the services don't start".to_owned()));
        }
        let features = Feature::ALL.iter().filter(|feature| feature.is_in(*cluster, services));
        self.report.reached.0.extend(features.copied().map(Goal::Feature));
        for (event, version) in events.iter().zip(1..) {
            self.await_event(event)?;
            self.fire(event.action, version);
        }
        while !self.injector.faults.is_empty() {
            self.step()?;
        }
        if !self.converge(HEALING, CALM, ServiceObserver::is_settled)? && self.is_drain_held() {
            self.converge(DRAIN_TIMEOUT_DEFAULT, CALM, ServiceObserver::is_settled)?;
        }
        for index in 0..self.observers.len() {
            self.record(index, self.observers[index].unsettled());
        }
        Ok(())
    }

    /// Whether only global services are unsettled, and a drained node runs a replica that may stay
    /// there, as a member of a replica group may. The node's global tasks stop last, so they wait
    /// for the drain's timeout.
    fn is_drain_held(&self) -> bool {
        let Some(state) = self.world.newest() else { return false };
        let is_drained = |number| {
            let node = self.world.node_id(number).and_then(|id| state.node(id));
            node.is_some_and(|node| node.drain().is_some())
        };
        let mut services = self.schedule.services.iter().zip(&self.observers);
        services.all(|(shape, observer)| shape.global || observer.is_settled())
            && self.running.iter().any(|(node, container)| container.slot != 0 && is_drained(*node))
    }

    /// Runs until the cluster has been healthy, and `is_done` has been true of all services, for
    /// the duration `calm`, or for at most `limit`. Returns whether the services are done.
    fn converge(
        &mut self,
        limit: Duration,
        calm: Duration,
        is_done: fn(&ServiceObserver) -> bool,
    ) -> Result<bool, Breach> {
        let (end, mut troubled_at) = (self.now() + limit, self.now());
        loop {
            self.advance(OBSERVATION_PERIOD)?;
            let are_done = self.observers.iter().all(is_done);
            let is_over = self.now() >= end;
            if !are_done && !is_over {
                troubled_at = self.now();
                continue;
            }
            match self.cluster_problem() {
                // Allow extra time past the limit, because a service that keeps crashing keeps
                // changing the stores and the networks.
                Some(problem) if self.now() >= end + CALM => {
                    return Err(Breach::unknown(Breach::RECOVERY, problem));
                }
                Some(_) => {}
                None if is_over || self.now() >= troubled_at + calm => return Ok(are_done),
                None => {}
            }
        }
    }

    fn cluster_problem(&self) -> Option<String> {
        let world = &self.world;
        let Some(state) = world.newest().filter(|_| self.reign.is_some()) else {
            return Some("nobody leads".to_owned());
        };
        if let Some(errand) = self.desk.lock().errands.front() {
            return Some(format!("the user gets no answer to {errand:?}"));
        }
        let is_current =
            |number| world.state(number).is_some_and(|it| it.version() == state.version());
        let managers = self.schedule.cluster.managers;
        if !(1..=managers).all(is_current) || damage::settled_voters(world).is_none() {
            return Some("a manager is behind, or is no voter".to_owned());
        }
        for (number, _) in world.machines() {
            let is_well = match world.node_id(number).and_then(|id| state.node(id)) {
                Some(node) => {
                    node.status.state == NodeState::Ready && self.contacts.is_connected(number)
                }
                None => world.with_plan(|plan| plan.removed.contains(&number)),
            };
            if !is_well {
                return Some(format!("node{number} is not ready"));
            }
        }
        outdated_networks(world, &state).pop()
    }

    fn await_event(&mut self, event: &Event) -> Result<(), Breach> {
        let end = self.now() + PATIENCE;
        while let Some(trigger) = event.on.filter(|_| self.now() < end) {
            self.step()?;
            if let Some((_, node)) = self.news.iter().find(|(it, _)| *it == trigger) {
                let worker = node.filter(|node| *node > self.schedule.cluster.managers);
                self.triggering_worker = worker.or(self.triggering_worker);
                self.report.reached.0.insert(Goal::Trigger(trigger));
                break;
            }
        }
        self.advance(Duration::from_millis(event.after_ms))
    }

    /// Carries out an action. If it deploys a new version of a service, that version gets the
    /// number `version`.
    fn fire(&mut self, action: Action, version: u64) {
        self.world.trace().note(format_args!("EVENT {action:?}"));
        let errand = match action {
            Action::Service(index, operation) => Errand::Service(index, operation, version),
            Action::Node(choice, operation) => Errand::Node(self.choose(choice), operation),
            Action::HeartbeatMs(period) => Errand::HeartbeatMs(period),
            Action::Fault(kind, choice, length_ms) => {
                let node = self.choose(choice);
                let is_leader = self.reign.is_none_or(|(leader, ..)| leader == node);
                if self.injector.begin(kind, node, Duration::from_millis(length_ms)) {
                    self.report.reached.0.insert(Goal::Fault(kind));
                    self.note_fault(kind, node, is_leader);
                }
                return;
            }
        };
        self.desk.lock().errands.push_back(errand);
    }

    /// A manager is also a node with a proxy, so its fault counts as that of a node too.
    fn note_fault(&mut self, kind: FaultKind, node: u64, is_leader: bool) {
        use FaultKind::{InboundPartition, OutboundPartition, Partition, Pause};
        let managers = self.schedule.cluster.managers;
        self.disturbances.push(match kind {
            Partition | InboundPartition | OutboundPartition | Pause => Disturbance::Partition,
            FaultKind::Kill | FaultKind::Restart | FaultKind::FailedSync => {
                Disturbance::DaemonRestart
            }
            FaultKind::BrokenMesh => Disturbance::BrokenMesh,
            FaultKind::PowerLoss | FaultKind::TaskCrash | FaultKind::TaskHang => {
                Disturbance::Reboot
            }
        });
        let has_quorum = contact::reign(&self.world, self.schedule.cluster, &self.injector.faults);
        if node <= managers && (is_leader || has_quorum.is_none()) {
            self.disturbances.extend([Disturbance::LeaderChange, Disturbance::LeaderOutage]);
        }
    }

    fn choose(&mut self, choice: NodeChoice) -> u64 {
        let cluster = self.schedule.cluster;
        let leader = self.reign.map(|(node, ..)| node).or(self.world.leader()).unwrap_or(1);
        let starts =
            self.running.iter().filter_map(|(node, it)| Some((it.execution?.started_at, *node)));
        let oldest = starts.clone().min().map(|(_, node)| node);
        let load = |worker: &u64| self.running.iter().filter(|(node, _)| node == worker).count();
        let worker = match choice {
            NodeChoice::Leader => return leader,
            NodeChoice::Follower => return leader % cluster.managers + 1,
            NodeChoice::OldestTask => oldest,
            NodeChoice::NewestTask => starts.max().map(|(_, node)| node),
            NodeChoice::IdleWorker => cluster.worker_nodes().min_by_key(load),
            NodeChoice::OfTrigger => self.triggering_worker,
            NodeChoice::SameWorker => self.last_worker,
        };
        *self.last_worker.insert(worker.or(oldest).unwrap_or(cluster.nodes()))
    }

    fn advance(&mut self, time: Duration) -> Result<(), Breach> {
        let end = self.now() + time;
        while self.now() < end {
            self.step()?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), Breach> {
        let (world, cluster) = (&self.world, self.schedule.cluster);
        self.contacts.follow(world, cluster, &self.injector.faults, self.injector.hosts.now());
        self.injector.step(STEP);
        let (now, faults) = (self.injector.hosts.now(), &self.injector.faults);
        world.trace().set_now(now);
        let now_ns = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        let mut counters = Vec::new();
        for (number, machine) in world.machines() {
            let fenced = machine.engine.enforce_deadlines(now_ns);
            // Skip this check for a halted daemon, which may have been paused after receiving a
            // lease but before extending its containers' deadlines.
            if !faults.is_halted(number) {
                killed_without_a_lease(world, number, &fenced, now_ns);
            }
            machine.engine.run_programs(now);
            let signals = (fenced.len() + machine.engine.take_stops().len()) as u64;
            counters.extend([machine.engine.changes(), signals, machine.overlay.state().version.0]);
            counters.push(self.contacts.is_connected(number).into());
        }
        self.watch.look_at_consistency(world, now);
        self.traffic.follow(world, &self.contacts, now);
        counters.push(self.watch.newest_version());
        let reign = contact::reign(world, cluster, faults);
        let before = std::mem::replace(&mut self.reign, reign);
        self.news.clear();
        if before != reign
            || counters != self.observed.1
            || now >= self.observed.0 + OBSERVATION_PERIOD
        {
            self.observed = (now, counters);
            self.desk.lock().leader = reign.map(|(node, ..)| node);
            self.observe(reign.is_some() && before == reign);
        }
        let failed = self.world.trace().violations().into_iter().next();
        failed.map_or(Ok(()), |detail| Err(Breach::unknown(Breach::CONSISTENCY, detail)))
    }

    /// Observes the services, using the newest state that any manager has had, because all managers
    /// may be down.
    fn observe(&mut self, has_leader: bool) {
        let Some(state) = self.watch.newest_state() else { return };
        let (world, now) = (&self.world, self.now());
        let containers = world.machines().flat_map(|(number, machine)| {
            machine.engine.containers().into_iter().map(move |container| (number, container))
        });
        self.running = containers.filter(|(_, container)| container.is_running()).collect();
        self.news = self.triggers.news(world, &state, &self.running, self.reign);
        let workers = self.schedule.cluster.worker_nodes();
        let workers =
            Vec::from_iter(workers.map(|node| self.contacts.describe(world, &state, node)));
        let (traffic, running) = (&self.traffic, &self.running);
        let services = self.observers.iter_mut().zip(&self.schedule.services);
        let found = Vec::from_iter(services.map(|(observer, shape)| {
            // A broken mesh only matters to a service with a published port or a route, because
            // other services get no traffic through the mesh.
            let mut workers = workers.clone();
            workers.iter_mut().for_each(|it| it.is_unreachable &= shape.port || shape.route);
            let (state, workers) = (&state, &workers);
            observer.observe(&Scene { world, state, traffic, now, has_leader, workers, running })
        }));
        found
            .into_iter()
            .enumerate()
            .for_each(|(index, violations)| self.record(index, violations));
    }

    /// Keeps the first violation of each guarantee by the service with this index.
    fn record(&mut self, index: usize, violations: Vec<Violation>) {
        for Violation { guarantee, detail } in violations {
            if !self.violated.insert((index, guarantee)) {
                continue;
            }
            let desk = self.desk.lock();
            let operations = desk.operations.iter().chain(&desk.sent);
            let own = operations.filter(|(_, service)| service.is_none_or(|it| it == index));
            let mut causes = Vec::from_iter(own.filter_map(|(it, _)| disturbance(*it)));
            causes.extend(&self.disturbances);
            let at = self.now().as_secs_f64();
            let breach = Breach {
                rule: guarantee.to_string(),
                detail: format!("at {at:.3} s, service{index}, after {causes:?}: {detail}"),
                is_known: expected::explains(guarantee, &causes),
            };
            self.world.trace().note(format_args!("VIOLATION {guarantee}: {detail}"));
            self.report.breaches.push(breach);
        }
    }
}

/// Maps an operation to its kind of disturbance. A canary counts as an update only when it is
/// promoted, and only good canaries are promoted. Tuning counts as scaling up, because both change
/// the spec without stopping a task.
const fn disturbance(operation: Accepted) -> Option<Disturbance> {
    Some(match operation {
        Accepted::GoodUpdate | Accepted::Promotion => Disturbance::GoodUpdate,
        Accepted::CrashingUpdate => Disturbance::CrashingUpdate,
        Accepted::UnreadyUpdate => Disturbance::UnreadyUpdate,
        Accepted::ScaleUp | Accepted::Tuning => Disturbance::ScaleUp,
        Accepted::ScaleDown => Disturbance::ScaleDown,
        Accepted::Pause => Disturbance::Pause,
        Accepted::Rollback | Accepted::Abort => Disturbance::Rollback,
        Accepted::Drain => Disturbance::Drain,
        Accepted::NodeRemoval => Disturbance::NodeRemoval,
        Accepted::SlowerHeartbeats => Disturbance::SlowerHeartbeats,
        Accepted::Canary | Accepted::Resume | Accepted::Activation => {
            return None;
        }
    })
}
