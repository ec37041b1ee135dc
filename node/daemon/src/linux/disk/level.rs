//! How full a disk is, and when to raise an alarm. Only [`Level::read`] does I/O.
//!
//! The *floor* is the last free space on a disk, which is reserved for application data. All
//! thresholds are multiples or fractions of the floor, so that they work for disks of any size, and
//! for inodes as well as bytes.

use nix::sys::statvfs::{Statvfs, statvfs};
use shoal_model::cluster::node::DiskShortage;
use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

/// The time window in which an alarm looks for the writes that used up the space.
pub(super) const LATELY: Duration = Duration::from_secs(10);
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(10);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(1);
/// An alarm is repeated after this long, even if the disk has not become fuller.
const REPEAT_PERIOD: Duration = Duration::from_secs(60);
/// A disk that will be full within this time is filling fast.
const FAST: Duration = Duration::from_secs(2);

/// The bytes or the inodes of a file system, as available to an unprivileged process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Level {
    pub(super) kind: DiskShortage,
    pub(super) free: u64,
    /// The amount reserved for application data. It is zero for the inodes of btrfs, which has no
    /// fixed number of inodes.
    pub(super) floor: u64,
}

impl Level {
    pub(super) fn read(path: &Path) -> Option<[Self; 2]> {
        statvfs(path).ok().map(|disk| Self::of(&disk))
    }

    pub(super) fn of(disk: &Statvfs) -> [Self; 2] {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        let floor =
            |total: u64, small: u64, large: u64| (total / 40).clamp(small, large).min(total / 10);
        [
            Self {
                kind: DiskShortage::Space,
                free: bytes(disk.blocks_available()),
                floor: floor(bytes(disk.blocks()), 128 << 20, 1 << 30),
            },
            Self {
                kind: DiskShortage::Inodes,
                free: disk.files_available(),
                floor: floor(disk.files(), 5_000, 50_000),
            },
        ]
    }

    /// Returns whether there is space for the daemon's own bulk writes. These writes stop slightly
    /// above the floor (the space reserved for data), before any task has to be stopped.
    pub(super) const fn has_space_for_chores(self) -> bool {
        self.free >= self.floor + self.floor / 8
    }

    /// Returns the delay until the next reading, chosen so that even the fastest writer can't reach
    /// the floor (the space reserved for data) in that time.
    pub(super) fn pause(self) -> Duration {
        let most_per_ms = match self.kind {
            _ if self.floor == 0 => return PAUSE_MAX,
            DiskShortage::Space => 2 << 20,
            DiskShortage::Inodes => 100,
        };
        Duration::from_millis(self.free.saturating_sub(self.floor) / most_per_ms)
            .clamp(PAUSE_MIN, PAUSE_MAX)
    }
}

/// An alarm that the disk's free space is below its floor (the space reserved for data), or is
/// about to be.
#[derive(Debug, Clone, Copy)]
pub(super) struct Alarm {
    pub(super) level: Level,
    /// The largest free amount within the last [`LATELY`].
    pub(super) peak: u64,
    /// Whether the disk will be full within [`FAST`] at this rate.
    pub(super) is_fast: bool,
    /// How long the free amount most recently took to drop by a quarter of the floor (the amount
    /// reserved for data), capped at [`LATELY`].
    pub(super) last_fall: Duration,
    /// Identifies the current shortage. The number changes whenever the disk has had enough free
    /// space between two alarms.
    pub(super) episode: u64,
}

impl Alarm {
    /// Returns the time limit for counting files: a quarter of the time until the disk is full.
    pub(super) fn time_to_count(self) -> Duration {
        let lost = self.peak.saturating_sub(self.level.free).max(1);
        let until_full =
            Duration::from_secs(self.level.free.saturating_mul(LATELY.as_secs()) / lost);
        if self.is_fast { FAST } else { (until_full / 4).clamp(FAST, REPEAT_PERIOD) }
    }
}

/// Turns the readings of one resource (bytes or inodes) into alarms.
#[derive(Default)]
pub(super) struct Trend {
    /// The time and the free amount of each reading within [`LATELY`], oldest first.
    readings: VecDeque<(Duration, u64)>,
    /// The time of the last alarm, and the largest free amount since then.
    last: Option<(Duration, u64)>,
    episode: u64,
}

impl Trend {
    /// Processes a reading. It raises an alarm if the free amount is below the floor, or below
    /// twice the floor while the disk is filling fast. The next alarm is raised when another eighth
    /// of the floor is used up, or after [`REPEAT_PERIOD`].
    pub(super) fn take(&mut self, level: Level, now: Duration) -> Option<Alarm> {
        let Level { free, floor, .. } = level;
        while self.readings.front().is_some_and(|(at, _)| *at + LATELY < now) {
            self.readings.pop_front();
        }
        self.readings.push_back((now, free));
        if free >= 2 * floor {
            self.episode += u64::from(self.last.take().is_some());
            return None;
        }
        if let Some((at, most)) = &mut self.last {
            *most = free.max(*most);
            let has_fallen = *most - free >= floor / 8 || (free == 0 && *most > 0);
            if !has_fallen && now < *at + REPEAT_PERIOD {
                return None;
            }
        }
        let is_fast = self.readings.iter().any(|(at, then)| {
            let lost = then.saturating_sub(free);
            lost >= floor / 8
                && u128::from(lost) * FAST.as_millis()
                    >= u128::from(free) * now.saturating_sub(*at).as_millis()
        });
        if free >= floor && !is_fast {
            return None;
        }
        self.last = Some((now, free));
        let peak = self.readings.iter().map(|(_, then)| *then).fold(free, u64::max);
        let before = self.readings.iter().rfind(|(_, then)| *then >= free + floor / 4);
        let last_fall = before.map_or(LATELY, |(at, _)| now.saturating_sub(*at));
        Some(Alarm { level, peak, last_fall, is_fast, episode: self.episode })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_fall_is_an_alarm_earlier_and_each_further_step_is_another() {
        let free = [400, 159, 150, 149, 79, 75, 69, 5, 0, 0];
        assert_eq!(alarms(&free, 10), [159, 149, 79, 69, 5, 0]);
        assert_eq!(alarms(&free, 20_000), [79, 69, 5, 0]);
        assert_eq!(alarms(&[70, 70, 70, 70], 20_000), [70, 70]);
    }

    /// Feeds `readings` of free space to a trend on a disk whose floor is 80, and returns the
    /// readings that raise an alarm.
    fn alarms(readings: &[u64], period_ms: u64) -> Vec<u64> {
        let mut trend = Trend::default();
        let alarms = (0..).zip(readings).filter_map(|(number, free): (u64, &u64)| {
            let level = Level { kind: DiskShortage::Space, free: *free, floor: 80 };
            trend.take(level, Duration::from_millis(number * period_ms))
        });
        alarms.map(|alarm| alarm.level.free).collect()
    }
}
