//! Paths inside a container. The image controls them, and other containers may change them at any
//! moment.
//!
//! A path is resolved once, to a descriptor, and all later work uses that descriptor. Magic links
//! (`/proc/self/fd/N`, `/proc/PID/root`) are never followed: after `pivot_root` they are the only
//! links that still lead to the host.

use super::sys::SysResult;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::sys::stat::{Mode, SFlag, fstat, mkdirat, mknodat};
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

/// The kernel's own limit for links in one path.
const LINKS_MAX: u32 = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    File,
}

pub(super) fn kind_of(fd: impl AsFd) -> SysResult<Kind> {
    let is_dir = fstat(fd)?.st_mode & libc::S_IFMT == libc::S_IFDIR;
    Ok(if is_dir { Kind::Directory } else { Kind::File })
}

pub(super) fn find(path: &Path) -> SysResult<OwnedFd> {
    open(path, OFlag::O_PATH)
}

/// Opens `path` without following symbolic links. Fails with `ELOOP` if any component is a link.
pub(super) fn find_real(path: &Path) -> SysResult<OwnedFd> {
    open_at(AT_FDCWD, path, OFlag::O_PATH, ResolveFlag::RESOLVE_NO_SYMLINKS)
}

pub(super) fn open(path: &Path, flags: OFlag) -> SysResult<OwnedFd> {
    open_at(AT_FDCWD, path, flags, ResolveFlag::empty())
}

pub(super) fn open_at(
    dir: impl AsFd,
    path: &Path,
    flags: OFlag,
    resolve: ResolveFlag,
) -> SysResult<OwnedFd> {
    let resolve = resolve | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    openat2(dir, path, OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve))
}

/// Finds `path`, creating it and its parents if needed. The target of a dangling link is created
/// too: in many images `/var/run` and `/etc/resolv.conf` point to paths that only a running system
/// has.
pub(super) fn find_or_create(path: &Path, kind: Kind) -> SysResult<OwnedFd> {
    let mut links_left = LINKS_MAX;
    create(path, kind, &mut links_left)
}

fn create(path: &Path, kind: Kind, links_left: &mut u32) -> SysResult<OwnedFd> {
    match find(path) {
        Err(Errno::ENOENT) => {}
        other => return other,
    }
    let parent = path.parent().unwrap_or(Path::new("/"));
    let dir = create(parent, Kind::Directory, links_left)?;
    // A path that ends in `..` has no file name, and exists once its parents do.
    let Some(name) = path.file_name() else { return find(path) };
    if let Ok(target) = readlinkat(&dir, name) {
        *links_left = links_left.checked_sub(1).ok_or(Errno::ELOOP)?;
        return create(&parent.join(target), kind, links_left);
    }
    let created = match kind {
        Kind::Directory => mkdirat(&dir, name, Mode::from_bits_truncate(0o755)),
        Kind::File => mknodat(&dir, name, SFlag::S_IFREG, Mode::from_bits_truncate(0o644), 0),
    };
    match created {
        Ok(()) | Err(Errno::EEXIST) => find(path),
        Err(errno) => Err(errno),
    }
}
