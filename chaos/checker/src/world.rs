//! One state of the whole cluster. Clones share the parts that they have not changed.

use crate::configuration::Configuration;
use crate::container::{self, REQUEST_S, Request};
use crate::leader::{Dispatcher, Loops};
use crate::time::Time;
use crate::worker::{Daemon, StaleRoutes, Worker};
use shoal_guarantees::{
    self as guarantees, Contact, Disturbance, Mode, Monitor, Observation, Phase, Process, Rollout,
    Violation,
};
use shoal_model::primitives::fencing;
use shoal_model::service::UpdateState;
use shoal_model::store::command::{Command, Outcome, StoreAction};
use shoal_model::{Availability, Service, ServiceId, ServiceMode, TaskId, Version};
use shoal_rules::task::in_rotation;
use shoal_store::State;
use std::rc::Rc;
use std::time::Duration;

pub(crate) const SERVICE: ServiceId = ServiceId::from_bits(1);

#[derive(Debug, Clone)]
pub(crate) struct World {
    pub(crate) configuration: Configuration,
    pub(crate) second: u64,
    pub(crate) store: Rc<State>,
    /// `None` while no manager leads.
    pub(crate) leader: Option<Leader>,
    pub(crate) workers: Vec<Rc<Worker>>,
    pub(crate) monitor: Monitor,
    /// The operations and faults so far, sorted.
    pub(crate) disturbances: Vec<Disturbance>,
    /// Whether the last step only waited for a control loop's timer, and changed nothing else.
    pub(crate) is_alarm_due: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Leader {
    pub(crate) dispatcher: Rc<Dispatcher>,
    pub(crate) loops: Rc<Loops>,
    /// Whether the loops have planned since the store or the time has changed.
    pub(crate) has_planned: bool,
    /// Actions that the orchestrator decided on in an earlier state, and has not committed yet.
    pub(crate) late_plan: Option<Rc<[StoreAction]>>,
}

impl World {
    pub(crate) fn time(&self) -> Time {
        Time { second: self.second, version: self.store.version() }
    }

    pub(crate) fn service(&self) -> &Service {
        self.store.service(SERVICE).expect("the service is never removed")
    }

    pub(crate) fn dispatcher(&self) -> Option<&Dispatcher> {
        self.leader.as_ref().map(|leader| &*leader.dispatcher)
    }

    pub(crate) fn dispatcher_mut(&mut self) -> Option<&mut Dispatcher> {
        self.leader.as_mut().map(|leader| Rc::make_mut(&mut leader.dispatcher))
    }

    pub(crate) fn worker_mut(&mut self, index: usize) -> &mut Worker {
        Rc::make_mut(&mut self.workers[index])
    }

    pub(crate) fn has_session(&self, index: usize) -> bool {
        self.dispatcher().is_some_and(|dispatcher| dispatcher.sessions[index].is_some())
    }

    /// Whether every fault has ended.
    pub(crate) fn is_healed(&self) -> bool {
        self.leader.is_some()
            && !self.workers.iter().any(|it| it.has_fault() || self.is_unreachable(it))
    }

    pub(crate) fn is_unreachable(&self, worker: &Worker) -> bool {
        self.store.node(worker.id).is_some_and(|node| node.is_unreachable)
    }

    /// Begins a term, whose leader knows only the store.
    pub(crate) fn elect(&mut self) {
        let time = self.time();
        self.leader = Some(Leader {
            dispatcher: Rc::new(Dispatcher::new(&self.store, self.workers.len(), time)),
            loops: Rc::new(Loops::new(time)),
            has_planned: false,
            late_plan: None,
        });
    }

    /// Lets the loops plan, unless they have done so for this state.
    pub(crate) fn plan(&mut self) {
        let time = self.time();
        if let Some(leader) = self.leader.as_mut().filter(|leader| !leader.has_planned) {
            let nodes = self.workers.iter().map(|worker| worker.id);
            Rc::make_mut(&mut leader.loops).plan(&self.store, nodes, time);
            leader.has_planned = true;
        }
    }

