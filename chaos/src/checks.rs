//! Properties that must hold: at every instant, whenever a store changes, and in the end.

use crate::damage;
use crate::engine::Ending;
use crate::ingress_nodes;
use crate::rebalancing::{self, MoveWatch};
use crate::routes;
use crate::stacks::{self, StackWatch};
use crate::volumes::watch::{self as volumes, VolumeWatch};
use crate::world::{CANDIDATES, NODES, World};
use shoal_manager::netfeed;
use shoal_model::spec::OnPartition;
use shoal_model::{
    Availability, ClusterSpec, NodeRole, NodeState, ServiceId, ServiceMode, Task, TaskId,
    TaskState, Timestamp,
};
use shoal_store::{State, check_invariants};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How many store states are kept, for comparison with managers that reach the same version later.
const STATES_KEPT_MAX: usize = 300;

/// The longest simulated time between two rounds of the checks.
const STEP_MAX: Duration = Duration::from_millis(10);

/// Runs the checks, and remembers its progress so that each store state is checked once.
#[derive(Debug, Default)]
pub struct Watch {
    container_changes: u64,
    leader: Option<u64>,
    /// For each manager: how many times it has started, and the version of its store.
    versions: BTreeMap<u64, (u64, u64)>,
    states: BTreeMap<u64, Arc<State>>,
    /// The time since which each task has been due to stop.
    unwanted: BTreeMap<TaskId, Duration>,
    /// The tasks in `unwanted` whose node was down when they became due to stop. They are notified
    /// as soon as the node is back.
    lost: BTreeSet<TaskId>,
    /// The version at which each task was first seen. Clocks jump, so the tasks' own times don't
    /// tell their order.
    born: BTreeMap<TaskId, u64>,
    /// The run number of each scheduled job at each of its due times.
    runs: BTreeMap<(ServiceId, Timestamp), u64>,
    /// The tasks that an operation on their volume has stopped.
    stopped_for_data: BTreeSet<TaskId>,
    /// Tasks that were stopped for no known reason. Each entry has the newest store version at that
    /// time, the node, and the task.
    unexplained_ends: Vec<(u64, u64, TaskId)>,
    /// The version of the networks that each node has applied.
    applied: BTreeMap<u64, u64>,
    leases: BTreeMap<u64, Leases>,
    stacks: StackWatch,
    volumes: VolumeWatch,
    moves: MoveWatch,
}

/// What was seen of the leases of one node. The leader counts on a lease also while the node's
/// daemon restarts.
#[derive(Debug, Default)]
struct Leases {
    /// When the node's newest lease ends.
    until: Duration,
    /// The last time at which the node had no lease.
    lapsed_at: Duration,
}

impl Watch {
    /// Checks everything that has changed since the last call.
    pub fn look(&mut self, world: &World, now: Duration) {
        let changes = world.machines().map(|(_, one)| one.engine.changes()).sum();
        if changes != self.container_changes {
            self.container_changes = changes;
            fenced_slots_run_once(world);
            self.volumes.look_at_containers(world);
        }
        for number in world.candidates() {
            self.look_at_store(world, number, now);
        }
        self.volumes.write(world, now);
        self.note_leases(world, now);
        for (number, machine) in world.machines() {
            self.look_at_networks(world, number);
            for (task, ending) in machine.engine.take_stops() {
                if ending == Ending::Stop {
                    self.drained_before_it_stops(world, number, task, now);
                }
                if self.needless_end(world, number, task).is_some() {
                    self.unexplained_ends.push((self.newest_version(), number, task));
                }
            }
        }
        self.evaluate_unexplained_ends(world);
    }

    /// Like [`Self::look`], for a run that checks its tasks against the guarantees. It only checks
    /// that the stores are consistent, and that the nodes' networks follow them.
    pub(crate) fn look_at_consistency(&mut self, world: &World, now: Duration) {
        for number in world.candidates() {
            self.look_at_store(world, number, now);
        }
        for (number, _) in world.machines() {
            self.look_at_networks(world, number);
        }
    }

