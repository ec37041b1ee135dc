//! A container's data on disk: a record that is written at creation, and a state that changes.

use crate::config::merge::Command;
use crate::config::{ContainerConfig, NetworkMode, RestartPolicy};
use crate::disk::{self, Durability};
use crate::error::Result;
use crate::event::Event;
use crate::info::{MountPoint, MountPointKind};
use crate::network::Lease;
use serde::{Deserialize, Serialize};
use shoal_model::task::priority::{MemoryKill, Priority};
use shoal_model::{ContainerId, Timestamp};
use shoal_runtime::KillCounts;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The container data that is written at creation. The user may later change the name, the limits
/// and the restart policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub(crate) id: ContainerId,
    pub(crate) name: String,
    pub(crate) created: Timestamp,
    pub(crate) image_id: String,
    pub(crate) config: Arc<ContainerConfig>,
    pub(crate) path: String,
    pub(crate) args: Vec<String>,
    pub(crate) mounts: Arc<Vec<MountPoint>>,
    /// The network mode, in which another container is named by its id.
    pub(crate) network_mode: NetworkMode,
    /// If set, this record is only a placeholder for one that could not be read, and the text is
    /// the reason. Such a container must never be started, and the placeholder must never overwrite
    /// the real record.
    #[serde(skip)]
    pub(crate) unreadable: Option<String>,
}

impl ContainerRecord {
    pub(crate) fn command(&self) -> Command {
        Command { path: self.path.clone(), args: self.args.clone() }
    }

    /// An event about this container, with Docker's attributes.
    pub(crate) fn event(&self, action: &str) -> Event {
        crate::event::of_container(self.id, &self.name, &self.config, action)
    }

    /// The host name inside the container. The default is its short id.
    pub(crate) fn hostname(&self) -> String {
        if self.config.hostname.is_empty() { self.id.short() } else { self.config.hostname.clone() }
    }

    /// The settings that an exec or a probe inherits.
    pub(crate) fn config_with_hostname(&self) -> ContainerConfig {
        ContainerConfig { hostname: self.hostname(), ..(*self.config).clone() }
    }

    pub(crate) fn rank(&self) -> Option<Priority> {
        crate::info::rank(&self.config, &self.mounts)
    }

    pub(crate) fn restart_policy(&self) -> RestartPolicy {
        self.config.host.restart_policy
    }

    /// Returns whether the container's records are synced to disk. A container that is removed when
    /// it exits need not survive a power cut.
    pub(crate) fn durability(&self) -> Durability {
        if self.config.host.auto_remove { Durability::Cached } else { Durability::Synced }
    }

    pub(crate) fn volume_names(&self) -> Vec<String> {
        self.mounts
            .iter()
            .filter(|point| point.kind == MountPointKind::Volume)
            .map(|point| point.name.clone())
            .collect()
    }

    pub(crate) fn anonymous_volumes(&self) -> Vec<String> {
        self.mounts.iter().filter(|point| point.anonymous).map(|point| point.name.clone()).collect()
    }
}

/// The state of a container as it is written to disk. Only a start and the recovery after a crash
/// read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Phase {
    #[default]
    Created,
    /// A start is in progress. If the engine dies now, recovery undoes whatever the start has
    /// created.
    Starting,
    /// The container is running under its shim.
    Running,
    Paused,
    Exited,
}

/// The part of a container's data on disk that changes as it starts and stops.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StateRecord {
    pub(crate) phase: Phase,
    pub(crate) exit_code: i32,
    pub(crate) error: String,
    pub(crate) oom_killed: bool,
    /// The run's last OOM kill, and the kill counts at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_kill: Option<(MemoryKill, KillCounts)>,
    pub(crate) interrupted: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) fenced: bool,
    /// When a machine shutdown, or a stopping daemon without live restore, first tried to stop this
    /// run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) halted_at: Option<Timestamp>,
    pub(crate) started_at: Option<Timestamp>,
    pub(crate) finished_at: Option<Timestamp>,
    pub(crate) restart_count: u32,
    /// Whether the user stopped the container. If so, `unless-stopped` does not restart it.
    pub(crate) stopped_by_user: bool,
    /// Whether a restart policy depends on this record after a power cut. If so, every write is
    /// synced.
    #[serde(skip)]
    pub(crate) decides_boot: bool,
    pub(crate) lease: Lease,
}

