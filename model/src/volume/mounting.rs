//! How the mounts of a spec relate to volumes.

use crate::spec::MountKind;
use crate::spec::mount_content::MountContent;
use crate::storage::policy::VolumePolicy;
use crate::{Service, Task, TaskSpec};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Returns the policy that `declarations` specify for the volume that `task` mounts as `name`.
/// `declarations` are the [`crate::ServiceSpec::volumes`] of some version of `service`.
/// Placeholders in volume names are expanded in the task, but not in the service.
pub fn declaration<'a>(
    declarations: &'a BTreeMap<String, VolumePolicy>,
    service: &Service,
    task: &Task,
    name: &str,
) -> Option<&'a VolumePolicy> {
    let mut mounts = service.spec.task.container.mounts.iter().zip(&task.spec.container.mounts);
    declarations.get(name).or_else(|| {
        mounts.find_map(|(written, filled)| match (&written.kind, &filled.kind) {
            (MountKind::Volume { name: template, .. }, MountKind::Volume { name: own, .. }) => {
                let (start, _) = template.split_once("{{")?;
                declarations.get(template).filter(|_| own == name && name.starts_with(start))
            }
            _ => None,
        })
    })
}

impl TaskSpec {
    /// Returns the names of the named volumes that the task mounts for writing.
    pub fn written_volumes(&self) -> impl Iterator<Item = &str> {
        self.named_volumes().filter(|name| self.writes(name))
    }

    /// Returns the host paths that the task mounts for writing. Sockets are excluded, because they
    /// contain no data.
    pub fn written_paths(&self) -> impl Iterator<Item = &str> {
        let of_data = MountContent::HostPath { is_socket: false, is_declared_empty: false };
        let mounts = self.container.mounts.iter();
        let written = mounts.filter(move |it| !it.read_only && self.content_of(it) == of_data);
        written.filter_map(|mount| match &mount.kind {
            MountKind::Bind { source, .. } => Some(source.as_str()),
            MountKind::Volume { .. } | MountKind::Tmpfs { .. } => None,
        })
    }

    /// Whether `path` is one of the [`Self::written_paths`], ignoring differences in how the path
    /// is written.
    pub fn writes_path(&self, path: &str) -> bool {
        self.written_paths().any(|own| Path::new(own) == Path::new(path))
    }

    /// Returns the named volume that an image's `VOLUME` at `path` would partly hide, and the
    /// hidden path within that volume. Returns `None` if the spec has a mount at exactly `path`,
    /// because that mount replaces the image's volume.
    pub fn volume_around(&self, path: &str) -> Option<(&str, PathBuf)> {
        let above =
            self.container.mounts.iter().filter_map(|mount| {
                Some((mount, Path::new(path).strip_prefix(&mount.target).ok()?))
            });
        let (mount, rest) = above.min_by_key(|(_, rest)| rest.components().count())?;
        let MountKind::Volume { name, .. } = &mount.kind else { return None };
        let is_inside = !name.is_empty() && rest.components().next().is_some();
        is_inside.then(|| (name.as_str(), Path::new(&mount.options.subpath).join(rest)))
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::mounting;

    #[test]
    fn an_images_volume_covers_a_part_of_the_nearest_named_volume_above_it() {
        let check = |mounts: &[(&str, &str)], expected: Option<(&str, &str)>| {
            let spec = mounting("db", mounts).task;
            let expected = expected.map(|(name, place)| (name, place.into()));
            assert_eq!(spec.volume_around("/var/lib/pg/data"), expected, "{mounts:?}");
        };
        check(&[("db", "/var/lib/pg/")], Some(("db", "data")));
        check(&[("all", "/var"), ("db", "/var/lib")], Some(("db", "pg/data")));
        check(&[("db", "/var/lib/pg/data/")], None);
        check(&[("db", "/var/lib/p")], None);
        check(&[("db", "/var/lib/pg/data/base")], None);
        check(&[("db", "/var/lib/pg"), ("", "/var/lib/pg/data")], None);
        check(&[("db", "/var"), ("", "/var/lib")], None);
    }
}
