//! Tracks the state of Raft: the leader, the members, when a snapshot is due, and whether Raft has
//! stopped.

use super::Raft;
use super::backlog::Backlog;
use super::log_store::LogStore;
use super::network::AddressBook;
use super::options::{
    LOG_BYTES_BEFORE_SNAPSHOT, LOG_BYTES_KEPT, LOG_ENTRIES_KEPT, SNAPSHOT_SPACING, Timing,
};
use super::roster::Roster;
use super::state_machine::Files;
use super::stop::StopCause;
use super::types::TypeConfig;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, RaftMetrics, ServerState};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::{NodeId, RaftNodeId};
use shoal_store::consensus::Leadership;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How often the size of the log is checked while it is growing.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The longest time between two checks of Raft's state. It is polled because settings and the cause
/// of a stop change without a signal.
const REST_MAX: Duration = Duration::from_secs(1);

/// Returns the time since a majority last responded to this leader. Returns `None` if this member
/// is not the leader, or no majority has ever responded.
pub(crate) fn quorum_age(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    let acked = metrics.last_quorum_acked?;
    Some(acked.elapsed())
}

/// See [`shoal_store::consensus::Consensus::majority_silence`].
pub(crate) fn majority_silence(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    if metrics.state != ServerState::Leader || metrics.running_state.is_err() {
        return None;
    }
    if is_alone(metrics) { Some(Duration::ZERO) } else { quorum_age(metrics) }
}

/// Returns the details that peers use to contact a member.
pub(crate) fn peer_of(metrics: &RaftMetrics<TypeConfig>, id: RaftNodeId) -> Option<ManagerPeer> {
    metrics.membership_config.get_node(&id).cloned()
}

/// Whether this manager is the only voter, so that it is its own majority.
pub(crate) fn is_alone(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.membership_config.voter_ids().all(|id| id == metrics.id)
}

/// The last snapshot that was asked for.
struct RequestedSnapshot {
    /// The index of the last entry in the snapshot.
    index: u64,
    at: Instant,
}

/// The task that publishes [`Leadership`].
pub(crate) struct Watcher {
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) files: Files,
    pub(crate) node_id: NodeId,
    pub(crate) timing: Timing,
    pub(crate) book: AddressBook,
    pub(crate) backlog: Backlog,
    pub(crate) roster: Arc<Roster>,
    pub(crate) stop: StopCause,
    pub(crate) snapshot_interval: Arc<AtomicU64>,
    pub(crate) entries_kept: Arc<AtomicU64>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) cancel: CancellationToken,
}

impl Watcher {
    /// Runs until Raft has stopped.
    pub(crate) async fn run(self) {
        let mut metrics = self.raft.metrics();
        let mut purge_asked = None;
        let mut snapshot_asked = None;
        loop {
            let now = metrics.borrow_and_update().clone();
            self.book.update(
                now.membership_config
                    .nodes()
                    .map(|(id, peer)| (*id, peer.clone()))
                    .collect::<BTreeMap<_, _>>(),
            );
            self.roster.update();
            if let Some(reason) = self.stopped(&now) {
                tracing::info!(reason, "this manager has left Raft");
                self.publish(Leadership::Stopped { reason });
                return;
            }
            let leadership = self.evaluate(&now);
            let settling = now.state == ServerState::Leader && !leadership.is_leader();
            self.publish(leadership);
            self.snapshot_if_due(&now, &mut snapshot_asked).await;
            self.purge_surplus(&now, &mut purge_asked).await;
            let changed = async {
                if settling {
                    // A new leader waits for the first entry of its term to be applied, so it wakes
                    // up on every change of the metrics.
                    return metrics.changed().await.is_ok();
                }
                self.role_changed(&mut metrics.clone(), &now).await
            };
            tokio::select! {
                alive = changed => if !alive {
                    self.stop.set("Raft has ended".to_owned());
                },
                () = self.look_is_due(&now) => {}
                () = self.cancel.cancelled() => self.stop.set("it was shut down".to_owned()),
            }
        }
    }

