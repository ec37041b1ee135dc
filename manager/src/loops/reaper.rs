//! Deletes objects that are no longer needed: old tasks, removed tasks that have ended, services
//! whose last task is gone.
//!
//! A task's record is deleted only when the task can't still be running: its node has reported the
//! end, or has left the cluster, or has been unreachable for [`ORPHAN_AFTER`]. The fenced tasks of
//! a removed node may run until its fence has expired, and this loop records when that has
//! happened.

use super::silence::Silence;
use crate::runner::Reconciler;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::task::proof::Proof;
use shoal_model::volume::VolumePolicy;
use shoal_model::{NodeId, NodeState, Service, ServiceId, Task, TaskState, Volume};
use shoal_rules::data::volumes::anonymous;
use shoal_rules::orchestrator::{ATTEMPTS_PER_SLOT, ended_badly, remove as ask_to_remove};
use shoal_rules::task::{is_on_down_node, orphaned_status};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State, holds_node};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How long a node must be unreachable before its unwanted tasks are orphaned.
pub const ORPHAN_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Maximum number of ended tasks per slot that are kept for counting restarts, whatever
/// `max_attempts` says.
const ATTEMPTS_KEPT_MAX: u64 = 100;

/// How many ended tasks per slot are kept during an update, however short the task history is: the
/// old task, the successor from an interrupted update, and the first failures.
const UPDATE_EVIDENCE_MAX: usize = 2 + ATTEMPTS_PER_SLOT;

/// Failed tasks among this many newest ended tasks of a slot are kept until a task runs there,
/// however short the task history is. The back-off is computed from their number.
const FAILURES_KEPT: usize = 5;

/// The leader's loop that deletes old tasks and removed services.
#[derive(Debug, Clone, Default)]
pub struct Reaper {
    services: BTreeSet<ServiceId>,
    nodes: BTreeSet<NodeId>,
    /// Whether the next pass looks at all services, and at the nodes of all tasks and volumes,
    /// including nodes that are no longer known.
    everything: bool,
    silence: Silence,
}

/// Cleans up one service: its removal, and the history of its slots.
pub fn plan_service(state: &State, service: &Service) -> Vec<StoreAction> {
    let mut actions = Vec::new();
    let mut history: BTreeMap<(u64, Option<NodeId>), Vec<&Arc<Task>>> = BTreeMap::new();
    let mut running = BTreeSet::new();
    // The slots whose new task has yet to take over. The orchestrator reads their history.
    let mut changing = BTreeSet::new();
    let mut left = state.one_offs_of(service.id).count();
    for task in state.tasks_by_service(service.id) {
        let unwanted = service.pending_delete || task.desired == TaskState::Remove;
        // An unwanted task that never got a node has no history worth keeping.
        let never_ran = task.status.state < TaskState::Assigned;
        let may_run = holds_node(task) || task.unexpired_fence().is_some();
        let ended = task.desired > TaskState::Running && !may_run;
        if (unwanted || (ended && never_ran)) && !may_run {
            actions.push(remove(task));
            continue;
        }
        left += 1;
        let place = (task.slot, task.node_id.filter(|_| task.slot == 0));
        if unwanted && task.desired < TaskState::Remove {
            actions.extend(ask_to_remove(task));
        } else if task.is_spent(service.spec_version) {
            // Keep the task's record, or the job would run again.
        } else if ended {
            history.entry(place).or_default().push(task);
        } else if task.desired == TaskState::Running
            && task.status.state == TaskState::Running
            && !is_on_down_node(state, task)
        {
            running.insert(place);
        }
        let is_unproven = task.proof_times.is_some() && task.status.proof == Proof::None;
        if is_unproven && task.desired <= TaskState::Running {
            changing.insert(place);
        }
    }
    let kept = history_max(state, service);
    let update = service.unfinished_update();
    for (place, mut tasks) in history {
        tasks.sort_by_key(|task| std::cmp::Reverse((task.meta.created_at, task.id)));
        let mut evidence = 0;
        for (newer, task) in tasks.into_iter().enumerate().skip(kept).rev() {
            let delays_retry =
                newer < FAILURES_KEPT && ended_badly(task) && !running.contains(&place);
            let is_predecessor = newer < FAILURES_KEPT && changing.contains(&place);
            let is_recent = update.is_some_and(|update| task.meta.updated_at >= update.started_at);
            if is_recent && evidence < UPDATE_EVIDENCE_MAX {
                evidence += 1;
            } else if !delays_retry && !is_predecessor && !anonymous::is_holder(state, task) {
                actions.push(remove(task));
            }
        }
    }
    if service.pending_delete && left == 0 {
        actions.push(StoreAction::Remove { key: ObjectKey::Service(service.id), version: None });
    }
    actions
}

