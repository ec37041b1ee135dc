//! Every manager's alerts about a lost quorum.
//!
//! These alerts are needed exactly when there is no leader and Raft accepts no writes. So this is
//! not one of the leader's loops, and it keeps its outboxes in a file.

use super::notifier::{Notifier, RETRY_PERIOD, Sender, WAIT_MAX};
use crate::context::Context;
use crate::lost_quorum::leader;
use shoal_model::monitoring::alert::{Form, Outbox, Receiver};
use shoal_model::monitoring::condition::Condition;
use shoal_model::primitives::id::ReceiverId;
use shoal_model::{NodeId, codec};
use shoal_raft::{Disk, RaftHandle};
use shoal_store::State;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The file in a manager's directory with its outboxes. It lets the manager send the end of the
/// alert after a restart.
pub(crate) const FILE_NAME: &str = "alerts";

/// The maximum time that an alert waits for the outbox file to be written. A hung disk may be why
/// the quorum is lost.
const WRITE_WAIT_MAX: Duration = Duration::from_secs(2);

/// Sends receivers the condition `quorum_lost` of one manager.
pub(crate) struct QuorumAlerts {
    context: Context,
    raft: RaftHandle,
    node_id: NodeId,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    outboxes: BTreeMap<ReceiverId, Outbox>,
}

impl QuorumAlerts {
    /// Reads the outboxes from `data_dir`. A damaged file counts as an empty one.
    pub(crate) fn open(
        context: &Context,
        (node_id, raft): (NodeId, RaftHandle),
        disk: Arc<dyn Disk>,
        data_dir: &Path,
    ) -> Self {
        let path = data_dir.join(FILE_NAME);
        let bytes = disk.read_small(&path);
        let outboxes = bytes.ok().and_then(|bytes| codec::decode(&bytes).ok()).unwrap_or_default();
        Self { context: context.clone(), raft, node_id, disk, path, outboxes }
    }

    /// Runs until the manager stops.
    pub(crate) async fn run(mut self) {
        let cancel = self.context.cancel.clone();
        cancel.run_until_cancelled(self.follow()).await;
    }

    async fn follow(&mut self) {
        let mut notifier = Notifier::new(&self.context, Sender::Manager);
        let mut lost_quorum = self.context.lost_quorum.subscribe();
        loop {
            let wait = self.pass(&mut notifier).await;
            let timer = tokio::time::sleep(wait.unwrap_or(WAIT_MAX).min(WAIT_MAX));
            tokio::select! {
                biased;
                () = notifier.request_ended() => {}
                () = timer, if wait.is_some() => {}
                Ok(()) = lost_quorum.changed() => {}
            }
        }
    }

    /// Does the work that is due, and returns the time until more is due.
    async fn pass(&mut self, notifier: &mut Notifier) -> Option<Duration> {
        let Some((state, lost)) = self.read() else { return Some(RETRY_PERIOD) };
        let stored = |receiver: &Receiver| {
            let gets_alerts = receiver.spec.form != Form::Heartbeat;
            gets_alerts.then(|| self.outboxes.get(&receiver.id).cloned().unwrap_or_default())
        };
        let round = notifier.pass(&state, lost.iter(), stored);
        if round.changed.is_empty() {
            return round.wake_after;
        }
        for (receiver, outbox) in round.changed {
            self.outboxes.insert(receiver.id, outbox);
        }
        self.outboxes.retain(|id, _| state.receiver(*id).is_some());
        // A full disk must not stop the alert, so the error is only logged.
        if let Err(err) = self.save().await {
            tracing::warn!(%err, "failed to store the alerts about the quorum");
        }
        Some(Duration::ZERO)
    }

    /// Returns the state, which has the receivers and silences, and the `quorum_lost` condition if
    /// this manager has it. `None` while the manager does not know yet whether the quorum is back.
    fn read(&self) -> Option<(Arc<State>, Option<Condition>)> {
        let view = self.context.store.view();
        let lost = self.context.lost_quorum.borrow().clone();
        if lost.is_some() {
            // Prefer Raft's newest state, because after a restart without a quorum the store lacks
            // the last log entries.
            return Some((self.raft.newest_state().map_or(view, Arc::new), lost));
        }
        // Don't report the quorum as restored before a leader is known. A manager that has just
        // started has not yet detected that it is still lost.
        let has_announced = self.outboxes.values().any(|outbox| !outbox.announced.is_empty());
        let is_unknown = has_announced && leader(&self.context, self.node_id).is_none();
        (!is_unknown).then_some((view, None))
    }

    async fn save(&mut self) -> io::Result<()> {
        let bytes = codec::encode(&self.outboxes).map_err(io::Error::other)?;
        let disk = Arc::clone(&self.disk);
        let path = self.path.clone();
        let write = shoal_spawn::spawn_blocking(move || disk.write_small(&path, &bytes));
        tokio::time::timeout(WRITE_WAIT_MAX, write).await??
    }
}
