//! Counts the processes that the kernel has killed for lack of memory, and tells whether a
//! container's own limit was the cause. Everything here blocks.

use super::files::{read_number, read_text, value_of, write};
use super::groups::Groups;
use super::v1::MEMORY_UNLIMITED_MIN;
use nix::sys::eventfd::{EfdFlags, EventFd};
use serde::{Deserialize, Serialize};
use shoal_model::task::priority::Shortage;
use std::fs::File;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::Path;

/// The counters of one run of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KillCounts {
    pub kills: u64,
    /// How often the container was at its own memory limit, with nothing left to reclaim.
    pub limit_hits: u64,
}

/// Reads the [`KillCounts`] of one run.
#[derive(Debug)]
pub struct KillCounter {
    groups: Groups,
    /// The out-of-memory notifications. They exist only on cgroup v1, and only for a container with
    /// a memory limit.
    alarms: Option<Alarms>,
    last: KillCounts,
}

/// Out-of-memory notifications for a cgroup and its parent, needed because v1 does not count hits
/// of the limit. A group is notified when it or any ancestor is out of memory. So a notification
/// that the group gets and its parent does not is a hit of the group's own limit.
#[derive(Debug)]
struct Alarms {
    own: EventFd,
    parent: EventFd,
}

/// Returns the number of OOM kills on the whole machine since boot. While this is unchanged, no
/// container's counters have changed either.
pub fn kills_on_machine() -> u64 {
    value_of(&read_text(Path::new("/proc/vmstat")), "oom_kill")
}

impl KillCounts {
    /// If there has been an OOM kill since `before`, returns its cause: the container's limit, or
    /// the machine's memory.
    pub const fn shortage_since(self, before: Self) -> Option<Shortage> {
        match (self.kills > before.kills, self.limit_hits > before.limit_hits) {
            (false, _) => None,
            (true, true) => Some(Shortage::Limit),
            (true, false) => Some(Shortage::Server),
        }
    }
}

impl KillCounter {
    /// Opens a counter that continues from the `known` counts of an earlier counter.
    pub fn open(groups: Groups, known: KillCounts) -> Self {
        let mut counter = Self { groups, alarms: None, last: known };
        if !counter.groups.is_v2() {
            counter.read();
        }
        counter
    }

    /// Reads the counts. Once the groups are gone, it reports no kills.
    pub fn read(&mut self) -> KillCounts {
        let file = |name: &str| self.groups.file("memory", name);
        if self.groups.is_v2() {
            let events = read_text(&file("memory.events"));
            let [kills, limit_hits] = ["oom_kill", "oom"].map(|key| value_of(&events, key));
            return KillCounts { kills, limit_hits };
        }
        let kills = value_of(&read_text(&file("memory.oom_control")), "oom_kill");
        if let Some(Alarms { own, parent }) = &self.alarms {
            self.last.limit_hits +=
                own.read().unwrap_or(0).saturating_sub(parent.read().unwrap_or(0));
        } else if let limit @ 1..MEMORY_UNLIMITED_MIN = read_number(&file("memory.limit_in_bytes"))
        {
            self.alarms = Alarms::open(&file(""));
            // Notifications are received only from now on. So earlier kills are counted as hits of
            // the limit if the peak usage has reached the limit.
            if read_number(&file("memory.max_usage_in_bytes")) >= limit {
                self.last.limit_hits += kills.saturating_sub(self.last.kills);
            }
        }
        self.last.kills = kills;
        self.last
    }
}

impl Alarms {
    fn open(dir: &Path) -> Option<Self> {
        let listen = |dir: &Path| {
            let alarm = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK).ok()?;
            let control = File::open(dir.join("memory.oom_control")).ok()?;
            let request = format!("{} {}", alarm.as_fd().as_raw_fd(), control.as_raw_fd());
            write(&dir.join("cgroup.event_control"), &request).ok().map(|()| alarm)
        };
        Some(Self { parent: listen(dir.parent()?)?, own: listen(dir)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kill_is_blamed_on_the_limit_only_if_that_was_hit_since_the_last_one() {
        let dir = tempfile::tempdir().unwrap();
        let mut before = KillCounts::default();
        let mut counter = KillCounter::open(Groups(vec![dir.path().to_owned()]), before);
        for (events, expected) in [
            ("max 900\noom 0\noom_kill 0", None),
            ("max 950\noom 0\noom_kill 1", Some(Shortage::Server)),
            ("max 990\noom 3\noom_kill 2", Some(Shortage::Limit)),
            ("max 999\noom 3\noom_kill 3", Some(Shortage::Server)),
            ("", None),
        ] {
            std::fs::write(dir.path().join("memory.events"), events).unwrap();
            let now = counter.read();
            assert_eq!(now.shortage_since(before), expected, "{events}");
            before = now;
        }
    }
}
