//! A node's report of the volume features that it supports.

use crate::codec::Added;
use serde::{Deserialize, Serialize};

/// The volume features that a node supports.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VolumeSupport {
    pub btrfs: BtrfsSupport,
    /// The volume plugins that the node has found, sorted by name.
    pub plugins: Vec<VolumePlugin>,
    /// The backup programs installed on the node. `None` if the node does not report them.
    #[serde(default, with = "Added::<9, 40>")]
    pub programs: Option<Programs>,
}

/// Which of the programs needed for backups are installed on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Programs {
    pub has_restic: bool,
    pub has_ssh: bool,
}

/// Whether a node can have volumes with [`super::status::Layout::Btrfs`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum BtrfsSupport {
    /// The programs `btrfs` and `mkfs.btrfs` are not installed.
    #[default]
    NoPrograms,
    /// The kernel has no btrfs, or no loop devices.
    NoKernel,
    /// Supported through a btrfs image on a loop device, which requires
    /// [`super::policy::VolumePolicy::image_size_bytes`].
    Image,
    /// The data root is btrfs.
    Native,
}

/// A volume plugin of Docker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumePlugin {
    pub name: String,
    /// Whether the plugin's scope is `global`, so that a volume name refers to the same volume on
    /// all nodes.
    pub is_global: bool,
}
