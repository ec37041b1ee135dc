//! A container's root as the engine sees it without entering a namespace: a detached overlay mount, or a running
//! container's own root. Paths are resolved by the kernel inside that root, so that no link leads out of it.

use crate::error::{EngineError, Result};
use crate::user::Accounts;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat, openat2, readlinkat};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, SFlag, mkdirat, mknodat};
use nix::unistd::chdir;
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Maximum bytes of /etc/passwd or /etc/group that are read: 4 MiB.
const ACCOUNTS_BYTES_MAX: u64 = 4 << 20;

/// Most missing components and dangling links in a path that is created.
const CREATE_STEPS_MAX: u32 = 512;

const FSCONFIG_SET_STRING: libc::c_uint = 1;
const FSCONFIG_CMD_CREATE: libc::c_uint = 6;
const FSOPEN_CLOEXEC: libc::c_uint = 1;
const FSMOUNT_CLOEXEC: libc::c_uint = 1;

/// An open root directory.
#[derive(Debug)]
pub(crate) struct Root {
    fd: OwnedFd,
}

/// The layers of a container's root.
#[derive(Debug, Clone)]
pub(crate) struct Layers {
    /// Read-only layers, top first.
    pub(crate) lower: Vec<PathBuf>,
    /// The container's own writes and overlayfs' work directory, to write through.
    pub(crate) upper: Option<(PathBuf, PathBuf)>,
}

impl Root {
    /// The root of a running process.
    pub(crate) fn of_process(pid: u32) -> Result<Self> {
        Self::open(Path::new(&format!("/proc/{pid}/root")))
    }

    /// An open directory as root.
    pub(crate) fn from_fd(fd: OwnedFd) -> Self {
        Self { fd }
    }

