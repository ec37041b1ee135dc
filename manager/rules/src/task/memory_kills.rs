//! What a user is told when the kernel has killed a process of a task for lack of memory.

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

/// Says what was full.
pub fn cause(task: &Task, shortage: Shortage) -> String {
    match (shortage, limit_mib(task)) {
        (_, 0) => shortage.clause().to_owned(),
        (Shortage::Limit, limit) => format!("its limit of {limit} MiB was reached"),
        (Shortage::Server, limit) => format!("its server was full, not its limit of {limit} MiB"),
        (Shortage::Unknown, limit) => format!("its limit of {limit} MiB or its server was full"),
    }
}

/// Says what to do. It never advises raising a limit that was not reached.
pub fn advice(task: &Task, shortage: Shortage) -> String {
    const MAKE_CAPACITY: &str = "see what takes the server's memory with `shoal top`, and limit \
                             or move that, or give the server more memory";
    let raise = format!(
        "raise its limit of {} MiB with `shoal svc update --limit-memory SIZE {}`",
        limit_mib(task),
        task.service_name
    );
    match shortage {
        Shortage::Limit => format!("{raise}, or make the program use less"),
        Shortage::Server => MAKE_CAPACITY.to_owned(),
        Shortage::Unknown => format!("{MAKE_CAPACITY}; if the server has free memory, {raise}"),
    }
}

/// Says that the task has [`survived`] this kill.
pub fn lost_process(task: &Task, kill: MemoryKill) -> String {
    format!(
        "one of its processes ran out of memory and was killed: {} ({}); the others ran on",
        cause(task, kill.shortage),
        kill.at.format("%Y-%m-%d %H:%M:%S UTC")
    )
}

fn limit_mib(task: &Task) -> i64 {
    task.spec.resources.limits.memory_bytes >> 20
}
