//! Assigns pending tasks to nodes, or records why no node is suitable.

use super::capacity::{against_move, notes, return_to_old_nodes};
use super::rebalancer::Rebalancer;
use super::silence::Silence;
use super::ties::Ties;
use super::volume_waits::{self, RemovedWriters};
use crate::runner::Reconciler;
use shoal_model::network::Endpoint;
use shoal_model::spec::placement::{AffinityKind, Together};
use shoal_model::stack::Dialect;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::task::{Refusal, RefusalKind};
use shoal_model::{NodeId, Service, Task, TaskId, TaskState, TaskStatus, Timestamp, VolumeId};
use shoal_rules::allocator::{Addresses, AllocationError};
use shoal_rules::data::colocation::tie_of;
use shoal_rules::data::host_paths::scan;
use shoal_rules::data::preferred_node;
use shoal_rules::task::capacity;
use shoal_rules::task::{is_on_down_node, placement_admits};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_scheduler::{Cluster, Plan, TaskRequest, fits, schedule};
use shoal_store::{
    Change, Entity, State, check_affinities, check_paths, holds_node, inherits_addresses,
    is_followed, last_node, predecessor,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The status message of a task without a node.
const NO_NODE_MESSAGE: &str = "no suitable node";

/// The scheduler loop. It maintains a view of the cluster, which it updates as the store changes.
#[derive(Debug, Default)]
pub struct SchedulerLoop {
    cluster: Cluster,
    /// Whether something changed that may give a waiting task a node.
    relevant: bool,
    silence: Silence,
    /// When the fence of a removed service's task runs out, by the loop's own clock.
    recheck_at: Option<Duration>,
    /// Whether the loop runs in a forecast. No node would respond there, so volumes are not
    /// prepared before their first task.
    is_forecast: bool,
    /// The rebalancer is a part of this loop, because it needs the same view of the cluster.
    rebalancer: Rebalancer,
}

impl SchedulerLoop {
    pub(crate) fn for_forecast() -> Self {
        Self { is_forecast: true, rebalancer: Rebalancer::for_forecast(), ..Self::default() }
    }
}

/// Builds the scheduler's view of the cluster from scratch, from `state`.
pub fn cluster_of(state: &State) -> Cluster {
    let mut cluster = Cluster::new();
    state.nodes().for_each(|node| cluster.upsert_node(node));
    state.volumes().for_each(|volume| cluster.upsert_volume(volume));
    cluster.set_paths(state.host_paths().cloned().collect());
    state.tasks().for_each(|task| cluster.upsert_task(task));
    cluster
}

/// Builds the scheduler's placement request for a pending task.
pub(crate) fn request_of(state: &State, task: &Task) -> TaskRequest {
    TaskRequest { tie: tie_of(state, task).map(Arc::new), ..untied_request(state, task) }
}

fn untied_request(state: &State, task: &Task) -> TaskRequest {
    let mut request = TaskRequest { last_node: last_node(state, task), ..TaskRequest::from(task) };
    if let Some(service) = state.service(task.service_id).filter(|_| task.one_off.is_none()) {
        request.relations = state.relations(service);
        let last = request.last_node.and_then(|id| state.node(id));
        request.is_followed = last.is_some_and(|node| is_followed(state, service, task, node));
        let own_move = state.move_on_trial(service).filter(|it| it.new == task.id);
        request.node_id = request.node_id.or(own_move.map(|it| it.to));
        request.node_id = request.node_id.or_else(|| preferred_node::cramped(state, task));
    }
    request
}

/// The placement decisions.
#[derive(Debug, Default)]
struct Placed {
    /// The actions to propose.
    pass: Pass,
    /// Some tasks are waiting for addresses that this pass moves between nodes, so plan again once
    /// the pass is committed.
    again: bool,
}

/// Places the pending tasks. The loop's `cluster` must reflect `state`, and contains the placements
/// afterwards.
fn plan(own: &mut SchedulerLoop, state: &State, moment: Moment, ids: &dyn IdSource) -> Placed {
    let mut placed = Placed::default();
    let now = moment.wall;
    let pass = &mut placed.pass;
    let down_for = own.silence.watch(state, moment.elapsed);
    if state.tasks_unassigned().next().is_none() {
        return placed;
    }
    let removed = RemovedWriters::of(state, &down_for, moment);
    own.recheck_at = removed.fence_left.map(|left| moment.elapsed + left);
    let (waiting, held_back) = due_tasks(state, &removed, own.is_forecast, moment, pass);
    let cluster = &mut own.cluster;
    let mut decided = decide(state, cluster, waiting, now);
    decided.unplaced.extend(held_back);
    let prepared = if own.is_forecast {
        Vec::new()
    } else {
        volume_waits::to_prepare(state, &decided.placements, now, ids)
    };
    let mut addresses = Addresses::new(state);
    let mut assigned = Vec::with_capacity(decided.placements.len());
    let mut unplaced = decided.unplaced;
    let mut writers = Vec::new();
    for (task_id, node_id) in decided.placements {
        let Some(task) = state.task(task_id) else {
            continue;
        };
        let refusal = volume_waits::on_node(state, &prepared, task, node_id)
            .or_else(|| volume_waits::beside_one_writer(state, &writers, task, node_id))
            .or_else(|| against_move(state, cluster, task, node_id));
        if let Some(refusal) = refusal {
            cluster.upsert_task(task);
            unplaced.push((task_id, vec![refusal]));
            continue;
        }
        if relies_on_this_pass(state, task, node_id) {
            // The task has an affinity to a task that this same pass places, and that placement may
            // still be undone. So it waits for the next pass, which the other task's assignment
            // triggers.
            cluster.upsert_task(task);
            continue;
        }
        match endpoints(state, &mut addresses, task, node_id) {
            Ok(endpoints) => {
                writers.extend(task.spec.writes_data().then_some((&**task, node_id)));
                assigned.push(assign(state, task, node_id, endpoints, ids));
            }
            Err(err) => {
                // Undo the placement: reset the task in the scheduler's view to its stored state.
                cluster.upsert_task(task);
                if matches!(err, AllocationError::Moving { .. }) {
                    placed.again = true;
                } else {
                    unplaced.push((task_id, vec![no_address(&err)]));
                }
            }
        }
    }
    let refused = unplaced
        .into_iter()
        .filter_map(|(task_id, refusals)| refuse(state, task_id, refusals, now));
    // Write the leases first, so that an assignment's lease is in the same log entry or an earlier
    // one.
    pass.actions = addresses.into_actions();
    pass.actions.extend(notes(state, cluster, &assigned, now));
    pass.actions.extend(assigned);
    pass.actions
        .extend(prepared.into_iter().map(|it| StoreAction::Create(Object::Volume(Box::new(it)))));
    pass.actions.extend(refused);
    placed
}

/// Whether the task fits the node only because of placements that the store does not have yet.
fn relies_on_this_pass(state: &State, task: &Task, node_id: NodeId) -> bool {
    state.node(node_id).is_some_and(|node| {
        check_affinities(state, task, node, None).is_err()
            || check_paths(state, &task.service_name, &task.spec, task.slot, node).is_err()
    })
}

/// The refusals of the tasks that can't be placed on any node now.
type HeldBack = Vec<(TaskId, Vec<Refusal>)>;

/// Returns the tasks to place now, and the tasks that must wait for their volumes.
fn due_tasks<'a>(
    state: &'a State,
    removed: &RemovedWriters<'_>,
    is_forecast: bool,
    now: Moment,
    pass: &mut Pass,
) -> (Vec<&'a Task>, HeldBack) {
    let mut waiting = Vec::new();
    let mut held_back = Vec::new();
    for task in state.tasks_unassigned() {
        match delay_left(task, now).filter(|left| !left.is_zero()) {
            Some(left) => pass.wake_after(left),
            None if is_needless_standby(state, task) || awaits_last_writer(state, task) => {}
            None => match volume_waits::before_placement(state, removed, task)
                .or_else(|| scan::unrecorded(state, task).filter(|_| !is_forecast))
            {
                Some(refusal) => held_back.push((task.id, vec![refusal])),
                None => waiting.push(&**task),
            },
        }
    }
    (waiting, held_back)
}