    /// Commits an entry that was computed from the newest state.
    ///
    /// # Panics
    /// The store rejects it.
    pub(crate) fn commit(&mut self, actions: Vec<StoreAction>) {
        let outcome = self.propose(actions);
        assert!(matches!(outcome, Outcome::Applied { .. }), "{}: {outcome:?}", self.configuration);
    }

    /// Applies an entry, and passes its changes through the drain gate to the sessions.
    pub(crate) fn propose(&mut self, actions: Vec<StoreAction>) -> Outcome {
        let version = Version(self.store.version().0 + 1);
        let time = Time { version, ..self.time() };
        let command = Command { time: time.wall(), author: None, actions };
        let (outcome, changes) = Rc::make_mut(&mut self.store).apply(version.0, &command);
        self.is_alarm_due = false;
        let Some(leader) = &mut self.leader else { return outcome };
        leader.has_planned = false;
        for change in &changes {
            let dispatcher = Rc::make_mut(&mut leader.dispatcher);
            if let Some((node_id, task_id)) =
                dispatcher.gate.route(&self.store, change, time.instant())
            {
                let index = self.workers.iter().position(|worker| worker.id == node_id);
                dispatcher.send(index, task_id);
            }
        }
        outcome
    }

    /// Ends a worker's session. The worker keeps using its last network state until the lease on
    /// that state expires.
    pub(crate) fn disconnect(&mut self, index: usize) {
        if !self.has_session(index) {
            return;
        }
        let serving = self.store.tasks().filter(|task| in_rotation(&self.store, task));
        let routes = StaleRoutes {
            version: self.store.version(),
            in_rotation: serving.map(|task| task.id).collect(),
            until: self.second + self.store.heartbeats().lease.as_secs(),
        };
        let is_member = self.store.node(self.workers[index].id).is_some_and(|it| !it.is_down());
        let worker = self.worker_mut(index);
        (worker.stale_routes, worker.late_report) = (is_member.then(|| Rc::new(routes)), None);
        if let Some(dispatcher) = self.dispatcher_mut() {
            dispatcher.sessions[index] = None;
        }
    }

    fn is_in_rotation(&self, id: TaskId) -> bool {
        self.store.task(id).is_some_and(|task| in_rotation(&self.store, task))
    }

    /// Opens a request to each program in rotation, and schedules the end of the open requests to
    /// all other programs.
    pub(crate) fn follow_requests(&mut self) {
        for index in 0..self.workers.len() {
            let (store, second) = (Rc::clone(&self.store), self.second);
            let is_cut_off = self.workers[index].is_cut_off;
            let next = |id, program: &container::Program| {
                let is_routed = |task: &&_| in_rotation(&store, task);
                let routed = store.task(id).map(|task| &**task).filter(is_routed);
                match program.request {
                    _ if is_cut_off || program.phase != Phase::Serving => Request::None,
                    _ if routed.is_some_and(|task| task.routed) => Request::Open,
                    Request::Open => Request::EndsAt(second + REQUEST_S),
                    request => request,
                }
            };
            let mut programs = self.workers[index].programs();
            let differs = programs.any(|(task, it)| next(task.local.id, it) != it.request);
            drop(programs);
            if differs {
                self.worker_mut(index).change_programs(|task, it| it.request = next(task.id, it));
            }
        }
    }

    /// Passes the state to the monitor, and appends any violations to `violations`.
    pub(crate) fn observe(&mut self, violations: &mut Vec<Violation>) {
        let seen = self.observation();
        violations.extend(self.monitor.observe(&seen));
    }

