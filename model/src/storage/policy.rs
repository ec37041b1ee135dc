//! The user's settings for a volume: backups, standby copies and failover.

use crate::Timestamp;
use crate::codec::Setting;
use crate::primitives::schedule::Schedule;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The secret with a repository's credentials, unless the user names another.
pub const SECRET_DEFAULT: &str = "backup";
/// The secret with the credentials of the repository for the cluster's own state, unless the user
/// names another.
pub const CLUSTER_SECRET_DEFAULT: &str = "cluster-backup";
/// The default of [`BackupPolicy::pause_max`].
pub const PAUSE_MAX_DEFAULT: Duration = Duration::from_secs(10);
/// The default of [`Retention::all_for`].
pub const KEEP_ALL_FOR_DEFAULT: Duration = Duration::from_secs(24 * 3_600);
/// The default of [`BackupPolicy::check_every`] and [`ClusterBackupPolicy::check_every`].
pub const CHECK_EVERY_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The default of [`ClusterBackupPolicy::verify_every`].
pub const CLUSTER_VERIFY_EVERY_DEFAULT: Duration = Duration::from_secs(24 * 3_600);
/// The default of [`CopyPolicy::every`].
pub const COPY_EVERY_DEFAULT: Duration = Duration::from_secs(60);
/// The most standby copies that a volume can have.
pub const COPIES_MAX: u8 = 4;

/// The settings of a volume. They belong to the volume, and so outlive its services.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VolumePolicy {
    pub backup: Option<BackupPolicy>,
    pub copies: Option<CopyPolicy>,
    /// Whether the volume is independent: its data need not be crash-consistent with the other
    /// volumes of its tasks.
    #[serde(default, with = "Setting::<9, 1>")]
    pub apart: bool,
    #[serde(default, with = "Setting::<9, 80>")]
    pub snapshots: Snapshots,
    /// Whether only one task or container at a time may write the volume.
    #[serde(default, with = "Setting::<9, 60>")]
    pub one_writer: bool,
    /// The protections that a service's declaration explicitly turns off. A setting that the
    /// declaration merely omits keeps its current value on the volume. In the policy stored on a
    /// volume, the only possible entry is [`Protection::OneWriter`], which means that several
    /// writers are allowed.
    #[serde(default, with = "Setting::<9, 61>")]
    pub off: BTreeSet<Protection>,
}

/// A setting of a [`VolumePolicy`] that stays on until it is explicitly turned off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protection {
    Backups,
    /// [`BackupPolicy::schedule`]
    Schedule,
    /// [`BackupPolicy::verify`]
    #[serde(rename = "Rehearsals")]
    RestoreTests,
    Copies,
    /// [`CopyPolicy::failover_within`]
    Failover,
    Apart,
    OneWriter,
}

impl VolumePolicy {
    /// Whether the volume must be stored on btrfs, because it has standby copies or has snapshots
    /// enabled.
    pub const fn needs_snapshots(&self) -> bool {
        self.copies.is_some() || matches!(self.snapshots, Snapshots::On { .. })
    }

    /// Returns how much data the volume's btrfs images must be able to hold. If the copy and
    /// snapshot settings both specify a size, the larger is used.
    pub fn image_size_bytes(&self) -> Option<u64> {
        let for_snapshots = match self.snapshots {
            Snapshots::On { size_bytes } => size_bytes,
            Snapshots::Unset | Snapshots::Off => None,
        };
        self.copies.as_ref().and_then(|copies| copies.size_bytes).max(for_snapshots)
    }

    /// Whether the policy has a setting that works only for data stored in a node's data root.
    pub fn needs_local_data(&self) -> bool {
        let for_any_storage = Self {
            apart: self.apart,
            one_writer: self.one_writer,
            off: self.off.clone(),
            ..Self::default()
        };
        *self != for_any_storage
    }
}

impl Protection {
    /// All protections. A nested setting is listed after its parent.
    pub const ALL: &[Self] = &[
        Self::Backups,
        Self::Schedule,
        Self::RestoreTests,
        Self::Copies,
        Self::Failover,
        Self::Apart,
        Self::OneWriter,
    ];

    /// Whether this protection is enabled in `policy`.
    pub fn is_in(self, policy: &VolumePolicy) -> bool {
        match self {
            Self::Backups => policy.backup.is_some(),
            Self::Schedule => {
                policy.backup.as_ref().is_some_and(|backup| backup.schedule.is_some())
            }
            Self::RestoreTests => {
                policy.backup.as_ref().is_some_and(|backup| backup.verify.is_some())
            }
            Self::Copies => policy.copies.is_some(),
            Self::Failover => {
                policy.copies.as_ref().is_some_and(|copies| copies.failover_within.is_some())
            }
            Self::Apart => policy.apart,
            Self::OneWriter => policy.one_writer,
        }
    }

