//! Sets up a container with user namespace remapping. Its first process creates the mounts as the
//! host's root user, and only then enters the user namespace.
//!
//! Layers and volumes are idmapped mounts, so their files keep the container's own ids on disk. The
//! user namespace is the one that owns the container's network namespace.

use super::sys::{SysResult, move_mount, open_tree, owned, set_id_map, setns};
use super::{ChildStdio, credentials, paths};
use crate::{Failure, IdMap, Rootfs, Stage};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, fchmod, fstat, stat};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

/// The user namespace that the process will enter.
pub(super) struct Remap(OwnedFd);

fn failed(what: &'static str) -> impl Fn(Errno) -> Failure {
    move |errno| Failure::os(Stage::Namespaces, what, errno as i32)
}

impl Remap {
    /// Finds the container's user namespace, and makes this thread create files as the container's
    /// root. Must run while `/proc` is the host's.
    pub(super) fn begin(map: &IdMap) -> Result<Self, Failure> {
        let not_found = failed("find the user namespace");
        let users = owner_of_network().map_err(&not_found)?;
        let own = stat("/proc/self/ns/user").map_err(&not_found)?;
        if fstat(&users).map_err(&not_found)?.st_ino == own.st_ino {
            let reason = "the shared network belongs to the host's users; use `--userns host`";
            return Err(Failure::new(Stage::Namespaces, reason));
        }
        map.create_files_as_root().map_err(failed("act as the container's root"))?;
        Ok(Self(users))
    }

    /// Makes `tree`, a detached mount of `path`, an idmapped mount for the container's user
    /// namespace.
    pub(super) fn shift(&self, tree: &OwnedFd, path: &Path) -> Result<(), Failure> {
        set_id_map(tree.as_fd(), self.0.as_fd()).map_err(|errno| {
            let what = format!("`userns-remap` needs idmapped mounts for `{}`", path.display());
            Failure::os(Stage::Mounts, what, errno as i32)
        })
    }

    /// Mounts an idmapped copy of each layer over the layer itself. The writable layer and its work
    /// directory must share one mount, so their parent directory is mounted instead.
    pub(super) fn shift_layers(&self, rootfs: &Rootfs) -> Result<(), Failure> {
        let Rootfs::Overlay { lower, upper, .. } = rootfs else { return Ok(()) };
        for layer in lower.iter().map(PathBuf::as_path).chain(upper.parent()) {
            let tree = open_tree(layer, false).map_err(failed("open a layer"))?;
            self.shift(&tree, layer)?;
            paths::find(layer)
                .and_then(|place| move_mount(tree.as_fd(), place.as_fd()))
                .map_err(failed("mount a layer"))?;
        }
        Ok(())
    }

    /// Enters the user namespace, which gives up root on the host. The container gets its own
    /// copies of its mount and UTS namespaces. The kernel locks the mounts in the copy, so masked
    /// paths can't be unmasked even with `CAP_SYS_ADMIN`.
    pub(super) fn enter(self, own_namespaces: i32) -> Result<(), Failure> {
        setns(self.0.as_fd(), libc::CLONE_NEWUSER).map_err(failed("enter the user namespace"))?;
        credentials::become_root()?;
        let copied = own_namespaces & (libc::CLONE_NEWNS | libc::CLONE_NEWUTS);
        unshare(CloneFlags::from_bits_retain(copied)).map_err(failed("copy the namespaces"))
    }
}

fn owner_of_network() -> SysResult<OwnedFd> {
    let network = open("/proc/self/ns/net", OFlag::O_RDONLY | OFlag::O_CLOEXEC, Mode::empty())?;
    // SAFETY: the request takes no argument.
    owned(unsafe { libc::ioctl(network.as_raw_fd(), libc::NS_GET_USERNS) }.into())
}

/// Lets mapped users reopen `/dev/stdout`, by making the pipes accessible to all users. That is
/// safe because a pipe has no path: only a process that may trace the pipe's owner can reach it.
pub(super) fn share_pipes(stdio: &ChildStdio) -> Result<(), Failure> {
    let ChildStdio::Pipes(input, output, errors) = stdio else { return Ok(()) };
    for stream in [input, output, errors] {
        if fstat(stream).is_ok_and(|stat| stat.st_mode & libc::S_IFMT == libc::S_IFIFO) {
            fchmod(stream, Mode::from_bits_truncate(0o666)).map_err(failed("share a stream"))?;
        }
    }
    Ok(())
}
