//! Commands on volumes.

use super::heading;
use crate::args::output::{FormatArgs, ListArgs, PruneArgs};
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum VolumeCommand {
    /// Create a volume on this machine
    Create {
        /// Volume driver name
        #[arg(short, long, default_value = "local")]
        driver: String,
        /// Set a driver-specific option
        #[arg(short, long = "opt")]
        opts: Vec<String>,
        /// Set a label
        #[arg(long = "label")]
        labels: Vec<String>,
        /// The older way to give the name
        #[arg(long = "name", hide = true, conflicts_with = "name")]
        named: Option<String>,
        /// Volume name (default: a random name)
        name: Option<String>,
    },
    /// List volumes
    #[command(visible_alias = "list")]
    Ls {
        #[command(flatten)]
        list: ListArgs,
        /// List the volumes of the whole cluster with their nodes, backups and standby copies,
        /// including retained volumes
        #[arg(long)]
        cluster: bool,
    },
    /// Display detailed information on one or more volumes
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        /// Show the cluster's record of volumes, by NAME, NAME@NODE or ID
        #[arg(long)]
        cluster: bool,
        /// Volume names
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
    },
    /// Remove unused volumes of this machine
    Prune {
        /// Remove named volumes too
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        args: PruneArgs,
    },
    /// Remove volumes
    #[command(visible_alias = "remove")]
    Rm {
        /// Do not fail if a volume does not exist
        #[arg(short, long)]
        force: bool,
        /// Remove the cluster's record of volumes, by NAME, NAME@NODE or ID. Their backups stop,
        /// and their standby copies are deleted. The current data stays on its node
        #[arg(long, conflicts_with = "force")]
        cluster: bool,
        /// Volume names
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
    },
    /// Move a volume to another node, together with its tasks
    Move {
        #[command(flatten)]
        target: VolumeArg,
        /// The new node (default: the leader chooses)
        node: Option<String>,
    },
    /// Back up a volume now, and save the settings for future backups
    Backup(Box<BackupArgs>),
    /// List the backups of a volume, or all backups in a repository
    Backups(BackupsArgs),
    /// Restore a volume from a backup, with the other volumes of its task; the current data is kept
    /// as a retained volume
    Restore(RestoreArgs),
    /// Download one file from a backup, without restoring the volume
    Fetch(FetchArgs),
    /// Run a restore test now: check the newest backup with the command of `backup --verify`
    Verify(VolumeArg),
    /// Configure a volume's snapshots, standby copies, failover, and how its tasks use it
    Update(UpdateArgs),
    /// Fail over to a standby copy, after the volume's primary node was lost or reverted to a
    /// snapshot
    Failover(ReplaceArgs),
    /// Use data on a node's disk as the volume; the current data is kept as a retained volume
    Adopt(AdoptArgs),
    /// Acknowledge a volume's failover, so that `status` no longer shows it
    Acknowledge {
        /// NAME, NAME@NODE or ID
        volume: String,
    },
    /// Replace the volume with an empty one; the current data is kept as a retained volume
    Reset(ReplaceArgs),
    /// Cancel a move, restore, backup or other operation that is in progress
    Cancel {
        /// NAME, NAME@NODE or ID
        volume: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct VolumeArg {
    /// Do not wait for the operation to finish
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// NAME, NAME@NODE or ID
    pub(crate) volume: String,
}

#[derive(Debug, Args)]
pub(crate) struct PlaceFlags {
    /// The volume's new primary node (default: the leader chooses)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Confirm that the volume's unreachable primary node is powered off
    #[arg(long)]
    pub(crate) node_is_off: bool,
    /// Continue even if a disk has newer data, or if the task's volumes will not be from the same
    /// point in time. A database that spans them may be corrupted
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    pub(crate) place: PlaceFlags,
    #[command(flatten)]
    pub(crate) target: VolumeArg,
}

#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// A local volume, such as a retained volume, or the absolute path of a directory, which is
    /// copied (default: the local volume of the same name)
    #[arg(long, value_name = "VOLUME|PATH")]
    pub(crate) from: Option<String>,
    /// The node that has the data (default: the node of the retained volume, or else the primary
    /// node)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Confirm that the volume's unreachable primary node is powered off
    #[arg(long)]
    pub(crate) node_is_off: bool,
    /// Continue even if the task's volumes will not be from the same point in time. A database that
    /// spans them may be corrupted
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) target: VolumeArg,
}

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    pub(crate) settings: BackupFlags,
    /// Turn off backups; existing backups are kept
    #[arg(long, conflicts_with_all = ["BackupFlags", "detach"])]
    pub(crate) off: bool,
    /// Check the repository now, instead of creating a backup
    #[arg(long, conflicts_with = "off", help_heading = heading::CHECKS)]
    pub(crate) check: bool,
    /// First accept the repository's current contents: forget missing backups, and let unknown
    /// backups expire like the others
    #[arg(long, conflicts_with = "off")]
    pub(crate) accept: bool,
    /// Apply the --keep settings to all existing backups too, and delete those that they don't
    /// keep, regardless of the settings when they were created
    #[arg(long, conflicts_with_all = ["off", "check"], help_heading = heading::RETENTION)]
    pub(crate) apply_to_earlier: bool,
    #[command(flatten)]
    pub(crate) target: VolumeArg,
}

