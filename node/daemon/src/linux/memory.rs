//! Watches whether the machine is nearly out of memory. It only tells: nothing is moved or stopped
//! for that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// A shortage begins with this many low readings in a row, so that one burst is none.
const LOW_READINGS: u8 = 3;

/// The memory of the machine. Clones share what was last seen.
#[derive(Clone)]
pub(crate) struct MemoryWatch {
    min_free_percent: u8,
    low_readings: Arc<AtomicU8>,
}

impl MemoryWatch {
    pub(crate) fn new(min_free_percent: u8) -> Self {
        Self { min_free_percent, low_readings: Arc::default() }
    }

    pub(crate) fn is_short(&self) -> bool {
        self.low_readings.load(Ordering::Relaxed) >= LOW_READINGS
    }

    /// Takes a reading, and returns whether memory is short now.
    pub(crate) fn look(&self) -> bool {
        self.take(&std::fs::read_to_string("/proc/meminfo").unwrap_or_default())
    }

    /// A shortage ends only when twice the minimum is available, so that a machine near the limit
    /// does not flap.
    fn take(&self, meminfo: &str) -> bool {
        let kib = |name| {
            let line = meminfo.lines().find_map(|line| line.strip_prefix(name))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        };
        let percent = u64::from(self.min_free_percent) * if self.is_short() { 2 } else { 1 };
        let amounts = kib("MemAvailable:").zip(kib("MemTotal:"));
        let is_low = amounts.is_some_and(|(available, total)| available < total / 100 * percent);
        let before = self.low_readings.load(Ordering::Relaxed);
        self.low_readings
            .store(if is_low { before.saturating_add(1) } else { 0 }, Ordering::Relaxed);
        self.is_short()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_begins_with_three_low_readings_and_ends_at_twice_the_minimum() {
        let watch = MemoryWatch::new(5);
        let off = MemoryWatch::new(0);
        let readings = [49, 49, 50, 49, 49, 49, 99, 100, 50].map(|available| {
            let meminfo =
                format!("MemTotal:   1000 kB\nMemFree: 1 kB\nMemAvailable:  {available} kB\n");
            assert!(!off.take(&meminfo));
            u8::from(watch.take(&meminfo))
        });
        assert_eq!(readings, [0, 0, 0, 0, 0, 1, 1, 0, 0]);
    }
}