/// Orphans the tasks of a node that is permanently gone, and deletes them once they are unwanted.
pub fn plan_node(state: &State, node_id: NodeId, now: Moment) -> Pass {
    let mut pass = Pass::default();
    let lost = match state.node(node_id) {
        None => true,
        Some(node) => match node.status.state {
            NodeState::Down | NodeState::Disconnected => {
                let silent = now.in_this_term().age(node.meta.updated_at);
                if silent < ORPHAN_AFTER {
                    pass.wake_after(ORPHAN_AFTER - silent);
                }
                silent >= ORPHAN_AFTER
            }
            NodeState::Ready | NodeState::Unknown => false,
        },
    };
    if !lost {
        return pass;
    }
    pass.actions = state
        .tasks_by_node(node_id)
        .filter(|task| holds_node(task))
        .filter(|task| may_be_given_up(task) || state.node(node_id).is_none())
        .map(|task| StoreAction::SetTaskStatus {
            task_id: task.id,
            status: Box::new(orphaned_status(
                task,
                now.wall,
                "its node is gone, so its final state is unknown",
            )),
        })
        .collect();
    if state.node(node_id).is_none() {
        // Keep the record of a volume with a slot's data, so that the slot's task waits for the
        // user instead of starting without the data.
        let is_blank = |volume: &&Arc<Volume>| {
            (volume.bound_slots.is_empty()
                && volume.used_by.is_empty()
                && volume.guests().is_empty())
                && (volume.policy == VolumePolicy::default() && !volume.is_made_on_purpose())
        };
        let unused = state.volumes_by_node(node_id).filter(is_blank);
        pass.actions.extend(unused.map(|volume| StoreAction::Remove {
            key: ObjectKey::Volume(volume.id),
            version: Some(volume.meta.version),
        }));
    }
    pass
}

/// Whether the task may be orphaned merely because its node is unreachable. A task that is still
/// wanted may not: it has no replacement, and would be stopped when its node returns. Nor may an
/// unfenced task that could still be writing to its volumes.
fn may_be_given_up(task: &Task) -> bool {
    task.desired > TaskState::Running
        && (task.volumes.is_empty() || task.on_partition == OnPartition::Stop)
}

fn remove(task: &Task) -> StoreAction {
    StoreAction::Remove { key: ObjectKey::Task(task.id), version: Some(task.meta.version) }
}

/// How many ended tasks a slot keeps: the cluster's setting, but at least as many as are needed to
/// count restarts.
fn history_max(state: &State, service: &Service) -> usize {
    let configured = state.cluster().map_or(0, |cluster| cluster.spec.task_history_max);
    let attempts = service.spec.task.restart.max_attempts.unwrap_or(0);
    let kept = configured.max(attempts.min(ATTEMPTS_KEPT_MAX));
    usize::try_from(kept).unwrap_or(usize::MAX)
}

impl Reaper {
    /// Records the expiry of a removed node's fence in its tasks, so that they can be replaced.
    fn expire_fences(&mut self, state: &State, node_id: NodeId, now: Moment, pass: &mut Pass) {
        let fenced =
            || state.tasks_by_node(node_id).filter_map(|it| Some((it, it.unexpired_fence()?)));
        if !state.node(node_id).is_some_and(|node| node.is_down()) && fenced().next().is_none() {
            return self.silence.forget(node_id);
        }
        let silent_for = self.silence.of(node_id, now.elapsed);
        for (task, fence) in fenced() {
            if silent_for < fence {
                pass.wake_after(fence - silent_for);
            } else {
                let task = Task { not_before: None, ..Task::clone(task) };
                pass.actions.push(StoreAction::Update(Object::Task(Box::new(task))));
            }
        }
    }
}

impl Reconciler for Reaper {
    const NAME: &'static str = "reaper";

    fn reset(&mut self, state: &State) {
        self.services = state.services().map(|service| service.id).collect();
        self.nodes = state.nodes().map(|node| node.id).collect();
        self.everything = true;
    }

    fn note(&mut self, change: &Change, state: &State) {
        match change.newest() {
            Some(Entity::Service(service)) => {
                self.services.insert(service.id);
            }
            Some(Entity::Task(task)) => {
                self.services.insert(task.service_id);
                let is_away = |id: &NodeId| state.node(*id).is_none_or(|node| node.is_down());
                self.nodes.extend(task.node_id.filter(is_away));
            }
            Some(Entity::Node(node)) => {
                self.nodes.insert(node.id);
                if !node.is_down() {
                    self.silence.forget(node.id);
                }
            }
            Some(Entity::Cluster(_)) => self.everything = true,
            _ => {}
        }
    }

    fn plan(&mut self, state: &State, now: Moment, _: &dyn IdSource) -> Pass {
        if std::mem::take(&mut self.everything) {
            self.services = state.services().map(|service| service.id).collect();
            self.nodes.extend(state.tasks().filter_map(|task| task.node_id));
            self.nodes.extend(state.volumes().map(|volume| volume.node_id));
        }
        let mut pass = Pass::default();
        for id in std::mem::take(&mut self.services) {
            if let Some(service) = state.service(id) {
                pass.actions.extend(plan_service(state, service));
            }
        }
        for id in std::mem::take(&mut self.nodes) {
            let mut node = plan_node(state, id, now);
            self.expire_fences(state, id, now, &mut node);
            pass.actions.extend(node.actions);
            if let Some(wait) = node.wake_after {
                // Schedule a pass for the fence's expiry, because no change of the store will
                // trigger one.
                pass.wake_after(wait);
                self.nodes.insert(id);
            }
        }
        pass
    }
}
