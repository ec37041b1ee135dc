//! Docker's view of the tasks. Swarm replaces a crashed task, and lists it as failed. Here the node
//! repairs the task with a fresh container, so the list gets a row of its own for each container
//! that was replaced.
//!
//! Such a row is derived from the task's status. It is never stored, and nothing in the cluster
//! acts on it.

use shoal_model::task::{ContainerStatus, ExitRecord};
use shoal_model::{ContainerId, Meta, Task, TaskId, TaskState, TaskStatus, Timestamp};
use std::collections::BTreeSet;

/// One entry of `GET /tasks`.
pub(crate) struct Row {
    pub(crate) task: Task,
    /// The replaced container that this row represents. `None` if the row is a real task from the
    /// store.
    pub(crate) origin: Option<Origin>,
}

/// The replaced container that a row stands for, and the task that it belonged to.
#[derive(Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) task_id: TaskId,
    pub(crate) container_id: ContainerId,
}

/// The task, followed by its replaced containers, newest first.
pub(crate) fn rows(task: Task) -> Vec<Row> {
    // The last container of a finished task gets no extra row, because the task's own row already
    // shows it.
    let own = task.status.container.as_ref().filter(|_| task.status.state.is_terminal());
    let mut seen: BTreeSet<_> = own.map(|own| own.container_id).into_iter().collect();
    let exits = task.status.exits.iter().rev().filter_map(|exit| Some((exit, exit.container_id?)));
    let replaced = exits.filter(|(_, container_id)| seen.insert(*container_id)).zip(1..);
    let mut rows: Vec<_> = replaced.map(|((exit, id), rank)| row(&task, exit, id, rank)).collect();
    rows.insert(0, Row { task, origin: None });
    rows
}

/// Builds the synthetic row for a replaced container. `rank` is 1 for the most recently replaced
/// container.
fn row(task: &Task, exit: &ExitRecord, container_id: ContainerId, rank: i64) -> Row {
    let (state, message, err) = if exit.is_success() {
        (TaskState::Complete, "finished", String::new())
    } else if exit.is_crash() {
        (TaskState::Failed, "started", exit.reason.clone())
    } else {
        (TaskState::Shutdown, "shutdown", exit.reason.clone())
    };
    let status = TaskStatus {
        state,
        at: exit.at,
        message: message.to_owned(),
        err,
        container: Some(ContainerStatus {
            container_id,
            pid: 0,
            exit_code: exit.exit_code,
            has_volumes: false,
        }),
        ..TaskStatus::default()
    };
    // Clients sort a slot's tasks by creation time, and treat the newest as the current task. So
    // this row is dated just before its task.
    let created_at = Timestamp(task.meta.created_at.0.saturating_sub(rank));
    let origin = Origin { task_id: task.id, container_id };
    let task = Task {
        id: origin.row_id(),
        meta: Meta { created_at, updated_at: exit.at, ..task.meta },
        desired: TaskState::Shutdown,
        status,
        endpoints: Vec::new(),
        ..task.clone()
    };
    Row { task, origin: Some(origin) }
}

impl Origin {
    /// The row's id, which is the same on every manager. It is a hash, so a worker can't forge
    /// another task's id.
    pub(crate) fn row_id(self) -> TaskId {
        let both = [&self.task_id.bits().to_be_bytes()[..], self.container_id.as_bytes()].concat();
        let digest = ring::digest::digest(&ring::digest::SHA256, &both);
        TaskId::from_bits(u128::from_be_bytes(
            digest.as_ref().first_chunk().copied().unwrap_or_default(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::task::ExitCause;
    use shoal_model::testing;

    /// `exits` are pairs of a container's number and its exit code. The task's own container is
    /// `current`.
    fn task(state: TaskState, current: u8, exits: &[(u8, i32)]) -> Task {
        let id = |number| ContainerId::from_bytes([number; 32]);
        let exits = exits.iter().map(|&(number, exit_code)| ExitRecord {
            container_id: Some(id(number)),
            at: Timestamp(1),
            exit_code,
            reason: "why".to_owned(),
            cause: ExitCause::Program,
        });
        let container = Some(ContainerStatus {
            container_id: id(current),
            pid: 0,
            exit_code: 0,
            has_volumes: false,
        });
        let status = TaskStatus { exits: exits.collect(), container, ..testing::status(state) };
        Task { status, ..testing::task(TaskId::from_bits(1)) }
    }

    #[test]
    fn each_container_has_one_row() {
        use TaskState::{Complete, Failed, Running, Shutdown};
        for (task, expected) in [
            (task(Running, 3, &[(1, 0), (2, 9)]), &[Running, Failed, Complete][..]),
            (task(Running, 2, &[(2, 9), (2, 9)]), &[Running, Failed]),
            (task(Shutdown, 2, &[(1, 9)]), &[Shutdown, Failed]),
            (task(Failed, 2, &[(1, 9), (2, 9)]), &[Failed, Failed]),
            (task(Complete, 1, &[(1, 0)]), &[Complete]),
        ] {
            let rows = rows(task);
            assert_eq!(rows.iter().map(|row| row.task.status.state).collect::<Vec<_>>(), expected);
            assert!(rows.is_sorted_by(|a, b| a.task.meta.created_at > b.task.meta.created_at));
        }
    }

    #[test]
    fn a_container_that_went_down_with_its_machine_has_not_failed() {
        let mut task = task(TaskState::Running, 2, &[(1, 143)]);
        task.status.exits[0].cause = ExitCause::Interrupted;
        assert_eq!(rows(task)[1].task.status.state, TaskState::Shutdown);
    }

    #[test]
    fn a_row_keeps_its_id_when_older_ones_go() {
        let before = rows(task(TaskState::Running, 3, &[(1, 9), (2, 9)]));
        let after = rows(task(TaskState::Running, 4, &[(2, 9), (3, 9)]));
        assert_eq!(before[1].task.id, after[2].task.id);
        assert_ne!(after[1].task.id, after[2].task.id);
    }
}