    pub(crate) fn observation(&self) -> Observation {
        let Configuration { is_fenced, .. } = self.configuration;
        let times = self.store.heartbeats();
        let fence = self.store.cluster().map(|it| it.longest_fence_timeout(self.time().wall()));
        let fence = fence.filter(|_| is_fenced).map(|timeout| {
            // The fence of a removed node is counted from its removal, unless it was down already.
            // It is longer if the node's daemon had announced a restart.
            let of_removed = self.store.tasks().filter_map(|task| task.unexpired_fence());
            let of_removed = of_removed.map(|fence| fence + times.down_limit);
            of_removed.fold(timeout + fencing::MARGIN, Ord::max)
        });
        Observation {
            now: self.time().elapsed(),
            service: self.observed_service(),
            has_leader: self.leader.is_some(),
            failover_time: times.down_limit.max(fence.unwrap_or_default()),
            nodes: self.workers.iter().zip(1..).map(|(it, n)| self.observed_node(it, n)).collect(),
            processes: self.processes(),
            unreported_exits: Vec::new(),
        }
    }

    fn observed_service(&self) -> guarantees::Service {
        let (service, configuration) = (self.service(), self.configuration);
        guarantees::Service {
            mode: match service.spec.mode {
                _ if service.spec.job.is_some() => Mode::Job,
                ServiceMode::Replicated { replicas } => Mode::Replicated(replicas),
                ServiceMode::Global => Mode::Global,
            },
            order: configuration.order,
            parallelism: configuration.parallelism,
            failure_action: configuration.failure_action,
            is_fenced: configuration.is_fenced,
            has_volume: configuration.has_volume,
            version: container::version_of(&service.spec.task.container.image),
            rollout: service.update_status.as_ref().map_or(Rollout::None, |it| match it.state {
                UpdateState::Updating | UpdateState::RollbackStarted => Rollout::InProgress,
                UpdateState::Completed | UpdateState::RollbackCompleted => Rollout::Completed,
                UpdateState::Paused | UpdateState::RollbackPaused if it.held => {
                    Rollout::PausedByUser
                }
                UpdateState::Paused | UpdateState::RollbackPaused => Rollout::PausedByFailure,
            }),
        }
    }

    fn observed_node(&self, worker: &Worker, number: u64) -> guarantees::Node {
        let node = self.store.node(worker.id);
        let is_held = node.is_some_and(|node| node.hold_until.is_some() && !node.is_down());
        guarantees::Node {
            number,
            contact: match node {
                None => Contact::Lost,
                Some(_) if !worker.has_fault() => Contact::Connected,
                Some(_) if is_held || worker.can_connect() => Contact::Delayed,
                Some(_) => Contact::Lost,
            },
            is_eligible: node.is_some_and(|node| node.spec.availability == Availability::Active),
            is_declared_down: node.is_none_or(|node| node.is_down()),
            is_unreachable: self.is_unreachable(worker),
            is_drain_overdue: node.and_then(|node| node.drain()).is_some_and(|drain| {
                // Add a millisecond of tolerance, because each log entry adds a nanosecond to the
                // clock.
                let age = self.time().wall().since(drain.began_at) + Duration::from_millis(1);
                age >= drain.timeout && self.disturbances.iter().any(|it| it.is_fault())
            }),
        }
    }

    fn processes(&self) -> Vec<Process> {
        let routes = self.workers.iter().filter(|worker| worker.daemon != Daemon::Off);
        let routes = routes.filter_map(|worker| worker.stale_routes.as_deref());
        let mut processes = Vec::new();
        for (worker, node) in self.workers.iter().zip(1..) {
            processes.extend(worker.programs().map(|(task, program)| {
                let (id, slot) = (task.local.id, task.assignment.slot);
                let is_in_rotation = self.is_in_rotation(id);
                let is_stale_target = routes.clone().any(|routes| routes.in_rotation.contains(&id));
                Process {
                    task: id.bits(),
                    node,
                    slot: if slot == 0 { node } else { slot },
                    version: program.version,
                    phase: program.phase,
                    is_in_rotation,
                    gets_connections: task.assignment.routed && (is_in_rotation || is_stale_target),
                    has_open_request: program.request != Request::None,
                }
            }));
        }
        processes
    }
}
