//! Writes entries into a tree that a hostile container may be changing.
//!
//! Any name can turn into a link at any time. Directories are therefore resolved inside the root,
//! the last component is never followed, and metadata is set by descriptor.

use super::disk::{ENTRY_BYTES, Pace};
use super::names::{normal, path_of};
use super::pack::Packer;
use super::read::malformed;
use super::root::Root;
use super::tarball::{Entry, Kind};
use super::unpack::{UnpackError, timespec, write_file};
use super::walk::Node;
use super::xattr::set_portable;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, openat};
use nix::sys::stat::{
    FchmodatFlags, Mode, SFlag, UtimensatFlags, fchmodat, makedev, mkdirat, mknodat, utimensat,
};
use nix::unistd::{UnlinkatFlags, fchownat, linkat, symlinkat, unlinkat};
use shoal_model::primitives::error::chain;
use std::io::{self, BufRead};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// How to resolve a name clash between a directory and a file of another kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clash {
    Refuse,
    /// The new entry replaces the existing file, unless that is a directory with content.
    Replace,
    /// Like `Replace`, but a link to a directory counts as that directory.
    KeepLinks,
}

/// Writes entries below one directory of a root.
#[derive(Debug)]
pub struct Extractor<'a> {
    root: &'a Root,
    base: &'a Path,
    clash: Clash,
    pace: Pace,
    /// The parent directories of the last entry, with the timestamps to set on them. That is
    /// deferred, because adding a file changes a directory's timestamp.
    unfinished: Vec<(PathBuf, (i64, u32))>,
}

impl<'a> Extractor<'a> {
    /// Entries are relative to `base`, which keeps its own owner and mode.
    pub fn new(root: &'a Root, base: &'a Path, clash: Clash) -> Self {
        Self { root, base, clash, pace: Pace::default(), unfinished: Vec::new() }
    }

    /// Writes one entry and its missing parents. An error keeps its kind and names the file.
    pub fn put(&mut self, entry: Entry, data: &mut dyn BufRead) -> io::Result<()> {
        let Some((dir, name)) = self.locate(&entry.path) else { return Ok(()) };
        // GNU tar stores a file that is named twice as a link to itself. Unlinking the destination
        // first would delete the file.
        if entry.kind == Kind::HardLink && self.locate(&entry.link) == self.locate(&entry.path) {
            return Ok(());
        }
        let path = dir.join(path_of(&name));
        let written = self.leave(&dir).and_then(|()| {
            let parent = Node::new(self.root.open_or_create(&dir, true)?)?;
            if self.clear_way(&parent, &name, &path, entry.kind == Kind::Directory)? {
                self.create(&parent, &name, &entry, data)
            } else {
                Ok(())
            }
        });
        written.map_err(|err| {
            io::Error::new(err.kind(), format!("cannot write `{}`: {err}", normal(&path).display()))
        })?;
        if entry.kind == Kind::Directory {
            self.unfinished.push((path, entry.mtime));
        }
        Ok(())
    }

    /// Sets the timestamps of the remaining directories.
    pub fn finish(mut self) -> io::Result<()> {
        self.leave(Path::new(""))
    }

    fn leave(&mut self, next: &Path) -> io::Result<()> {
        while let Some((path, time)) = self.unfinished.pop_if(|(dir, _)| !next.starts_with(dir)) {
            // Skip a directory that has been removed meanwhile or is read-only.
            if let Some(dir) = self.root.node(&path).ok().filter(Node::is_dir) {
                unless_read_only(set_time(&dir, time))?;
            }
        }
        Ok(())
    }

    /// Splits `path` into its parent directory within the root and its file name. Returns `None`
    /// for the base itself.
    fn locate(&self, path: &[u8]) -> Option<(PathBuf, Vec<u8>)> {
        let path = normal(path_of(path));
        let dir = self.base.join(path.parent()?.strip_prefix("/").ok()?);
        Some((dir, path.file_name()?.as_bytes().to_vec()))
    }

    /// Removes any existing file that conflicts with an entry. Returns `false` if an existing link
    /// to a directory is kept instead of the entry.
    fn clear_way(&self, parent: &Node, name: &[u8], path: &Path, is_dir: bool) -> io::Result<bool> {
        let Some(there) = parent.child(name)? else { return Ok(true) };
        let refuse =
            |old: &str, new: &str| Err(malformed(format!("cannot overwrite {old} with {new}")));
        let flag = match (there.is_dir(), is_dir, self.clash) {
            (true, true, _) => return Ok(true),
            (true, false, Clash::Refuse) => return refuse("directory", "non-directory"),
            (false, true, Clash::Refuse) => return refuse("non-directory", "directory"),
            (false, true, Clash::KeepLinks)
                if self.root.follow(path)?.is_some_and(|to| to.is_dir()) =>
            {
                return Ok(false);
            }
            (true, ..) => UnlinkatFlags::RemoveDir,
            (false, ..) => UnlinkatFlags::NoRemoveDir,
        };
        unlinkat(&parent.fd, name, flag)?;
        Ok(true)
    }