    fn look_at_networks(&mut self, world: &World, number: u64) {
        let applied = world.machine(number).overlay.state();
        let version = applied.version.0;
        if self.applied.insert(number, version) != Some(version)
            && let Some(state) = self.states.get(&version)
        {
            routes::check_applied(world, number, &applied, state);
            ingress_nodes::check_applied(world, number, &applied, state);
        }
    }

    /// The newest state that any manager has had.
    pub(crate) fn newest_state(&self) -> Option<Arc<State>> {
        self.states.values().next_back().cloned()
    }

    pub(crate) fn newest_version(&self) -> u64 {
        self.states.last_key_value().map_or(0, |(version, _)| *version)
    }

    /// A leader that is shutting down can't be inspected, but still sends its last decisions. So a
    /// task that stops for no known reason is checked again, against the next state that any
    /// manager shows.
    fn evaluate_unexplained_ends(&mut self, world: &World) {
        let newest = self.newest_version();
        let due = Vec::from_iter(self.unexplained_ends.extract_if(.., |(seen, ..)| *seen < newest));
        for (_, node, task) in due {
            if let Some(breach) = self.needless_end(world, node, task) {
                world.trace().violation(breach);
            }
        }
    }

    /// Checks that a healthy task is not stopped needlessly. An agent may stop a running task only
    /// if the task is fenced, was replaced on another node, blocks an operation on its volume, or
    /// was ended by a user. Tasks that a fault kills are not stopped by the agent, so they are not
    /// checked here.
    fn needless_end(&self, world: &World, node: u64, id: TaskId) -> Option<String> {
        // Use the newest state that any manager ever had, because the manager that made the
        // decision may have died since.
        let (_, state) = self.states.last_key_value()?;
        // A record is deleted only after its node has reported the end or has left.
        let task = state.task(id)?;
        let service = state.service(task.service_id);
        let home = task.node_id.and_then(|id| state.node(id));
        let by_a_user = task.desired == TaskState::Remove
            || service.is_none_or(|service| {
                service.pending_delete || service.spec_version > task.spec_version
            })
            || home.is_none_or(|home| home.spec.availability == Availability::Drain)
            || world.must_leave(node);
        let replaced = state.tasks_by_service(task.service_id).any(|other| {
            let has_other_node = other.node_id.is_some_and(|id| Some(id) != task.node_id);
            // Older tasks of the slot count only while they are wanted, as after a start-first
            // update.
            let counts = self.born.get(&other.id) >= self.born.get(&id)
                || other.desired <= TaskState::Running;
            task.slot != 0 && other.slot == task.slot && has_other_node && counts
        });
        let is_unwanted = task.desired > TaskState::Running;
        let has_reason = replaced
            || self.stopped_for_data.contains(&id)
            || task.on_partition == OnPartition::Stop;
        let is_needless = !(by_a_user || is_unwanted && has_reason);
        is_needless.then(|| format!("healthy `{}` ({id}) on node{node} is ended", task.name()))
    }

    /// Checks that no task is stopped while a node with a lease still sends it new connections.
    /// There are three exceptions. All leases from when the task left rotation may have expired.
    /// The task's node may have been down: the task then left rotation earlier, and a returning
    /// node stops unwanted tasks at once. Or the sending node may have got its lease after a gap,
    /// so that the leader could not have waited for it.
    fn drained_before_it_stops(&self, world: &World, node: u64, task: TaskId, now: Duration) {
        let Some(state) = world.newest() else {
            return;
        };
        // An unknown or abandoned task was lost together with its node.
        let Some(stored) = state.task(task).filter(|one| !one.status.state.is_terminal()) else {
            return;
        };
        let since = self.unwanted.get(&task);
        let drained = since.is_some_and(|since| now.saturating_sub(*since) >= lease());
        let is_lost = stored
            .node_id
            .and_then(|id| state.node(id))
            .is_none_or(|node| node.status.state == NodeState::Down);
        if drained || is_lost || self.lost.contains(&task) {
            return;
        }
        for (number, machine) in world.machines() {
            let is_leased = lease_end(world, number).is_some_and(|end| now < end);
            let lapsed_at = self.leases.get(&number).map(|leases| leases.lapsed_at);
            let had_a_gap = lapsed_at.zip(since).is_some_and(|(lapsed, since)| lapsed >= *since);
            if is_leased && !had_a_gap && machine.overlay.sends_to(task) {
                let name = stored.name();
                world.trace().violation(format!(
                    "`{name}` ({task}) on node{node} is told to stop at {now:?}, unwanted since {since:?}, while \
                     node{number} sends it connections"
                ));
            }
        }
    }

