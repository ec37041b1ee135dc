//! The scores by which the kernel chooses a process to kill when memory runs out.
//!
//! The kernel adds a process's share of the machine's memory, in thousandths, to its score, and
//! kills the process with the highest sum. Children inherit the score.

use shoal_model::task::priority::Priority;
use std::{fs, io};

const OWN_FILE: &str = "/proc/self/oom_score_adj";

/// The OOM score of the daemon, which netd inherits. `packaging/shoal.service` sets the same value.
const DAEMON: i32 = -900;

/// The OOM score of the proxy. A database is killed before the proxy, unless a flood of requests
/// has made the proxy far larger than the database.
pub const PROXY: i32 = -600;

/// The OOM score for `Priority::WithData`. With a lower one, the kernel would kill all of the
/// machine's own services before a database that leaks memory.
const WITH_DATA: i32 = -500;

/// Returns the OOM score for a priority. Plain containers and the machine's own programs have zero.
pub fn of(rank: Priority) -> i32 {
    by_rank(rank, own() <= WITH_DATA)
}

/// Lowers the OOM score of this process and its future children, so that they are killed after
/// processes of every priority.
///
/// # Errors
/// The process lacks `CAP_SYS_RESOURCE`, as in a container. In that case [`of`] returns scores that
/// still preserve the order.
pub fn protect_daemon() -> io::Result<()> {
    if own() <= DAEMON { Ok(()) } else { fs::write(OWN_FILE, DAEMON.to_string()) }
}

/// Sets the score of a process.
///
/// # Errors
/// The process has exited, or the score is lower than the calling process is allowed to set.
pub fn set(pid: i32, score: i32) -> io::Result<()> {
    fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string())
}

/// The score of a process. `None` if it has ended.
pub fn read(pid: i32) -> Option<i32> {
    fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).ok()?.trim().parse().ok()
}

/// Returns the `oom_score` of process `pid`: its share of memory plus its adjustment. The kernel
/// compares processes by this value.
pub(crate) fn sum(pid: i32) -> Option<u32> {
    fs::read_to_string(format!("/proc/{pid}/oom_score")).ok()?.trim().parse().ok()
}

fn own() -> i32 {
    read(std::process::id().cast_signed()).unwrap_or(0)
}

/// Returns the OOM score for a priority. Where negative scores are not permitted, Shoal's own
/// processes have zero, and all priorities get positive scores.
const fn by_rank(rank: Priority, may_be_negative: bool) -> i32 {
    match (rank, may_be_negative) {
        (Priority::Chore, _) => 1_000,
        (Priority::WithoutData, true) => 300,
        (Priority::WithoutData, false) => 800,
        (Priority::WithData, true) => WITH_DATA,
        (Priority::WithData, false) => 50,
    }
}