/// Whether the task was waiting to replace a task whose node is back now, so that the orchestrator
/// is about to end it.
fn is_needless_standby(state: &State, task: &Task) -> bool {
    let is_admitted = |other: &Task| {
        let node = other.node_id.and_then(|id| state.node(id));
        node.is_some_and(|node| placement_admits(node, &other.spec.placement))
    };
    task.desired == TaskState::Ready
        && !task.status.refusals.is_empty()
        && state.tasks_beside(task).any(|other| {
            holds_node(other)
                && other.desired == TaskState::Running
                && other.spec_version == task.spec_version
                && !is_on_down_node(state, other)
                && is_admitted(other)
        })
}

/// Whether the task must wait for an earlier task of its slot that was ended while its node was
/// down. That node is back, and the earlier task is still stopping, with its volumes open.
fn awaits_last_writer(state: &State, task: &Task) -> bool {
    let may_write =
        |old: &Task| holds_node(old) && old.desired != TaskState::Ready && !old.volumes.is_empty();
    task.desired == TaskState::Running
        && state.tasks_beside(task).any(|old| may_write(old) && !is_on_down_node(state, old))
}

/// Places the successors of stopped tasks first, so that no other task takes the capacity that was
/// freed for them.
fn decide(state: &State, cluster: &mut Cluster, waiting: Vec<&Task>, now: Timestamp) -> Plan {
    let mut successors = Vec::new();
    let mut beside = Vec::new();
    let mut others = Vec::new();
    let mut stranded = Vec::new();
    cluster.memory = capacity::budget(state);
    let mut ties = Ties::new(state, now);
    ties.keep_capacity(cluster);
    for task in waiting {
        let mut request = untied_request(state, task);
        request.tie = ties.of(cluster, task, &request);
        stranded.extend(state.tasks_beside(task).filter(|old| is_on_down_node(state, old)));
        if state.tasks_beside(task).any(|old| is_replaced_by(state, old, task)) {
            beside.push((request, task));
        } else if follows_stopped_task(state, task) {
            successors.push(request);
        } else {
            others.push(request);
        }
    }
    ties.free_capacity(cluster);
    let mut plan = Plan::default();
    let mut place = |cluster: &mut Cluster, requests: &[TaskRequest]| {
        let part = place(state, cluster, requests, now);
        plan.placements.extend(part.placements);
        plan.unplaced.extend(part.unplaced);
    };
    // Tasks on nodes that are down must not count for the spread of their own replacements.
    stranded.iter().for_each(|old| count_as_leaving(cluster, old));
    place(cluster, &successors);
    let best_nodes = best_nodes(state, cluster, &beside, now);
    for ((request, task), best) in beside.into_iter().zip(best_nodes) {
        // An old task that stops first frees its capacity, for its own successor only.
        let old = predecessor(state, task).filter(|old| !is_on_down_node(state, old));
        if let Some(old) = old {
            count_as_leaving(cluster, old);
            if let Some(node_id) = old.node_id {
                cluster.memory.credit(node_id, capacity::need(state, old.service_id));
            }
        }
        let has_space = |id: &NodeId| {
            fits(cluster, *id, &request).is_ok() && cluster.memory.lack(task.service_id, *id) == 0
        };
        let node_id = request.node_id.or(best.filter(has_space));
        place(cluster, &[TaskRequest { node_id, ..request }]);
        old.into_iter().for_each(|old| cluster.upsert_task(old));
    }
    if ties.has_groups() {
        // Tasks of groups and replacements are placed first. The capacity for a group's later
        // members is thus withheld only from new tasks, and never holds up a replacement.
        let first = others.extract_if(.., |it| it.tie.is_some() || it.last_node.is_some());
        place(cluster, &Vec::from_iter(first));
        ties.keep_capacity(cluster);
    }
    place(cluster, &others);
    ties.free_capacity(cluster);
    stranded.into_iter().for_each(|old| cluster.upsert_task(old));
    plan
}

