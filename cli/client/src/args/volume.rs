//! Commands on volumes.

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
        /// List the volumes of the whole cluster, with their nodes, backups and copies, and the
        /// data that is set aside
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
        /// Remove the cluster's record of volumes, by NAME, NAME@NODE or ID. Their backups end,
        /// and their standby copies are dropped. The data in use stays on its node
        #[arg(long, conflicts_with = "force")]
        cluster: bool,
        /// Volume names
        #[arg(required = true, value_name = "VOLUME")]
        volumes: Vec<String>,
    },
    /// Move a volume, and so its tasks, to another node
    Move {
        #[command(flatten)]
        target: VolumeArg,
        /// The new node (default: the leader chooses)
        node: Option<String>,
    },
    /// Back a volume up now, and store how that is done from now on
    Backup(Box<BackupArgs>),
    /// List the backups of a volume, or all in a repository
    Backups(BackupsArgs),
    /// Bring a volume back from a backup, with the other volumes of its task; the present data is
    /// set aside
    Restore(RestoreArgs),
    /// Get one file from a backup, without restoring the volume
    Fetch(FetchArgs),
    /// Rehearse a restore now: run the command of `backup --verify` on the newest backup
    Verify(VolumeArg),
    /// Set a volume's snapshots, its standby copies on other nodes, its failover, and how its tasks
    /// use it
    Update(UpdateArgs),
    /// Go on with a standby copy, after the volume's node is lost or was put back to a snapshot
    Failover(ReplaceArgs),
    /// Make data on a node's disk the volume; its present data is set aside
    Adopt(AdoptArgs),
    /// Say that you have seen a volume's failover, so that `status` no longer shows it
    Acknowledge {
        /// NAME, NAME@NODE or ID
        volume: String,
    },
    /// Give the tasks an empty volume; its present data is set aside
    Reset(ReplaceArgs),
    /// Give up a move, a restore, a backup or another operation that is under way
    Cancel {
        /// NAME, NAME@NODE or ID
        volume: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct VolumeArg {
    /// Do not wait for the end
    #[arg(short, long)]
    pub(crate) detach: bool,
    /// NAME, NAME@NODE or ID
    pub(crate) volume: String,
}

#[derive(Debug, Args)]
pub(crate) struct PlaceFlags {
    /// The node that has the volume afterwards (default: the leader chooses)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Confirm that the volume's present node, which does not answer, is switched off
    #[arg(long)]
    pub(crate) node_is_off: bool,
    /// Go on although the volumes of a task will not be of one instant, which may corrupt a
    /// database, or a disk has newer data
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
    /// A local volume, such as data that was set aside, or the absolute path of a folder, which is
    /// copied (default: the local volume of the same name)
    #[arg(long, value_name = "VOLUME|PATH")]
    pub(crate) from: Option<String>,
    /// The node that has the data (default: the one that has set it aside, or else the volume's)
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Confirm that the volume's present node, which does not answer, is switched off
    #[arg(long)]
    pub(crate) node_is_off: bool,
    /// Go on although the volumes of a task will not be of one instant, which may corrupt a
    /// database
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) target: VolumeArg,
}

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(flatten)]
    pub(crate) settings: BackupFlags,
    /// Make no more backups; those in the repository stay
    #[arg(long, conflicts_with_all = ["BackupFlags", "detach"])]
    pub(crate) off: bool,
    /// Check the repository now, instead of making a backup
    #[arg(long, conflicts_with = "off")]
    pub(crate) check: bool,
    /// First take the repository as it is: give up missing backups, and let unknown ones be removed
    /// like the others
    #[arg(long, conflicts_with = "off")]
    pub(crate) accept: bool,
    /// Remove all backups that the --keep settings don't keep, whatever applied when they were made
    #[arg(long, conflicts_with_all = ["off", "check"])]
    pub(crate) apply_to_earlier: bool,
    #[command(flatten)]
    pub(crate) target: VolumeArg,
}