    fn note_leases(&mut self, world: &World, now: Duration) {
        for (number, _) in world.machines() {
            let leases = self.leases.entry(number).or_default();
            leases.until = leases.until.max(lease_end(world, number).unwrap_or_default());
            if leases.until <= now {
                leases.lapsed_at = now;
            }
        }
    }

    /// Checks that a scheduled job never runs twice for the same due time, despite leader changes
    /// and clock jumps.
    fn times_run_once(&mut self, world: &World, state: &State) {
        for service in state.services() {
            for run in service.runs.log.iter().filter(|run| run.request.is_none()) {
                if *self.runs.entry((service.id, run.due)).or_insert(run.number) != run.number {
                    world.trace().violation(format!("{} repeats {run:?}", service.spec.name));
                }
            }
        }
    }

    fn note_unwanted(&mut self, state: &State, now: Duration) {
        for task in state.tasks().filter(|task| task.desired > TaskState::Running) {
            if self.unwanted.contains_key(&task.id) {
                continue;
            }
            self.unwanted.insert(task.id, now);
            if self.volumes.stops(task, now) {
                self.stopped_for_data.insert(task.id);
            }
            let is_down = |state: &State| {
                let node = task.node_id.and_then(|id| state.node(id));
                node.is_some_and(|node| node.status.state == NodeState::Down)
            };
            // Check the previous state too: several entries can be applied between two checks, so
            // the node may be back already.
            if is_down(state) || self.states.values().next_back().is_some_and(|last| is_down(last))
            {
                self.lost.insert(task.id);
            }
        }
    }

    fn look_at_store(&mut self, world: &World, number: u64, now: Duration) {
        let Some((start, state)) = world.store(number) else {
            self.versions.remove(&number);
            return;
        };
        let version = state.version().0;
        let before = self.versions.insert(number, (start, version));
        if before == Some((start, version)) {
            return;
        }
        if self.states.last_key_value().is_none_or(|(newest, _)| version > *newest) {
            self.stacks.look(world, &state);
            self.volumes.look_at_store(world, &state, now);
            self.moves.look(world, &state);
            damage::check(world, &state);
        }
        self.note_unwanted(&state, now);
        let trace = world.trace();
        trace.note(format_args!("node{number} is at version {version}"));
        let leader = world.leader();
        if std::mem::replace(&mut self.leader, leader) != leader {
            trace.note(format_args!("the leader is {leader:?}"));
        }
        if before.is_some_and(|(then, before)| then == start && before > version) {
            trace.violation(format!("the store of node{number} went back to {version}"));
        }
        if let Some(known) = self.states.get(&version) {
            if **known != *state {
                trace.violation(format!("two managers differ at version {version}"));
            }
            return;
        }
        for violation in check_invariants(&state) {
            trace.violation(format!("version {version}: {violation}"));
        }
        self.times_run_once(world, &state);
        for task in state.tasks() {
            self.born.entry(task.id).or_insert(version);
        }
        self.states.insert(version, state);
        while self.states.len() > STATES_KEPT_MAX {
            self.states.pop_first();
        }
    }
}

/// Returns the lease duration, minus the longest time between two rounds of checks.
pub(crate) fn lease() -> Duration {
    Duration::from_millis(ClusterSpec::default().lease_ms).saturating_sub(STEP_MAX)
}

/// Returns when the lease of node `number` ends, according to its agent.
pub(crate) fn lease_end(world: &World, number: u64) -> Option<Duration> {
    let grant = world.agent(number)?.lease()?;
    Some(Duration::from_nanos(grant.asked_at_ns) + lease())
}

