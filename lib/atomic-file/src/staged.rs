//! Writes the new content under a temporary name, and renames it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Whether a file must survive a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The file and its directory are both synced to the disk.
    Synced,
    /// Survives a process crash, but not a machine crash. For data that a reboot makes worthless
    /// anyway.
    Cached,
    /// Like `Cached`, for a file that is deleted soon and should never reach the disk. A power cut
    /// may leave it empty.
    Volatile,
}

/// Creates or replaces `path` in an existing directory. The umask applies to `mode`.
///
/// # Errors
/// Any error from the file system. The old content stays, unless only the directory's sync failed.
pub fn replace(path: &Path, bytes: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    Staged::write(path, bytes, mode, durability)?.commit()
}

/// Makes creations, renames and removals in `dir` survive a power cut.
///
/// # Errors
/// Any error from the file system.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// [`replace`] in two steps. Dropping it discards the new content.
#[derive(Debug)]
#[must_use]
pub struct Staged<'a> {
    path: &'a Path,
    temporary: PathBuf,
    durability: Durability,
    renamed: bool,
}

impl<'a> Staged<'a> {
    /// Writes the new content beside `path`.
    ///
    /// # Errors
    /// Any error from the file system.
    pub fn write(
        path: &'a Path,
        bytes: &[u8],
        mode: u32,
        durability: Durability,
    ) -> io::Result<Self> {
        Self::write_with(path, bytes, mode, durability, &|_| {})
    }

    /// Writes the new content, and calls `finish` on the temporary file before it is synced.
    pub(crate) fn write_with(
        path: &'a Path,
        bytes: &[u8],
        mode: u32,
        durability: Durability,
        finish: &dyn Fn(&File),
    ) -> io::Result<Self> {
        let temporary = path.with_added_extension("tmp");
        // Never reuse a leftover temporary file: it may have a more permissive mode, or be a
        // symlink.
        let create = || File::options().write(true).create_new(true).mode(mode).open(&temporary);
        let mut file = match create() {
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(&temporary)?;
                create()?
            }
            created => created?,
        };
        let staged = Self { path, temporary, durability, renamed: false };
        file.write_all(bytes)?;
        finish(&file);
        if durability == Durability::Synced {
            file.sync_all()?;
        }
        Ok(staged)
    }

    /// Atomically replaces the file with the new content.
    ///
    /// # Errors
    /// Any error from the file system.
    pub fn commit(mut self) -> io::Result<()> {
        if self.durability == Durability::Volatile && exchange(&self.temporary, self.path) {
            // After the swap, the temporary file has the old content, and dropping `self` removes
            // it.
            return Ok(());
        }
        fs::rename(&self.temporary, self.path)?;
        self.renamed = true;
        match self.durability {
            Durability::Synced => sync_dir(&self.path.with_file_name(".")),
            Durability::Cached | Durability::Volatile => Ok(()),
        }
    }
}

/// Atomically swaps the two files, and returns whether that worked. ext4 and btrfs flush a file to
/// disk when it is renamed over another, but not when the two are swapped.
#[cfg(target_os = "linux")]
fn exchange(one: &Path, other: &Path) -> bool {
    use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};
    renameat2(AT_FDCWD, one, AT_FDCWD, other, RenameFlags::RENAME_EXCHANGE).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn exchange(_: &Path, _: &Path) -> bool {
    false
}

impl Drop for Staged<'_> {
    fn drop(&mut self) {
        if !self.renamed {
            // An error is ignored, because the next write removes a leftover temporary file.
            drop(fs::remove_file(&self.temporary));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, symlink};

    #[test]
    fn a_volatile_file_is_created_and_replaced_without_a_leftover() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        for bytes in [b"old", b"new"] {
            replace(&path, bytes, 0o600, Durability::Volatile).unwrap();
            assert_eq!(fs::read(&path).unwrap(), bytes);
            assert_eq!(dir.path().read_dir().unwrap().count(), 1);
        }
    }

    #[test]
    fn an_open_reader_keeps_the_old_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        replace(&path, b"older", 0o644, Durability::Cached).unwrap();
        let reader = File::open(&path).unwrap();
        replace(&path, b"new", 0o600, Durability::Synced).unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "older");
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn a_leftover_link_is_removed_and_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        symlink("elsewhere", dir.path().join("node.key.tmp")).unwrap();
        replace(&dir.path().join("node.key"), b"secret", 0o600, Durability::Cached).unwrap();
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn a_failure_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        fs::create_dir(&path).unwrap();
        replace(&path, b"new", 0o600, Durability::Cached).unwrap_err();
        assert_eq!(dir.path().read_dir().unwrap().count(), 1);
    }
}