fn place(state: &State, cluster: &mut Cluster, requests: &[TaskRequest], now: Timestamp) -> Plan {
    // A task that its home node can't accept is placed like any other.
    let at_home = at_home(state, cluster, requests);
    let mut placements = schedule(cluster, &at_home, now).placements;
    let mut plan = schedule(cluster, requests, now);
    return_to_old_nodes(state, cluster, requests, &mut plan.placements, now);
    placements.append(&mut plan.placements);
    Plan { placements, ..plan }
}

fn count_as_leaving(cluster: &mut Cluster, task: &Task) {
    cluster.upsert_task(&Task { desired: TaskState::Shutdown, ..task.clone() });
}

/// Whether `old` is to run on a reachable node until `new`, a later task of its slot, takes over.
fn is_replaced_by(state: &State, old: &Task, new: &Task) -> bool {
    [old, new].iter().all(|task| task.desired <= TaskState::Running)
        && holds_node(old)
        && old.meta.created_at <= new.meta.created_at
        && !is_on_down_node(state, old)
}

/// Returns the nodes that the `successors` would get if the tasks being replaced had already
/// stopped, because those tasks shouldn't count for spreading. Leaves `cluster` unchanged.
fn best_nodes(
    state: &State,
    cluster: &mut Cluster,
    successors: &[(TaskRequest, &Task)],
    now: Timestamp,
) -> Vec<Option<NodeId>> {
    let free = || successors.iter().map(|it| &it.0).filter(|request| request.node_id.is_none());
    let services = BTreeSet::from_iter(free().map(|request| request.service_id));
    let tasks = services.into_iter().flat_map(|id| state.tasks_by_service(id));
    let is_leaving = |old: &Task| {
        let is_later = |new: &Task| new.meta.created_at > old.meta.created_at;
        state.tasks_beside(old).any(|new| is_later(new) && is_replaced_by(state, old, new))
    };
    let leaving = Vec::from_iter(tasks.filter(|task| is_leaving(task)));
    leaving.iter().for_each(|old| count_as_leaving(cluster, old));
    let requests = Vec::from_iter(free().cloned());
    let best = BTreeMap::from_iter(place(state, cluster, &requests, now).placements);
    requests.iter().for_each(|request| cluster.release(request.service_id, request.task_id));
    leaving.into_iter().for_each(|old| cluster.upsert_task(old));
    successors.iter().map(|(request, _)| best.get(&request.task_id).copied()).collect()
}

