//! Measures the memory of a build, so that the leader knows which nodes have enough for its next
//! run.

use parking_lot::Mutex;
use shoal_engine::{EngineHandle, Meter};
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::time::Duration;

const LOOK_PERIOD: Duration = Duration::from_millis(250);

/// The most memory that the steps of one build have needed at the same time.
#[derive(Default)]
pub(crate) struct Peak {
    running: Mutex<BTreeMap<ContainerId, u64>>,
    bytes: Mutex<Option<u64>>,
}

impl Peak {
    /// `None` if no step has run.
    pub(crate) fn bytes(&self) -> Option<u64> {
        *self.bytes.lock()
    }

    /// Notes that the build needs at least this much.
    pub(crate) fn raise(&self, bytes: u64) {
        let mut peak = self.bytes.lock();
        *peak = Some(bytes).max(*peak);
    }

    /// Measures the running container `id` while it awaits `step`.
    pub(crate) async fn during<T>(
        &self,
        engine: &EngineHandle,
        id: ContainerId,
        step: impl Future<Output = T>,
    ) -> T {
        let meter = engine.inspect(&id.to_string()).await.ok().as_ref().and_then(Meter::of);
        let mut step = std::pin::pin!(step);
        loop {
            // The reading blocks for a moment, which the threads of a build may do.
            let counters = meter.as_ref().and_then(Meter::read);
            self.note(id, counters.map_or(0, |it| it.needed_memory_bytes));
            if let Ok(outcome) = tokio::time::timeout(LOOK_PERIOD, step.as_mut()).await {
                self.running.lock().remove(&id);
                return outcome;
            }
        }
    }

    fn note(&self, id: ContainerId, bytes: u64) {
        let mut running = self.running.lock();
        running.insert(id, bytes);
        self.raise(running.values().sum());
    }
}
