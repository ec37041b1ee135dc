//! The user of a small cluster: creates its services, and carries out operations in their order.

use super::coverage::Accepted;
use super::schedule::{NodeOperation, Readiness, ServiceOperation, ServiceShape};
use crate::api::{Api, DEADLINE};
use crate::program::{Program, Quality, START_PERIOD};
use crate::specs;
use crate::world::World;
use parking_lot::Mutex;
use shoal_model::control::Request;
use shoal_model::control::request::{
    CreateService, RemoveNode, SteerService, Steering, UpdateCluster, UpdateNode, UpdateService,
};
use shoal_model::rpc::ErrorCode;
use shoal_model::spec::probe::Probe;
use shoal_model::spec::{FailureAction, Healthcheck, OnPartition, UpdateOrder};
use shoal_model::{Availability, NodeSpec, Service, ServiceId, ServiceMode, ServiceSpec};
use shoal_store::State;
use shoal_transport::CallError;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// How long a task that is to stop may finish its requests.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// An update that makes no progress for this long has failed.
const UPDATE_DEADLINE_MS: u64 = 8_000;

/// The leader answers `node rm --force` only after it has waited for the node's tasks.
const REMOVAL_DEADLINE: Duration = Duration::from_secs(30);

const NS_PER_MS: u64 = 1_000_000;

/// An operation that the simulated user must carry out.
#[derive(Debug, Clone, Copy)]
pub(super) enum Errand {
    Create(usize, ServiceShape),
    /// An operation on a service, with the number of the version that it may bring.
    Service(usize, ServiceOperation, u64),
    Node(u64, NodeOperation),
    HeartbeatMs(u64),
}

/// The state that the simulated user shares with the test driver.
#[derive(Debug, Default)]
pub(super) struct Desk {
    /// The queue of operations. The first is in progress.
    pub(super) errands: VecDeque<Errand>,
    /// The manager that really leads.
    pub(super) leader: Option<u64>,
    /// The operations that may have taken effect, each with its service if it has one.
    pub(super) operations: Vec<(Accepted, Option<usize>)>,
    /// The operation in progress. It is recorded when it is sent, because it can take effect before
    /// the response arrives.
    pub(super) sent: Option<(Accepted, Option<usize>)>,
}

pub(super) fn service_id(index: usize) -> ServiceId {
    ServiceId::from_bits(index as u128 + 1)
}

