//! The queue of task statuses to send to the managers. It keeps only the newest status of each
//! task, and resends it until it is acknowledged.

use parking_lot::{Mutex, MutexGuard};
use shoal_model::codec;
use shoal_model::messages::session::STATUSES_PER_MESSAGE_MAX;
use shoal_model::{TaskId, TaskStatus};
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// A batch is complete once it has this many encoded bytes, which is well below the maximum frame
/// size for a worker.
const BATCH_BYTES: usize = 512 << 10;

#[derive(Debug, Default)]
pub(crate) struct Reports {
    state: Mutex<State>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Counts changes, so that an acknowledgement of an older status does not clear a newer one.
    generation: u64,
    statuses: BTreeMap<TaskId, Entry>,
}

#[derive(Debug)]
struct Entry {
    status: TaskStatus,
    generation: u64,
    acknowledged: bool,
}

/// A batch of statuses to send, with the generation that an acknowledgement of the batch confirms.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) statuses: Vec<(TaskId, TaskStatus)>,
    generation: u64,
}

impl Reports {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn set(&self, id: TaskId, status: TaskStatus) {
        let mut state = self.lock();
        state.generation += 1;
        let generation = state.generation;
        let entry = Entry { status, generation, acknowledged: false };
        state.statuses.insert(id, entry);
        drop(state);
        self.wake.notify_one();
    }

    pub(crate) fn get(&self, id: TaskId) -> Option<TaskStatus> {
        self.lock().statuses.get(&id).map(|entry| entry.status.clone())
    }

    pub(crate) fn forget(&self, id: TaskId) {
        self.lock().statuses.remove(&id);
    }

    /// Marks all reports as unacknowledged. A new leader may lack reports that its predecessor
    /// received.
    pub(crate) fn repeat_all(&self) {
        for entry in self.lock().statuses.values_mut() {
            entry.acknowledged = false;
        }
        self.wake.notify_one();
    }

    /// Waits until there is a new status to send. Cancel-safe.
    pub(crate) async fn filled(&self) {
        self.wake.notified().await;
    }

    /// Whether the managers have stored every status.
    pub(crate) fn is_settled(&self) -> bool {
        self.lock().statuses.values().all(|entry| entry.acknowledged)
    }

    /// Returns a batch of as many unacknowledged statuses as fit in one message.
    pub(crate) fn batch(&self) -> Option<Batch> {
        let state = self.lock();
        let mut bytes = 0;
        let statuses: Vec<_> = state
            .statuses
            .iter()
            .filter(|(_, entry)| !entry.acknowledged)
            .take(STATUSES_PER_MESSAGE_MAX)
            .take_while(|(_, entry)| {
                let size = codec::encode(&entry.status).map_or(0, |encoded| encoded.len());
                let has_space = bytes < BATCH_BYTES;
                bytes += size;
                has_space
            })
            .map(|(id, entry)| (*id, entry.status.clone()))
            .collect();
        (!statuses.is_empty()).then_some(Batch { statuses, generation: state.generation })
    }

    pub(crate) fn acknowledge(&self, batch: &Batch) {
        let mut state = self.lock();
        for (id, _) in &batch.statuses {
            if let Some(entry) = state.statuses.get_mut(id)
                && entry.generation <= batch.generation
            {
                entry.acknowledged = true;
            }
        }
        drop(state);
        self.wake.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::TaskState;

    fn status(state: TaskState) -> TaskStatus {
        TaskStatus { state, ..TaskStatus::default() }
    }

    #[test]
    fn a_status_is_repeated_until_it_is_acknowledged() {
        let reports = Reports::default();
        let id = TaskId::from_bits(1);
        reports.set(id, status(TaskState::Accepted));
        let first = reports.batch().unwrap();
        assert!(reports.batch().is_some(), "still due");
        reports.set(id, status(TaskState::Running));
        reports.acknowledge(&first);
        let second = reports.batch().unwrap();
        assert_eq!(second.statuses[0].1.state, TaskState::Running);
        reports.acknowledge(&second);
        assert!(reports.batch().is_none());
        reports.repeat_all();
        assert!(reports.batch().is_some());
    }
}
