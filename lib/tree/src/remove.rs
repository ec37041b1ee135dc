//! Removal of whole directories, however deep a container or an archive has made them.

use nix::NixPath;
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, openat, renameat};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, unlinkat};
use std::fs;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::Path;

/// The most nested directories that are open at a time. Each takes two descriptors.
const LEVELS_MAX: u32 = 32;

/// Removes a file, or a directory and its content. A missing path is not an error.
///
/// Stack and file descriptor use is bounded: a directory nested deeper than `LEVELS_MAX` is first
/// moved up to the top. A mount point is never entered, and makes the removal fail with `EBUSY`.
///
/// # Errors
/// When a system call fails; part of the content may already be gone.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let removed = match fs::symlink_metadata(path) {
        Ok(meta) if meta.is_dir() => remove_directory(path),
        Ok(_) => fs::remove_file(path),
        Err(err) => Err(err),
    };
    match removed {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn remove_directory(path: &Path) -> io::Result<()> {
    let Some(top) = remove_or_open(AT_FDCWD, path)? else { return Ok(()) };
    let mut tree = Tree { top, moved: 0 };
    loop {
        let before = tree.moved;
        let top = tree.top.try_clone()?;
        tree.clear(&top, LEVELS_MAX)?;
        if tree.moved == before {
            return fs::remove_dir(path);
        }
    }
}

/// Removes the directory if it is empty, and otherwise opens it. The kernel reports a mount point
/// before it checks for emptiness.
fn remove_or_open<P: NixPath + ?Sized>(
    parent: BorrowedFd<'_>,
    name: &P,
) -> Result<Option<OwnedFd>, Errno> {
    match unlinkat(parent, name, UnlinkatFlags::RemoveDir) {
        Err(Errno::ENOTEMPTY | Errno::EEXIST | Errno::ENOSPC | Errno::EDQUOT) => {
            let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
            openat(parent, name, flags, Mode::empty()).map(Some)
        }
        removed => removed.map(|()| None),
    }
}

struct Tree {
    top: OwnedFd,
    /// The number of directories moved up to `top` so far, which is used to name them.
    moved: u64,
}

impl Tree {
    /// Removes the contents of `dir`, descending at most `levels` further levels.
    fn clear(&mut self, dir: &OwnedFd, levels: u32) -> Result<(), Errno> {
        let flags = OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let mut entries = Dir::openat(dir, ".", flags, Mode::empty())?;
        for entry in entries.iter() {
            let entry = entry?;
            let name = entry.file_name();
            if matches!(name.to_bytes(), b"." | b"..") {
                continue;
            }
            match unlinkat(dir, name, UnlinkatFlags::NoRemoveDir) {
                Ok(()) | Err(Errno::ENOENT) => continue,
                Err(Errno::EISDIR) => {}
                Err(errno) => return Err(errno),
            }
            let Some(below) = levels.checked_sub(1) else {
                self.move_up(dir, name)?;
                continue;
            };
            if let Some(inner) = remove_or_open(dir.as_fd(), name)? {
                self.clear(&inner, below)?;
                unlinkat(dir, name, UnlinkatFlags::RemoveDir)?;
            }
        }
        Ok(())
    }

    fn move_up(&mut self, dir: &OwnedFd, name: &std::ffi::CStr) -> Result<(), Errno> {
        loop {
            let free = format!(".removing-{}", self.moved);
            self.moved += 1;
            match renameat(dir, name, &self.top, free.as_str()) {
                // The tree that is being removed already has an entry of this name, so try the next
                // name.
                Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOTDIR) => {}
                other => return other,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_deeper_than_any_path_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        fs::create_dir(&root).unwrap();
        fs::write(root.join(".removing-0"), "taken").unwrap();
        let flags = OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let mut at = nix::fcntl::open(&root, flags, Mode::empty()).unwrap();
        for _ in 0..5_000 {
            nix::sys::stat::mkdirat(&at, "d", Mode::S_IRWXU).unwrap();
            nix::unistd::symlinkat("/", &at, "link").unwrap();
            at = openat(&at, "d", flags, Mode::empty()).unwrap();
        }
        remove_tree(&root).unwrap();
        assert!(!root.exists());
        remove_tree(&root).unwrap();
    }
}
