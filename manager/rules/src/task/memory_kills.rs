//! Messages for the user about a task's process that the kernel has killed for lack of memory.

use shoal_model::Task;
use shoal_model::task::ExitCause;
use shoal_model::task::priority::{MemoryKill, Shortage};

/// Returns the task's last out-of-memory kill, if it hit only a child process and the container
/// kept running.
pub fn survived(task: &Task) -> Option<MemoryKill> {
    let kill = task.status.memory_kill?;
    let mut later = task.status.exits.iter().filter(|exit| exit.at >= kill.at);
    later.all(|exit| exit.cause != ExitCause::OutOfMemory).then_some(kill)
}

/// Describes which memory was exhausted.
pub fn cause(task: &Task, shortage: Shortage) -> String {
    match (shortage, limit_mib(task)) {
        (_, 0) => shortage.clause().to_owned(),
        (Shortage::Limit, limit) => format!("its limit of {limit} MiB was reached"),
        (Shortage::Server, limit) => {
            format!("its node ran out of memory; its limit of {limit} MiB was not reached")
        }
        (Shortage::Unknown, limit) => {
            format!("either its limit of {limit} MiB was reached or its node ran out of memory")
        }
    }
}

/// Returns the suggested fix. It never advises raising a limit that was not reached.
pub fn advice(task: &Task, shortage: Shortage) -> String {
    const MAKE_CAPACITY: &str = "use `shoal top` to find what uses the node's memory, then limit \
         or move that workload, or add memory to the node";
    let raise = format!(
        "raise its limit of {} MiB with `shoal svc update --limit-memory SIZE {}`",
        limit_mib(task),
        task.service_name
    );
    match shortage {
        Shortage::Limit => format!("{raise}, or reduce the program's memory use"),
        Shortage::Server => MAKE_CAPACITY.to_owned(),
        Shortage::Unknown => format!("{MAKE_CAPACITY}; if the node has free memory, {raise}"),
    }
}

/// Returns a message saying that the task has [`survived`] this kill.
pub fn lost_process(task: &Task, kill: MemoryKill) -> String {
    format!(
        "one of its processes ran out of memory and was killed: {} ({}); the other processes kept \
         running",
        cause(task, kill.shortage),
        kill.at.format("%Y-%m-%d %H:%M:%S UTC")
    )
}

fn limit_mib(task: &Task) -> i64 {
    task.spec.resources.limits.memory_bytes >> 20
}
