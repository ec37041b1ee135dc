//! Applies the user's operations, injects faults, and ends them. Operations go through the real
//! leader's request handling.

use crate::container;
use crate::leader::{Ids, Loop};
use crate::step::{Fault, Operation, Recovery, Step};
use crate::worker::Daemon;
use crate::world::{SERVICE, World};
use shoal_guarantees::{Behavior, Disturbance, Mode, Version, Violation};
use shoal_model::control::Steering;
use shoal_model::control::request::{SteerService, UpdateNode, UpdateService};
use shoal_model::messages::session::HELD_LEASE;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{
    Availability, Cluster, ClusterSpec, Node, NodeSpec, NodeState, ServiceMode, ServiceSpec,
};
use shoal_rules::{Failure, requests};
use std::rc::Rc;

/// The period that `swarm update --dispatcher-heartbeat` sets, in seconds.
pub(crate) const SLOW_HEARTBEAT_S: u64 = 5;

impl World {
    /// Returns the operations and faults that are possible in this state. The control loops must
    /// have planned for it.
    pub(crate) fn disturbing_steps(&self) -> Vec<Step> {
        let operations = self.operations().into_iter().map(Step::Operation);
        operations.chain(self.faults().into_iter().map(Step::Fault)).collect()
    }

    fn operations(&self) -> Vec<Operation> {
        let mut all = Vec::new();
        if self.leader.is_none() {
            return all;
        }
        let service = self.service();
        if self.configuration.mode != Mode::Job {
            all.extend(
                [Behavior::Good, Behavior::Crashes, Behavior::NeverReady].map(Operation::Update),
            );
            if let ServiceMode::Replicated { replicas } = service.spec.mode {
                all.extend(
                    (replicas < self.configuration.replicas_max()).then_some(Operation::ScaleUp),
                );
                all.extend((replicas > 0).then_some(Operation::ScaleDown));
            }
        }
        if service.update_status.as_ref().is_some_and(|status| status.state.is_moving()) {
            all.push(Operation::Pause);
        }
        // No guarantee protects a user who rolls back to a bad version.
        let previous = service.previous_spec.as_ref().map(|spec| &spec.task.container.image);
        if previous.is_some_and(|image| container::version_of(image).behavior == Behavior::Good) {
            all.push(Operation::Rollback);
        }
        for (index, worker) in self.workers.iter().enumerate() {
            let Some(node) = self.store.node(worker.id) else { continue };
            all.extend(
                (node.spec.availability == Availability::Active).then_some(Operation::Drain(index)),
            );
            all.push(Operation::RemoveNode(index));
        }
        if !self.disturbances.contains(&Disturbance::SlowerHeartbeats) {
            all.push(Operation::SlowHeartbeats);
        }
        all
    }

    fn faults(&self) -> Vec<Fault> {
        let mut all = Vec::new();
        if let Some(leader) = &self.leader {
            all.extend([Fault::ChangeLeader, Fault::LoseLeader]);
            let has_plan = leader.loops.proposals[Loop::Orchestrator as usize].is_some();
            all.extend((has_plan && leader.late_plan.is_none()).then_some(Fault::DelayPlan));
        }
        for (index, worker) in self.workers.iter().enumerate() {
            let node = self.store.node(worker.id);
            if node.is_none() && worker.tasks.is_empty() {
                continue;
            }
            all.extend((!worker.is_cut_off).then_some(Fault::Cut(index)));
            // Break the mesh only for a start-first service, because no other task depends on
            // whether its node is marked unreachable.
            let may_break = self.leader.is_some()
                && self.service().starts_first()
                && node.is_some_and(|node| !node.is_unreachable);
            all.extend(may_break.then_some(Fault::BreakMesh(index)));
            all.extend((worker.daemon != Daemon::Off).then_some(Fault::PowerOff(index)));
            all.extend((worker.daemon == Daemon::Running).then_some(Fault::KillDaemon(index)));
            if self.has_session(index) && worker.late_report.is_none() {
                let is_ready = node.is_some_and(|node| node.status.state == NodeState::Ready);
                // Allow a planned daemon stop only in a synced session. As with a heartbeat, the
                // restart announcement (a hold) is confirmed only after the assignments are
                // delivered.
                let session = self.dispatcher().and_then(|it| it.sessions[index].as_ref());
                let is_synced = session.is_some_and(|session| session.is_synced);
                all.extend((is_ready && is_synced).then_some(Fault::StopDaemon(index)));
                all.extend(self.unreported(index).next().map(|_| Fault::DelayReport(index)));
            }
        }
        all
    }

    /// Returns the steps that would end an active fault.
    pub(crate) fn recoveries(&self) -> Vec<Recovery> {
        let mut all = Vec::from_iter(self.leader.is_none().then_some(Recovery::Elect));
        for (index, worker) in self.workers.iter().enumerate() {
            all.extend(worker.is_cut_off.then_some(Recovery::Heal(index)));
            let may_repair = self.leader.is_some() && self.is_unreachable(worker);
            all.extend(may_repair.then_some(Recovery::RepairMesh(index)));
            all.extend((worker.daemon != Daemon::Running).then_some(Recovery::StartDaemon(index)));
            all.extend(worker.late_report.as_ref().map(|_| Recovery::DeliverReport(index)));
        }
        all
    }

    /// # Panics
    /// The leader refuses the operation.
    pub(crate) fn operate(&mut self, operation: Operation) {
        let actions = self.decide(operation);
        self.commit(actions.unwrap_or_else(|refusal| panic!("{operation:?}: {refusal:?}")));
        if let Operation::RemoveNode(index) = operation {
            self.disconnect(index);
            self.worker_mut(index).stale_routes = None;
        } else if operation == Operation::SlowHeartbeats {
            // The leader closes every session, and the nodes get the new times with their next one.
            (0..self.workers.len()).for_each(|index| self.disconnect(index));
        }
    }

