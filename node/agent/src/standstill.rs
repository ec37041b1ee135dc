//! Keeps tasks from starting and stopping while it is uncertain which of them is entitled to use a
//! volume.
//!
//! After the cluster is recovered from a backup, the assignments are out of date. They may list a
//! task that was replaced long ago, and omit the task that is running now.

use crate::reports::Reports;
use crate::task::Assignment;
use shoal_model::spec::OnPartition;
use shoal_model::volume::found::Standstill;
use shoal_model::{Task, TaskId};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// Whether the leader's assignment for this task is ignored for now.
pub(crate) fn holds(standstill: &Standstill, task: &Task) -> bool {
    task.volumes.iter().any(|used| standstill.volumes.contains(&used.name))
}

/// Whether the task is kept even though a complete set of assignments does not list it.
pub(crate) fn keeps(standstill: &Standstill, task: &Task) -> bool {
    holds(standstill, task) || (standstill.keeps_unlisted && !task.volumes.is_empty())
}

/// Sets, for each task with volumes, whether it must wait before starting a container.
///
/// A fenced task waits during a standstill, because its volume may have failed over while it was
/// stopped. Any task also waits while its volume is in use by a task that the leader does not know,
/// because no leader will wait for that unknown task to end.
pub(crate) fn arrange(
    standstill: &Standstill,
    tasks: &BTreeMap<TaskId, watch::Sender<Assignment>>,
    reports: &Reports,
) {
    let mut open = BTreeSet::new();
    for (id, sender) in tasks {
        let assignment = sender.borrow();
        if assignment.forgotten
            && reports.get(*id).is_some_and(|status| !status.state.is_terminal())
        {
            open.extend(assignment.task.volumes.iter().map(|used| used.name.clone()));
        }
    }
    for sender in tasks.values() {
        sender.send_if_modified(|assignment| {
            let task = &assignment.task;
            let must_wait = (task.on_partition == OnPartition::Stop && holds(standstill, task))
                || task.volumes.iter().any(|used| open.contains(&used.name));
            std::mem::replace(&mut assignment.must_wait, must_wait) != must_wait
        });
    }
}
