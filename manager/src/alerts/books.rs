//! Where a notifier finds its conditions and keeps its ledgers.

use crate::conditions::lost_quorum::leader;
use crate::consensus::ProposeError;
use crate::context::Context;
use crate::raft::{Disk, RaftHandle, read_all};
use crate::store::{State, WatchItem, Watcher};
use shoal_model::alert::{Form, Ledger, Receiver};
use shoal_model::command::{Object, ObjectKey, StoreAction};
use shoal_model::condition::Condition;
use shoal_model::id::ReceiverId;
use shoal_model::{NodeId, codec};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The file in a manager's directory with what it has told about a lost quorum.
pub(crate) const FILE_NAME: &str = "alerts";

/// A disk that hangs may be why the quorum is lost, so the alert waits no longer for that file.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(2);

/// The two sets of conditions, each with its own ledgers.
pub(crate) enum Books {
    /// The leader's: conditions and ledgers are in the store.
    Cluster(Watcher),
    /// Every manager's: the lost quorum.
    Own(Box<OwnBooks>),
}

/// The ledgers of one manager. The file lets it send the end after a restart.
pub(crate) struct OwnBooks {
    raft: RaftHandle,
    lost_quorum: watch::Receiver<Option<Condition>>,
    node_id: NodeId,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    ledgers: BTreeMap<ReceiverId, Ledger>,
}

impl Books {
    pub(crate) fn of_cluster(context: &Context) -> Self {
        Self::Cluster(context.store.watch())
    }

    /// A damaged file counts as none.
    pub(crate) fn of_manager(
        context: &Context,
        (node_id, raft): (NodeId, RaftHandle),
        disk: Arc<dyn Disk>,
        data_dir: &Path,
    ) -> Self {
        let path = data_dir.join(FILE_NAME);
        let bytes = disk.open(&path).and_then(|file| read_all(&*file));
        Self::Own(Box::new(OwnBooks {
            raft,
            lost_quorum: context.lost_quorum.subscribe(),
            node_id,
            ledgers: bytes.ok().and_then(|it| codec::decode(&it).ok()).unwrap_or_default(),
            disk,
            path,
        }))
    }

    /// Returns when something may have changed that [`Self::read`] returns.
    pub(super) async fn changed(&mut self) {
        match self {
            Self::Cluster(watcher) => {
                while let Some(item) = watcher.next().await {
                    if matters(&item) {
                        while watcher.try_next().is_some() {}
                        return;
                    }
                }
            }
            Self::Own(own) => {
                if own.lost_quorum.changed().await.is_ok() {
                    return;
                }
            }
        }
        std::future::pending().await
    }

    /// The state with the receivers and silences, and the conditions. `None` while it is open whether they last.
    pub(super) fn read(&self, context: &Context) -> Option<(Arc<State>, Vec<Arc<Condition>>)> {
        let view = context.store.view();
        let Self::Own(own) = self else {
            let is_wanted = view.receivers().next().is_some();
            let conditions = view.conditions().filter(|_| is_wanted).cloned().collect();
            return Some((view, conditions));
        };
        let lost = own.lost_quorum.borrow().clone();
        let Some(lost) = lost else {
            // A manager that has just started has not yet found out that the quorum is still lost.
            let has_told = own.ledgers.values().any(|it| !it.told.is_empty());
            let is_open = has_told && leader(context, own.node_id).is_none();
            return (!is_open).then_some((view, Vec::new()));
        };
        // After a restart without a quorum, the store lacks the last entries of the log.
        Some((own.raft.newest_state().map_or(view, Arc::new), vec![Arc::new(lost)]))
    }

    /// The receiver's ledger. `None` if these books send it nothing.
    pub(super) fn ledger(&self, receiver: &Receiver) -> Option<Ledger> {
        match self {
            Self::Cluster(_) => Some(receiver.ledger.clone()),
            Self::Own(_) if receiver.spec.form == Form::Heartbeat => None,
            Self::Own(own) => Some(own.ledgers.get(&receiver.id).cloned().unwrap_or_default()),
        }
    }

    /// Replaces the ledger of a receiver in `state`.
    ///
    /// # Errors
    /// Raft has not confirmed it. A file that can't be written is only logged, so that a full disk stops no alert.
    pub(super) async fn write(
        &mut self,
        context: &Context,
        state: &State,
        receiver: &Receiver,
        ledger: Ledger,
    ) -> Result<(), ProposeError> {
        let Self::Own(own) = self else {
            let Receiver { id, meta, spec, .. } = receiver;
            let next = Box::new(Receiver { id: *id, meta: *meta, spec: spec.clone(), ledger });
            let actions = vec![StoreAction::Update(Object::Receiver(next))];
            return context.consensus.propose(actions).await.map(drop);
        };
        own.ledgers.insert(receiver.id, ledger);
        own.ledgers.retain(|id, _| state.receiver(*id).is_some());
        if let Err(err) = own.save().await {
            tracing::warn!(%err, "failed to store the alerts about the quorum");
        }
        Ok(())
    }
}

impl OwnBooks {
    async fn save(&mut self) -> io::Result<()> {
        let bytes = codec::encode(&self.ledgers).map_err(io::Error::other)?;
        let (disk, path) = (Arc::clone(&self.disk), self.path.clone());
        let write = shoal_spawn::spawn_blocking(move || disk.replace(&path, &bytes));
        tokio::time::timeout(WRITE_WAIT_MAX, write).await??
    }
}

fn matters(item: &WatchItem) -> bool {
    let WatchItem::Changes(batch) = item else { return true };
    batch.changes.iter().any(|it| {
        matches!(it.key, ObjectKey::Condition(..) | ObjectKey::Receiver(_) | ObjectKey::Silence(_))
    })
}
