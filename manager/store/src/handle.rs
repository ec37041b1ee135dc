//! The shared handle to the newest state: views for readers, and a bounded queue of changes for
//! watchers.

use super::change::Change;
use super::removals::{Removals, Subject};
use super::spec_versions::SpecVersions;
use super::state::State;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::Opaque;
use shoal_model::store::command::{Command, ObjectKey, Outcome};
use shoal_model::{Timestamp, Version};
use std::sync::Arc;
use tokio::sync::broadcast;

/// Maximum number of batches that a watcher may be behind before it must resync.
pub const WATCH_BATCHES_MAX: usize = 1_024;

/// The changes that one entry made.
#[derive(Debug)]
pub struct ChangeBatch {
    /// Index of the entry.
    pub version: Version,
    /// When the leader proposed the entry's last command.
    pub time: Timestamp,
    /// The changes of each command, in order. An object that several commands changed appears
    /// several times.
    pub changes: Vec<Change>,
}

/// The next item that a watcher receives.
#[derive(Debug, Clone)]
pub enum WatchItem {
    /// One entry took effect.
    Changes(Arc<ChangeBatch>),
    /// Changes were missed: take a view and do a full pass.
    Resync,
}

/// The store of this manager. Clones share it.
#[derive(Debug, Clone)]
pub struct Store {
    shared: Opaque<Shared>,
}

#[derive(Debug)]
struct Shared {
    newest: Mutex<Arc<State>>,
    /// Held while an entry is applied: there is one writer at a time.
    writer: Mutex<()>,
    /// The version at which each node and service got its current spec. This is never older than
    /// `newest`.
    specs: Mutex<SpecVersions>,
    /// The objects that were removed lately, for watches that resume. This is never older than
    /// `newest`.
    removals: Mutex<Removals>,
    watchers: broadcast::Sender<WatchItem>,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// An empty store.
    pub fn new() -> Self {
        Self {
            shared: Opaque::new(Shared {
                newest: Mutex::new(Arc::new(State::new())),
                writer: Mutex::new(()),
                specs: Mutex::default(),
                removals: Mutex::default(),
                watchers: broadcast::channel(WATCH_BATCHES_MAX).0,
            }),
        }
    }

    /// The newest applied state.
    pub fn view(&self) -> Arc<State> {
        Arc::clone(&self.newest())
    }

    /// Whether a node or service, now at version `stored`, had the same spec at the version `read`
    /// that the user last saw.
    pub fn same_spec(&self, key: ObjectKey, read: Version, stored: Version) -> bool {
        self.specs().same_spec(key, read, stored)
    }

    /// The watched objects that were removed after `position`. `None` if this manager no longer
    /// knows them all.
    pub fn removed_after(&self, position: Version) -> Option<Vec<Subject>> {
        self.removals().after(position)
    }

    /// Watches changes from now on. Take a [`Store::view`] after this call, so that no change is
    /// missed between the view and the watcher.
    pub fn watch(&self) -> Watcher {
        Watcher { receiver: self.shared.watchers.subscribe() }
    }

    /// Applies one entry. Only Raft calls this, and the in-memory consensus of tests.
    pub fn apply(&self, index: u64, command: &Command) -> Outcome {
        let mut batch = self.batch();
        let (outcome, changes) = batch.state.apply(index, command);
        batch.note(index, command.time, changes);
        batch.publish();
        outcome
    }

    /// Starts applying a batch of consecutive entries. Readers see none of them before
    /// [`Batch::publish`], and all of them afterwards, so replies to their proposers must wait
    /// until then.
    pub fn batch(&self) -> Batch<'_> {
        let writer = self.lock();
        Batch {
            store: self,
            state: State::clone(&self.view()),
            changed: Vec::new(),
            _writer: writer,
        }
    }

    /// Replaces everything with the content of a snapshot; watchers resync.
    pub fn install(&self, state: State) {
        let _writer = self.lock();
        *self.specs() = SpecVersions::default();
        *self.removals() = Removals::starting_at(state.version());
        self.replace(state);
        self.publish(WatchItem::Resync);
    }

    fn replace(&self, state: State) {
        let old = std::mem::replace(&mut *self.newest(), Arc::new(state));
        // The old state is dropped after the lock is released, because freeing a whole state takes
        // long.
        drop(old);
    }

    fn newest(&self) -> MutexGuard<'_, Arc<State>> {
        self.shared.newest.lock()
    }

    fn publish(&self, item: WatchItem) {
        // Having no watchers is not an error.
        drop(self.shared.watchers.send(item));
    }

    fn specs(&self) -> MutexGuard<'_, SpecVersions> {
        self.shared.specs.lock()
    }

    fn removals(&self) -> MutexGuard<'_, Removals> {
        self.shared.removals.lock()
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.shared.writer.lock()
    }
}

/// Entries that are being applied. Dropping the batch without calling [`Batch::publish`] discards
/// their effects.
pub struct Batch<'a> {
    store: &'a Store,
    state: State,
    changed: Vec<ChangeBatch>,
    _writer: MutexGuard<'a, ()>,
}

impl Batch<'_> {
    /// Applies the next entry.
    pub fn apply(&mut self, index: u64, commands: &[Command]) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(commands.len());
        let mut changed = Vec::new();
        for command in commands {
            outcomes.push(self.state.apply_beside(index, command, &mut changed));
        }
        self.note(index, commands.last().map(|last| last.time).unwrap_or_default(), changed);
        outcomes
    }

    /// Records all changes of one entry as a single batch, so that a watcher that has seen the
    /// entry's version has seen all of its changes.
    fn note(&mut self, index: u64, time: Timestamp, changes: Vec<Change>) {
        if !changes.is_empty() {
            self.changed.push(ChangeBatch { version: Version(index), time, changes });
        }
    }

    /// Publishes the new state to readers, and the changes to watchers.
    pub fn publish(self) {
        let mut specs = self.store.specs();
        self.changed.iter().flat_map(|batch| &batch.changes).for_each(|change| specs.note(change));
        drop(specs);
        let mut removals = self.store.removals();
        for batch in &self.changed {
            batch.changes.iter().for_each(|change| removals.note(batch.version, change));
        }
        drop(removals);
        self.store.replace(self.state);
        for batch in self.changed {
            self.store.publish(WatchItem::Changes(Arc::new(batch)));
        }
    }
}

/// A cursor into the queue of changes.
#[derive(Debug)]
pub struct Watcher {
    receiver: broadcast::Receiver<WatchItem>,
}

impl Watcher {
    /// The next item; `None` once the store is gone.
    pub async fn next(&mut self) -> Option<WatchItem> {
        match self.receiver.recv().await {
            Ok(item) => Some(item),
            Err(broadcast::error::RecvError::Lagged(_)) => Some(WatchItem::Resync),
            Err(broadcast::error::RecvError::Closed) => None,
        }
    }

    /// The next item if there is one already.
    pub fn try_next(&mut self) -> Option<WatchItem> {
        match self.receiver.try_recv() {
            Ok(item) => Some(item),
            Err(broadcast::error::TryRecvError::Lagged(_)) => Some(WatchItem::Resync),
            Err(broadcast::error::TryRecvError::Empty | broadcast::error::TryRecvError::Closed) => {
                None
            }
        }
    }
}