    fn create(
        &self,
        parent: &Node,
        name: &[u8],
        entry: &Entry,
        data: &mut dyn BufRead,
    ) -> io::Result<()> {
        self.pace.admit(&parent.fd, ENTRY_BYTES)?;
        let device = makedev(entry.device.0.into(), entry.device.1.into());
        let node = |kind| mknodat(&parent.fd, name, kind, Mode::S_IRUSR, device);
        match entry.kind {
            Kind::File => {
                let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
                let file = openat(&parent.fd, name, flags, Mode::S_IRUSR | Mode::S_IWUSR)?;
                // Always set the owner, because the new file may have inherited its group from a
                // set-group-ID directory.
                set_owner(&file, entry)?;
                let file = std::fs::File::from(file);
                return write_file(data, &file, entry, &self.pace).map(drop).map_err(
                    |err| match err {
                        UnpackError::Write { err, .. } => err,
                        UnpackError::DiskFull { .. } => Errno::ENOSPC.into(),
                        other => malformed(chain(&other)),
                    },
                );
            }
            Kind::HardLink => {
                let (dir, target) = self.locate(&entry.link).ok_or(Errno::EINVAL)?;
                let dir = self.root.open_inside(&dir, OFlag::O_PATH, Mode::empty())?;
                return Ok(linkat(&dir, &target[..], &parent.fd, name, AtFlags::empty())?);
            }
            Kind::Directory => match mkdirat(&parent.fd, name, Mode::S_IRWXU) {
                Err(Errno::EEXIST) => {}
                made => made?,
            },
            Kind::Symlink => symlinkat(entry.link.as_slice(), &parent.fd, name)?,
            Kind::Fifo => node(SFlag::S_IFIFO)?,
            Kind::CharDevice => node(SFlag::S_IFCHR)?,
            Kind::BlockDevice => node(SFlag::S_IFBLK)?,
        }
        // The container may have swapped the new entry for a program of its own, which must not get
        // this entry's owner and mode.
        let made = parent.child(name)?.filter(|made| made.kind() == Some(entry.kind));
        unless_read_only(set_metadata(&made.ok_or(Errno::ESTALE)?, entry))
    }
}

/// Copies a file to the name `to`, or a directory's content and metadata into the directory `to`.
/// The parent of `to` must be a trusted directory of the host.
pub fn copy_tree(from: &Node, to: &Path) -> io::Result<()> {
    let (parent, name) = to.parent().zip(to.file_name()).ok_or(Errno::EINVAL)?;
    copy_as(from, &Root::open(parent)?, name.as_bytes())
}

/// Copies a directory's content and metadata into `to`, which containers may change meanwhile.
pub fn copy_into(from: &Node, to: &Root) -> io::Result<()> {
    copy_as(from, to, b".")?;
    unless_read_only(set_metadata(&to.top()?, &from.entry(b"")?.0))
}

fn copy_as(from: &Node, root: &Root, name: &[u8]) -> io::Result<()> {
    let mut extractor = Extractor::new(root, Path::new("/"), Clash::Refuse);
    let mut sink = |entry, data: &mut dyn BufRead| extractor.put(entry, data);
    let mut packer = Packer::new(&mut sink);
    from.walk(&mut |path, node| packer.add(&super::names::join(name, path), node).map(|()| true))?;
    extractor.finish()
}

/// Copies the owner, mode, timestamp and extended attributes from one host directory to another.
pub fn copy_attributes(from: &Path, to: &Path) -> io::Result<()> {
    set_metadata(&Root::open(to)?.top()?, &Root::open(from)?.top()?.entry(b"")?.0)
}

/// Ignores the error of a read-only file system, because a read-only directory may lie on the way
/// to a writable volume.
fn unless_read_only(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(err) if err.kind() == io::ErrorKind::ReadOnlyFilesystem => Ok(()),
        other => other,
    }
}

fn set_owner(file: &OwnedFd, entry: &Entry) -> nix::Result<()> {
    fchownat(file, "", Some(entry.uid.into()), Some(entry.gid.into()), AtFlags::AT_EMPTY_PATH)
}

fn set_metadata(file: &Node, entry: &Entry) -> io::Result<()> {
    // The owner comes first: changing it clears the set-user-ID bit.
    set_owner(&file.fd, entry)?;
    if entry.kind != Kind::Symlink {
        let mode = Mode::from_bits_truncate(entry.mode);
        fchmodat(AT_FDCWD, &file.by_descriptor(), mode, FchmodatFlags::FollowSymlink)?;
    }
    if file.is_dir() && !entry.xattrs.is_empty() {
        set_portable(&file.open()?, &entry.xattrs)?;
    }
    set_time(file, entry.mtime)
}

fn set_time(file: &Node, time: (i64, u32)) -> io::Result<()> {
    let time = timespec(time);
    Ok(utimensat(AT_FDCWD, &file.by_descriptor(), &time, &time, UtimensatFlags::FollowSymlink)?)
}