    /// Copies this setting, or its absence, from `from` to `to`. A nested setting is set only if
    /// `to` has its parent setting.
    pub fn copy(self, from: &VolumePolicy, to: &mut VolumePolicy) {
        match self {
            Self::Backups => to.backup.clone_from(&from.backup),
            Self::Schedule => {
                if let Some(backup) = &mut to.backup {
                    backup.schedule = from.backup.as_ref().and_then(|from| from.schedule.clone());
                }
            }
            Self::RestoreTests => {
                if let Some(backup) = &mut to.backup {
                    backup.verify = from.backup.as_ref().and_then(|from| from.verify.clone());
                    backup.verify_every = from.backup.as_ref().and_then(|from| from.verify_every);
                }
            }
            Self::Copies => to.copies.clone_from(&from.copies),
            Self::Failover => {
                if let Some(copies) = &mut to.copies {
                    copies.failover_within =
                        from.copies.as_ref().and_then(|from| from.failover_within);
                }
            }
            Self::Apart => to.apart = from.apart,
            Self::OneWriter => to.one_writer = from.one_writer,
        }
    }
}

/// Whether a volume is stored on btrfs even without copies, so that backups and moves can use
/// snapshots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Snapshots {
    /// Not specified. In a declaration, this leaves the volume unchanged. If standby copies are
    /// turned off in this state, snapshots are turned on.
    #[default]
    Unset,
    Off,
    On {
        /// The same as [`CopyPolicy::size_bytes`].
        size_bytes: Option<u64>,
    },
}

/// A restic repository, and the secret with its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// The location in restic's syntax: `s3:HOST/BUCKET`, `sftp:USER@HOST:/PATH`, or an absolute
    /// path on the node.
    pub location: String,
    /// The name of a secret, whose content is read by
    /// [`crate::volume::credentials::Credentials::parse`].
    pub secret: String,
}

/// Where, when and how a volume is backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    pub repository: Repository,
    /// The backup schedule. With `None`, backups run only on request.
    pub schedule: Option<Schedule>,
    pub keep: Retention,
    /// The maximum time for which a backup freezes the volume's containers. A backup that needs
    /// longer fails. With zero, the containers are never frozen and the live files are read, which
    /// suits a dump written by [`Self::before`].
    pub pause_max: Duration,
    /// A shell command that runs in the task before the backup. If the command fails, the backup
    /// fails.
    pub before: Option<String>,
    /// A shell command that runs in the task after the backup has read the files, whether or not
    /// reading succeeded.
    pub after: Option<String>,
    /// A shell command that verifies a restored backup. It runs in the image of a service that
    /// mounts the volume.
    #[serde(default, with = "Setting::<9, 48>")]
    pub verify: Option<String>,
    /// The time between two restore tests with the `verify` command. `None`: a day.
    #[serde(default, with = "Setting::<9, 49>")]
    pub verify_every: Option<Duration>,
    /// The time between two checks of the repository. Zero: only on request.
    #[serde(default, with = "Setting::<9, 21>")]
    pub check_every: Option<Duration>,
    /// The minimum size of a trusted backup. With `None`, a backup is untrusted if it is far
    /// smaller than the previous backup, or if it is empty and the previous backup was not.
    #[serde(default, with = "Setting::<9, 22>")]
    pub size_bytes_min: Option<u64>,
}

/// Where and when the cluster's own state is backed up, together with the images that exist in no
/// registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterBackupPolicy {
    /// The backup repository. It contains the cluster's keys, so no volume's backups share its
    /// location or its password.
    pub repository: Repository,
    /// The backup schedule. With `None`, backups run only on request.
    pub schedule: Option<Schedule>,
    pub keep: Retention,
    /// The time between two checks of the repository. Zero: only on request.
    #[serde(default, with = "Setting::<9, 23>")]
    pub check_every: Option<Duration>,
    /// The time between two restore tests. Zero: only on request.
    #[serde(default, with = "Setting::<9, 24>")]
    pub verify_every: Option<Duration>,
}

/// How many backups are kept, as with `restic forget`. If all counts are zero, none is ever
/// removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Retention {
    pub last: u32,
    pub hourly: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
    /// All backups that are younger than this are kept too.
    #[serde(default, with = "Setting::<9, 20>")]
    pub all_for: Option<Duration>,
}

impl Retention {
    /// Whether no backup is ever removed.
    pub fn keeps_all(self) -> bool {
        self == Self { all_for: self.all_for, ..Self::default() }
    }
}

/// The settings that together determine how long a backup is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionTerms {
    pub keep: Retention,
    pub schedule: Option<Schedule>,
    /// When these terms ceased to apply. `None`: they apply to the volume now.
    pub ended_at: Option<Timestamp>,
}

impl RetentionTerms {
    /// The retention terms of a policy that is in force.
    pub fn of(policy: &BackupPolicy) -> Self {
        Self { keep: policy.keep, schedule: policy.schedule.clone(), ended_at: None }
    }
}

/// Standby copies on other nodes, made of btrfs snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPolicy {
    /// The number of copies in addition to the primary node's own data, from 1 to [`COPIES_MAX`].
    pub count: u8,
    /// The time between two snapshots.
    pub every: Duration,
    /// How much data a btrfs image must be able to hold, on nodes whose data root is not btrfs. If
    /// this is unset, such nodes can't store the volume.
    pub size_bytes: Option<u64>,
    /// The bandwidth limit for the primary node's transfers of this volume, shared by all copies.
    pub bytes_per_second_max: Option<u64>,
    /// Enables automatic failover to a standby copy that is at most this old. If set, the volume's
    /// tasks are fenced.
    pub failover_within: Option<Duration>,
}
