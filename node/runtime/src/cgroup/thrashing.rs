//! Detects when the machine is out of memory but the kernel's OOM killer has not acted yet.
//!
//! The kernel kills a process only when it can reclaim nothing at all. Before that, it evicts the
//! code of running programs and reads it back, over and over, and the machine is unresponsive for
//! minutes.

use super::files::read_text;
use super::groups::Groups;
use super::node::{Memory, NodeGroup};
use crate::oom_score;
use shoal_model::task::priority::Priority;
use std::path::Path;
use std::time::Duration;

/// A machine counts as thrashing only if its memory stall time exceeds the measured time span
/// divided by this. A database that merely recycles its cache on a slow disk has been seen to stall
/// for two fifths of the time.
const STALL_DIVISOR: u32 = 2;

/// A machine whose programs stall on memory, with almost no cache or swap left.
#[derive(Debug, Clone, Copy)]
pub struct Thrashing {
    /// The minimum memory usage at which killing a container helps.
    helpful_bytes_min: u64,
}

/// Returns how long programs have stalled on memory since boot, or `None` if the kernel does not
/// report it.
pub fn memory_stall() -> Option<Duration> {
    let text = read_text(Path::new("/proc/pressure/memory"));
    let (_, micros) = text.lines().next()?.split_once("total=")?;
    micros.parse().ok().map(Duration::from_micros)
}

impl Thrashing {
    /// Evaluates a `span` of time in which [`memory_stall`] has grown by `stall`.
    pub fn detect(stall: Duration, span: Duration, node: &NodeGroup) -> Option<Self> {
        Self::evaluate(stall, span, || node.memory_with_swap())
    }

    /// Returns the process in these containers that the kernel would kill first, with its
    /// container's key. Returns `None` if the kernel would rather kill a process of a database, a
    /// plain container or the machine itself. This blocks.
    pub fn victim<K: Copy>(self, containers: &[(K, Groups)]) -> Option<(K, i32)> {
        let helping =
            containers.iter().filter(|(_, groups)| groups.needed_bytes() >= self.helpful_bytes_min);
        let processes =
            helping.flat_map(|(key, groups)| groups.pids().into_iter().map(move |pid| (*key, pid)));
        let (key, pid) = processes.max_by_key(|(_, pid)| oom_score::sum(*pid))?;
        // A process is protected if its score is at most that of a database or a plain container.
        // If the kernel would nevertheless kill a protected process first, that process is the
        // memory hog, and killing `pid` would not help.
        let (sum, spared_max) = (oom_score::sum(pid)?, oom_score::of(Priority::WithData).max(0));
        let entries = std::fs::read_dir("/proc").ok()?.flatten();
        let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let mut ahead = all.filter(|other| *other != pid && oom_score::sum(*other) > Some(sum));
        ahead.all(|other| oom_score::read(other) > Some(spared_max)).then_some((key, pid))
    }

    fn evaluate(stall: Duration, span: Duration, memory: impl FnOnce() -> Memory) -> Option<Self> {
        let memory = (stall > span / STALL_DIVISOR).then(memory)?;
        // Available memory is compared with a margin and not with zero. It never reaches zero,
        // because the program code that is being read back counts as available.
        memory.is_short().then_some(Self { helpful_bytes_min: memory.margin_bytes() / 2 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_full_machine_nor_a_slow_one_is_thrashing_unless_it_is_both() {
        for (stall_ms, available_mib, expected) in
            [(990, 45_u64, true), (400, 9, false), (900, 200, false)]
        {
            let memory = Memory { total_bytes: 1 << 30, available_bytes: available_mib << 20 };
            let [stall, span] = [stall_ms, 1_000].map(Duration::from_millis);
            assert_eq!(
                Thrashing::evaluate(stall, span, || memory).is_some(),
                expected,
                "{memory:?}"
            );
        }
    }
}