    /// A directory of the host as root.
    pub(crate) fn open(path: &Path) -> Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        openat(AT_FDCWD, path, flags, Mode::empty())
            .map(|fd| Self { fd })
            .map_err(|errno| EngineError::disk("open", path)(errno.into()))
    }

    /// Mounts layers without a place in any mount namespace; the mount ends with the value. Blocks.
    pub(crate) fn mount(layers: &Layers) -> Result<Self> {
        // overlayfs wants two layers or a writable one: a single layer is its own root.
        if let ([only], None) = (layers.lower.as_slice(), &layers.upper) {
            return Self::open(only);
        }
        mount_overlay(layers)
            .map(|fd| Self { fd })
            .map_err(EngineError::disk("mount", layers.lower.first().cloned().unwrap_or_default()))
    }

    /// Opens a path inside; links stay inside.
    pub(crate) fn open_inside(&self, path: &Path, flags: OFlag, mode: Mode) -> io::Result<OwnedFd> {
        let how = OpenHow::new()
            .flags(flags | OFlag::O_CLOEXEC)
            .mode(mode)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        loop {
            // EAGAIN: something was renamed meanwhile, and the kernel could not verify that the path stayed inside.
            match openat2(self.fd.as_fd(), path, how) {
                Err(Errno::EAGAIN) => {}
                other => return other.map_err(io::Error::from),
            }
        }
    }

    /// Opens a path with `O_PATH`. If it is missing, it is created with its parents, as a directory or an empty file.
    /// A dangling link gets its target, inside the root.
    pub(crate) fn open_or_create(&self, path: &Path, is_dir: bool) -> io::Result<OwnedFd> {
        self.create_missing(path, is_dir, &mut 0)
    }

    fn create_missing(&self, path: &Path, is_dir: bool, steps: &mut u32) -> io::Result<OwnedFd> {
        let open = || self.open_inside(path, OFlag::O_PATH, Mode::empty());
        match open() {
            Err(err) if err.kind() == io::ErrorKind::NotFound => *steps += 1,
            other => return other,
        }
        if *steps > CREATE_STEPS_MAX {
            return Err(Errno::ENAMETOOLONG.into());
        }
        let above = path.parent().ok_or(Errno::ENOENT)?;
        let parent = self.create_missing(above, true, steps)?;
        let Some(name) = path.file_name() else {
            return open();
        };
        let created = match readlinkat(&parent, name) {
            Ok(target) => return self.create_missing(&above.join(target), is_dir, steps),
            Err(_) if is_dir => mkdirat(&parent, name, Mode::from_bits_truncate(0o755)),
            Err(_) => mknodat(&parent, name, SFlag::S_IFREG, Mode::from_bits_truncate(0o644), 0),
        };
        match created {
            Ok(()) | Err(Errno::EEXIST) => open(),
            Err(errno) => Err(errno.into()),
        }
    }

    /// A whole small text file; empty when missing.
    fn read_text(&self, path: &str) -> Result<String> {
        // Check the type first: merely opening a device node acts on the host's device.
        let fd = match self.open_inside(Path::new(path), OFlag::O_PATH, Mode::empty()) {
            Ok(fd) => fd,
            Err(err)
                if matches!(err.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
            {
                return Ok(String::new());
            }
            Err(err) => return Err(EngineError::disk("read", path)(err)),
        };
        let file = File::from(fd);
        let failed = |err| EngineError::disk("read", path)(err);
        if !file.metadata().map_err(failed)?.is_file() {
            return Ok(String::new());
        }
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let link = format!("/proc/self/fd/{}", file.as_raw_fd());
        let opened = openat(AT_FDCWD, link.as_str(), flags, Mode::empty());
        let file = File::from(opened.map_err(|errno| failed(errno.into()))?);
        let mut bytes = Vec::new();
        file.take(ACCOUNTS_BYTES_MAX)
            .read_to_end(&mut bytes)
            .map_err(EngineError::disk("read", path))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The account files.
    pub(crate) fn accounts(&self) -> Result<Accounts> {
        Ok(Accounts { passwd: self.read_text("etc/passwd")?, group: self.read_text("etc/group")? })
    }
}

/// Whether this kernel takes layer after layer, as those since 6.8 do.
static TAKES_LAYERS: OnceLock<bool> = OnceLock::new();

pub(crate) fn mount_overlay(layers: &Layers) -> io::Result<OwnedFd> {
    if TAKES_LAYERS.get() == Some(&false) {
        return mount_in_namespace(layers);
    }
    match mount_by_layers(layers) {
        // Older kernels take any word for an option, and notice only when they mount.
        Err(err) if err.raw_os_error() == Some(libc::EINVAL) => {
            let mounted = mount_in_namespace(layers)?;
            // Another thread may have found out at the same time.
            TAKES_LAYERS.get_or_init(|| false);
            Ok(mounted)
        }
        other => other,
    }
}

fn mount_by_layers(layers: &Layers) -> io::Result<OwnedFd> {
    // SAFETY: the name is a C string that lives through the call.
    let raw = unsafe { libc::syscall(libc::SYS_fsopen, c"overlay".as_ptr(), FSOPEN_CLOEXEC) };
    let context = owned(raw)?;
    for path in &layers.lower {
        set(&context, c"lowerdir+", path.as_os_str().as_bytes())?;
    }
    if let Some((upper, work)) = &layers.upper {
        set(&context, c"upperdir", upper.as_os_str().as_bytes())?;
        set(&context, c"workdir", work.as_os_str().as_bytes())?;
    }
    // SAFETY: the create command takes no key and no value.
    let raw = unsafe {
        libc::syscall(
            libc::SYS_fsconfig,
            context.as_raw_fd(),
            FSCONFIG_CMD_CREATE,
            std::ptr::null::<libc::c_char>(),
            std::ptr::null::<libc::c_char>(),
            0,
        )
    };
    Errno::result(raw)?;
    // SAFETY: plain integers.
    let raw = unsafe { libc::syscall(libc::SYS_fsmount, context.as_raw_fd(), FSMOUNT_CLOEXEC, 0) };
    owned(raw)
}

/// Mounts in a mount namespace that only a thread of its own is in, and takes the mount out of it. mount(2) has room
/// for a page of options: layers are named by descriptors, relative to the directory that the thread is in.
fn mount_in_namespace(layers: &Layers) -> io::Result<OwnedFd> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, || mount_and_take(layers))?;
        match thread.join() {
            Ok(mounted) => mounted,
            Err(_) => Err(io::Error::other("the mounting thread failed")),
        }
    })
}

