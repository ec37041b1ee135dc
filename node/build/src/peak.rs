//! Measures the memory of a build, so that the leader knows which nodes have enough for its next
//! run.

use parking_lot::Mutex;
use shoal_engine::{EngineHandle, Meter};
use shoal_model::ContainerId;
use std::collections::BTreeMap;
use std::time::Duration;

const LOOK_PERIOD: Duration = Duration::from_millis(250);

/// The peak memory that the concurrent steps of one build have used together.
#[derive(Default)]
pub(crate) struct Peak {
    running: Mutex<BTreeMap<ContainerId, u64>>,
    bytes: Mutex<Option<u64>>,
}

impl Peak {
    /// Returns the peak in bytes, or `None` if no step has run.
    pub(crate) fn bytes(&self) -> Option<u64> {
        *self.bytes.lock()
    }

    /// Records that the build needs at least `bytes` of memory.
    pub(crate) fn raise(&self, bytes: u64) {
        let mut peak = self.bytes.lock();
        *peak = Some(bytes).max(*peak);
    }

    /// Awaits `step`, and meanwhile measures the memory of the running container `id`.
    pub(crate) async fn during<T>(
        &self,
        engine: &EngineHandle,
        id: ContainerId,
        step: impl Future<Output = T>,
    ) -> T {
        let meter = engine.inspect(&id.to_string()).await.ok().as_ref().and_then(Meter::of);
        let mut step = std::pin::pin!(step);
        loop {
            // Reading the counters blocks briefly, which is acceptable on the build threads.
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