#[derive(Debug, Args)]
pub(crate) struct BackupFlags {
    /// A restic repository: s3:HOST/BUCKET, sftp:USER@HOST:/PATH, rest:URL, or a path on the
    /// volume's primary node
    #[arg(long, value_name = "URL")]
    pub(crate) to: Option<String>,
    /// The secret with RESTIC_PASSWORD=… and the other credentials (default: backup)
    #[arg(long)]
    pub(crate) secret: Option<String>,
    /// Backup schedule in UTC: a five-field cron expression, @hourly or '@every 90m'; '' for never
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<String>,
    /// Keep the last N backups. Without any --keep flag, all are kept
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_last: Option<String>,
    /// Keep one backup for each of the last N hours
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_hourly: Option<String>,
    /// Keep one backup for each of the last N days
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_daily: Option<String>,
    /// Keep one backup for each of the last N weeks
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_weekly: Option<String>,
    /// Keep one backup for each of the last N months
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_monthly: Option<String>,
    /// Keep one backup for each of the last N years
    #[arg(long, value_name = "N", help_heading = heading::RETENTION)]
    pub(crate) keep_yearly: Option<String>,
    /// Also keep all backups that are newer than this (default 24h)
    #[arg(long, value_name = "DURATION", help_heading = heading::RETENTION)]
    pub(crate) keep_all_for: Option<String>,
    /// Interval between repository checks; 0 for never (default 168h, a week)
    #[arg(long, value_name = "DURATION", help_heading = heading::CHECKS)]
    pub(crate) check_every: Option<String>,
    /// Warn if a backup is smaller than this; 0 for never (default auto: if it is empty, or has
    /// shrunk by three quarters)
    #[arg(long, value_name = "SIZE", help_heading = heading::CHECKS)]
    pub(crate) min_size: Option<String>,
    /// Maximum time to pause the tasks; 0 reads the files without pausing them (default 10s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_pause: Option<String>,
    /// Shell command to run in the task before the backup, for example to write a dump
    #[arg(long, value_name = "COMMAND", help_heading = heading::BACKUP_COMMANDS)]
    pub(crate) before: Option<String>,
    /// Shell command to run in the task after the files have been read
    #[arg(long, value_name = "COMMAND", help_heading = heading::BACKUP_COMMANDS)]
    pub(crate) after: Option<String>,
    /// Shell command that checks the restored data in a restore test. It runs on temporary volumes,
    /// in the service's image, without a network
    #[arg(long, value_name = "COMMAND", help_heading = heading::CHECKS)]
    pub(crate) verify: Option<String>,
    /// Interval between restore tests; 0 runs them only on `volume verify` (default 24h)
    #[arg(long, value_name = "DURATION", help_heading = heading::CHECKS)]
    pub(crate) verify_every: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RepositoryFlags {
    /// The repository (default: the one that the volume is backed up to)
    #[arg(long, value_name = "URL")]
    pub(crate) from: Option<String>,
    /// The secret with the repository's credentials (default: the one that the cluster has on
    /// record for it, or backup)
    #[arg(long)]
    pub(crate) secret: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct BackupsArgs {
    #[command(flatten)]
    pub(crate) repository: RepositoryFlags,
    /// The node that reads the repository (default: the volume's, or any)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Format output using a Go template, `table TEMPLATE` or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Only display the IDs of the snapshots
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// NAME, NAME@NODE or ID (default: all volumes)
    #[arg(required_unless_present = "from")]
    pub(crate) volume: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ChoiceFlags {
    /// Use the last backup up to this time: absolute (2026-03-01T14:00) or relative (2h) (default:
    /// the last one in the backup catalog)
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<String>,
    /// Use this backup, as listed by `volume backups`
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "prefer"])]
    pub(crate) snapshot: Option<String>,
    /// Which backup to use, without prompting, if the repository has newer backups than the backup
    /// catalog
    #[arg(long, value_enum, value_name = "WHICH")]
    pub(crate) prefer: Option<Prefer>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Prefer {
    Known,
    Newest,
}

#[derive(Debug, Args)]
pub(crate) struct FetchArgs {
    #[command(flatten)]
    pub(crate) repository: RepositoryFlags,
    #[command(flatten)]
    pub(crate) choice: ChoiceFlags,
    /// The node that reads the repository (default: the volume's, or a manager)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Write to this file instead of standard output. The file appears only when it is complete
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// NAME, NAME@NODE or ID
    pub(crate) volume: String,
    /// The file's path inside the volume. A directory is written as a tar archive
    pub(crate) path: String,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub(crate) repository: RepositoryFlags,
    #[command(flatten)]
    pub(crate) choice: ChoiceFlags,
    /// Do not restore the task's other volumes; requires --force if there are any
    #[arg(long, conflicts_with_all = ["all", "new_name"])]
    pub(crate) only: bool,
    /// Restore into a volume with this name, and leave the original unchanged; requires --force if
    /// a service uses that volume
    #[arg(long = "as", value_name = "NAME")]
    pub(crate) new_name: Option<String>,
    /// Restore all volumes of the repository that the cluster lacks, or whose node is lost
    #[arg(long, requires = "from", conflicts_with_all = ["volume", "snapshot", "new_name"])]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) place: PlaceFlags,
    /// Do not wait for the operation to finish
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// NAME, NAME@NODE or ID
    #[arg(required_unless_present = "all")]
    pub(crate) volume: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    pub(crate) settings: CopyFlags,
    #[command(flatten)]
    pub(crate) target: VolumeArg,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct CopyFlags {
    /// Number of standby copies on other nodes; 0 removes them
    #[arg(long, value_name = "N", help_heading = heading::STANDBY)]
    pub(crate) copies: Option<String>,
    /// Interval between updates of the standby copies; a failover loses about this much data
    /// (default 1m)
    #[arg(long, value_name = "DURATION", help_heading = heading::STANDBY)]
    pub(crate) copy_every: Option<String>,
    /// Store the volume on btrfs even without standby copies, so that backups and moves interrupt
    /// its tasks only briefly
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::STORAGE)]
    pub(crate) snapshots: Option<bool>,
    /// Maximum size of the volume, such as 20g. Required where the data root is not on btrfs, and
    /// uses 2.5 times as much disk space there
    #[arg(long, help_heading = heading::STORAGE)]
    pub(crate) size: Option<String>,
    /// Maximum bytes per second sent to the standby copies, such as 50m; 0 for no limit
    #[arg(long, value_name = "RATE", help_heading = heading::STANDBY)]
    pub(crate) bandwidth: Option<String>,
    /// Fail over automatically to a standby copy of at most this age; 0 for never. The volume's
    /// tasks then stop whenever their node can't reach a quorum of managers
    #[arg(long, value_name = "DURATION", help_heading = heading::STANDBY)]
    pub(crate) failover_within: Option<String>,
    /// Make the volume independent: it need not be crash-consistent with the task's other volumes,
    /// as with dumps or a cache. Without its own standby copies, it is empty after they fail over
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::STORAGE)]
    pub(crate) apart: Option<bool>,
    /// Allow only one task or container to write to the volume, as a database requires. `false`
    /// declares that several may share it
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::STORAGE)]
    pub(crate) one_writer: Option<bool>,
}

impl CopyFlags {
    /// Whether any of the settings of standby copies is given.
    pub(crate) fn is_about_copies(&self) -> bool {
        [&self.copies, &self.copy_every, &self.bandwidth, &self.failover_within]
            .iter()
            .any(|flag| flag.is_some())
    }

    /// Whether any setting is given that decides how the volume is stored.
    pub(crate) fn is_about_storage(&self) -> bool {
        self.is_about_copies() || self.snapshots.is_some() || self.size.is_some()
    }
}
