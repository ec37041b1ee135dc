//! The progress of a node's drain, read from its tasks and their replacements.

use shoal_model::task::proof::Proof;
use shoal_model::{Node, Task, TaskState, Timestamp};
use shoal_wire::v1::review::DrainProgress;
use std::collections::BTreeSet;

/// Computes the drain's progress from the tasks of `node` alone, without their replacements.
pub(super) fn of_node(node: &Node, tasks: &[Task], now: Timestamp) -> DrainProgress {
    let drain = node.drain();
    let left = drain.map(|drain| drain.timeout.saturating_sub(now.since(drain.began_at)));
    let mut progress = DrainProgress {
        milliseconds_left: left.map(|left| left.as_millis().try_into().unwrap_or(u64::MAX)),
        is_node_down: node.is_down(),
        ..DrainProgress::default()
    };
    let is_emergency = drain.is_some_and(|drain| drain.timeout.is_zero());
    for task in
        tasks.iter().filter(|it| it.occupies_node() && it.status.state >= TaskState::Assigned)
    {
        let list = match task.desired {
            _ if task.status.is_unkillable => &mut progress.unkillable,
            TaskState::Running if task.outlasts_drain() && !is_emergency => {
                &mut progress.unrestartable
            }
            TaskState::Running if task.status.ready || task.of_job => &mut progress.running,
            _ => &mut progress.stopping,
        };
        list.push(task.name());
    }
    progress
}

/// Adds the replacements that don't serve yet. `tasks` are all tasks of the cluster.
pub(super) fn add_replacements(progress: &mut DrainProgress, node: &Node, tasks: &[Task]) {
    let slot = |task: &Task| (task.service_id, task.slot);
    let replicas = || tasks.iter().filter(|task| task.slot != 0 && !task.of_job);
    let mut slots =
        BTreeSet::from_iter(replicas().filter(|it| it.node_id == Some(node.id)).map(slot));
    // A replacement that keeps crashing is intermittently ready, so readiness alone is not enough.
    let is_steady = |task: &Task| {
        task.proof_times.is_none()
            || task.status.proof > Proof::None
            || task.status.has_had_no_fault()
    };
    let serves = |task: &&Task| task.desired == TaskState::Running && task.status.ready;
    for task in replicas().filter(|task| serves(task) && is_steady(task)) {
        slots.remove(&slot(task));
    }
    for task in replicas().filter(|task| task.desired <= TaskState::Running) {
        if !slots.remove(&slot(task)) {
            continue;
        }
        let status = &task.status;
        if status.refusals.is_empty() && status.has_had_no_fault() && !status.state.is_terminal() {
            progress.starting.push(task.name());
        } else {
            progress.failing.push(task.name());
        }
    }
}
