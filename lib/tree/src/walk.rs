//! Reads a tree that may change meanwhile. Each name is resolved once, to a descriptor, and never
//! through a link.

use super::names::join;
use super::pack::{TreeNode, Visit, entry_of, kind_of, one_deeper};
use super::tarball::{Entry, Kind};
use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, fstat};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

/// A handle to a file of any kind, which does not open the file for I/O.
#[derive(Debug)]
pub struct Node {
    pub fd: OwnedFd,
    pub stat: FileStat,
    depth: usize,
}

impl Node {
    pub(crate) fn new(fd: OwnedFd) -> io::Result<Self> {
        Ok(Self { stat: fstat(&fd)?, fd, depth: 0 })
    }

    /// Returns the file type, or `None` for a socket, which archives can't store.
    pub fn kind(&self) -> Option<Kind> {
        kind_of(&self.stat)
    }

    /// Whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.kind() == Some(Kind::Directory)
    }

    /// Whether it is a regular file.
    pub fn is_file(&self) -> bool {
        self.kind() == Some(Kind::File)
    }

    /// Returns a path that refers to exactly this file through its descriptor.
    pub(crate) fn by_descriptor(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd()).into()
    }

    /// Opens a regular file or a directory for reading. Other kinds are rejected: a pipe might
    /// block forever, and a device node would give access to the host's device.
    pub fn open(&self) -> io::Result<File> {
        if !self.is_file() && !self.is_dir() {
            return Err(Errno::EINVAL.into());
        }
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        Ok(nix::fcntl::open(&self.by_descriptor(), flags, Mode::empty())?.into())
    }

    /// The names in a directory, sorted.
    pub fn names(&self) -> io::Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(self.by_descriptor())? {
            names.push(entry?.file_name().into_vec());
        }
        names.sort();
        Ok(names)
    }

    pub(crate) fn child(&self, name: &[u8]) -> io::Result<Option<Self>> {
        let depth = one_deeper(self.depth)?;
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        match openat(&self.fd, name, flags, Mode::empty()) {
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
            fd => Ok(Some(Self { depth, ..Self::new(fd?)? })),
        }
    }

    /// Visits this file, with an empty path, and then everything below it in the order of names.
    pub fn walk(&self, visit: &mut Visit<'_, Self>) -> io::Result<()> {
        self.walk_from(b"", visit)
    }

    fn walk_from(&self, path: &[u8], visit: &mut Visit<'_, Self>) -> io::Result<()> {
        if visit(path, self)? && self.is_dir() {
            for name in self.names()? {
                if let Some(child) = self.child(&name)? {
                    child.walk_from(&join(path, &name), visit)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the node's metadata and, for a regular file, the open file.
    pub fn entry(&self, path: &[u8]) -> io::Result<(Entry, Option<File>)> {
        entry_of(self, path)
    }
}

impl TreeNode for Node {
    fn stat(&self) -> &FileStat {
        &self.stat
    }

    fn open(&self) -> io::Result<File> {
        Self::open(self)
    }

    fn link_target(&self) -> io::Result<Vec<u8>> {
        Ok(readlinkat(&self.fd, "")?.into_vec())
    }

    fn try_clone(&self) -> io::Result<Self> {
        Self::new(self.fd.try_clone()?)
    }

    fn walk(&self, visit: &mut Visit<'_, Self>) -> io::Result<()> {
        Self::walk(self, visit)
    }
}
