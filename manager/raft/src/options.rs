//! Settings for starting a Raft member.

use super::crypt::RaftKey;
use super::disk::Disk;
use super::error::StartError;
use super::runtime::Placement;
use shoal_model::cluster::RaftTicks;
use shoal_model::{NodeId, RaftNodeId};
use shoal_store::Store;
use shoal_store::consensus::WallClock;
use shoal_transport::Connector;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// A snapshot is taken early once this many bytes of commands were logged since the last one: 32
/// MiB. If the last snapshot is larger, its size is the threshold instead, so that snapshots never
/// write more than the log does.
pub(crate) const LOG_BYTES_BEFORE_SNAPSHOT: usize = 32 << 20;

/// Bytes of commands kept for slightly lagging members, even though a snapshot covers them: 8 MiB.
pub(crate) const LOG_BYTES_KEPT: usize = 8 << 20;
/// Entries that stay in the log after a snapshot, unless the cluster sets another number.
pub(crate) const LOG_ENTRIES_KEPT: u64 = 1_000;

/// Minimum time between two snapshots, unless [`LOG_BYTES_BEFORE_SNAPSHOT`] is exceeded. Under
/// heavy write load, more frequent snapshots would cost more than the writes.
pub(crate) const SNAPSHOT_SPACING: Duration = Duration::from_secs(5);

/// How long a leader waits for a majority that has become unreachable.
pub(crate) const STEP_DOWN_PATIENCE: Duration = Duration::from_millis(1_500);

/// Raft's timing settings. A leader is replaced if it is unresponsive for `election_max` plus a
/// random time between `election_min` and `election_max`. A leader that can't reach a majority for
/// `election_max` stops accepting writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The time between two heartbeats of the leader.
    pub heartbeat: Duration,
    /// Shortest random part of an election timeout.
    pub election_min: Duration,
    /// Longest random part of an election timeout, and the leader's lease.
    pub election_max: Duration,
    /// How long an accepted proposal keeps waiting after the quorum is lost. It then fails with an
    /// unknown outcome.
    pub give_up: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(150),
            election_max: Duration::from_millis(300),
            give_up: Duration::from_millis(1_500),
        }
    }
}

impl Timing {
    /// Scales these timings to `ticks`. They must be the timings for the default ticks.
    pub fn scaled(self, ticks: RaftTicks) -> Self {
        let default = RaftTicks::default();
        let scale = |time: Duration| time * ticks.election / default.election;
        let heartbeat = self.heartbeat * ticks.heartbeat / default.heartbeat;
        Self {
            // The leader's lease must outlast a lost heartbeat.
            heartbeat: heartbeat.min(scale(self.election_max) / 3),
            election_min: scale(self.election_min),
            election_max: scale(self.election_max),
            give_up: scale(self.give_up).max(self.give_up),
        }
    }

    /// Returns the response timeout for a short message, including the time to connect. A member
    /// with a slow disk or a high-latency link must not be mistaken for a dead one.
    pub(crate) fn answer_deadline(&self) -> Duration {
        (self.election_max * 4).max(Duration::from_secs(1))
    }

    /// A member counts as unreachable if it has not responded to any request sent within this time.
    pub(crate) fn silence_max(&self) -> Duration {
        self.election_max * 2
    }

    /// A leader stops its control loops and sessions if no majority has responded for this long.
    ///
    /// This time is measured from when a heartbeat was sent, and the next heartbeat waits for the
    /// response to that one. So it can reach two round trips without any fault, and more with each
    /// lost packet. Stepping down ends every node's session, while remaining leader is safe: each
    /// write, read and lease still needs its own majority.
    pub(crate) fn step_down_after(&self) -> Duration {
        self.silence_max() + STEP_DOWN_PATIENCE
    }

    /// Returns the maximum round-trip time allowed to a new voter. The leader's lease starts when a
    /// heartbeat is sent. With a round trip of `election_max`, it would expire before each response
    /// arrived, and no write could succeed.
    pub(crate) fn round_trip_max(&self) -> Duration {
        self.election_max * 2 / 3
    }

    /// The settings of the Raft library.
    pub(crate) fn config(&self) -> Result<Arc<openraft::Config>, StartError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = openraft::Config {
            cluster_name: "shoal".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election_min),
            election_timeout_max: millis(self.election_max),
            // Snapshots are taken by this crate's own rule, which counts bytes too.
            snapshot_policy: openraft::SnapshotPolicy::Never,
            // A lagging member is sent entries as long as the log still has them, and a snapshot
            // otherwise.
            replication_lag_threshold: u64::MAX,
            // The leadership watcher purges the log instead, because the number of entries to keep
            // can change at run time.
            max_in_snapshot_log_to_keep: u64::MAX,
            purge_batch_size: 256,
            max_payload_entries: 1_024,
            enable_pre_vote: Some(true),
            // openraft only sees that a member has lost entries in the cases where it is safe to
            // send them again: see `PeerClient::screen`.
            allow_log_reversion: Some(true),
            // A restarted leader must be elected again, because the others may have moved on
            // without it.
            enable_leader_restore: Some(false),
            broadcast_submitted_on_append: Some(true),
            removed_leader_step_down: openraft::StepDownPolicy::After(150),
            ..openraft::Config::default()
        };
        config
            .validate()
            .map(Arc::new)
            .map_err(|err| StartError::Timing { reason: err.to_string() })
    }
}

/// Settings for starting a Raft member.
pub struct RaftOptions {
    /// This member's directory, for log segments and the snapshot.
    pub data_dir: PathBuf,
    pub raft_id: RaftNodeId,
    pub node_id: NodeId,
    /// Where others reach this manager's control port.
    pub advertise: SocketAddr,
    /// Encrypts the files in `data_dir`.
    pub key: RaftKey,
    pub timing: Timing,
    /// The number of entries between two snapshots. There may be more when entries arrive quickly.
    pub snapshot_interval_entries: u64,
    /// Opens streams to other managers. Tests can replace it.
    pub connector: Arc<dyn Connector>,
    pub disk: Arc<dyn Disk>,
    /// The replicated state.
    pub store: Store,
    /// The clock that gives commands their timestamps, which tests replace.
    pub clock: Arc<dyn WallClock>,
    /// The random seed for election timeouts. The same seed gives the same timeouts.
    pub seed: u64,
    /// Whether the member runs on dedicated threads or on the caller's runtime.
    pub placement: Placement,
}