    /// Returns the version that the next update would deploy.
    pub(crate) fn next_version(&self, behavior: Behavior) -> Version {
        let earlier = self.disturbances.iter().filter(|it| **it <= Disturbance::UnreadyUpdate);
        Version { number: earlier.count() as u64 + 2, behavior }
    }

    fn decide(&self, operation: Operation) -> Result<Vec<StoreAction>, Failure> {
        let (state, now) = (&*self.store, self.time().wall());
        let ids = Ids::of_next_entry(state);
        let node = |index: usize| state.node(self.workers[index].id).expect("the node is a member");
        let change = |rollback, change: &dyn Fn(&mut ServiceSpec)| {
            let (version, mut spec) =
                (self.service().meta.version, Box::new(self.service().spec.clone()));
            change(&mut spec);
            let request = UpdateService {
                id: SERVICE,
                version,
                spec,
                rollback,
                canary: None,
                is_strict: false,
            };
            requests::service::change(state, &request, false, &|_| true, now)
        };
        let scale = |by| {
            change(false, &|spec| {
                if let ServiceMode::Replicated { replicas } = &mut spec.mode {
                    *replicas = replicas.saturating_add_signed(by);
                }
            })
        };
        match operation {
            Operation::Update(behavior) => change(false, &|spec| {
                spec.task.container.image = container::image(self.next_version(behavior));
            }),
            Operation::ScaleUp => scale(1),
            Operation::ScaleDown => scale(-1),
            Operation::Rollback => change(true, &|_| {}),
            Operation::Pause => {
                let request = SteerService { id: SERVICE, steering: Steering::Pause };
                requests::steer::steer(state, &request, false, now)
            }
            Operation::Drain(index) => {
                let node = node(index);
                let spec =
                    Box::new(NodeSpec { availability: Availability::Drain, ..node.spec.clone() });
                let request = UpdateNode { id: node.id, version: node.meta.version, spec };
                requests::node::update(state, &request, false, &|_| true, &[], now, &ids)
            }
            Operation::RemoveNode(index) => {
                Ok(requests::node::removal(state, node(index), now, &ids))
            }
            Operation::SlowHeartbeats => {
                let mut cluster = Cluster::clone(state.cluster().expect("the store has a cluster"));
                // Like the real API, raise the lease and the node timeout along with the heartbeat
                // period.
                let period_ms = SLOW_HEARTBEAT_S * 1_000;
                let spec = ClusterSpec {
                    heartbeat_period_ms: period_ms,
                    lease_ms: period_ms * 2,
                    down_limit_ms: period_ms * 3,
                    ..cluster.spec.clone()
                };
                cluster.set_spec(spec, now);
                Ok(vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))])
            }
        }
    }

    pub(crate) fn inject(&mut self, fault: Fault, violations: &mut Vec<Violation>) {
        let time = self.time();
        let (index, daemon) = match fault {
            Fault::ChangeLeader | Fault::LoseLeader => {
                (0..self.workers.len()).for_each(|index| self.disconnect(index));
                (self.leader, self.is_alarm_due) = (None, false);
                if fault == Fault::ChangeLeader {
                    self.observe(violations);
                    self.elect();
                }
                return;
            }
            Fault::DelayReport(index) => {
                return self.worker_mut(index).late_report = Some(Rc::new(self.batch(index)));
            }
            Fault::BreakMesh(index) => return self.mark(index, true),
            Fault::DelayPlan => {
                if let Some(leader) = &mut self.leader {
                    leader
                        .late_plan
                        .clone_from(&leader.loops.proposals[Loop::Orchestrator as usize]);
                }
                return;
            }
            Fault::Cut(index) => {
                self.disconnect(index);
                return self.worker_mut(index).is_cut_off = true;
            }
            Fault::PowerOff(index) => (index, Daemon::Off),
            Fault::KillDaemon(index) => (index, Daemon::Killed),
            Fault::StopDaemon(index) => {
                let (node_id, until) = (self.workers[index].id, Some(time.wall().plus(HELD_LEASE)));
                self.commit(vec![StoreAction::SetNodeHold { node_id, until }]);
                self.worker_mut(index).renew_lease(HELD_LEASE, time);
                (index, Daemon::Stopped)
            }
        };
        self.disconnect(index);
        self.worker_mut(index).end_daemon(daemon);
    }

    fn mark(&mut self, index: usize, is_unreachable: bool) {
        let node = self.store.node(self.workers[index].id).expect("the node is a member");
        let node = Node { is_unreachable, ..Node::clone(node) };
        self.commit(vec![StoreAction::Update(Object::Node(Box::new(node)))]);
    }

    /// Ends a fault. The worker reconnects in the same step, because the leader can't distinguish a
    /// recovered worker that has not reconnected yet from one that recovers later.
    pub(crate) fn recover(&mut self, recovery: Recovery, violations: &mut Vec<Violation>) {
        let time = self.time();
        let index = match recovery {
            Recovery::Elect => return self.elect(),
            Recovery::RepairMesh(index) => return self.mark(index, false),
            Recovery::DeliverReport(index) => {
                let batch = self.worker_mut(index).late_report.take();
                return self
                    .store_statuses(index, batch.map(Rc::unwrap_or_clone).unwrap_or_default());
            }
            Recovery::Heal(index) => {
                self.worker_mut(index).is_cut_off = false;
                index
            }
            Recovery::StartDaemon(index) => {
                self.worker_mut(index).start_daemon(time);
                self.observe(violations);
                index
            }
        };
        if self.calls(index) {
            self.connect(index);
        }
    }
}
