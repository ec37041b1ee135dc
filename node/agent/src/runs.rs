//! Helpers for the parts of a task's status that describe the runs of its containers.

use crate::repair::End;
use crate::runtime::Exit;
use shoal_model::task::ExitCause;
use shoal_model::{Task, TaskStatus, Timestamp};

pub(crate) fn cause(exit: &Exit, end: &End) -> ExitCause {
    if end.excused {
        ExitCause::Interrupted
    } else if exit.oom_killed && !end.success {
        ExitCause::OutOfMemory
    } else if !exit.reason.is_empty() {
        ExitCause::Faulty
    } else if exit.interrupted {
        ExitCause::Interrupted
    } else {
        ExitCause::Program
    }
}

pub(crate) fn describe(exit: &Exit) -> String {
    match exit.exit_code {
        _ if !exit.reason.is_empty() => exit.reason.clone(),
        code if exit.oom_killed => {
            let why = exit.memory_kill.map(|kill| format!("; {}", kill.shortage.clause()));
            format!("out of memory: exit code {code}{}", why.unwrap_or_default())
        }
        0 => "task: exited with code 0".to_owned(),
        code => format!("task: non-zero exit ({code})"),
    }
}

/// Returns the initial status of a task that is new to this node.
pub fn first_status(task: &Task, now: Timestamp) -> TaskStatus {
    // An agent that has lost its records is also sent the tasks that failed long ago. Keep their
    // timestamps, so that they don't look like new failures.
    let at = if task.status.state.is_terminal() { task.status.at } else { now };
    TaskStatus { at, refusals: Vec::new(), ..task.status.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_failure_keeps_its_time() {
        use shoal_model::{TaskId, TaskState, testing};
        let (then, now) = (Timestamp::from_seconds(1), Timestamp::from_seconds(900));
        for (state, expected) in [(TaskState::Failed, then), (TaskState::Assigned, now)] {
            let status = TaskStatus { at: then, ..testing::status(state) };
            let task = Task { status, ..testing::task(TaskId::from_bits(1)) };
            assert_eq!(first_status(&task, now).at, expected);
        }
    }
}
