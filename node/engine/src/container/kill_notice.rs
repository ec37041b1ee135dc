//! The notice appended to the output of a task's exec, or of a one-off task, if its command was
//! killed. It is needed because the exit code does not give the reason. As in Docker, nothing is
//! added to a plain container's output.

use super::kept_exec::EXIT_KILLED;
use crate::info::ContainerInfo;
use crate::requests::{OutputChunk, StdStream};
use shoal_model::task::priority::Shortage;

/// Returns the kill notice for a container that has exited, or `None` if it needs none.
pub(super) fn of_run(info: &ContainerInfo) -> Option<OutputChunk> {
    let state = &info.state;
    if !info.config.ends_with_client {
        return None;
    }
    let kill = state.memory_kill.filter(|_| state.exit_code == EXIT_KILLED);
    let reason =
        if state.error.is_empty() { for_memory(kill?.shortage) } else { state.error.clone() };
    Some(line(&reason, info.config.tty))
}

pub(super) fn for_memory(shortage: Shortage) -> String {
    format!("a process of the task was killed for lack of memory: {}", shortage.clause())
}

pub(super) fn line(reason: &str, tty: bool) -> OutputChunk {
    let (stream, end) = if tty { (StdStream::Stdout, "\r\n") } else { (StdStream::Stderr, "\n") };
    OutputChunk { stream, bytes: format!("shoal: {reason}{end}").into() }
}
