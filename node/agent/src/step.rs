//! The next action of one task: a pure function of its desired and observed state.

use crate::repair::ExitResponse;
use shoal_model::{Task, TaskState};

/// The phase of the task's newest container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The task has no container.
    Absent,
    /// The container was created, but never started.
    Created,
    /// The container has a process.
    Running,
    /// The container exited without being asked to. The value is the action to take in response.
    Exited(ExitResponse),
}

/// The state that the managers want.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// The task is prepared, but not started.
    Ready,
    Running,
    /// The task is about to be stopped. A running container keeps running, but no new container is
    /// started.
    Draining,
    /// The task is stopped. Its record and its exited container are kept.
    Shutdown,
    /// The task is stopped, and nothing of it is kept.
    Gone,
    /// The task's record no longer exists. This is like `Gone`, and the node also forgets the task.
    Forgotten,
}

impl Wanted {
    /// Returns the desired state for an assigned task. `is_forgotten` is true if the managers have
    /// deleted the task's record.
    pub fn of(task: &Task, is_forgotten: bool) -> Self {
        match task.desired {
            _ if is_forgotten => Self::Forgotten,
            TaskState::Remove => Self::Gone,
            // The managers count the task as ended, and may have replaced it already.
            _ if task.status.state.is_terminal() => Self::Shutdown,
            _ if task.is_draining() => Self::Draining,
            TaskState::Running => Self::Running,
            desired if desired > TaskState::Running => Self::Shutdown,
            _ => Self::Ready,
        }
    }
}

/// Merges a newly `received` assignment with the `known` assignment of the same task, and returns
/// the assignment to use.
///
/// A stop request is never undone: a new leader may not know yet that its predecessor sent it.
pub fn merge_assignment(known: &Task, mut received: Task) -> Task {
    if known.desired > TaskState::Running || !received.is_draining() {
        received.desired = received.desired.max(known.desired);
    }
    received
}

/// The inputs that determine a task's next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Situation {
    /// The state that this node has reported.
    pub observed: TaskState,
    /// The state that the managers want.
    pub wanted: Wanted,
    pub phase: Phase,
    /// Whether exited containers from before a restart of the task still exist.
    pub has_previous: bool,
    /// Whether a container may start. This requires that the lease is valid or the task is not
    /// fenced, and that the task's volumes are available to it.
    pub has_lease: bool,
}

/// The next step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Wait for another assignment.
    Wait,
    /// Wait for a lease, or another assignment.
    AwaitLease,
    /// Report the given state to the managers.
    Report(TaskState),
    /// Fetch the image and check the volumes.
    Prepare,
    Create,
    Start,
    /// Monitor the running container.
    Follow,
    /// Replace the container with a new one after the delay that the outcome specifies.
    Replace,
    Stop,
    Remove,
    /// Drop the task, because nothing of it remains on this node.
    Forget,
}

/// The next action.
pub fn next(situation: &Situation) -> Action {
    match situation.wanted {
        Wanted::Forgotten => clear_away(situation, Action::Forget),
        Wanted::Gone => clear_away(situation, end_report(situation)),
        Wanted::Shutdown => match situation.phase {
            Phase::Running => Action::Stop,
            Phase::Created => Action::Remove,
            Phase::Absent | Phase::Exited(_) => end_report(situation),
        },
        Wanted::Ready | Wanted::Running | Wanted::Draining if situation.observed.is_terminal() => {
            // A task that has ended never runs again.
            match situation.phase {
                Phase::Running => Action::Stop,
                Phase::Absent | Phase::Created | Phase::Exited(_) => Action::Wait,
            }
        }
        Wanted::Draining => match situation.phase {
            Phase::Running | Phase::Exited(ExitResponse::End(_)) => advance(situation),
            Phase::Created => Action::Remove,
            Phase::Absent | Phase::Exited(ExitResponse::Restart(_)) => end_report(situation),
        },
        Wanted::Ready | Wanted::Running => advance(situation),
    }
}

fn clear_away(situation: &Situation, then: Action) -> Action {
    match situation.phase {
        Phase::Running => Action::Stop,
        Phase::Created | Phase::Exited(_) => Action::Remove,
        Phase::Absent if situation.has_previous => Action::Remove,
        Phase::Absent => then,
    }
}

fn end_report(situation: &Situation) -> Action {
    if situation.observed.is_terminal() {
        Action::Wait
    } else {
        Action::Report(TaskState::Shutdown)
    }
}