/// Returns the requests of the tasks that have a preferred node, each restricted to that node. If
/// the home node lacks memory or is unreachable, a task is kept there only if it has data there.
fn at_home(state: &State, cluster: &Cluster, requests: &[TaskRequest]) -> Vec<TaskRequest> {
    let free = requests.iter().filter(|request| request.node_id.is_none());
    let pinned = free.filter_map(|request| {
        let task = state.task(request.task_id)?;
        let home = preferred_node::of(state, task).filter(|id| {
            (cluster.memory.lack(task.service_id, *id) == 0
                && !cluster.is_unreachable(request, *id))
                || preferred_node::has_data(state, task, *id)
        })?;
        Some(TaskRequest { node_id: Some(home), ..request.clone() })
    });
    pinned.collect()
}

fn follows_stopped_task(state: &State, task: &Task) -> bool {
    task.monitor_ns.is_some()
        && state.tasks_beside(task).any(|old| {
            old.desired > TaskState::Running
                && old.status.state >= TaskState::Running
                && old.meta.updated_at >= task.meta.created_at
        })
}

/// The addresses that the task needs on its node.
fn endpoints(
    state: &State,
    addresses: &mut Addresses<'_>,
    task: &Task,
    node_id: NodeId,
) -> Result<Vec<Endpoint>, AllocationError> {
    if !task.needs_network() {
        return Ok(Vec::new());
    }
    let networks = state.networks_on(task, node_id).ok_or(AllocationError::NoIngress)?;
    let earlier = state.tasks_beside(task).filter(|it| it.node_id == Some(node_id));
    let predecessor = earlier
        .filter(|it| !it.endpoints.is_empty())
        .max_by_key(|it| (holds_node(it), it.meta.created_at))
        .filter(|_| inherits_addresses(state, task));
    addresses.endpoints_after(&networks, node_id, task.id.bits(), predecessor)
}

