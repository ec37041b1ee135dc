//! The root file system: mounted in the container's own mount namespace, then made the root.

use super::sys::mount_setattr;
use crate::{Failure, Rootfs, ShimSpec, Stage};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::Mode;
use nix::sys::statvfs::{FsFlags, statvfs};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

/// Maximum length of the options for mount(2): one page, minus the terminating zero byte.
const MOUNT_OPTION_BYTES_MAX: usize = 4095;

fn failed(what: impl std::fmt::Display, errno: Errno) -> Failure {
    Failure::os(Stage::Rootfs, what, errno as i32)
}

/// Detaches this mount namespace from the host's mounts, according to `propagation`
/// (`linux.rootfsPropagation`).
pub(super) fn isolate(propagation: Option<&str>, root: &Path) -> Result<(), Failure> {
    let flags = match propagation {
        None | Some("" | "private" | "rprivate") => MsFlags::MS_PRIVATE | MsFlags::MS_REC,
        Some("slave" | "rslave") => MsFlags::MS_SLAVE | MsFlags::MS_REC,
        // With shared propagation, mounts may propagate to the host, so only the parent mount of
        // the root file system is made private. Otherwise pivot_root(2) would fail with EINVAL, and
        // the root mount would show up on the host.
        Some("shared" | "rshared") => {
            let parent = mount_point_of(root)?;
            return change(&parent, MsFlags::MS_PRIVATE);
        }
        Some(other) => {
            return Err(Failure::new(
                Stage::Rootfs,
                format!("linux.rootfsPropagation: `{other}` is not supported"),
            ));
        }
    };
    change(Path::new("/"), flags)
}

fn change(path: &Path, flags: MsFlags) -> Result<(), Failure> {
    mount(None::<&str>, path, None::<&str>, flags, None::<&str>)
        .map_err(|errno| failed(format!("change the propagation of `{}`", path.display()), errno))
}

/// Returns the mount point of the mount that contains `path`.
fn mount_point_of(path: &Path) -> Result<PathBuf, Failure> {
    let table = fs::read_to_string("/proc/self/mountinfo").map_err(|error| {
        failed("read `/proc/self/mountinfo`", Errno::from_raw(error.raw_os_error().unwrap_or(0)))
    })?;
    let points = table.lines().filter_map(|line| line.split(' ').nth(4));
    let longest = points
        .map(|point| point.replace("\\040", " "))
        .filter(|point| path.starts_with(point))
        .max_by_key(String::len);
    Ok(longest.map_or_else(|| PathBuf::from("/"), PathBuf::from))
}

/// Mounts the root file system at `target`, which is made if it is missing.
pub(super) fn mount_root(shim: &ShimSpec, target: &Path) -> Result<(), Failure> {
    match &shim.rootfs {
        Rootfs::Directory => {
            // Bind-mount the directory, because pivot_root(2) requires the new root to be a mount
            // point.
            let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
            mount(Some(target), target, None::<&str>, flags, None::<&str>)
                .map_err(|errno| failed(format!("bind `{}`", target.display()), errno))
        }
        Rootfs::Overlay { lower, upper, work } => {
            match fs::create_dir(target) {
                Ok(()) => {}
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) => {
                    let errno = Errno::from_raw(error.raw_os_error().unwrap_or(0));
                    return Err(failed(format!("create `{}`", target.display()), errno));
                }
            }
            let prefix = if shim.volatile { "volatile," } else { "" };
            mount_overlay(prefix, lower, upper, work, target).map_err(|errno| {
                failed(format!("mount the overlay of {} layers", lower.len()), errno)
            })?;
            // overlayfs falls back to read-only if the disk has no space for its work directory, so
            // a read-only mount is reported as `ENOSPC`.
            if statvfs(target).is_ok_and(|mount| mount.flags().contains(FsFlags::ST_RDONLY)) {
                return Err(failed(format!("write to `{}`", work.display()), Errno::ENOSPC));
            }
            if shim.volatile { allow_next_mount(work) } else { Ok(()) }
        }
    }
}

/// Removes the marker that a volatile overlay mount leaves behind, which would forbid mounting
/// again, for example on a restart. The kernel's overlayfs.rst allows this as long as the layer is
/// not used after a crash.
fn allow_next_mount(work: &Path) -> Result<(), Failure> {
    let mark = work.join("work/incompat/volatile");
    fs::remove_file(mark.join("dirty")).and_then(|()| fs::remove_dir(&mark)).map_err(|error| {
        let errno = Errno::from_raw(error.raw_os_error().unwrap_or(0));
        failed(format!("remove `{}`", mark.display()), errno)
    })
}

