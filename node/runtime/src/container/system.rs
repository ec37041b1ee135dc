//! The container's `/proc`, `/sys` and `/dev`: their mount points, sysctls, masked and read-only
//! paths.
//!
//! Protection is applied relative to the descriptor of the mount itself, so no link or later mount
//! can redirect it.

use super::paths::{self, Kind};
use super::sys::{SysResult, clone_tree, mount_setattr, move_mount, new_mount};
use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::fcntl::{OFlag, ResolveFlag};
use nix::sys::stat::fstat;
use nix::sys::statfs::{PROC_SUPER_MAGIC, fstatfs};
use shoal_model::spec::container::sysctl_path;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;

const PROC: &str = "/proc";
const DIRECTORIES: [&str; 3] = [PROC, "/sys", "/dev"];

/// The top mount on each of [`DIRECTORIES`].
#[derive(Default)]
pub(super) struct SystemMounts(Vec<(&'static str, OwnedFd)>);

impl SystemMounts {
    /// Attaches `tree` at `destination`, unless that would displace or forge a system directory.
    pub(super) fn attach(&mut self, tree: &OwnedFd, destination: &Path) -> Result<(), Failure> {
        let what = format!("mount `{}`", destination.display());
        let failed = |errno: Errno| Failure::os(Stage::Mounts, &what, errno as i32);
        let refuse = |reason| Err(Failure::new(Stage::Mounts, format!("{what}: {reason}")));
        let system = DIRECTORIES.into_iter().find(|name| destination == Path::new(name));
        // The system directories lie directly in the root, which no other process can change yet,
        // so this check for a symbolic link has no race.
        if system.is_some() && matches!(paths::find_real(destination), Err(Errno::ELOOP)) {
            return refuse("this path is a symbolic link in the image; change it to a directory");
        }
        if system == Some(PROC)
            && fstatfs(tree).map_err(failed)?.filesystem_type() != PROC_SUPER_MAGIC
        {
            return refuse("only a proc file system may be mounted there; choose another path");
        }
        let kind = paths::kind_of(tree).map_err(failed)?;
        let target = paths::find_or_create(destination, kind).map_err(failed)?;
        if paths::kind_of(&target).map_err(failed)? != kind {
            // The error message copies Docker's wording, because programs match on it.
            return refuse(
                "not a directory: Are you trying to mount a directory onto a file (or vice-versa)? Check if the \
                 specified host path exists and is the expected type",
            );
        }
        // A mount on `/` is refused: an exec would get that mount as its root, while process 1
        // keeps the one below.
        if is_root(&target).map_err(failed)? {
            return refuse("the path resolves to `/`; choose another path");
        }
        // A file whose destination starts with `/proc` is allowed, because tools such as lxcfs
        // replace single files there.
        let replaces_file = kind == Kind::File && destination.starts_with(PROC);
        if !replaces_file && self.is_in_proc(&target).map_err(failed)? {
            return refuse("the path resolves to a location in `/proc`; choose another path");
        }
        move_mount(tree.as_fd(), target.as_fd()).map_err(failed)?;
        if let Some(name) = system {
            self.0.retain(|(other, _)| *other != name);
            self.0.push((name, nix::unistd::dup(tree).map_err(failed)?));
        }
        Ok(())
    }

    /// Reopens the system mounts after the mount tree was copied. Looking them up by path is safe,
    /// because nobody can rename a mount point.
    pub(super) fn reopen(&mut self) -> Result<(), Failure> {
        for (name, mount) in &mut self.0 {
            *mount = paths::find_real(Path::new(name))
                .map_err(|e| Failure::os(Stage::Mounts, format!("open `{name}`"), e as i32))?;
        }
        Ok(())
    }

    pub(super) fn set_sysctl(&self, key: &str, value: &str) -> Result<(), Failure> {
        let path = sysctl_path(key)
            .map_err(|err| Failure::new(Stage::Kernel, format!("linux.sysctl: {err}")))?;
        let path = Path::new("sys").join(path);
        let resolve = ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_NO_XDEV;
        self.proc()
            .ok_or(Errno::ENOENT)
            .and_then(|proc| paths::open_at(proc, &path, OFlag::O_WRONLY, resolve))
            .and_then(|file| nix::unistd::write(file, value.as_bytes()))
            .map(drop)
            .map_err(|e| Failure::os(Stage::Kernel, format!("set the sysctl `{key}`"), e as i32))
    }

    /// Covers each path with an empty read-only directory or with `null`, a detached mount of the
    /// null device.
    pub(super) fn mask(&self, list: &[String], null: OwnedFd) -> Result<(), Failure> {
        // Each mask is a clone of the previous mask of the same kind, which is cheaper than a new
        // mount. The previous mask is already attached at that point, which older kernels require
        // for cloning.
        let mut directory = None::<OwnedFd>;
        let mut file = None;
        let mut null = Some(null);
        self.protect(list, "mask", |target| {
            let kind = paths::kind_of(target)?;
            let last = if kind == Kind::Directory { &mut directory } else { &mut file };
            let cover = match (&*last, kind) {
                (Some(last), _) => clone_tree(last.as_fd(), false)?,
                (None, Kind::File) => null.take().ok_or(Errno::EBADF)?,
                (None, Kind::Directory) => {
                    new_mount("tmpfs", "tmpfs", "nr_blocks=1,nr_inodes=1", libc::MOUNT_ATTR_RDONLY)?
                }
            };
            move_mount(last.insert(cover).as_fd(), target.as_fd())
        })
    }

    /// Makes the paths read-only. Must be called after [`Self::mask`], because it covers each path
    /// with a copy of its mount tree, which has to include the masks below it.
    pub(super) fn make_readonly(&self, list: &[String]) -> Result<(), Failure> {
        self.protect(list, "write-protect", |target| {
            let tree = clone_tree(target.as_fd(), true)?;
            mount_setattr(tree.as_fd(), true, libc::MOUNT_ATTR_RDONLY, 0)?;
            move_mount(tree.as_fd(), target.as_fd())
        })
    }

    /// Calls `cover` on each path of `list`. A path is skipped only if it does not exist.
    fn protect(
        &self,
        list: &[String],
        verb: &str,
        mut cover: impl FnMut(&OwnedFd) -> SysResult<()>,
    ) -> Result<(), Failure> {
        list.iter().try_for_each(|path| match self.find(Path::new(path)) {
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(()),
            found => found
                .and_then(|target| cover(&target))
                .map_err(|e| Failure::os(Stage::Kernel, format!("{verb} `{path}`"), e as i32)),
        })
    }

    fn find(&self, path: &Path) -> SysResult<OwnedFd> {
        for (name, mount) in &self.0 {
            if let Ok(rest) = path.strip_prefix(name) {
                let rest = Path::new(".").join(rest);
                return paths::open_at(mount, &rest, OFlag::O_PATH, ResolveFlag::RESOLVE_BENEATH);
            }
        }
        paths::find(path)
    }

    fn proc(&self) -> Option<&OwnedFd> {
        self.0.iter().find(|(name, _)| *name == PROC).map(|(_, mount)| mount)
    }

    fn is_in_proc(&self, target: &OwnedFd) -> SysResult<bool> {
        let Some(proc) = self.proc() else { return Ok(false) };
        Ok(fstat(proc)?.st_dev == fstat(target)?.st_dev)
    }
}

fn is_root(target: &OwnedFd) -> SysResult<bool> {
    let root = nix::sys::stat::stat("/")?;
    let target = fstat(target)?;
    Ok((root.st_dev, root.st_ino) == (target.st_dev, target.st_ino))
}
