//! Watches whether the machine is nearly out of memory. It only reports this, and never moves or
//! stops a task.

use shoal_engine::{Memory, NodeGroup};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// A shortage begins after this many consecutive low readings, so that a single burst is not
/// reported.
const LOW_READINGS: u8 = 3;

/// Watches the machine's memory. Clones share the latest readings.
#[derive(Clone)]
pub(crate) struct MemoryWatch {
    node: NodeGroup,
    min_free_percent: u8,
    low_readings: Arc<AtomicU8>,
}

impl MemoryWatch {
    pub(crate) fn new(node: NodeGroup, min_free_percent: u8) -> Self {
        Self { node, min_free_percent, low_readings: Arc::default() }
    }

    pub(crate) fn is_short(&self) -> bool {
        self.low_readings.load(Ordering::Relaxed) >= LOW_READINGS
    }

    /// Takes a reading, and returns whether memory is short now.
    pub(crate) fn look(&self) -> bool {
        self.take(self.node.memory())
    }

    /// Records a reading, and returns whether memory is short. A shortage ends only when twice the
    /// minimum is available, so that a machine near the limit does not flap.
    fn take(&self, memory: Memory) -> bool {
        let percent = u64::from(self.min_free_percent) * if self.is_short() { 2 } else { 1 };
        let is_low = memory.available_bytes < memory.total_bytes / 100 * percent;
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
        let watch = MemoryWatch::new(NodeGroup::new("/"), 5);
        let off = MemoryWatch::new(NodeGroup::new("/"), 0);
        let readings = [49, 49, 50, 49, 49, 49, 99, 100, 50].map(|available| {
            let memory = Memory { total_bytes: 1_000, available_bytes: available };
            assert!(!off.take(memory));
            u8::from(watch.take(memory))
        });
        assert_eq!(readings, [0, 0, 0, 0, 0, 1, 1, 0, 0]);
    }
}
