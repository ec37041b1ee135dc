//! Gives the engine access to a container's root without entering a namespace, through either a
//! detached overlay mount or a running container's own root. The kernel resolves paths inside that
//! root, so that no symlink can escape from it.

use crate::error::{EngineError, Result};
use crate::oci::user::Accounts;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, OFlag, openat};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use nix::sys::statvfs::{FsFlags, fstatvfs};
use nix::unistd::chdir;
pub(crate) use shoal_tree::Root;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// Maximum bytes of /etc/passwd or /etc/group that are read: 4 MiB.
const ACCOUNTS_BYTES_MAX: u64 = 4 << 20;

const FSCONFIG_SET_STRING: libc::c_uint = 1;
const FSCONFIG_CMD_CREATE: libc::c_uint = 6;
const FSOPEN_CLOEXEC: libc::c_uint = 1;
const FSMOUNT_CLOEXEC: libc::c_uint = 1;

/// The layers of a container's root.
#[derive(Debug, Clone)]
pub(crate) struct Layers {
    /// Read-only layers, top first.
    pub(crate) lower: Vec<PathBuf>,
    /// The container's writable layer and the overlayfs work directory, if the mount is to be
    /// writable.
    pub(crate) upper: Option<(PathBuf, PathBuf)>,
}

impl Layers {
    /// Mounts the layers as a detached mount that is not in any mount namespace. It is unmounted
    /// when the result is dropped. This function blocks.
    pub(crate) fn mount(&self) -> Result<Root> {
        // overlayfs needs two layers or a writable one, so a single read-only layer is opened
        // directly.
        match (self.lower.as_slice(), &self.upper) {
            ([only], None) => Root::open(only),
            _ => mount_overlay(self).map(Root::from_fd),
        }
        .map_err(EngineError::disk("mount", self.lower.first().cloned().unwrap_or_default()))
    }
}

/// Reads /etc/passwd and /etc/group from a root file system.
pub(crate) fn accounts(root: &Root) -> Result<Accounts> {
    Ok(Accounts { passwd: read_text(root, "etc/passwd")?, group: read_text(root, "etc/group")? })
}

/// Reads a small text file completely. A missing file reads as empty.
fn read_text(root: &Root, path: &str) -> Result<String> {
    let bytes =
        root.read(Path::new(path), ACCOUNTS_BYTES_MAX).map_err(EngineError::disk("read", path))?;
    Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
}

/// Whether overlayfs accepts its lower layers one at a time, as it does since Linux 6.8.
static TAKES_LAYERS: OnceLock<bool> = OnceLock::new();

/// Like [`mount_overlay`], but for writing. overlayfs falls back to read-only if the disk has no
/// space for its work directory.
pub(crate) fn mount_writable(layers: &Layers) -> io::Result<OwnedFd> {
    let mount = mount_overlay(layers)?;
    if fstatvfs(&mount)?.flags().contains(FsFlags::ST_RDONLY) {
        return Err(Errno::ENOSPC.into());
    }
    Ok(mount)
}

pub(crate) fn mount_overlay(layers: &Layers) -> io::Result<OwnedFd> {
    if TAKES_LAYERS.get() == Some(&false) {
        return mount_in_namespace(layers);
    }
    match mount_by_layers(layers) {
        // Older kernels accept unknown options, and fail with `EINVAL` only at mount time. So on
        // that error, fall back to the older mount method.
        Err(err) if err.raw_os_error() == Some(libc::EINVAL) => {
            let mounted = mount_in_namespace(layers)?;
            // Another thread may have set the flag in the meantime.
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
    // SAFETY: all arguments are plain integers.
    let raw = unsafe { libc::syscall(libc::SYS_fsmount, context.as_raw_fd(), FSMOUNT_CLOEXEC, 0) };
    owned(raw)
}

/// Mounts the layers in the private mount namespace of a dedicated thread, and returns a detached
/// copy of the mount. mount(2) accepts only one page of options, so the layers are given as
/// descriptor numbers, relative to the thread's working directory.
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
    // From here on, this thread has its own mount namespace and its own working directory.
    unshare(CloneFlags::CLONE_NEWNS)?;
    let none = None::<&str>;
    let private = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
    mount(none, "/", none, private, none)?;
    // The layers are opened only now, because overlayfs does not accept layers from another mount
    // namespace.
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
    let from = tree.as_raw_fd();
    let to = point.as_raw_fd();
    let path = c"".as_ptr();
    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH;
    // SAFETY: the path is a static C string.
    Errno::result(unsafe { libc::syscall(libc::SYS_move_mount, from, path, to, path, flags) })?;
    Ok(())
}

fn set(context: &OwnedFd, key: &std::ffi::CStr, value: &[u8]) -> io::Result<()> {
    let value = CString::new(value)?;
    // SAFETY: both strings are C strings that outlive the call, and the kernel copies them.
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

    /// Checks that both `mount_overlay` and `mount_in_namespace` show all layers, with the first on
    /// top, and that their mounts are not visible to other processes. Needs root.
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
        check(mount_overlay(&layers).unwrap());
        check(mount_in_namespace(&layers).unwrap());
        let upper = make("upper");
        let work = make("work");
        layers.upper = Some((upper.clone(), work));
        let root = mount_in_namespace(&layers).unwrap();
        let written = Root::from_fd(root.try_clone().unwrap());
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT;
        let file = written.open_inside(Path::new("new"), flags, Mode::S_IRUSR);
        file.unwrap();
        assert!(upper.join("new").exists());
        check(root);
        // Other tests mount at the same time, so only this test's directory is looked for in the
        // mount table.
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(dir.path().to_str().unwrap()), "{mounts}");
    }

    fn check(root: OwnedFd) {
        let root = Root::from_fd(root);
        assert_eq!(read_text(&root, "top").unwrap(), "0");
        for number in 0..90 {
            let path = format!("own-{number}");
            let flags = OFlag::O_RDONLY;
            root.open_inside(Path::new(&path), flags, Mode::empty()).unwrap();
        }
    }
}
