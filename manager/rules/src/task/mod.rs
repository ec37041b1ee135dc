//! Queries about a task that several parts of the manager share: whether it is serving, and whether
//! it may stay on its node.

pub(crate) mod awaited_ports;
pub mod capacity;
pub mod crashes;
pub mod defaults;
pub mod expansion;
pub mod files;
pub mod memory_kills;
pub(crate) mod proof;
pub(crate) mod slow_start;
pub(crate) mod stop_order;

use super::Moment;
use shoal_model::cluster::FormerFence;
use shoal_model::primitives::fencing;
use shoal_model::spec::{Mount, MountKind, OnPartition, Placement};
use shoal_model::store::command::StoreAction;
use shoal_model::{Availability, Node, NodeId, NodeState, Task, TaskState, TaskStatus, Timestamp};
use shoal_scheduler::{constraint, platform_matches};
use shoal_store::{State, holds_node};
use std::time::Duration;

/// The task runs and serves. A running task that is not ready yet is still starting; a task last
/// seen on a node that is down is not known to be running.
pub fn serves(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.node(id));
    task.status.state == TaskState::Running
        && task.status.ready
        && task.one_off.is_none()
        && node.is_none_or(|node| node.status.state != NodeState::Down)
}

/// Whether `task` receives new connections: it is running and healthy, is not about to stop, and
/// its node is not lost.
pub fn in_rotation(state: &State, task: &Task) -> bool {
    served_at_last_report(task) && task.node_id.is_some_and(|node_id| !is_lost(state, node_id))
}

/// Whether `task` was serving at its node's last report, whatever has happened to the node since.
pub fn served_at_last_report(task: &Task) -> bool {
    task.desired == TaskState::Running
        && task.status.state == TaskState::Running
        && task.status.ready
        && task.one_off.is_none()
}

/// Whether the node was removed, or has been unreachable for long enough that its tasks are
/// replaced.
pub fn is_lost(state: &State, node_id: NodeId) -> bool {
    state.node(node_id).is_none_or(|node| node.status.state == NodeState::Down)
}

/// Whether the availability, the platform and the labels of `node` allow tasks with this placement
/// to stay.
pub fn placement_admits(node: &Node, placement: &Placement) -> bool {
    node.spec.availability != Availability::Drain
        && platform_matches(&placement.platforms, node)
        && constraint::parse(&placement.constraints)
            .is_ok_and(|all| all.iter().all(|constraint| constraint.matches(node)))
}

/// Whether the replacement of `task` may start now, although the task may still be stopping on
/// `node`.
///
/// A task that is fenced, does a job, or writes to files that could be on shared storage must have
/// exited first. It is replaced when its node reports that, or is down.
pub(crate) fn is_released(node: &Node, task: &Task) -> bool {
    let has_data = |mount: &Mount| match &mount.kind {
        MountKind::Volume { name, options, .. } => !name.is_empty() || !options.is_empty(),
        MountKind::Bind { .. } => !mount.read_only && !task.spec.binds_no_data(mount),
        MountKind::Tmpfs { .. } => false,
    };
    node.is_shutting_down()
        && task.on_partition == OnPartition::Keep
        && !task.of_job
        && !task.spec.container.mounts.iter().any(has_data)
}

/// Whether the task's node is down. A node that is shutting down already counts as down for tasks
/// that can be replaced before they exit.
pub fn is_on_down_node(state: &State, task: &Task) -> bool {
    let node = task.node_id.and_then(|id| state.node(id));
    holds_node(task) && node.is_some_and(|node| node.is_down() || is_released(node, task))
}

pub(crate) const fn is_wanted(task: &Task) -> bool {
    matches!(task.desired, TaskState::Ready | TaskState::Running)
}

pub(crate) const fn is_live(task: &Task) -> bool {
    is_wanted(task) && !task.status.state.is_terminal()
}

/// Whether the task was serving at its node's last report, and is not about to stop.
pub(crate) fn is_serving(task: &Task) -> bool {
    is_live(task) && task.status.state == TaskState::Running && task.status.ready
}

/// Whether other nodes can't reach the task, while they can reach another one that serves in its
/// slot.
pub fn is_behind_broken_path(state: &State, task: &Task) -> bool {
    let is_unreachable = |task: &Task| {
        let node = task.node_id.and_then(|id| state.node(id));
        task.needs_network() && node.is_some_and(|node| node.is_unreachable)
    };
    is_unreachable(task)
        && state.tasks_beside(task).any(|other| in_rotation(state, other) && !is_unreachable(other))
}

/// Returns the longest fence timeout that any node may still be using.
pub fn longest_fence_timeout(state: &State, now: Moment) -> Duration {
    let former = former_fence(state, now, Duration::ZERO);
    let former = former.map_or(Duration::ZERO, |former| Duration::from_millis(former.timeout_ms));
    state.heartbeats().fence_timeout.max(former)
}

/// The time from a node being declared down until its fenced tasks are certain to be dead.
pub(crate) fn fence_after_down(state: &State, now: Moment) -> Duration {
    let fence = longest_fence_timeout(state, now) + fencing::MARGIN;
    fence.saturating_sub(state.heartbeats().down_limit)
}

/// Returns the time from a node being declared down until it has certainly been unreachable for
/// `limit`.
pub(crate) fn limit_after_down(state: &State, now: Moment, limit: Duration) -> Duration {
    match former_fence(state, now, limit) {
        // The timeouts were changed recently, so wait for the full limit: the node may have been
        // declared down under a lower node timeout.
        Some(_) => limit,
        None => limit.saturating_sub(state.heartbeats().down_limit),
    }
}

/// Returns the fence from before the cluster's timeouts were last changed, until `extra` after its
/// expiry. A clock jump does not shorten that time.
fn former_fence(state: &State, now: Moment, extra: Duration) -> Option<FormerFence> {
    state.cluster()?.former_fence.filter(|former| {
        // The store keeps a former timeout for at most twice its length and the margin.
        let kept = Duration::from_millis(former.timeout_ms) * 2 + fencing::MARGIN;
        now.since_jump.is_some_and(|steady| steady < kept.saturating_add(extra))
            || now.wall < former.until.plus(extra)
    })
}

/// Marks a task as orphaned, without waiting for its node's report. The orchestrator decides what
/// follows, as for any task that has ended.
pub fn orphan(task: &Task, now: Timestamp, reason: &str) -> StoreAction {
    let status = Box::new(orphaned_status(task, now, reason));
    StoreAction::SetTaskStatus { task_id: task.id, status }
}

/// The status of a task whose outcome will never be known.
pub fn orphaned_status(task: &Task, now: Timestamp, reason: &str) -> TaskStatus {
    let err = match task.runs_at_most_once() {
        true => format!("{reason}; it may have done part of its work, so it is not started again"),
        false => task.status.err.clone(),
    };
    TaskStatus {
        state: TaskState::Orphaned,
        err,
        at: now,
        message: reason.to_owned(),
        ready: false,
        ..task.status.clone()
    }
}

/// Returns why the new task does not take over its slot, if the cause is a broken mesh path.
pub fn broken_path(state: &State, task: &Task) -> Option<String> {
    let node = state.node_name(task.node_id.filter(|_| is_behind_broken_path(state, task))?);
    Some(format!(
        "other nodes can't reach `{}` on node `{node}`, so the old task keeps running: see `shoal \
         net check`",
        task.name()
    ))
}