/// Checks that a slot that must stop on a partition never has two running containers.
fn fenced_slots_run_once(world: &World) {
    let mut running: BTreeMap<(ServiceId, u64), Vec<(u64, TaskId)>> = BTreeMap::new();
    for (number, machine) in world.machines() {
        for one in machine.engine.containers() {
            if one.fenced && one.slot > 0 && one.is_running() {
                let slot = running.entry((one.service_id, one.slot)).or_default();
                slot.push((number, one.task_id));
            }
        }
    }
    for ((service, slot), places) in running.iter().filter(|(_, places)| places.len() > 1) {
        let rule = format!("slot {slot} of service {service} runs {places:?} (node, task)");
        world.trace().violation(rule);
    }
}

/// Checks that fencing stops a container only if its node has no lease, even during a slow stop.
pub fn killed_without_a_lease(world: &World, number: u64, killed: &[TaskId], now_ns: u64) {
    if killed.is_empty() {
        return;
    }
    let Some(agent) = world.agent(number) else {
        return;
    };
    if agent.lease().is_none_or(|grant| grant.expires_at_ns <= now_ns) {
        return;
    }
    // A container that no assignment names is only waiting to be removed.
    let known = agent.statuses().into_iter().map(|(id, _)| id);
    for task in known.filter(|id| killed.contains(id)) {
        world.trace().violation(format!(
            "a container of {task} was fenced although node{number} has a lease"
        ));
    }
}

/// Returns the end-of-run conditions that are not met yet. Empty if the cluster has converged.
pub fn unwell(world: &World) -> Vec<String> {
    let mut unwell = Vec::new();
    let states: Vec<_> = (1..=CANDIDATES).filter_map(|id| world.state(id)).collect();
    let versions: BTreeSet<u64> = states.iter().map(|state| state.version().0).collect();
    if states.len() != world.wanted_managers().len() || versions.len() != 1 {
        let running = states.len();
        unwell.push(format!("{running} managers run, with versions {versions:?}"));
    }
    if world.leader().is_none() {
        unwell.push("nobody leads".to_owned());
    }
    let Some(state) = states.last() else {
        return unwell;
    };
    unwell.extend(unsettled_members(world, state));
    if damage::settled_voters(world).is_none() {
        unwell.push("Raft's voters are not the managers in the store".to_owned());
    }
    unwell.extend(lost_writes(world, state));
    for service in state.services() {
        let tasks: Vec<&Arc<Task>> = state.tasks_by_service(service.id).collect();
        let name = &service.spec.name;
        if service.pending_delete {
            unwell.push(format!("{name} is not removed yet: {}", describe(world, &tasks)));
        } else if service.spec.schedule.is_none() && !is_filled(&service.spec.mode, &tasks, world) {
            let mode = &service.spec.mode;
            unwell.push(format!("{name} should be {mode:?}: {}", describe(world, &tasks)));
        } else if service.spec.schedule.is_some() && service.runs.log.is_empty() {
            unwell.push(format!("{name} has never run"));
        }
    }
    unwell.extend(strays(world, state));
    unwell.extend(stacks::unwell(state));
    unwell.extend(volumes::unwell(state));
    unwell.extend(rebalancing::unwell(state));
    unwell.extend(ingress_nodes::unwell(state));
    // The checks of routes and networks cost more than all others together, so they run only once
    // the others pass.
    if unwell.is_empty() {
        unwell.extend(routes::unwell(world, state));
        unwell.extend(outdated_networks(world, state));
    }
    unwell
}

/// Nodes whose membership, role or certificate is not the planned one.
fn unsettled_members(world: &World, state: &State) -> Vec<String> {
    let mut unsettled = Vec::new();
    if state.nodes().count() as u64 != NODES {
        unsettled.push(format!("the store has {} nodes", state.nodes().count()));
    }
    for number in 1..=NODES {
        let node = world.node_id(number).and_then(|id| state.node(id));
        let Some((node, identity)) = node.zip(world.identity(number)) else {
            unsettled.push(format!("node{number} is not a member"));
            continue;
        };
        let role = world.wanted_role(number);
        let manages = role == NodeRole::Manager;
        let overdue = world.with_plan(|plan| plan.overdue.contains(identity.certificate_der()));
        let faults = [
            (node.status.state != NodeState::Ready, "is not ready"),
            (world.must_leave(number), "has not left"),
            (node.spec.labels != world.wanted_labels(number), "lacks a label"),
            (overdue, "has not renewed its certificate"),
            (identity.role() != role, "has the wrong role in its certificate"),
            (node.manager.is_some() != manages, "has the wrong role in the store"),
            (world.state(number).is_some() != manages, "performs the wrong role"),
        ];
        let found = faults.iter().filter(|(found, _)| *found);
        unsettled.extend(found.map(|(_, fault)| format!("node{number} {fault}")));
    }
    unsettled
}

