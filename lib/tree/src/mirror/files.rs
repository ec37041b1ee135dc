//! File system helpers used by both the source and the destination.

use crate::walk::Node;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::unistd::{Whence, lseek};
use shoal_model::primitives::error::printable;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt as _;

/// The maximum depth of nested directories, not counting the root.
pub(super) const DEPTH_MAX: usize = 256;
/// Memory limit for the names in all directories from the root down to the current one.
pub(super) const NAMES_BYTES_MAX: usize = 256 << 20;
const NAME_BYTES_MAX: usize = 255;
const SHOWN_PATH_CHARS_MAX: usize = 300;

/// Fails unless `name` is a single path component that refers to a child of its directory.
pub(super) fn check_name(name: &[u8]) -> io::Result<()> {
    let is_special = matches!(name, b"" | b"." | b"..");
    if is_special || name.len() > NAME_BYTES_MAX || name.contains(&b'/') || name.contains(&0) {
        return Err(invalid("a file's name is not valid"));
    }
    Ok(())
}

/// The file of that name in `dir`, which may be a link.
pub(super) fn child(dir: &Node, name: &[u8]) -> io::Result<Option<Node>> {
    check_name(name)?;
    let resolve = ResolveFlag::RESOLVE_BENEATH
        | ResolveFlag::RESOLVE_NO_SYMLINKS
        | ResolveFlag::RESOLVE_NO_XDEV;
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    match openat2(&dir.fd, name, OpenHow::new().flags(flags).resolve(resolve)) {
        Err(Errno::ENOENT) => Ok(None),
        Err(Errno::EXDEV) => Err(unsupported("it is a mount point: unmount it")),
        fd => Node::new(fd?).map(Some),
    }
}

/// Returns the sorted names in a directory, and subtracts their memory from `space`.
pub(super) fn names(dir: &Node, space: &mut usize) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(dir.by_descriptor())? {
        let name = entry?.file_name().into_vec();
        let left = space.checked_sub(name.len() + 2 * size_of::<Vec<u8>>());
        *space = left.ok_or_else(|| unsupported("the directory has too many files"))?;
        names.push(name);
    }
    names.sort_unstable();
    // Remove duplicates, because a name that is deleted and recreated during the listing can appear
    // twice.
    names.dedup();
    Ok(names)
}

/// Returns the first offset at or after `from` that is not in a hole.
pub(super) fn next_data(file: &File, from: u64) -> io::Result<Option<u64>> {
    seek(file, from, Whence::SeekData)
}

/// Returns the first offset at or after `from` that is in a hole or at the end of the file. Returns
/// `None` if the file ends before `from`.
pub(super) fn next_hole(file: &File, from: u64) -> io::Result<Option<u64>> {
    seek(file, from, Whence::SeekHole)
}

fn seek(file: &File, from: u64, whence: Whence) -> io::Result<Option<u64>> {
    match lseek(file, from.cast_signed(), whence) {
        Err(Errno::ENXIO) => Ok(None),
        found => Ok(Some(found?.cast_unsigned())),
    }
}

/// Creates the error for a peer that violates the protocol.
pub(super) fn invalid(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// The error for a tree that no pass can copy.
pub(super) fn unsupported(reason: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, reason)
}

/// Adds the file's path to an error, preserving the error kind.
pub(super) fn about(path: &[u8], err: &io::Error) -> io::Error {
    let path = printable(&String::from_utf8_lossy(path), SHOWN_PATH_CHARS_MAX);
    let kind = if crate::disk::is_disk_full(err) { io::ErrorKind::StorageFull } else { err.kind() };
    io::Error::new(kind, format!("cannot copy `/{path}`: {err}"))
}
