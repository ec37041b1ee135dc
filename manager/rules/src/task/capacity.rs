//! Whether a node has the memory for what the leader is about to start. See
//! docs/reference/capacity.md.
//!
//! There is one rule: a node has capacity if its [`spare`] memory covers the service's [`need`].
//! Both are estimates from [`State::readings`], in bytes. Because they are only estimates, they
//! affect the choice of node and the order of steps, but never prevent a service from running. A
//! node without a measurement is assumed to have capacity.

use shoal_model::monitoring::readings::{MemoryReading, Readings};
use shoal_model::service::automation::Note;
use shoal_model::spec::UpdateOrder;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{NodeId, Service, ServiceId, Task, TaskState, Timestamp, Volume};
use shoal_scheduler::MemoryBudget;
use shoal_store::{State, check_space, holds_node, predecessor};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const MIB: i64 = 1 << 20;

/// A node keeps a twentieth of its memory free for caches and for peaks, but at least this much and
/// at most `MARGIN_BYTES_MAX`.
const MARGIN_BYTES_MIN: i64 = 32 * MIB;
const MARGIN_BYTES_MAX: i64 = 256 * MIB;

/// A node that has this much memory available, and also half of its total memory, could run all its
/// tasks twice.
const PLENTY_BYTES: i64 = 4_096 * MIB;

/// The action that the leader takes when there is not enough memory for a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compromise {
    StopsFirst,
    /// The new task starts first anyway, because the spec requires start-first.
    StartsFirst,
    Starts,
}

/// Updates each service's memory estimate from the nodes' readings, and drops entries for objects
/// that no longer exist. The estimate is the usage of the service's largest task. It decreases only
/// once a task has warmed up.
pub fn learn(state: &State, readings: &mut Readings) {
    readings.nodes.retain(|id, _| state.node(*id).is_some_and(|node| !node.is_down()));
    let mut largest = BTreeMap::<ServiceId, i64>::new();
    for (node_id, reading) in &readings.nodes {
        for task in state.tasks_by_node(*node_id).filter(|task| task.one_off.is_none()) {
            let Some(used) = reading.tasks.get(&task.id) else { continue };
            let known = readings.needs.get(&task.service_id).filter(|_| used.is_warming_up);
            let need = largest.entry(task.service_id).or_default();
            *need = used.bytes.max(*need).max(known.copied().unwrap_or(0));
        }
    }
    readings.needs.extend(largest);
    readings.needs.retain(|id, _| state.service(*id).is_some());
}

/// Whether the node was so far from full that no start needs to wait for a newer reading.
pub fn has_plenty(reading: &MemoryReading) -> bool {
    reading.available_bytes >= PLENTY_BYTES.max(reading.total_bytes / 2)
}

/// Returns the expected memory usage of one task of the service. Zero if it is unknown.
pub fn need(state: &State, service_id: ServiceId) -> i64 {
    let Some(service) = state.service(service_id) else { return 0 };
    let own = state.readings().needs.get(&service_id).copied();
    let measured = own.or_else(|| need_of_namesakes(state, service)).unwrap_or(0);
    let limit = service.spec.task.resources.limits.memory_bytes;
    if limit > 0 { measured.min(limit) } else { measured }
}

/// A new preview deploys another stack's file under a new name. It has little data and few clients,
/// so its estimate is taken from the smallest service with the same name in any stack.
fn need_of_namesakes(state: &State, service: &Service) -> Option<i64> {
    let preview = state.stack_by_name(service.stack()?).filter(|stack| stack.expiry.is_some())?;
    let suffix = service.spec.name.strip_prefix(preview.name.as_str())?;
    let namesakes =
        state.stacks().filter_map(|it| state.service_by_name(&format!("{}{suffix}", it.name)));
    namesakes.filter_map(|other| state.readings().needs.get(&other.id).copied()).min()
}

