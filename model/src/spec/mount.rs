//! Options of mounts, for containers and services.

use serde::{Deserialize, Serialize};

/// The less common options of a mount.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MountOptions {
    /// The part of a volume or image that is mounted; empty: all of it.
    pub subpath: String,
    pub submounts: Submounts,
    /// Create a bind's source if it is missing.
    pub create_source: bool,
    /// The options of a tmpfs, such as `exec` or `uid=1`. See [`is_tmpfs_flag`].
    pub tmpfs_flags: Vec<String>,
    /// Docker's mount consistency hint, which matters only on systems other than Linux.
    pub consistency: String,
}

/// Whether `text` is one of the mount(8) options that are allowed for a tmpfs mount.
pub fn is_tmpfs_flag(text: &str) -> bool {
    const SWITCHES: [&str; 7] =
        ["exec", "suid", "dev", "atime", "diratime", "relatime", "strictatime"];
    let is_number = |text: &str| text.parse::<u32>().is_ok() && !text.starts_with('+');
    match text.split_once('=') {
        Some(("uid" | "gid", id)) => is_number(id),
        Some(("size" | "nr_inodes" | "nr_blocks", amount)) => {
            is_number(amount.strip_suffix(['k', 'K', 'm', 'M', 'g', 'G', '%']).unwrap_or(amount))
        }
        Some(_) => false,
        None => SWITCHES.contains(&text.strip_prefix("no").unwrap_or(text)),
    }
}

/// The treatment of mounts below a bind's source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Submounts {
    /// Submounts are included, and are read-only if the bind is.
    #[default]
    Included,
    Excluded,
    /// Submounts stay writable in a read-only bind.
    Writable,
    /// This behaves like `Included` on every kernel that Shoal supports.
    ReadOnly,
}

/// A mount of another image's files into a task's container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ImageMount {
    pub image: String,
    pub target: String,
    /// The read-only flag as the user specified it. Regardless of this flag, only [uploaded bind
    /// mounts](crate::storage::uploaded_mount) are ever writable.
    pub read_only: bool,
    /// The part of the image that is mounted; empty: all of it.
    pub subpath: String,
}