    /// Waits until the log has grown for a while, or this leader's lease may have ended.
    async fn look_is_due(&self, seen: &RaftMetrics<TypeConfig>) {
        let lease = self.timing.step_down_after();
        let lease_left = majority_silence(seen).and_then(|age| lease.checked_sub(age));
        let mut metrics = self.raft.metrics();
        let grown = async {
            let has_moved = |now: &RaftMetrics<TypeConfig>| {
                now.last_applied != seen.last_applied || now.snapshot != seen.snapshot
            };
            drop(metrics.wait_until(has_moved).await);
            sleep(LOOK_EVERY).await;
        };
        let rest = lease_left
            .filter(|left| !left.is_zero())
            .map_or(REST_MAX, |lease_left| lease_left.min(REST_MAX));
        // A backlog ends without a signal, so poll more often while there is one.
        let rest = if self.backlog.is_empty() { rest } else { rest.min(LOOK_EVERY) };
        drop(timeout(rest, grown).await);
    }

    /// Waits for a change other than log progress.
    async fn role_changed(
        &self,
        metrics: &mut WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
        seen: &RaftMetrics<TypeConfig>,
    ) -> bool {
        metrics
            .wait_until(|now| {
                now.state != seen.state
                    || now.current_leader != seen.current_leader
                    || now.vote != seen.vote
                    || now.running_state.is_err()
                    || now.membership_config != seen.membership_config
            })
            .await
            .is_ok()
    }

    fn stopped(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<String> {
        if let Err(fatal) = &metrics.running_state {
            self.stop.set(fatal.to_string());
        }
        self.stop.get()
    }

    fn publish(&self, leadership: Leadership) {
        self.leadership.send_if_modified(|current| {
            if *current == leadership {
                return false;
            }
            tracing::info!(node_id = %self.node_id, from = ?current, to = ?leadership, "leadership changed");
            *current = leadership;
            true
        });
    }

    fn evaluate(&self, metrics: &RaftMetrics<TypeConfig>) -> Leadership {
        let follower = |leader| Leadership::Follower { leader };
        if metrics.state != ServerState::Leader {
            let leader = metrics.current_leader.filter(|id| *id != metrics.id);
            return follower(leader.and_then(|id| peer_of(metrics, id)));
        }
        let patience = self.timing.step_down_after() + self.backlog.delay();
        let has_quorum = majority_silence(metrics).is_some_and(|age| age < patience);
        // Once an entry of this term has been applied, so have all entries committed in earlier
        // terms.
        let own_term_applied = metrics.last_applied.is_some_and(|id| {
            id.leader_id.term == metrics.current_term && id.leader_id.node_id == metrics.id
        });
        if has_quorum && own_term_applied {
            return Leadership::Leader { term: metrics.current_term };
        }
        follower(None)
    }

    async fn snapshot_if_due(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        asked: &mut Option<RequestedSnapshot>,
    ) {
        let Some(applied) = metrics.last_applied.map(|id| id.index) else {
            return;
        };
        let covered = metrics
            .snapshot
            .map(|id| id.index)
            .max(asked.as_ref().map(|asked| asked.index))
            .unwrap_or(0);
        let entries = applied.saturating_sub(covered);
        let rested = asked.as_ref().is_none_or(|asked| asked.at.elapsed() >= SNAPSHOT_SPACING);
        let bytes_max = self.files.snapshot_bytes().max(LOG_BYTES_BEFORE_SNAPSHOT);
        let due = (rested && entries >= self.snapshot_interval.load(Ordering::Relaxed))
            || self.log.image().bytes_behind(covered) >= bytes_max;
        if due {
            *asked = Some(RequestedSnapshot { index: applied, at: Instant::now() });
            if let Err(err) = self.raft.trigger().snapshot().await {
                tracing::debug!(%err, "skipping the snapshot: Raft has stopped");
            }
        }
    }

    /// Purges the entries that a snapshot covers, except those kept for lagging members.
    async fn purge_surplus(&self, metrics: &RaftMetrics<TypeConfig>, asked: &mut Option<u64>) {
        let surplus = self.log.image().surplus(LOG_BYTES_KEPT);
        let covered = metrics.snapshot.map(|id| id.index);
        let kept = match self.entries_kept.load(Ordering::Relaxed) {
            0 => LOG_ENTRIES_KEPT,
            set => set,
        };
        let by_count = covered.and_then(|index| index.checked_sub(kept));
        let Some(upto) = surplus.min(covered).max(by_count) else {
            return;
        };
        if metrics.purged.is_none_or(|purged| purged.index < upto)
            && asked.replace(upto) != Some(upto)
            && let Err(err) = self.raft.trigger().purge_log(upto).await
        {
            tracing::debug!(%err, "skipping the log purge: Raft has stopped");
        }
    }
}