/// Returns the expected memory usage of building an image of this repository, if any node has
/// measured it.
pub(crate) fn need_of_build(state: &State, repository: &str) -> Option<i64> {
    state.readings().nodes.values().filter_map(|it| it.builds.get(repository).copied()).max()
}

/// Returns the memory that the node has left for more tasks, once all its current tasks are
/// running. It is negative if they don't fit, and `None` if the node was not measured.
pub fn spare(state: &State, node_id: NodeId) -> Option<i64> {
    spare_among(state, node_id, |_| true)
}

/// Like [`spare`], but assumes that only the tasks for which `counts` returns true will grow.
pub(crate) fn spare_among(
    state: &State,
    node_id: NodeId,
    counts: impl Fn(&Task) -> bool,
) -> Option<i64> {
    let reading = state.readings().nodes.get(&node_id)?;
    let margin = (reading.total_bytes / 20).clamp(MARGIN_BYTES_MIN, MARGIN_BYTES_MAX);
    let ended =
        reading.tasks.iter().filter(|(id, _)| state.task(**id).is_none_or(|it| !holds_node(it)));
    let freed: i64 = ended.map(|(_, used)| used.bytes).sum();
    let wanted = state
        .tasks_by_node(node_id)
        .filter(|task| holds_node(task) && task.desired <= TaskState::Running && counts(task));
    let promised = wanted.map(|task| growth(state, reading, task)).fold(0, i64::saturating_add);
    Some((reading.available_bytes + freed - margin).saturating_sub(promised))
}

/// Returns how much more memory the task will use than its node's reading shows.
fn growth(state: &State, reading: &MemoryReading, task: &Task) -> i64 {
    let has = match reading.tasks.get(&task.id) {
        Some(used) if !used.is_warming_up => return 0,
        Some(used) => used.bytes,
        // The task starts only when its predecessor on this node has ended, and takes over the
        // predecessor's memory.
        None if predecessor(state, task).is_some_and(|old| old.node_id == task.node_id) => {
            return 0;
        }
        None => 0,
    };
    (need(state, task.service_id) - has).max(0)
}

/// Whether the node has capacity for one more task of the service.
pub fn fits(state: &State, service_id: ServiceId, node_id: NodeId) -> bool {
    spare(state, node_id).is_none_or(|spare| spare >= need(state, service_id))
}

/// Whether the node has capacity for the tasks that would move to it with these volumes, in
/// addition to the tasks of volumes that are already moving there.
pub fn fits_users<'a>(
    state: &State,
    volumes: impl Iterator<Item = &'a Volume>,
    node_id: NodeId,
) -> bool {
    let mut needs = BTreeMap::new();
    let mut add = |volume: &Volume| {
        if volume.node_id != node_id {
            let users = state.volume_claimants(volume).into_iter();
            needs.extend(users.map(|(service, task)| (task.id, need(state, service.id))));
        }
    };
    volumes.for_each(&mut add);
    for volume in state.volumes_concerning(node_id) {
        if volume.status.operation.as_ref().is_some_and(|it| it.target == node_id) {
            add(volume);
        }
    }
    spare(state, node_id).is_none_or(|spare| spare >= needs.values().sum::<i64>())
}

/// How many more replicas fit on the service's nodes. `None` if that is not known.
pub fn further_replicas(state: &State, service: &Service) -> Option<u64> {
    let model = state.tasks_by_service(service.id).find(|task| holds_node(task))?;
    let need = need(state, service.id);
    let counts = able_nodes(state, model).map(|id| spare(state, id)?.max(0).checked_div(need));
    let counts: Vec<i64> = counts.collect::<Option<_>>()?;
    counts.into_iter().reduce(i64::saturating_add).map(i64::unsigned_abs)
}

