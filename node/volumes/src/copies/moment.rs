//! The time of a copy, in a form that stays valid across daemon restarts and reboots.

use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// A reading of this machine's clocks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Clocks {
    boot_id: String,
    uptime: Duration,
    since_1970: Duration,
}

/// A point in time: `age` before the clocks were read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Moment {
    pub(super) clocks: Clocks,
    pub(super) age: Duration,
}

impl Clocks {
    pub(super) fn now() -> Self {
        let uptime = nix::time::ClockId::CLOCK_BOOTTIME.now();
        Self {
            boot_id: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
            uptime: uptime.map(Duration::from).unwrap_or_default(),
            since_1970: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        }
    }
}

impl Moment {
    /// The age of this moment at `now`. Where the wall clock and the uptime disagree, the greater
    /// age counts.
    pub(super) fn age_at(&self, now: &Clocks) -> Duration {
        let by_date = now.since_1970.saturating_sub(self.clocks.since_1970);
        let passed = if !now.boot_id.is_empty() && now.boot_id == self.clocks.boot_id {
            by_date.max(now.uptime.saturating_sub(self.clocks.uptime))
        } else if by_date >= now.uptime {
            by_date
        } else {
            // The clock was set back, so it is unknown how long the machine was off. To be safe,
            // the whole time since 1970 counts as elapsed.
            self.clocks.since_1970
        };
        passed.saturating_add(self.age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_reboot_nor_a_date_that_is_set_back_makes_a_copy_younger() {
        let clocks = |boot_id: &str, uptime, date| Clocks {
            boot_id: boot_id.to_owned(),
            uptime: Duration::from_secs(uptime),
            since_1970: Duration::from_secs(date),
        };
        let moment = Moment { clocks: clocks("a", 100, 5_000), age: Duration::from_secs(2) };
        let age = |boot_id, uptime, date| moment.age_at(&clocks(boot_id, uptime, date)).as_secs();
        assert_eq!(age("a", 110, 5_010), 12);
        assert_eq!(age("a", 110, 10), 12);
        assert_eq!(age("a", 110, 5_600), 602);
        assert_eq!(age("b", 101, 5_600), 602);
        assert_eq!(age("b", 101, 5_001), 5_002);
    }
}
