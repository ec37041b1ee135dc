//! The directory of a layer that is being unpacked. It remembers which directories the archive
//! never listed.

use super::names::path_of;
use super::root::Root;
use super::xattr::{OPAQUE_XATTR, set_xattr};
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag};
use nix::sys::stat::{FileStat, Mode, SFlag, fstatat, mkdirat};
use nix::unistd::{UnlinkatFlags, unlinkat};
use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;
use std::rc::Rc;

/// Maximum total size of the directory paths kept in memory so that their timestamps can be set
/// later: 24 MiB.
pub(crate) const DIRECTORY_PATHS_BYTES_MAX: usize = 24 << 20;

/// A directory tree that is being written.
pub(crate) struct Confined {
    root: Root,
    /// The cached parent directory of the last entry. Archives list a directory's files
    /// consecutively.
    last: Option<(Vec<u8>, Rc<OwnedFd>)>,
    /// Directories that the archive used without listing them before.
    implicit: BTreeSet<Vec<u8>>,
    /// The total length of the paths of the implicit directories.
    implicit_bytes: usize,
}

impl Confined {
    pub(crate) fn open(root: &Path) -> io::Result<Self> {
        Ok(Self {
            root: Root::open(root)?,
            last: None,
            implicit: BTreeSet::new(),
            implicit_bytes: 0,
        })
    }

    /// Opens a directory. Symbolic links in the parent components are resolved inside the tree, and
    /// a link as the last component is rejected.
    pub(crate) fn open_dir(&self, path: &[u8]) -> io::Result<OwnedFd> {
        self.open_at(path, OFlag::O_RDONLY | OFlag::O_NOFOLLOW)
    }

    fn open_at(&self, path: &[u8], flags: OFlag) -> io::Result<OwnedFd> {
        self.root.open_inside(path_of(path), flags | OFlag::O_DIRECTORY, Mode::empty())
    }

    /// Opens the directory `path`, creating it and its parents if they are missing.
    pub(crate) fn parent(&mut self, path: &[u8]) -> io::Result<Rc<OwnedFd>> {
        if let Some((last, fd)) = &self.last
            && last == path
        {
            return Ok(Rc::clone(fd));
        }
        let fd = match self.open_at(path, OFlag::O_PATH) {
            Err(err) if matches!(err.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => {
                self.make_parents(path)?
            }
            other => other?,
        };
        let fd = Rc::new(fd);
        self.last = Some((path.to_vec(), Rc::clone(&fd)));
        Ok(fd)
    }

    fn make_parents(&mut self, path: &[u8]) -> io::Result<OwnedFd> {
        let mut dir = self.open_at(b"", OFlag::O_PATH)?;
        let mut end = 0;
        while end < path.len() {
            let start = if end == 0 { 0 } else { end + 1 };
            end = path[start..].iter().position(|b| *b == b'/').map_or(path.len(), |at| start + at);
            let prefix = &path[..end];
            let name = &path[start..end];
            dir = match self.open_at(prefix, OFlag::O_PATH) {
                Ok(dir) => dir,
                Err(err) => {
                    self.make_implicit(&dir, prefix, name, err)?;
                    self.open_at(prefix, OFlag::O_PATH)?
                }
            };
        }
        Ok(dir)
    }

    fn make_implicit(
        &mut self,
        dir: &OwnedFd,
        prefix: &[u8],
        name: &[u8],
        err: io::Error,
    ) -> io::Result<()> {
        match stat(dir, name)? {
            None if err.raw_os_error() == Some(libc::ENOENT) => {
                mkdirat(dir, name, Mode::from_bits_truncate(0o755))?;
                // Limit the memory for these paths, because a single entry with a deep path can
                // create two thousand implicit directories.
                self.implicit_bytes += prefix.len();
                if self.implicit_bytes > DIRECTORY_PATHS_BYTES_MAX {
                    return Err(io::Error::other(format!(
                        "the layer has more than {DIRECTORY_PATHS_BYTES_MAX} bytes of implicit \
                         directory paths"
                    )));
                }
                self.implicit.insert(prefix.to_vec());
                Ok(())
            }
            // The layer has a whiteout for this directory, and then a file inside it. Replace the
            // whiteout with an opaque directory, so that the lower content stays hidden.
            Some(meta) if is_whiteout(&meta) => {
                unlinkat(dir, name, UnlinkatFlags::NoRemoveDir)?;
                mkdirat(dir, name, Mode::from_bits_truncate(0o755))?;
                set_xattr(&self.open_dir(prefix)?, OPAQUE_XATTR, b"y")
            }
            _ => Err(err),
        }
    }

    /// Forgets the cached directory: something on its path may have been replaced.
    pub(crate) fn forget(&mut self) {
        self.last = None;
    }

    /// Removes a directory from the implicit set, because the archive has listed it explicitly.
    pub(crate) fn listed(&mut self, path: &[u8]) {
        self.implicit.remove(path);
    }

    pub(crate) fn into_implicit(self) -> Vec<Vec<u8>> {
        self.implicit.into_iter().collect()
    }
}

/// The metadata of `name` in `dir`, not following a link; `None` if there is nothing.
pub(crate) fn stat(dir: &OwnedFd, name: &[u8]) -> io::Result<Option<FileStat>> {
    match fstatat(dir, name, AtFlags::AT_SYMLINK_NOFOLLOW) {
        Ok(meta) => Ok(Some(meta)),
        Err(Errno::ENOENT) => Ok(None),
        Err(err) => Err(err.into()),
    }
}

/// Whether the file is of this type.
pub(crate) fn is_type(meta: &FileStat, kind: SFlag) -> bool {
    meta.st_mode & SFlag::S_IFMT.bits() == kind.bits()
}

/// Whether the file is an overlayfs whiteout, which marks a deleted name: a character device with
/// number 0/0.
pub(crate) fn is_whiteout(meta: &FileStat) -> bool {
    is_type(meta, SFlag::S_IFCHR) && meta.st_rdev == 0
}

/// Removes whatever `name` is, a whole tree included.
pub(crate) fn remove(dir: &OwnedFd, name: &[u8]) -> io::Result<()> {
    match unlinkat(dir, name, UnlinkatFlags::NoRemoveDir) {
        Ok(()) | Err(Errno::ENOENT) => Ok(()),
        Err(Errno::EISDIR) => {
            use std::os::unix::ffi::OsStrExt;
            let by_fd = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string());
            crate::remove::remove_tree(&by_fd.join(std::ffi::OsStr::from_bytes(name)))
        }
        Err(err) => Err(err.into()),
    }
}