/// Returns the memory figures that the scheduler needs to place pending tasks.
pub fn budget(state: &State) -> MemoryBudget {
    let nodes = state.readings().nodes.keys().filter_map(|id| Some((*id, spare(state, *id)?)));
    let mut budget = MemoryBudget::new(nodes.collect());
    for id in BTreeSet::from_iter(state.tasks_unassigned().map(|task| task.service_id)) {
        budget.set_need(id, need(state, id));
    }
    budget
}

/// Whether an update may stop the old task first. It may not if the spec says start-first.
pub fn may_stop_first(service: &Service) -> bool {
    let spec = &service.spec;
    let rolls_back = service.update_status.as_ref().is_some_and(|it| it.state.is_rollback());
    let of_rollback = spec.rollback.stated_order().filter(|_| rolls_back && spec.has_rollback);
    !service.starts_first()
        || of_rollback.or(spec.update.stated_order()) != Some(UpdateOrder::StartFirst)
}

/// The node of the running task that `task` is being prepared to replace.
pub fn node_of_replaced(state: &State, task: &Task) -> Option<NodeId> {
    if task.desired != TaskState::Ready {
        return None;
    }
    let mut beside = state.tasks_beside(task);
    let old = beside.find(|old| holds_node(old) && old.desired == TaskState::Running)?;
    old.node_id.filter(|id| state.node(*id).is_some_and(|node| !node.is_down()))
}

/// Returns why the replicas are not spread out: some share a node, and another eligible node has no
/// capacity.
pub fn avoided(state: &State, service: &Service) -> Option<String> {
    let tasks = state.tasks_by_service(service.id);
    let running = tasks.filter(|task| holds_node(task) && task.desired == TaskState::Running);
    let slots: BTreeMap<_, _> = running.map(|task| (task.slot, task)).collect();
    let used: BTreeSet<_> = slots.values().filter_map(|task| task.node_id).collect();
    let model = slots.values().next().filter(|_| used.len() < slots.len())?;
    let mut unused = able_nodes(state, model).filter(|id| !used.contains(id));
    let full = unused.find(|id| !fits(state, service.id, *id))?;
    Some(shortage(state, service, full) + ", so no replica moves there")
}

/// Returns the nodes that could run another task like `model`, ignoring measured memory.
fn able_nodes(state: &State, model: &Task) -> impl Iterator<Item = NodeId> {
    let open = state.nodes().filter(|node| node.takes_tasks());
    open.filter(move |node| check_space(state, model, node, None).is_ok()).map(|node| node.id)
}

/// Describes the node's memory shortage.
pub fn shortage(state: &State, service: &Service, node_id: NodeId) -> String {
    let (node, name) = (state.node_name(node_id), &service.spec.name);
    let size = match need(state, service.id) / MIB {
        0 => String::new(),
        mib => format!(" (about {mib} MiB)"),
    };
    format!("node `{node}` has too little free memory for a new task of `{name}`{size}")
}

/// Returns the write that records a compromise for the user. It is shown by the waiting command, in
/// plans, in events and in `svc explain`.
pub fn note(
    state: &State,
    service: &Service,
    node_id: NodeId,
    compromise: Compromise,
    now: Timestamp,
) -> StoreAction {
    let outcome = match compromise {
        Compromise::StopsFirst => {
            ", so the old task stops first: add memory or a node to update without downtime"
        }
        Compromise::StartsFirst => {
            ". The new task starts beside the old one as configured, so a task may be killed: add \
             memory or a node, or set the order `stop-first`"
        }
        Compromise::Starts => {
            ". The task starts on that node anyway, so a task may be killed: add memory or a node"
        }
    };
    let text = shortage(state, service, node_id) + outcome;
    let mut service = service.clone();
    service.automation.room = Some(Note::new(now, &text, false));
    StoreAction::Update(Object::Service(Box::new(service)))
}

/// The service's note about capacity, if it was written at `since` or later.
pub fn note_since(service: &Service, since: Timestamp) -> Option<&Note> {
    service.automation.room.as_ref().filter(|note| note.at >= since)
}
