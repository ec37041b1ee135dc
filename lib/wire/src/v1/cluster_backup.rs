//! The backups of the cluster's own state in a repository of restic.

use super::cluster::{RestoreQuery, StateSummary};
use super::endpoint::{Endpoint, Method};
use super::volume::{FailedBackup, FinishedBackup, NewBackup, RepositoryChecks};
use crate::define::with_schema::objects;
use crate::docker::value::Sensitive;

pub const INSPECT: Endpoint<ClusterBackups> = Endpoint::new(
    Method::Get,
    "/swarm/backups",
    "Shows how the cluster's state is backed up, and how that went.",
);
pub const SET_POLICY: Endpoint<(), (), ClusterBackupPolicy> = Endpoint::new(
    Method::Put,
    "/swarm/backups/policy",
    "Replaces the settings for backups of the cluster's state.",
);
pub const TURN_OFF: Endpoint = Endpoint::new(
    Method::Delete,
    "/swarm/backups/policy",
    "Ends the backups of the cluster's state. The repository stays.",
);
pub const BACK_UP: Endpoint<(), (), NewBackup> = Endpoint::new(
    Method::Post,
    "/swarm/backups",
    "Begins a backup of the cluster's state by its settings.",
);
pub const CHECK: Endpoint<(), (), NewBackup> = Endpoint::new(
    Method::Post,
    "/swarm/backups/checks",
    "Begins a check of the repository with the cluster's state, and a rehearsal of its last backup.",
);
pub const ACCEPT: Endpoint = Endpoint::new(
    Method::Post,
    "/swarm/backups/accept",
    "Tells a restored cluster that it is the real one. Any other takes the repository with its state as it is now.",
);
pub const RESTORE: Endpoint<StateSummary, RestoreQuery, StateSource> = Endpoint::new(
    Method::Post,
    "/swarm/backups/restore",
    "Loads the images of a backup in a repository, and makes this node the only manager of its cluster. The node is paused.",
);

objects! {
    /// The backups of the cluster's state.
    pub struct ClusterBackups {
        policy: Option<ClusterBackupPolicy>,
        /// The id of the backup that is due or running.
        running_backup: Option<String>,
        /// The last backup that has worked.
        last_backup: Option<FinishedBackup>,
        /// The last backup, if it has failed.
        failed_backup: Option<FailedBackup>,
        /// The checks of the repository.
        checks: RepositoryChecks,
        /// The id of the rehearsal that was asked for, until it ends.
        running_rehearsal: Option<String>,
        /// When a backup was last read back and found sound.
        proved_at: Option<String>,
        /// The last rehearsal, if it has failed.
        failed_rehearsal: Option<FailedBackup>,
    }

    /// Where and when the cluster's state is backed up. Without any `Keep…`, no backup is ever
    /// removed.
    pub struct ClusterBackupPolicy {
        /// A repository of restic that no volume uses: `s3:HOST/BUCKET`, `sftp:USER@HOST:/PATH`,
        /// `rest:URL`, or a path on the leader.
        to: String,
    } omitempty {
        /// The name of the secret with the repository's credentials. The default is
        /// `cluster-backup`.
        secret: Option<String>,
        /// Five fields of cron in UTC, `@daily` or `@every 90m`. Without it, backups are made only
        /// on request.
        schedule: Option<String>,
        keep_last: u32,
        keep_hourly: u32,
        keep_daily: u32,
        keep_weekly: u32,
        keep_monthly: u32,
        keep_yearly: u32,
        /// All backups that are younger than this are kept too. The default is 24 hours.
        keep_all_for_ms: Option<u64>,
        /// The time between two checks of the repository; zero: only on request. The default is a
        /// week.
        check_every_ms: Option<u64>,
        /// The time between two rehearsals of a restore; zero: only on request. The default is a
        /// day.
        verify_every_ms: Option<u64>,
    }

    /// The body of [`RESTORE`].
    pub struct StateSource {
        /// The repository.
        from: String,
        /// The content of the secret that opens it.
        credentials: Sensitive,
        /// The id of restic's snapshot, or its start. The default is the newest.
        snapshot: Option<String>,
    }
}