/// Mounts the layers as an overlayfs. `prefix` holds extra mount options, each followed by a comma.
fn mount_overlay(
    prefix: &str,
    lower: &[PathBuf],
    upper: &Path,
    work: &Path,
    target: &Path,
) -> Result<(), Errno> {
    let mut options = OsString::from(format!("{prefix}lowerdir="));
    for (index, layer) in lower.iter().enumerate() {
        if index > 0 {
            options.push(":");
        }
        options.push(layer);
    }
    options.push(",upperdir=");
    options.push(upper);
    options.push(",workdir=");
    options.push(work);
    let special = |path: &Path| {
        let bytes = path.as_os_str().as_encoded_bytes();
        bytes.iter().any(|byte| matches!(byte, b',' | b':' | b'\\'))
    };
    let plain = !lower.iter().map(PathBuf::as_path).chain([upper, work]).any(special);
    if plain && options.len() <= MOUNT_OPTION_BYTES_MAX {
        let kind = Some(OsStr::new("overlay"));
        return mount(kind, target, kind, MsFlags::empty(), Some(options.as_os_str()));
    }
    mount_overlay_by_descriptors(prefix, lower, upper, work, target)
}

/// Mounts the overlay with its layers named by file descriptors, whose names are short and contain
/// no option separators. Only newer kernels can be given the layers one at a time.
fn mount_overlay_by_descriptors(
    prefix: &str,
    lower: &[PathBuf],
    upper: &Path,
    work: &Path,
    target: &Path,
) -> Result<(), Errno> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_PATH | OFlag::O_CLOEXEC;
    let paths = lower.iter().map(PathBuf::as_path).chain([upper, work]);
    let opened = paths.map(|path| open(path, flags, Mode::empty()));
    let opened: Vec<OwnedFd> = opened.collect::<Result<_, _>>()?;
    let names: Vec<String> = opened.iter().map(|fd| fd.as_raw_fd().to_string()).collect();
    let [lower @ .., upper, work] = &names[..] else {
        return Err(Errno::EINVAL);
    };
    let lower = lower.join(":");
    let options = format!("{prefix}lowerdir={lower},upperdir={upper},workdir={work}");
    let kind = Some("overlay");
    let here = open(".", flags, Mode::empty())?;
    nix::unistd::chdir("/proc/self/fd")?;
    let mounted = mount(kind, target, kind, MsFlags::empty(), Some(options.as_str()));
    nix::unistd::fchdir(&here)?;
    mounted
}

/// Makes `target` the root and unmounts the old root. From here on no path leads to the host's
/// files, so mount sources must have been opened before.
pub(super) fn pivot(target: &Path) -> Result<(), Failure> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_PATH | OFlag::O_CLOEXEC;
    let old = open("/", flags, Mode::empty()).map_err(|errno| failed("open `/`", errno))?;
    nix::unistd::chdir(target)
        .map_err(|errno| failed(format!("enter `{}`", target.display()), errno))?;
    nix::unistd::pivot_root(".", ".")
        .map_err(|errno| failed(format!("make `{}` the root", target.display()), errno))?;
    detach(&old).map_err(|errno| failed("detach the old root", errno))
}

/// Unmounts the old root, which pivot_root(2) has put on top of the new one.
fn detach(old: &OwnedFd) -> Result<(), Errno> {
    nix::unistd::fchdir(old)?;
    // The old root's mounts become slaves first, so that unmounting them does not propagate out of
    // this namespace.
    let flags = MsFlags::MS_SLAVE | MsFlags::MS_REC;
    mount(None::<&str>, ".", None::<&str>, flags, None::<&str>)?;
    umount2(".", MntFlags::MNT_DETACH)?;
    nix::unistd::chdir("/")
}

/// Makes the root read-only; mounts on it stay as they are.
pub(super) fn make_readonly() -> Result<(), Failure> {
    let flags = OFlag::O_DIRECTORY | OFlag::O_PATH | OFlag::O_CLOEXEC;
    open("/", flags, Mode::empty())
        .and_then(|root| mount_setattr(root.as_fd(), false, libc::MOUNT_ATTR_RDONLY, 0))
        .map_err(|errno| failed("make the root read-only", errno))
}
