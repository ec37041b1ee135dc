//! Restore tests: a backup is restored into temporary volumes, and the user's command verifies the
//! data.

use crate::{NodeId, OperationId, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The default of [`super::policy::BackupPolicy::verify_every`].
pub const VERIFY_EVERY_DEFAULT: Duration = Duration::from_secs(24 * 3_600);

/// The state of a volume's restore tests for its current verify command and repository. All times
/// are by the leader's clock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "Rehearsals")]
pub struct RestoreTests {
    /// When the volume first had both a verify command and a backup, as seen by the leader.
    pub since: Option<Timestamp>,
    pub running: Option<RestoreTest>,
    pub last_success: Option<Proof>,
    /// The last attempt, if it failed.
    pub last_failure: Option<FailedRehearsal>,
}

/// A restore test that is due or running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Rehearsal")]
pub struct RestoreTest {
    pub id: OperationId,
    pub started_at: Timestamp,
    /// The node that runs the test. `None` until the leader has chosen a node.
    pub node_id: Option<NodeId>,
    /// The nodes that were unable to run the test, each with its reason.
    pub unfit: Vec<(NodeId, String)>,
}

/// A restore test that has passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    pub id: OperationId,
    /// When it ended.
    pub at: Timestamp,
    /// A prefix of the restic snapshot id.
    pub snapshot: String,
    pub node_id: NodeId,
    /// The total duration of the restore and the verify command.
    pub took: Duration,
}

/// A restore test that failed, or that no node was able to run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRehearsal {
    pub id: OperationId,
    pub at: Timestamp,
    /// Why the restore test failed. It may quote the command's output.
    pub reason: String,
}

/// How a restore test has ended on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "RehearsalOutcome")]
pub enum RestoreTestOutcome {
    /// The command has succeeded on this snapshot of the volume.
    Passed(String),
    /// The backup could not be restored, or the verify command failed on the restored data.
    Failed(String),
    /// The node lacks something, such as disk space or access to the repository. That says nothing
    /// about the backup.
    Unfit(String),
}

impl RestoreTest {
    /// Creates a restore test that is not yet assigned to a node.
    pub const fn new(id: OperationId, started_at: Timestamp) -> Self {
        Self { id, started_at, node_id: None, unfit: Vec::new() }
    }
}

impl RestoreTests {
    /// Returns when the next successful restore test is due. `None` if there is no backup yet.
    pub fn due(&self, every: Duration) -> Option<Timestamp> {
        self.last_success.as_ref().map(|proof| proof.at.plus(every)).or(self.since)
    }

    /// The node that is running the restore test now.
    pub fn node_id(&self) -> Option<NodeId> {
        self.running.as_ref()?.node_id
    }
}