fn mount_and_take(layers: &Layers) -> io::Result<OwnedFd> {
    // From here on this thread has its own mounts and its own directory.
    unshare(CloneFlags::CLONE_NEWNS)?;
    let (none, private) = (None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC);
    mount(none, "/", none, private, none)?;
    // Opened now: overlayfs takes no layers out of another namespace.
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
    let open = |path: &PathBuf| openat(AT_FDCWD, path, flags, Mode::empty());
    let name = |fd: &OwnedFd| fd.as_raw_fd().to_string();
    let lower: Vec<OwnedFd> = layers.lower.iter().map(open).collect::<Result<_, _>>()?;
    let lower_names: Vec<String> = lower.iter().map(name).collect();
    let mut options = format!("lowerdir={}", lower_names.join(":"));
    let upper = match &layers.upper {
        Some((upper, work)) => Some((open(upper)?, open(work)?)),
        None => None,
    };
    if let Some((upper, work)) = &upper {
        options.push_str(&format!(",upperdir={},workdir={}", name(upper), name(work)));
    }
    let target = layers.lower.first().ok_or(Errno::EINVAL)?;
    chdir("/proc/self/fd")?;
    let kind = Some("overlay");
    mount(kind, target, kind, MsFlags::empty(), Some(options.as_str()))?;
    let target = CString::new(target.as_os_str().as_bytes())?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: the path is a C string that lives through the call.
    let raw = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, target.as_ptr(), flags) };
    owned(raw)
}

/// Mounts the layers on a directory of the host.
pub(crate) fn mount_at(layers: &Layers, path: &Path) -> io::Result<()> {
    attach(&mount_overlay(layers)?, &std::fs::File::open(path)?.into())
}

pub(crate) fn attach(tree: &OwnedFd, point: &OwnedFd) -> io::Result<()> {
    let (from, to, path) = (tree.as_raw_fd(), point.as_raw_fd(), c"".as_ptr());
    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH;
    // SAFETY: the path is a static C string.
    Errno::result(unsafe { libc::syscall(libc::SYS_move_mount, from, path, to, path, flags) })?;
    Ok(())
}

fn set(context: &OwnedFd, key: &std::ffi::CStr, value: &[u8]) -> io::Result<()> {
    let value = CString::new(value)?;
    // SAFETY: both are C strings that live through the call; the kernel copies them.
    let raw = unsafe {
        libc::syscall(
            libc::SYS_fsconfig,
            context.as_raw_fd(),
            FSCONFIG_SET_STRING,
            key.as_ptr(),
            value.as_ptr(),
            0,
        )
    };
    Errno::result(raw).map(drop).map_err(io::Error::from)
}

pub(crate) fn owned(raw: libc::c_long) -> io::Result<OwnedFd> {
    let raw = Errno::result(raw)?;
    let raw = i32::try_from(raw).map_err(io::Error::other)?;
    // SAFETY: the kernel has just created this descriptor for us, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(raw) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Both ways show all layers, the first on top, and mount nothing that anybody else sees. Needs root.
    #[test]
    fn root_layers_are_stacked_in_either_way() {
        let dir = tempfile::tempdir().unwrap();
        let mut layers = Layers { lower: Vec::new(), upper: None };
        for number in 0..90 {
            let layer = dir.path().join(format!("{number:_<60}, a:b\\c"));
            fs::create_dir(&layer).unwrap();
            fs::write(layer.join("top"), number.to_string()).unwrap();
            fs::write(layer.join(format!("own-{number}")), "").unwrap();
            layers.lower.push(layer);
        }
        let make = |name: &str| {
            let path = dir.path().join(name);
            fs::create_dir(&path).unwrap();
            path
        };
        let before = fs::read_to_string("/proc/self/mountinfo").unwrap();
        check(mount_overlay(&layers).unwrap());
        check(mount_in_namespace(&layers).unwrap());
        let (upper, work) = (make("upper"), make("work"));
        layers.upper = Some((upper.clone(), work));
        let root = mount_in_namespace(&layers).unwrap();
        let written = Root::from_fd(root.try_clone().unwrap());
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT;
        let file = written.open_inside(Path::new("new"), flags, Mode::S_IRUSR);
        file.unwrap();
        assert!(upper.join("new").exists());
        check(root);
        assert_eq!(fs::read_to_string("/proc/self/mountinfo").unwrap(), before);
    }

    fn check(root: OwnedFd) {
        let root = Root::from_fd(root);
        assert_eq!(root.read_text("top").unwrap(), "0");
        for number in 0..90 {
            let path = format!("own-{number}");
            let flags = OFlag::O_RDONLY;
            root.open_inside(Path::new(&path), flags, Mode::empty()).unwrap();
        }
    }
}
