//! A mount in the long form, as the user requests it. Its JSON extends that of a service's mount.

use serde::{Deserialize, Serialize};
use shoal_model::spec::{Mount, MountKind};

/// One entry of `--mount`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerMount {
    pub kind: MountSource,
    pub target: String,
    pub read_only: bool,
    #[serde(default)]
    pub options: MountOptions,
}

/// What is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum MountSource {
    /// A kind that services have too.
    Common(MountKind),
    /// The files of an image, by name or id. Always read-only.
    Image(String),
}

/// Options that the mounts of services lack.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MountOptions {
    /// The part of a volume or image that is mounted; empty: all of it.
    pub subpath: String,
    pub submounts: Submounts,
    /// Create a bind's source if it is missing.
    pub create_source: bool,
    /// `exec` or `noexec`, for a tmpfs.
    pub tmpfs_flags: Vec<String>,
    /// A hint for other systems than Linux.
    pub consistency: String,
}

/// What becomes of the mounts below a bind's source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Submounts {
    /// They are read-only if the bind is.
    #[default]
    Included,
    Excluded,
    /// They stay writable in a read-only bind.
    Writable,
    /// The same as `Included` on every kernel that we run on.
    ReadOnly,
}

impl From<Mount> for ContainerMount {
    fn from(Mount { kind, target, read_only }: Mount) -> Self {
        Self {
            kind: MountSource::Common(kind),
            target,
            read_only,
            options: MountOptions::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    #[test]
    fn older_records_are_read_and_the_reverse() {
        let kind = MountKind::Tmpfs { size_bytes: 1, mode: 2 };
        let old = Mount { kind, target: "/x".to_owned(), read_only: true };
        let new = ContainerMount::from(old.clone());
        assert_eq!(from_value::<ContainerMount>(json!(old)).unwrap(), new);
        assert_eq!(from_value::<Mount>(json!(new)).unwrap(), old);
    }
}
