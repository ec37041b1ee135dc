//! The programs that a cluster's backups and standby copies need on its machines.

use crate::client::Client;
use crate::error::Result;
use shoal_wire::docker::volume_policy::SnapshotPolicy;
use shoal_wire::v1::{cluster_backup, volume};

/// A program that Shoal runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Program {
    pub(crate) name: &'static str,
    /// The package of Debian and Ubuntu that has it.
    pub(crate) package: &'static str,
    /// The features that need the program, as a plural noun phrase.
    pub(crate) purpose: &'static str,
}

const RESTIC: Program =
    Program { name: "restic", package: "restic", purpose: "the cluster's backups" };
const SSH: Program =
    Program { name: "ssh", package: "openssh-client", purpose: "backups over SFTP" };
const BTRFS: Program =
    Program { name: "btrfs", package: "btrfs-progs", purpose: "snapshots and standby copies" };

/// The programs that the cluster's settings require on its machines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Needs {
    of_volumes: Repositories,
    /// The repositories used for backups of the cluster's state. Only managers run those backups.
    of_state: Repositories,
    has_btrfs: bool,
}

/// The most demanding kind of repository that is in use.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Repositories {
    #[default]
    None,
    Direct,
    Sftp,
}

impl Repositories {
    fn at(location: &str) -> Self {
        if location.starts_with("sftp:") { Self::Sftp } else { Self::Direct }
    }
}

impl Needs {
    /// Queries a manager for the cluster's volume and backup settings.
    pub(crate) async fn of_cluster(client: &Client) -> Result<Self> {
        let volumes = client.v1(&volume::LIST, &[]).send().await?;
        let state = client.v1(&cluster_backup::INSPECT, &[]).send().await?;
        let backups = volumes.iter().filter_map(|volume| volume.policy.backup.as_ref());
        Ok(Self {
            of_volumes: backups
                .map(|policy| Repositories::at(&policy.to))
                .max()
                .unwrap_or_default(),
            of_state: state.policy.map(|policy| Repositories::at(&policy.to)).unwrap_or_default(),
            has_btrfs: volumes.iter().any(|volume| {
                volume.policy.copies.is_some()
                    || volume.policy.snapshots.as_ref().is_some_and(SnapshotPolicy::is_enabled)
            }),
        })
    }

    /// The programs for a manager, or for a worker.
    pub(crate) fn programs(self, is_manager: bool) -> Vec<Program> {
        let of_state = if is_manager { self.of_state } else { Repositories::None };
        let repositories = self.of_volumes.max(of_state);
        let programs = [
            (repositories != Repositories::None).then_some(RESTIC),
            (repositories == Repositories::Sftp).then_some(SSH),
            self.has_btrfs.then_some(BTRFS),
        ];
        programs.into_iter().flatten().collect()
    }
}