fn no_address(err: &AllocationError) -> Refusal {
    let fix = match err {
        AllocationError::Exhausted { .. } => {
            "remove tasks or containers from the network, or create a larger one and update the \
             service to use it"
        }
        AllocationError::NoNetwork(_) => "update the service to use an existing network",
        AllocationError::NoIngress
        | AllocationError::Moving { .. }
        | AllocationError::Invalid { .. }
        | AllocationError::Overlap { .. }
        | AllocationError::NoSubnet { .. }
        | AllocationError::NoIpv6Subnet { .. }
        | AllocationError::AddressTaken { .. }
        | AllocationError::BadAddress { .. }
        | AllocationError::PortTaken { .. }
        | AllocationError::NoPort { .. }
        | AllocationError::NoMeshAddress { .. } => "wait, or check the leader's log",
    };
    Refusal { filter: RefusalKind::Address, reason: err.to_string(), fix: fix.to_owned(), nodes: 0 }
}

fn assign(
    state: &State,
    task: &Task,
    node_id: NodeId,
    endpoints: Vec<Endpoint>,
    ids: &dyn IdSource,
) -> StoreAction {
    let names: BTreeSet<&str> = task.spec.named_volumes().collect();
    let new_volumes = names
        .into_iter()
        .filter(|name| state.volume_by_name(node_id, name).is_none())
        .map(|name| (VolumeId::from_bits(ids.bits()), name.to_owned()))
        .collect();
    StoreAction::Assign {
        task_id: task.id,
        version: task.meta.version,
        node_id,
        new_volumes,
        endpoints,
    }
}

/// Records why a task got no node, unless its status already says the same.
fn refuse(
    state: &State,
    task_id: TaskId,
    refusals: Vec<Refusal>,
    now: Timestamp,
) -> Option<StoreAction> {
    let task = state.task(task_id)?;
    if task.status.refusals == refusals {
        return None;
    }
    let reasons = refusals.iter().map(|refusal| refusal.reason.as_str());
    let err = format!("{NO_NODE_MESSAGE} ({})", reasons.collect::<Vec<_>>().join("; "));
    let status = TaskStatus {
        state: TaskState::Pending,
        at: now,
        message: "pending task scheduling".to_owned(),
        err,
        refusals,
        ..TaskStatus::default()
    };
    Some(StoreAction::SetTaskStatus { task_id, status: Box::new(status) })
}

/// Whether a task's change may make it possible to place this task or another one.
fn task_matters(before: Option<&Task>, after: Option<&Task>) -> bool {
    let waits =
        |task: &Task| task.status.state < TaskState::Assigned && task.desired <= TaskState::Running;
    let freed = before.is_some_and(|before| {
        let wanted = |task: &Task| task.desired <= TaskState::Running;
        holds_node(before)
            && after.is_none_or(|after| !holds_node(after) || (wanted(before) && !wanted(after)))
    });
    let new = after.is_some_and(waits) && !before.is_some_and(waits);
    let is_fenced = |task: Option<&Task>| task.and_then(Task::unexpired_fence).is_some();
    freed || new || (is_fenced(before) && !is_fenced(after))
}

/// Whether the change removes an affinity rule from a pending task, or adds a task that its
/// affinity refers to.
fn affinity_matters(change: &Change, state: &State) -> bool {
    match (&change.before, &change.after) {
        (Some(Entity::Service(old)), Some(Entity::Service(new))) => {
            old.spec.affinities != new.spec.affinities
                || (new.pending_delete && !new.spec.affinities.is_empty())
        }
        (Some(Entity::Task(old)), Some(Entity::Task(new))) => {
            let is_followed = |service: &Arc<Service>| {
                !state.relations_to(service, AffinityKind::Near).is_empty()
            };
            state.has_affinities()
                && holds_node(new)
                && !holds_node(old)
                && state.service(new.service_id).is_some_and(is_followed)
        }
        _ => false,
    }
}

/// Whether the change may alter the members of a group, or what they need.
fn group_matters(change: &Change, state: &State) -> bool {
    let is_linked = |service: &Service| service.spec.together != Together::Off;
    match (&change.before, &change.after) {
        (Some(Entity::Service(old)), Some(Entity::Service(new))) => {
            is_linked(old) || is_linked(new)
        }
        (Some(Entity::Stack(stack)), _) => {
            stack.dialect == Dialect::Compose
                || state.services_of_stack(&stack.name).into_iter().any(is_linked)
        }
        _ => false,
    }
}

impl Reconciler for SchedulerLoop {
    const NAME: &'static str = "scheduler";
    const LOOKS_FOR_CAPACITY: bool = true;