impl StateRecord {
    /// Returns the OOM kill counts that have already been reported for this run.
    pub(crate) fn kill_counts(&self) -> KillCounts {
        self.last_kill.map(|(_, counts)| counts).unwrap_or_default()
    }

    /// Returns whether the run ended because a daemon halted it. A run adopted from an earlier
    /// engine may have ended before the halt, which only the wall clock times can show.
    pub(crate) fn was_halted(&self, is_adopted: bool, ended_at: Timestamp) -> bool {
        self.halted_at.is_some_and(|halted_at| !is_adopted || halted_at <= ended_at)
    }
}

/// The directory of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ContainerDir(PathBuf);

impl ContainerDir {
    pub(crate) fn new(containers: &Path, id: &ContainerId) -> Self {
        Self(containers.join(id.to_string()))
    }

    pub(crate) fn at(path: PathBuf) -> Self {
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn record_path(&self) -> PathBuf {
        self.0.join("container.json")
    }

    pub(crate) fn state_path(&self) -> PathBuf {
        self.0.join("state.json")
    }

    pub(crate) fn bundle(&self) -> PathBuf {
        self.0.join("bundle")
    }

    pub(crate) fn rootfs(&self) -> PathBuf {
        self.bundle().join("rootfs")
    }

    pub(crate) fn upper(&self) -> PathBuf {
        self.0.join("upper")
    }

    pub(crate) fn work(&self) -> PathBuf {
        self.0.join("work")
    }

    pub(crate) fn hosts(&self) -> PathBuf {
        self.0.join("hosts")
    }

    pub(crate) fn hostname(&self) -> PathBuf {
        self.0.join("hostname")
    }

    pub(crate) fn resolv_conf(&self) -> PathBuf {
        self.0.join("resolv.conf")
    }

    pub(crate) fn log(&self, id: &ContainerId) -> PathBuf {
        self.0.join(format!("{id}-json.log"))
    }

    /// Creates the directory, with everything that a container needs before its first start. This
    /// function blocks.
    pub(crate) fn populate(&self, record: &ContainerRecord) -> Result<()> {
        for (path, mode) in [
            (self.0.clone(), 0o710),
            (self.bundle(), 0o700),
            (self.rootfs(), 0o755),
            (self.upper(), 0o755),
            (self.work(), 0o700),
        ] {
            disk::create_dir_all(&path, mode)?;
        }
        if let Some(bytes) = crate::host::quota::layer_bytes(&record.config.host)? {
            crate::host::quota::limit(&[&self.upper(), &self.work()], bytes)?;
        }
        crate::images::base_layer::name_writable_layer(&self.0, record.id)?;
        self.write_record(record)
    }

    pub(crate) fn write_record(&self, record: &ContainerRecord) -> Result<()> {
        disk::write_record_and_spare(&self.record_path(), record, record.durability())
    }

    pub(crate) fn write_state(&self, state: &StateRecord, durability: Durability) -> Result<()> {
        let durability = if state.decides_boot { Durability::Synced } else { durability };
        disk::write_record_and_spare(&self.state_path(), state, durability)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_adopted_run_that_ended_before_the_halt_was_not_halted() {
        let state = StateRecord { halted_at: Some(Timestamp(5)), ..StateRecord::default() };
        assert_eq!(
            [4, 6].map(|ended_at| state.was_halted(true, Timestamp(ended_at))),
            [false, true]
        );
        assert!(state.was_halted(false, Timestamp(4)), "the clock went back");
    }
}