fn advance(situation: &Situation) -> Action {
    match situation.phase {
        Phase::Running if situation.observed < TaskState::Running => {
            Action::Report(TaskState::Running)
        }
        Phase::Running => Action::Follow,
        Phase::Exited(ExitResponse::End(state)) => Action::Report(state),
        Phase::Exited(ExitResponse::Restart(_)) if !situation.has_lease => Action::AwaitLease,
        Phase::Exited(ExitResponse::Restart(_)) => Action::Replace,
        Phase::Absent | Phase::Created if situation.observed < TaskState::Accepted => {
            Action::Report(TaskState::Accepted)
        }
        Phase::Absent | Phase::Created if situation.observed < TaskState::Ready => Action::Prepare,
        Phase::Absent | Phase::Created if situation.wanted == Wanted::Ready => Action::Wait,
        Phase::Absent | Phase::Created if !situation.has_lease => Action::AwaitLease,
        Phase::Absent => Action::Create,
        Phase::Created => Action::Start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const RESTART: Phase = Phase::Exited(ExitResponse::Restart(Duration::ZERO));
    const FAILED: Phase = Phase::Exited(ExitResponse::End(TaskState::Failed));

    fn check(observed: TaskState, wanted: Wanted, phase: Phase, expected: Action) {
        let situation = Situation { observed, wanted, phase, has_previous: false, has_lease: true };
        assert_eq!(next(&situation), expected, "{situation:?}");
    }

    #[test]
    fn a_new_task_goes_up_step_by_step() {
        use TaskState as S;
        let wanted = Wanted::Running;
        check(S::Assigned, wanted, Phase::Absent, Action::Report(S::Accepted));
        check(S::Accepted, wanted, Phase::Absent, Action::Prepare);
        check(S::Preparing, wanted, Phase::Absent, Action::Prepare);
        check(S::Ready, wanted, Phase::Absent, Action::Create);
        check(S::Starting, wanted, Phase::Absent, Action::Create);
        check(S::Starting, wanted, Phase::Created, Action::Start);
        check(S::Starting, wanted, Phase::Running, Action::Report(S::Running));
        check(S::Running, wanted, Phase::Running, Action::Follow);
    }

    #[test]
    fn a_task_wanted_ready_waits_there() {
        check(TaskState::Ready, Wanted::Ready, Phase::Absent, Action::Wait);
        check(TaskState::Accepted, Wanted::Ready, Phase::Absent, Action::Prepare);
    }

    #[test]
    fn an_exit_is_repaired_or_reported() {
        let running = TaskState::Running;
        check(running, Wanted::Running, RESTART, Action::Replace);
        check(running, Wanted::Running, Phase::Absent, Action::Create);
        check(running, Wanted::Running, FAILED, Action::Report(TaskState::Failed));
    }

    #[test]
    fn a_draining_task_keeps_a_running_container_and_starts_none() {
        let (running, down) = (TaskState::Running, Action::Report(TaskState::Shutdown));
        check(running, Wanted::Draining, Phase::Running, Action::Follow);
        check(running, Wanted::Draining, FAILED, Action::Report(TaskState::Failed));
        check(running, Wanted::Draining, RESTART, down);
        check(running, Wanted::Draining, Phase::Absent, down);
        check(running, Wanted::Draining, Phase::Created, Action::Remove);
    }

    #[test]
    fn an_ended_task_never_runs_again() {
        for ended in [TaskState::Failed, TaskState::Complete, TaskState::Orphaned] {
            check(ended, Wanted::Running, RESTART, Action::Wait);
            check(ended, Wanted::Running, Phase::Absent, Action::Wait);
            check(ended, Wanted::Running, Phase::Running, Action::Stop);
        }
    }

    #[test]
    fn a_shutdown_keeps_the_container_and_a_removal_does_not() {
        let running = TaskState::Running;
        let down = Action::Report(TaskState::Shutdown);
        check(running, Wanted::Shutdown, Phase::Running, Action::Stop);
        check(running, Wanted::Shutdown, RESTART, down);
        check(TaskState::Shutdown, Wanted::Shutdown, RESTART, Action::Wait);
        check(TaskState::Accepted, Wanted::Shutdown, Phase::Absent, down);
        check(running, Wanted::Gone, Phase::Running, Action::Stop);
        check(running, Wanted::Gone, FAILED, Action::Remove);
        check(running, Wanted::Gone, Phase::Absent, down);
        check(TaskState::Failed, Wanted::Gone, FAILED, Action::Remove);
        check(running, Wanted::Forgotten, Phase::Running, Action::Stop);
        check(running, Wanted::Forgotten, Phase::Absent, Action::Forget);
    }

    #[test]
    fn a_task_that_ends_between_two_containers_removes_the_earlier_one() {
        for wanted in [Wanted::Gone, Wanted::Forgotten] {
            let observed = TaskState::Shutdown;
            let phase = Phase::Absent;
            let situation =
                Situation { observed, wanted, phase, has_previous: true, has_lease: true };
            assert_eq!(next(&situation), Action::Remove);
        }
    }

    #[test]
    fn without_a_lease_nothing_starts_and_what_runs_is_followed() {
        for (phase, expected) in [
            (Phase::Absent, Action::AwaitLease),
            (Phase::Created, Action::AwaitLease),
            (RESTART, Action::AwaitLease),
            (Phase::Running, Action::Follow),
        ] {
            let situation = Situation {
                observed: TaskState::Running,
                wanted: Wanted::Running,
                phase,
                has_previous: false,
                has_lease: false,
            };
            assert_eq!(next(&situation), expected, "{situation:?}");
        }
    }
}
