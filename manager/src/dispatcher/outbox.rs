//! A session's unsent changes. Bounded by the node's own tasks: changes of one task are one entry.

use parking_lot::Mutex;
use shoal_model::TaskId;
use std::collections::BTreeSet;
use tokio::sync::Notify;

/// Filled by the router, the writer and newer sessions; emptied by the session.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pending: Mutex<Pending>,
    wake: Notify,
}

/// The items to send. Contents are read from the newest view when they are sent.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// Tasks to resend.
    pub(super) tasks: BTreeSet<TaskId>,
    /// Everything must be resent.
    pub(super) complete: bool,
    /// The list of managers has changed.
    pub(super) managers: bool,
    /// The role or the roots may have changed.
    pub(super) role: bool,
    /// Batches of statuses that are in the store.
    pub(super) acks: Vec<u64>,
    /// The number of the newest roll call.
    pub(super) roll_call: Option<u64>,
    /// Why the session is over, if it is.
    pub(super) closed: Option<String>,
}

impl Outbox {
    /// Queues a task without waking the session. The caller must call [`Self::wake`] afterwards.
    pub(super) fn task_quietly(&self, id: TaskId) {
        self.pending.lock().tasks.insert(id);
    }

    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    pub(super) fn complete(&self) {
        self.update(|pending| pending.complete = true);
    }

    pub(super) fn managers(&self) {
        self.update(|pending| pending.managers = true);
    }

    pub(super) fn role(&self) {
        self.update(|pending| pending.role = true);
    }

    pub(super) fn ack(&self, batch: u64) {
        self.update(|pending| pending.acks.push(batch));
    }

    pub(super) fn roll_call(&self, number: u64) {
        self.update(|pending| pending.roll_call = Some(number));
    }

    pub(super) fn close(&self, reason: String) {
        self.update(|pending| pending.closed = Some(reason));
    }

    fn update(&self, change: impl FnOnce(&mut Pending)) {
        change(&mut self.pending.lock());
        self.wake.notify_one();
    }

    /// Waits until there is something to send. Cancel-safe.
    pub(super) async fn filled(&self) {
        self.wake.notified().await;
    }

    pub(super) fn take(&self) -> Pending {
        std::mem::take(&mut self.pending.lock())
    }
}