/// Nodes whose networks don't match the store.
pub(crate) fn outdated_networks(world: &World, state: &State) -> Vec<String> {
    let mut outdated = Vec::new();
    for (number, machine) in world.machines() {
        let is_removed = world.with_plan(|plan| plan.removed.contains(&number));
        let Some(node_id) = world.node_id(number).filter(|_| !is_removed) else { continue };
        let in_force = machine.overlay.state();
        let mut wanted = netfeed::view(state, node_id);
        // Ignore the version number, because a node receives a new version only if the change
        // affects it.
        wanted.version = in_force.version;
        if *in_force != wanted {
            outdated.push(format!(
                "the networks of node{number} are at version {} and not what they should be",
                in_force.version
            ));
        }
    }
    outdated
}

fn lost_writes(world: &World, state: &State) -> Vec<String> {
    let mut lost = Vec::new();
    for (id, register) in world.registers() {
        let service = state.service(id).filter(|one| !one.pending_delete);
        if !register.allows(service.map(|one| &**one)) {
            lost.push(format!("service {id} is {service:?}, but the client knows {register:?}"));
        }
    }
    lost
}

fn is_filled(mode: &ServiceMode, tasks: &[&Arc<Task>], world: &World) -> bool {
    let live = tasks.iter().filter(|task| task.desired <= TaskState::Running);
    let mut places: Vec<(u64, Option<u128>)> = Vec::new();
    for task in live {
        if task.status.state != TaskState::Running || !runs(world, task) {
            return false;
        }
        let node = (task.slot == 0).then(|| task.node_id.map_or(0, |id| id.bits()));
        places.push((task.slot, node));
    }
    let wanted = match mode {
        ServiceMode::Replicated { replicas } => *replicas,
        ServiceMode::Global => world.machines().count() as u64,
    };
    let count = places.len() as u64;
    places.sort_unstable();
    places.dedup();
    count == wanted && places.len() as u64 == wanted
}

/// Whether exactly one container of the task is running on its node.
fn runs(world: &World, task: &Task) -> bool {
    let Some(number) = task.node_id.and_then(|id| world.number_of(id)) else {
        return false;
    };
    let containers = world.machine(number).engine.containers();
    let running = containers.iter().filter(|one| one.is_running());
    running.filter(|one| one.task_id == task.id).count() == 1
}

/// Unwanted containers that still run.
fn strays(world: &World, state: &State) -> Vec<String> {
    let mut strays = Vec::new();
    for (number, machine) in world.machines() {
        for one in machine.engine.containers() {
            let task = state.task(one.task_id);
            let wanted = task.is_some_and(|task| {
                task.desired == TaskState::Running && task.node_id == world.node_id(number)
            });
            if one.is_running() && !wanted {
                strays.push(format!(
                    "node{number} runs a container of {} that nobody wants",
                    one.task_id
                ));
            }
        }
    }
    strays
}

fn describe(world: &World, tasks: &[&Arc<Task>]) -> String {
    let one = |task: &&Arc<Task>| {
        let node = task.node_id.and_then(|id| world.number_of(id)).unwrap_or(0);
        let Task { slot, desired, status, .. } = &***task;
        let why = status.refusals.iter().map(|refusal| &refusal.reason);
        let why: Vec<&String> = why.chain(std::iter::once(&status.err)).collect();
        format!("{slot} on {node} {} of {desired} {why:?}", status.state)
    };
    let texts: Vec<String> = tasks.iter().map(one).collect();
    texts.join("; ")
}
