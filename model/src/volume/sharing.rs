//! Volumes whose data every node can reach (docs/reference/shared-storage.md).

use crate::Labels;
use crate::spec::{Mount, MountKind, OnPartition, ServiceMode, ServiceSpec};
use crate::storage::host_path::BindData;
use crate::storage::support::VolumePlugin;

/// The label that marks a volume as shared. Its value is one of [`LABEL_VALUES`].
pub const LABEL: &str = "shoal.shared";
/// The valid values of `LABEL`. With `true`, the service's replica count determines whether the
/// volume is limited to one writer.
pub const LABEL_VALUES: [&str; 3] = ["true", ONE_WRITER, MANY_WRITERS];

const ONE_WRITER: &str = "one-writer";
const MANY_WRITERS: &str = "many-writers";

/// Values of the option `type` that name a network file system.
const NETWORK_TYPES: [&str; 6] = ["nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs"];

/// Whether `driver` is the built-in one.
pub fn is_local_driver(driver: &str) -> bool {
    matches!(driver, "" | "local")
}

/// Whether a volume's options or labels declare it as shared storage that is the same on all nodes.
pub fn is_declared(options: &Labels, labels: &Labels) -> bool {
    labels.contains_key(LABEL)
        || options.get("type").is_some_and(|kind| NETWORK_TYPES.contains(&kind.as_str()))
}

impl Mount {
    /// The plugin that provides the mount's volume.
    pub fn plugin(&self) -> Option<&str> {
        match &self.kind {
            MountKind::Volume { driver, .. } if !is_local_driver(driver) => Some(driver),
            MountKind::Volume { .. } | MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
        }
    }

    /// Whether the mount is of a shared volume, on a node that has these plugins.
    pub fn is_shared(&self, plugins: &[VolumePlugin]) -> bool {
        let MountKind::Volume { name, driver, options, labels, .. } = &self.kind else {
            return false;
        };
        let is_global = plugins.iter().any(|plugin| plugin.is_global && plugin.name == *driver);
        !name.is_empty() && (is_global || is_declared(options, labels))
    }

    /// Whether a task writes to the mount's volume and must be its only writer, assuming that the
    /// volume is shared. `is_alone` is true if the task's service has at most one replica.
    pub fn has_one_writer(&self, is_alone: bool) -> bool {
        let MountKind::Volume { name, labels, .. } = &self.kind else { return false };
        !self.read_only
            && match labels.get(LABEL).map(String::as_str) {
                Some(ONE_WRITER) => true,
                Some(MANY_WRITERS) => false,
                // A placeholder in the name gives each replica a separate volume, which then has
                // one writer.
                _ => is_alone || name.contains("{{"),
            }
    }
}

impl ServiceSpec {
    /// Whether the spec sets `x-one-writer: false` for the volume.
    pub fn declares_many_writers(&self, volume: &str) -> bool {
        let policy = self.volumes.get(volume);
        policy.is_some_and(|policy| policy.off.contains(&super::Protection::OneWriter))
    }

    /// Returns [`Self::effective_on_partition`] for a node with these plugins. The plugins matter
    /// because a plugin's scope can make a volume shared.
    pub fn on_partition_with(&self, plugins: &[VolumePlugin]) -> OnPartition {
        let is_fenced = self.one_writer_mounts().any(|mount| mount.is_shared(plugins))
            || self.writes_shared_path_alone();
        self.on_partition.unwrap_or(if is_fenced { OnPartition::Stop } else { OnPartition::Keep })
    }

    fn writes_shared_path_alone(&self) -> bool {
        let mut written = self.task.host_binds().filter(|bind| bind.is_writable);
        matches!(self.mode, ServiceMode::Replicated { replicas: 0 | 1 })
            && written.any(|bind| bind.data() == Some(BindData::Shared))
    }

    /// Returns the mounts whose volume must have only one writer, assuming that the volume is
    /// shared. A global service has no such mounts, because its tasks never move to another node.
    pub fn one_writer_mounts(&self) -> impl Iterator<Item = &Mount> {
        self.task.container.mounts.iter().filter(|mount| match self.mode {
            ServiceMode::Replicated { replicas } => mount.has_one_writer(replicas <= 1),
            ServiceMode::Global => false,
        })
    }
}