/// Carries out the errands as they come.
pub(super) async fn run(world: World, desk: Arc<Mutex<Desk>>) {
    let user = User { api: Api::new(world), desk };
    loop {
        let next = user.desk.lock().errands.front().copied();
        if let Some(errand) = next.filter(|_| user.desk.lock().leader.is_some())
            && user.attempt(errand).await
        {
            let mut desk = user.desk.lock();
            let sent = desk.sent.take();
            desk.operations.extend(sent);
            desk.errands.pop_front();
        } else {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

struct User {
    api: Api,
    desk: Arc<Mutex<Desk>>,
}

impl User {
    /// Tries an operation once, and returns whether it is finished: done, refused, or pointless in
    /// the current state. Each attempt rereads the state, so an operation whose response was lost
    /// is not repeated.
    async fn attempt(&self, errand: Errand) -> bool {
        let world = &self.api.world;
        let Some(state) = world.newest() else { return false };
        match errand {
            Errand::Create(index, shape) => {
                let (id, spec) = (service_id(index), Box::new(spec(index, &shape)));
                self.send(CreateService { id, spec, is_strict: false }, None).await
            }
            Errand::Service(index, operation, version) => {
                let Some(service) = state.service(service_id(index)) else { return false };
                let kind = |kind| Some((kind, Some(index)));
                if let Some((steering, accepted)) = steering(service, operation) {
                    self.send(SteerService { id: service.id, steering }, kind(accepted)).await
                } else if let Some((request, accepted)) = update(service, operation, version) {
                    self.send(request, kind(accepted)).await
                } else {
                    true
                }
            }
            Errand::Node(number, operation) => self.change_node(&state, number, operation).await,
            Errand::HeartbeatMs(period) => match slower_heartbeats(&state, period) {
                Some(request) => self.send(request, Some((Accepted::SlowerHeartbeats, None))).await,
                None => true,
            },
        }
    }

    async fn change_node(&self, state: &State, number: u64, operation: NodeOperation) -> bool {
        let world = &self.api.world;
        let Some(node) = world.node_id(number).and_then(|id| state.node(id)) else { return true };
        let (availability, accepted) = match operation {
            NodeOperation::Drain => (Availability::Drain, Accepted::Drain),
            NodeOperation::Activate => (Availability::Active, Accepted::Activation),
            NodeOperation::Remove if !node.is_down() => return true,
            NodeOperation::Remove | NodeOperation::ForceRemove => {
                world.with_plan(|plan| plan.removed.insert(number));
                let request = RemoveNode { id: node.id, force: operation != NodeOperation::Remove };
                let is_over = self.send(request, Some((Accepted::NodeRemoval, None))).await;
                if self.desk.lock().sent.is_none() {
                    world.with_plan(|plan| plan.removed.remove(&number));
                }
                return is_over;
            }
        };
        let spec = Box::new(NodeSpec { availability, ..node.spec.clone() });
        let request = UpdateNode { id: node.id, version: node.meta.version, spec };
        node.spec.availability == availability || self.send(request, Some((accepted, None))).await
    }

    /// Returns whether the leader has accepted or refused the request for good.
    async fn send<R: Request>(&self, request: R, kind: Option<(Accepted, Option<usize>)>) -> bool {
        let Some(leader) = self.desk.lock().leader else { return false };
        let earlier = std::mem::replace(&mut self.desk.lock().sent, kind);
        let trace = self.api.world.trace();
        let version = self.api.world.newest().map(|state| state.version());
        trace.note(format_args!("USER sends {kind:?} at {version:?}"));
        let is_removal = matches!(kind, Some((Accepted::NodeRemoval, _)));
        let deadline = if is_removal { REMOVAL_DEADLINE } else { DEADLINE };
        let err = match self.api.ask_manager(leader, request, deadline).await {
            Ok(_) => return true,
            Err(CallError::Remote(err)) if !err.code.is_retryable() => err,
            Err(_) => {
                self.api.pause().await;
                return false;
            }
        };
        trace.note(format_args!("USER is refused: {err}"));
        self.desk.lock().sent = earlier;
        if kind.is_none() || err.code == ErrorCode::Internal {
            trace.violation(format!("a good request was refused: {err}"));
        }
        err.code != ErrorCode::Conflict
    }
}

fn steering(service: &Service, operation: ServiceOperation) -> Option<(Steering, Accepted)> {
    let status = service.update_status.as_ref()?;
    let is_good = Program::of(&service.spec.task)?.quality == Quality::Good;
    match (operation, service.canary()) {
        (ServiceOperation::EndCanary, Some(_)) if is_good => {
            Some((Steering::Promote, Accepted::Promotion))
        }
        (ServiceOperation::EndCanary, Some(_)) => Some((Steering::Abort, Accepted::Abort)),
        (ServiceOperation::Pause, None) if status.state.is_moving() => {
            Some((Steering::Pause, Accepted::Pause))
        }
        (ServiceOperation::Resume, None) if status.held => {
            Some((Steering::Resume, Accepted::Resume))
        }
        _ => None,
    }
}

fn update(
    service: &Service,
    operation: ServiceOperation,
    version: u64,
) -> Option<(UpdateService, Accepted)> {
    let current = Program::of(&service.spec.task)?;
    let mut spec = Box::new(service.spec.clone());
    let accepted = match operation {
        ServiceOperation::Update(quality) | ServiceOperation::Canary(quality) => {
            Program { version, quality, ..current }.install(&mut spec.task);
            match (operation, quality) {
                (ServiceOperation::Canary(_), _) => Accepted::Canary,
                (_, Quality::Good) => Accepted::GoodUpdate,
                (_, Quality::Crashes) => Accepted::CrashingUpdate,
                (_, Quality::NeverReady) => Accepted::UnreadyUpdate,
            }
        }
        ServiceOperation::Scale(wanted) => {
            let ServiceMode::Replicated { replicas } = &mut spec.mode else { return None };
            let before = std::mem::replace(replicas, wanted);
            if wanted > before { Accepted::ScaleUp } else { Accepted::ScaleDown }
        }
        ServiceOperation::Tune { parallelism, delay_ms } => {
            (spec.update.parallelism, spec.update.delay_ns) = (parallelism, delay_ms * NS_PER_MS);
            Accepted::Tuning
        }
        ServiceOperation::Rollback => {
            spec.clone_from(service.previous_spec.as_ref()?);
            let previous = Program::of(&spec.task)?;
            let is_wise = previous.quality == Quality::Good && previous.version < current.version;
            is_wise.then_some(Accepted::Rollback)?
        }
        ServiceOperation::EndCanary | ServiceOperation::Pause | ServiceOperation::Resume => {
            return None;
        }
    };
    let request = UpdateService {
        id: service.id,
        version: service.meta.version,
        spec,
        rollback: accepted == Accepted::Rollback,
        canary: (accepted == Accepted::Canary).then_some(50),
        is_strict: false,
    };
    (*request.spec != service.spec).then_some((request, accepted))
}

/// Raises the lease and the node timeout with the period, as Docker's API does.
fn slower_heartbeats(state: &State, period_ms: u64) -> Option<UpdateCluster> {
    let cluster = state.cluster().filter(|it| it.spec.heartbeat_period_ms < period_ms)?;
    let mut request = UpdateCluster::of(cluster);
    let spec = &mut request.spec;
    spec.heartbeat_period_ms = period_ms;
    spec.lease_ms = spec.lease_ms.max(period_ms * 2);
    spec.down_limit_ms = spec.down_limit_ms.max(period_ms * 3);
    spec.fence_timeout_ms = spec.fence_timeout_ms.max(Some(spec.lease_ms * 2));
    Some(request)
}

fn spec(index: usize, shape: &ServiceShape) -> ServiceSpec {
    let replicated = ServiceMode::Replicated { replicas: shape.replicas };
    let mode = if shape.global { ServiceMode::Global } else { replicated };
    let mut spec = specs::service(format!("service{index}"), mode);
    let ServiceShape { start_ms, stop_ms, monitor_ms, .. } = *shape;
    Program { version: 0, quality: Quality::Good, start_ms, crash_ms: monitor_ms / 2, stop_ms }
        .install(&mut spec.task);
    spec.task.placement.constraints.push("node.role==worker".to_owned());
    spec.on_partition = shape.fenced.then_some(OnPartition::Stop);
    spec.down_limit_ms = shape.node_timeout_ms;
    spec.update_deadline_ms = Some(UPDATE_DEADLINE_MS);
    let update = &mut spec.update;
    update.order = if shape.start_first { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst };
    update.failure_action =
        if shape.rolls_back { FailureAction::Rollback } else { FailureAction::Pause };
    (update.states_stop_first, update.states_pause) = (!shape.start_first, !shape.rolls_back);
    update.parallelism = shape.parallelism;
    (update.delay_ns, update.monitor_ns) = (shape.delay_ms * NS_PER_MS, monitor_ms * NS_PER_MS);
    if shape.volume {
        let name = format!("data{index}-{{{{.Task.Slot}}}}");
        spec.task.container.mounts.push(specs::volume_mount(name));
    }
    spec.endpoint.ports.extend(shape.port.then(specs::published_port));
    if shape.route {
        spec.routes.push(specs::route(&format!("service{index}.test")));
        spec.drain_timeout_ms = DRAIN_TIMEOUT.as_millis().try_into().ok();
        // The simulated proxies have no statistics for the release analysis.
        spec.ignores_requests = true;
    }
    match shape.readiness {
        Readiness::Unchecked => {}
        Readiness::Probe => {
            let check = "tcp:80".to_owned();
            spec.task.readiness =
                Some(Probe { check, interval_ms: 400, timeout_ms: 200, ..Probe::default() });
        }
        Readiness::HealthCheck => {
            spec.task.container.healthcheck = Some(Healthcheck {
                test: vec!["CMD".to_owned(), "check".to_owned()],
                interval_ns: 500 * NS_PER_MS,
                start_period_ns: START_PERIOD.as_secs() * 1_000 * NS_PER_MS,
                ..Healthcheck::default()
            });
        }
    }
    spec
}
