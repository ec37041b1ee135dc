//! Classifies the storage behind a mount. Every rule that depends on whether a mount contains data
//! matches on this type.

use crate::TaskSpec;
use crate::spec::{Mount, MountKind};

/// The storage behind a mount, whether the task may write it or not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountContent {
    NamedVolume,
    /// A volume that belongs to one task. With `has_options`, it may be backed by persistent
    /// storage.
    AnonymousVolume {
        has_options: bool,
    },
    /// A path of the node.
    HostPath {
        /// Whether the path ends with `.sock`.
        is_socket: bool,
        /// Whether the bind mount's [rule](crate::storage::host_path::BindData) declares that the
        /// path contains no data.
        is_declared_empty: bool,
    },
    Tmpfs,
}

impl TaskSpec {
    /// Classifies the storage behind one of the task's mounts.
    pub fn content_of(&self, mount: &Mount) -> MountContent {
        match &mount.kind {
            MountKind::Volume { name, options, .. } if name.is_empty() => {
                MountContent::AnonymousVolume { has_options: !options.is_empty() }
            }
            MountKind::Volume { .. } => MountContent::NamedVolume,
            MountKind::Bind { source, .. } => MountContent::HostPath {
                is_socket: source.ends_with(".sock"),
                is_declared_empty: self.binds_no_data(mount),
            },
            MountKind::Tmpfs { .. } => MountContent::Tmpfs,
        }
    }

    /// Returns the kind of storage behind each of the task's writable mounts.
    pub fn writable_contents(&self) -> impl Iterator<Item = MountContent> {
        let writable = self.container.mounts.iter().filter(|mount| !mount.read_only);
        writable.map(|mount| self.content_of(mount))
    }

    /// Whether the task can change files that outlive it, in a named volume or on the host. A
    /// bind-mounted socket without a bind rule counts too, because the task may control its node
    /// through the socket.
    pub fn writes_data(&self) -> bool {
        self.writable_contents().any(|content| match content {
            MountContent::NamedVolume => true,
            MountContent::HostPath { is_declared_empty, .. } => !is_declared_empty,
            MountContent::AnonymousVolume { .. } | MountContent::Tmpfs => false,
        })
    }

    /// Whether a task on another node would lack files that this one has. Unlike with
    /// [`Self::writes_data`], read-only and anonymous volumes count.
    pub fn has_local_files(&self) -> bool {
        self.container.mounts.iter().any(|mount| match self.content_of(mount) {
            MountContent::NamedVolume | MountContent::AnonymousVolume { .. } => true,
            MountContent::HostPath { is_declared_empty, .. } => {
                !mount.read_only && !is_declared_empty
            }
            MountContent::Tmpfs => false,
        })
    }

    /// Whether an earlier version, after a rollback, would see data that this version has written.
    /// Unlike with [`Self::writes_data`], an anonymous volume with options counts.
    pub fn leaves_data_to_next_version(&self) -> bool {
        self.writable_contents().any(|content| match content {
            MountContent::NamedVolume => true,
            MountContent::AnonymousVolume { has_options } => has_options,
            MountContent::HostPath { is_declared_empty, .. } => !is_declared_empty,
            MountContent::Tmpfs => false,
        })
    }

    /// Whether a one-off task can access the service's data through `mount`. This is true for a
    /// named volume even if it is read-only, and for a host path even if its rule declares that it
    /// contains no data.
    pub fn exposes_data(&self, mount: &Mount) -> bool {
        match self.content_of(mount) {
            MountContent::NamedVolume => true,
            MountContent::HostPath { is_socket, .. } => !mount.read_only && !is_socket,
            MountContent::AnonymousVolume { .. } | MountContent::Tmpfs => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::spec::MountKind;
    use crate::testing::mounting;

    #[test]
    fn each_rule_counts_its_own_kinds_of_mounts() {
        // `expected` has one letter for each predicate that is true, and `.` otherwise: `w` writes
        // data, `l` has local files, `n` leaves data to the next version, `e` exposes data, `p`
        // writes a host path.
        for (source, read_only, expected) in [
            ("data", false, "wlne."),
            ("data", true, ".l.e."),
            ("", false, ".l..."),
            ("with options", false, ".ln.."),
            ("/srv/data", false, "wlnep"),
            ("/srv/data", true, "....."),
            ("/run/docker.sock", false, "wln.."),
        ] {
            let mut task = mounting("db", &[(source, "/data")]).task;
            let mount = &mut task.container.mounts[0];
            mount.read_only = read_only;
            if source.starts_with('/') {
                let propagation = Default::default();
                mount.kind = MountKind::Bind { source: source.to_owned(), propagation };
            } else if let (MountKind::Volume { name, options, .. }, "with options") =
                (&mut mount.kind, source)
            {
                name.clear();
                options.insert("type".to_owned(), "nfs".to_owned());
            }
            let answers = [
                (task.writes_data(), 'w'),
                (task.has_local_files(), 'l'),
                (task.leaves_data_to_next_version(), 'n'),
                (task.exposes_data(&task.container.mounts[0]), 'e'),
                (task.written_paths().next().is_some(), 'p'),
            ];
            let letters = answers.map(|(holds, letter)| if holds { letter } else { '.' });
            assert_eq!(String::from_iter(letters), expected, "{source}, {read_only}");
        }
    }
}