#[derive(Debug, Args)]
pub(crate) struct BackupFlags {
    /// A repository of restic: s3:HOST/BUCKET, sftp:USER@HOST:/PATH, rest:URL, or a path on the
    /// volume's node
    #[arg(long, value_name = "URL")]
    pub(crate) to: Option<String>,
    /// The secret with RESTIC_PASSWORD=… and the other credentials (default: backup)
    #[arg(long)]
    pub(crate) secret: Option<String>,
    /// When to back up, in UTC: five fields of cron, @hourly or '@every 90m'; '' for never
    #[arg(long, value_name = "CRON")]
    pub(crate) schedule: Option<String>,
    /// Keep the last N backups. Without any --keep flag, all are kept
    #[arg(long, value_name = "N")]
    pub(crate) keep_last: Option<String>,
    /// Keep one backup of each of the last N hours
    #[arg(long, value_name = "N")]
    pub(crate) keep_hourly: Option<String>,
    /// Keep one backup of each of the last N days
    #[arg(long, value_name = "N")]
    pub(crate) keep_daily: Option<String>,
    /// Keep one backup of each of the last N weeks
    #[arg(long, value_name = "N")]
    pub(crate) keep_weekly: Option<String>,
    /// Keep one backup of each of the last N months
    #[arg(long, value_name = "N")]
    pub(crate) keep_monthly: Option<String>,
    /// Keep one backup of each of the last N years
    #[arg(long, value_name = "N")]
    pub(crate) keep_yearly: Option<String>,
    /// Beside those, keep all backups that are younger than this (default 24h)
    #[arg(long, value_name = "DURATION")]
    pub(crate) keep_all_for: Option<String>,
    /// Time between two checks of the repository; 0: never (default 168h, a week)
    #[arg(long, value_name = "DURATION")]
    pub(crate) check_every: Option<String>,
    /// Warn of a backup below this size; 0: never (default auto: if it is empty, or has lost three
    /// quarters)
    #[arg(long, value_name = "SIZE")]
    pub(crate) min_size: Option<String>,
    /// Longest time for which tasks are frozen; 0 reads the files as they are (default 10s)
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_pause: Option<String>,
    /// Shell command that runs in the task first, such as one that writes a dump
    #[arg(long, value_name = "COMMAND")]
    pub(crate) before: Option<String>,
    /// Shell command that runs in the task once the files have been read
    #[arg(long, value_name = "COMMAND")]
    pub(crate) after: Option<String>,
    /// Shell command that proves a restored backup to be good. It runs on spare volumes, in the
    /// service's image, without a network
    #[arg(long, value_name = "COMMAND")]
    pub(crate) verify: Option<String>,
    /// Time between two such rehearsals; 0: only on `volume verify` (default 24h)
    #[arg(long, value_name = "DURATION")]
    pub(crate) verify_every: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RepositoryFlags {
    /// The repository (default: the one that the volume is backed up to)
    #[arg(long, value_name = "URL")]
    pub(crate) from: Option<String>,
    /// The secret with its credentials (default: the one that the cluster knows for it, or backup)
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
    /// Take the last backup up to this time: 2026-03-01T14:00, or a span such as 2h (default: the
    /// last that the cluster knows)
    #[arg(long, value_name = "TIME")]
    pub(crate) at: Option<String>,
    /// Take this backup, as `volume backups` lists it
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "prefer"])]
    pub(crate) snapshot: Option<String>,
    /// Do not ask if the repository has newer backups than the cluster knows, but take this one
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
    /// Write to this file, instead of standard output. It appears only once it is whole
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// NAME, NAME@NODE or ID
    pub(crate) volume: String,
    /// The file's path inside the volume. A directory comes as a tar archive
    pub(crate) path: String,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    pub(crate) repository: RepositoryFlags,
    #[command(flatten)]
    pub(crate) choice: ChoiceFlags,
    /// Leave the other volumes of its task as they are; needs --force if there are any
    #[arg(long, conflicts_with_all = ["all", "new_name"])]
    pub(crate) only: bool,
    /// Restore into a volume of this name, and leave the original as it is; one that a service uses
    /// needs --force
    #[arg(long = "as", value_name = "NAME")]
    pub(crate) new_name: Option<String>,
    /// Restore all volumes of the repository that the cluster lacks, or whose node is lost
    #[arg(long, requires = "from", conflicts_with_all = ["volume", "snapshot", "new_name"])]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) place: PlaceFlags,
    /// Do not wait for the end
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
    #[arg(long, value_name = "N")]
    pub(crate) copies: Option<String>,
    /// Time between two copies; a failover loses about this much (default 1m)
    #[arg(long, value_name = "DURATION")]
    pub(crate) copy_every: Option<String>,
    /// Keep the volume on btrfs even without copies: backups then need no long pause, and moves no
    /// long stop
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) snapshots: Option<bool>,
    /// Most data in the volume, such as 20g; needed where the data root is not btrfs, and takes 2.5
    /// times as much disk there
    #[arg(long)]
    pub(crate) size: Option<String>,
    /// Most bytes per second that are sent to the copies, such as 50m; 0: no limit
    #[arg(long, value_name = "RATE")]
    pub(crate) bandwidth: Option<String>,
    /// Fail over by itself to a copy of at most this age; tasks then stop without a quorum. 0:
    /// never
    #[arg(long, value_name = "DURATION")]
    pub(crate) failover_within: Option<String>,
    /// Its data need not be of one instant with the task's other volumes, as with dumps or a cache.
    /// Without copies of its own, it is empty after their failover
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) apart: Option<bool>,
    /// Refuse a second task or container that would write it, as a database needs. `false` says
    /// that its data is for sharing
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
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
