//! The backups of the cluster's own state in a repository of restic.

use super::cluster::{RestoreQuery, StateSummary};
use super::endpoint::{Endpoint, Method};
use super::volume::{FailedBackup, FinishedBackup, NewBackup, RepositoryChecks};
use crate::define::with_schema::objects;
use crate::docker::value::Sensitive;

pub const INSPECT: Endpoint<ClusterBackups> = Endpoint::new(
    Method::Get,
    "/swarm/backups",
    "Shows the backup settings for the cluster's state, and the latest results.",
);
pub const SET_POLICY: Endpoint<(), (), ClusterBackupPolicy> = Endpoint::new(
    Method::Put,
    "/swarm/backups/policy",
    "Replaces the settings for backups of the cluster's state.",
);
pub const TURN_OFF: Endpoint = Endpoint::new(
    Method::Delete,
    "/swarm/backups/policy",
    "Turns off backups of the cluster's state. The repository is kept.",
);
pub const BACK_UP: Endpoint<(), (), NewBackup> = Endpoint::new(
    Method::Post,
    "/swarm/backups",
    "Starts a backup of the cluster's state with the stored settings.",
);
pub const CHECK: Endpoint<(), (), NewBackup> = Endpoint::new(
    Method::Post,
    "/swarm/backups/checks",
    "Starts a check of the backup repository for the cluster's state, and a restore test of its \
     last backup.",
);
pub const ACCEPT: Endpoint = Endpoint::new(
    Method::Post,
    "/swarm/backups/accept",
    "Marks a restored cluster as production. On any other cluster, accepts the current content of \
     the backup repository for the cluster's state.",
);
pub const RESTORE: Endpoint<StateSummary, RestoreQuery, StateSource> = Endpoint::new(
    Method::Post,
    "/swarm/backups/restore",
    "Restores the cluster from a backup in a repository: loads the backup's images, and makes \
     this node the only manager. The node is paused.",
);

objects! {
    /// The backups of the cluster's state.
    pub struct ClusterBackups {
        policy: Option<ClusterBackupPolicy>,
        /// The id of the backup that is due or running.
        running_backup: Option<String>,
        /// The last successful backup.
        last_backup: Option<FinishedBackup>,
        /// The last backup, if it has failed.
        failed_backup: Option<FailedBackup>,
        /// The checks of the repository.
        checks: RepositoryChecks,
        /// The id of the requested restore test, until it ends.
        running_rehearsal: Option<String>,
        /// When a backup was last verified by a restore test.
        proved_at: Option<String>,
        /// The last restore test, if it has failed.
        failed_rehearsal: Option<FailedBackup>,
    }

    /// Where and when the cluster's state is backed up. Without any `Keep…`, no backup is ever
    /// removed.
    pub struct ClusterBackupPolicy {
        /// A restic repository that no volume uses: `s3:HOST/BUCKET`, `sftp:USER@HOST:/PATH`,
        /// `rest:URL`, or a path on the leader.
        to: String,
    } omitempty {
        /// The name of the secret with the repository's credentials. The default is
        /// `cluster-backup`.
        secret: Option<String>,
        /// A five-field cron expression in UTC, `@daily` or `@every 90m`. Without it, backups are
        /// made only on request.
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
        /// The interval between restore tests; zero: only on request. The default is a day.
        verify_every_ms: Option<u64>,
    }

    /// The body of [`RESTORE`].
    pub struct StateSource {
        /// The repository.
        from: String,
        /// The credentials for the repository, in the format of its secret.
        credentials: Sensitive,
        /// The id of the restic snapshot, or a prefix of it. The default is the newest.
        snapshot: Option<String>,
    }
}