    fn is_about_to_start(&self, state: &State) -> bool {
        self.relevant && state.tasks_unassigned().next().is_some()
    }

    fn reset(&mut self, state: &State) {
        self.cluster = cluster_of(state);
        self.relevant = true;
        self.rebalancer.reset();
    }

    fn note(&mut self, change: &Change, state: &State) {
        self.rebalancer.note(change);
        self.relevant |= affinity_matters(change, state) || group_matters(change, state);
        match (&change.before, &change.after) {
            (_, Some(Entity::Node(node))) => {
                self.cluster.upsert_node(node);
                self.relevant = true;
            }
            (Some(Entity::Node(node)), None) => {
                self.cluster.remove_node(node.id);
                self.relevant = true;
            }
            (before, Some(Entity::Task(task))) => {
                let before = before.as_ref().and_then(Entity::as_task);
                self.relevant |= task_matters(before.map(|task| &**task), Some(task));
                self.cluster.upsert_task(task);
            }
            (Some(Entity::Task(task)), None) => {
                self.relevant |= task_matters(Some(task), None);
                self.cluster.remove_task(task);
            }
            (before, Some(Entity::Volume(volume))) => {
                let before = before.as_ref().and_then(Entity::as_volume);
                if let Some(moved) = before.filter(|it| it.node_id != volume.node_id) {
                    self.cluster.remove_volume(moved);
                }
                self.cluster.upsert_volume(volume);
                self.relevant |=
                    before.is_none_or(|before| !volume_waits::is_alike(before, volume));
            }
            (Some(Entity::Volume(volume)), None) => {
                self.cluster.remove_volume(volume);
                self.relevant = true;
            }
            (Some(Entity::Service(service)), None) => {
                self.cluster.forget_service(service.id);
                // The removed service's virtual IPs are free again, and a waiting task may need
                // them.
                self.relevant |= !service.vips.is_empty();
            }
            (_, Some(Entity::HostPath(_))) => self.relevant = true,
            // The addresses that a pending task is waiting for may have become available.
            (_, Some(Entity::Network(_)))
            | (Some(Entity::Network(_) | Entity::Lease(_) | Entity::Attachment(_)), None) => {
                self.relevant = true;
            }
            _ => {}
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        // This also forgets the path owners of placements that the last pass has taken back.
        self.cluster.set_paths(state.host_paths().cloned().collect());
        // A wake-up without a change comes from the timer of a task whose delay has passed.
        let is_fence_over = self.recheck_at.take_if(|at| *at <= now.elapsed).is_some();
        let relevant = std::mem::take(&mut self.relevant) || is_fence_over;
        let due = |task: &Task| delay_left(task, now) == Some(Duration::ZERO);
        let Placed { mut pass, again } =
            if relevant || state.tasks_unassigned().any(|task| due(task)) {
                plan(self, state, now, ids)
            } else {
                Placed { pass: delays(state, now), again: false }
            };
        if again {
            self.relevant = true;
            pass.wake_after(Duration::ZERO);
        }
        if let Some(at) = self.recheck_at {
            pass.wake_after(at.saturating_sub(now.elapsed));
        }
        // The rebalancer runs only in a pass without actions. Otherwise the scheduler's view is
        // ahead of the store, and those actions cause another pass anyway.
        if pass.actions.is_empty() {
            self.rebalancer.plan(&self.cluster, state, now, ids, &mut pass);
        }
        pass
    }
}

/// A pass without actions, which only wakes the loop when the next restart delay of a task ends.
fn delays(state: &State, now: Moment) -> Pass {
    let mut pass = Pass::default();
    state
        .tasks_unassigned()
        .filter_map(|task| delay_left(task, now))
        .filter(|left| !left.is_zero())
        .for_each(|left| pass.wake_after(left.max(Duration::from_millis(1))));
    pass
}

/// Returns the rest of the task's restart delay, if it has one. Setting the clock back never makes
/// the result longer than the full delay.
fn delay_left(task: &Task, now: Moment) -> Option<Duration> {
    let (made, due) = (task.meta.created_at, task.not_before?);
    Some(due.since(now.wall).min(due.since(made).saturating_sub(now.age(made))))
}
