//! A task's secrets and configs, stored in a per-task tmpfs. They survive a daemon restart, and are
//! never written to disk.
//!
//! Each file is named after its position in the spec. It is either bind-mounted read-only into the
//! task's containers, or read as the value of an environment variable. The list of revisions is
//! written last, so work that a crash interrupts is redone. All functions in this module block.

use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use shoal_atomic_file::Durability;
use shoal_engine::{ContainerConfig, SecretVariable};
use shoal_model::TaskId;
use shoal_model::secret::{SecretRef, TaskFile};
use shoal_model::spec::{Mount, MountKind};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const REVISIONS: &str = "revisions";

/// The directory of one task.
#[derive(Clone)]
pub(crate) struct FileDir(PathBuf);

/// The tasks that have a directory under `root`.
pub(crate) fn holders(root: &Path) -> Vec<TaskId> {
    let entries = fs::read_dir(root).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

impl FileDir {
    pub(crate) fn new(root: &Path, task_id: TaskId) -> Self {
        Self(root.join(task_id.to_string()))
    }

    pub(crate) fn is_filled(&self) -> bool {
        self.0.join(REVISIONS).exists()
    }

    /// Adds the files to a container's configuration, as mounts and as environment variables.
    pub(crate) fn grant(&self, references: &[SecretRef], config: &mut ContainerConfig) {
        for (place, used) in references.iter().enumerate() {
            let file = self.file(place);
            if used.is_variable {
                config.secret_env.push(SecretVariable { name: used.target.clone(), file });
                continue;
            }
            let source = file.to_string_lossy().into_owned();
            let kind = MountKind::Bind { source, propagation: String::new() };
            let mount =
                Mount { kind, target: used.path(), read_only: true, options: Default::default() };
            config.host.mounts.push(mount.into());
        }
    }

    /// Writes the files if any of them has a newer revision. Returns the signals that the caller
    /// must send before it calls [`Self::commit`].
    pub(crate) fn write(&self, files: &[TaskFile]) -> io::Result<Option<BTreeSet<String>>> {
        let known = unless_missing(fs::read_to_string(self.0.join(REVISIONS)))?;
        let mut known = known.lines().map(|line| line.parse::<u64>().ok());
        let newer: Vec<_> = files
            .iter()
            .filter(|file| Some(file.content.number) > known.next().flatten())
            .collect();
        if newer.is_empty() {
            return Ok(None);
        }
        self.mount()?;
        // Every file is compared, because a templated file changes when the files that it includes
        // do.
        for (place, file) in files.iter().enumerate() {
            let path = self.file(place);
            let data = &file.content.data.0;
            if !fs::read(&path).is_ok_and(|old| old == *data) {
                // The file is overwritten in place. A bind mount holds the inode, so a rename would
                // not reach the container.
                let mut open =
                    File::options().write(true).create(true).truncate(false).open(path)?;
                open.write_all(data)?;
                open.set_len(data.len() as u64)?;
            }
        }
        Ok(Some(newer.into_iter().filter_map(|file| file.signal.clone()).collect()))
    }

    pub(crate) fn commit(&self, files: &[TaskFile]) -> io::Result<()> {
        let lines: Vec<_> = files.iter().map(|file| file.content.number.to_string()).collect();
        let path = self.0.join(REVISIONS);
        shoal_atomic_file::replace(&path, lines.join("\n").as_bytes(), 0o600, Durability::Cached)
    }

    /// Sets the files' owners and modes. The user and group ids are host ids.
    pub(crate) fn hand_over(&self, references: &[SecretRef]) -> io::Result<()> {
        references.iter().enumerate().try_for_each(|(place, used)| {
            std::os::unix::fs::chown(self.file(place), Some(used.uid), Some(used.gid))?;
            fs::set_permissions(self.file(place), Permissions::from_mode(used.mode & 0o777))
        })
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        match umount2(&self.0, MntFlags::MNT_DETACH) {
            Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => unless_missing(fs::remove_dir(&self.0)),
            Err(errno) => Err(errno.into()),
        }
    }

    fn file(&self, place: usize) -> PathBuf {
        self.0.join(place.to_string())
    }

    fn mount(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        if fs::metadata(&self.0)?.dev() != fs::metadata(self.0.join(".."))?.dev() {
            return Ok(());
        }
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
        let with =
            |options: &str| mount(Some("tmpfs"), &self.0, Some("tmpfs"), flags, Some(options));
        // `noswap` needs Linux 6.4, so a failed mount is retried without it.
        Ok(with("mode=700,noswap").or_else(|_| with("mode=700"))?)
    }
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        other => other,
    }
}
