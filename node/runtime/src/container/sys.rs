//! System calls that the libraries don't wrap.

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::mount::MsFlags;
use nix::sys::stat::Mode;
use std::ffi::CString;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd, RawFd};
use std::path::Path;

/// Defined here, because the type of libc's constant is too narrow for the value.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

// From linux/mount.h.
const FSCONFIG_SET_FLAG: u32 = 0;
const FSCONFIG_SET_STRING: u32 = 1;
const FSCONFIG_CMD_CREATE: u32 = 6;

pub(crate) type SysResult<T> = Result<T, Errno>;

pub(super) fn owned(raw: libc::c_long) -> SysResult<OwnedFd> {
    let raw = Errno::result(raw)?;
    // SAFETY: callers pass the result of a system call that creates a descriptor; nothing else owns
    // it.
    Ok(unsafe { OwnedFd::from_raw_fd(raw as RawFd) })
}

/// The result of `clone3`.
pub(super) enum Cloned {
    Child,
    Parent { pid: i32, pidfd: OwnedFd },
}

/// Clones this process like fork. The child gets new namespaces of the kinds in `namespaces`, and
/// starts in the control group `birth_group` (v2 only).
///
/// # Safety
/// The process must have only one thread, so that the child can safely run any code.
pub(super) unsafe fn clone_process(
    namespaces: u64,
    birth_group: Option<BorrowedFd<'_>>,
) -> SysResult<Cloned> {
    let mut pidfd: RawFd = -1;
    // SAFETY: all fields of the structure are integers, for which zero is valid.
    let mut args: libc::clone_args = unsafe { std::mem::zeroed() };
    args.flags = namespaces | libc::CLONE_PIDFD as u64;
    args.pidfd = (&raw mut pidfd) as u64;
    args.exit_signal = libc::SIGCHLD as u64;
    if let Some(group) = birth_group {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = u64::from(group.as_raw_fd().unsigned_abs());
    }
    // SAFETY: without a stack the child goes on with a copy of ours, as after fork; the caller
    // promises that no other thread holds a lock. The kernel writes the descriptor before it
    // returns to the parent.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw mut args, size_of_val(&args)) };
    match Errno::result(pid)? {
        0 => Ok(Cloned::Child),
        pid => Ok(Cloned::Parent {
            pid: pid as i32,
            // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
            pidfd: unsafe { OwnedFd::from_raw_fd(pidfd) },
        }),
    }
}

/// Sends a signal through a pidfd, so that it can't reach another process that has reused the pid.
pub(crate) fn pidfd_send_signal(pidfd: BorrowedFd<'_>, signal: i32) -> SysResult<()> {
    // SAFETY: a null pointer means "no extra information"; no other argument is a pointer.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_pidfd_send_signal,
            pidfd.as_raw_fd(),
            signal,
            std::ptr::null::<libc::siginfo_t>(),
            0,
        )
    })
    .map(drop)
}

/// Joins namespaces: of a process (by pidfd, several kinds at once) or of a namespace file.
pub(super) fn setns(fd: BorrowedFd<'_>, kinds: i32) -> SysResult<()> {
    // SAFETY: the call takes integers and touches no memory.
    Errno::result(unsafe { libc::setns(fd.as_raw_fd(), kinds) }).map(drop)
}

/// Returns a detached copy of the mount tree at a host path.
pub(super) fn open_tree(path: &Path, recursive: bool) -> SysResult<OwnedFd> {
    let found = nix::fcntl::open(path, OFlag::O_PATH | OFlag::O_CLOEXEC, Mode::empty())?;
    clone_tree(found.as_fd(), recursive)
}

/// A detached copy of the mount tree at `at`.
pub(super) fn clone_tree(at: BorrowedFd<'_>, recursive: bool) -> SysResult<OwnedFd> {
    let mut flags =
        libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | libc::AT_EMPTY_PATH as libc::c_uint;
    if recursive {
        flags |= libc::AT_RECURSIVE as libc::c_uint;
    }
    // SAFETY: the path ends with a zero byte and outlives the call.
    owned(unsafe { libc::syscall(libc::SYS_open_tree, at.as_raw_fd(), c"".as_ptr(), flags) })
}

/// Returns a detached read-only mount of one host file. Root in a container counts as the owner of
/// the host's files too, so any other kind of handle on the file would allow `chmod` and `chown`.
pub(crate) fn readonly_mount(path: &Path) -> SysResult<OwnedFd> {
    let tree = open_tree(path, false)?;
    mount_setattr(tree.as_fd(), false, libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NOSUID, 0)?;
    // A copy of a shared mount would pass anything mounted on it back to the host.
    set_propagation(tree.as_fd(), MsFlags::MS_PRIVATE)?;
    Ok(tree)
}

/// Creates a detached mount of a new file system of this `kind`. `options` are the file system's
/// options, separated by commas. `attributes` are `MOUNT_ATTR_*` bits.
pub(super) fn new_mount(
    kind: &str,
    source: &str,
    options: &str,
    attributes: u64,
) -> SysResult<OwnedFd> {
    let kind = CString::new(kind).map_err(|_| Errno::EINVAL)?;
    // SAFETY: the name ends with a zero byte and outlives the call.
    let context =
        owned(unsafe { libc::syscall(libc::SYS_fsopen, kind.as_ptr(), libc::FSOPEN_CLOEXEC) })?;
    if !source.is_empty() {
        configure(&context, FSCONFIG_SET_STRING, "source", Some(source))?;
    }
    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some((key, value)) => configure(&context, FSCONFIG_SET_STRING, key, Some(value))?,
            None => configure(&context, FSCONFIG_SET_FLAG, option, None)?,
        }
    }
    configure(&context, FSCONFIG_CMD_CREATE, "", None)?;
    // SAFETY: the call takes integers.
    owned(unsafe {
        libc::syscall(libc::SYS_fsmount, context.as_raw_fd(), libc::FSMOUNT_CLOEXEC, attributes)
    })
}

/// Calls fsconfig(2). An empty `key` is passed as a null pointer.
fn configure(context: &OwnedFd, command: u32, key: &str, value: Option<&str>) -> SysResult<()> {
    let text = |text: &str| CString::new(text).map_err(|_| Errno::EINVAL);
    let key = Some(key).filter(|key| !key.is_empty()).map(text).transpose()?;
    let value = value.map(text).transpose()?;
    let pointer =
        |text: &Option<CString>| text.as_ref().map_or(std::ptr::null(), |text| text.as_ptr());
    // SAFETY: both strings are NUL-terminated and outlive the call. A null pointer marks an absent
    // argument.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_fsconfig,
            context.as_raw_fd(),
            command,
            pointer(&key),
            pointer(&value),
            0,
        )
    })
    .map(drop)
}

pub(super) fn move_mount(tree: BorrowedFd<'_>, target: BorrowedFd<'_>) -> SysResult<()> {
    let flags = libc::MOVE_MOUNT_F_EMPTY_PATH | libc::MOVE_MOUNT_T_EMPTY_PATH;
    let tree = tree.as_raw_fd();
    let target = target.as_raw_fd();
    let empty = c"".as_ptr();
    // SAFETY: both paths end with a zero byte and outlive the call.
    Errno::result(unsafe { libc::syscall(libc::SYS_move_mount, tree, empty, target, empty, flags) })
        .map(drop)
}

/// Sets and clears attributes of the mount that `tree` holds.
pub(crate) fn mount_setattr(
    tree: BorrowedFd<'_>,
    recursive: bool,
    set: u64,
    clear: u64,
) -> SysResult<()> {
    let attributes =
        libc::mount_attr { attr_set: set, attr_clr: clear, propagation: 0, userns_fd: 0 };
    change_mount(tree, recursive, attributes)
}

pub(super) fn set_propagation(tree: BorrowedFd<'_>, flags: MsFlags) -> SysResult<()> {
    let propagation = flags.difference(MsFlags::MS_REC).bits();
    let attributes = libc::mount_attr { attr_set: 0, attr_clr: 0, propagation, userns_fd: 0 };
    change_mount(tree, flags.contains(MsFlags::MS_REC), attributes)
}

/// Makes a detached mount an idmapped mount, which maps file owners according to the user namespace
/// `users`.
pub(super) fn set_id_map(tree: BorrowedFd<'_>, users: BorrowedFd<'_>) -> SysResult<()> {
    let attr_set = libc::MOUNT_ATTR_IDMAP;
    let userns_fd = users.as_raw_fd().unsigned_abs().into();
    change_mount(tree, false, libc::mount_attr { attr_set, attr_clr: 0, propagation: 0, userns_fd })
}

fn change_mount(
    tree: BorrowedFd<'_>,
    recursive: bool,
    attributes: libc::mount_attr,
) -> SysResult<()> {
    let flags = libc::AT_EMPTY_PATH | if recursive { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the path and the structure outlive the call; the size is the structure's.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            flags,
            &raw const attributes,
            size_of_val(&attributes),
        )
    })
    .map(drop)
}

/// Closes every descriptor except the standard streams and `kept`.
///
/// # Safety
/// The owners of the closed descriptors must never be used or dropped.
pub(super) unsafe fn close_all_but(kept: BorrowedFd<'_>) -> SysResult<()> {
    let kept = kept.as_raw_fd().unsigned_abs();
    for (first, last) in [(3, kept.saturating_sub(1)), (kept + 1, libc::c_uint::MAX)] {
        if first <= last {
            // SAFETY: the call takes integers; the caller is responsible for the descriptors'
            // owners.
            Errno::result(unsafe { libc::close_range(first, last, 0) })?;
        }
    }
    Ok(())
}

/// Forks a sibling: the new process is a child of this process' parent. Returns its id, or `None`
/// in the sibling.
///
/// # Safety
/// The process must have only one thread.
pub(super) unsafe fn fork_sibling() -> SysResult<Option<i32>> {
    let flags = libc::c_long::from(libc::CLONE_PARENT | libc::SIGCHLD);
    // SAFETY: `clone` without a stack behaves like a fork. `clone3` is not used, because the
    // seccomp filter denies it.
    let pid = Errno::result(unsafe {
        libc::syscall(libc::SYS_clone, flags, 0usize, 0usize, 0usize, 0usize)
    })?;
    Ok((pid != 0).then_some(pid as i32))
}

pub(super) fn own_pidfd() -> SysResult<OwnedFd> {
    // SAFETY: the call takes integers.
    owned(unsafe { libc::syscall(libc::SYS_pidfd_open, std::process::id(), 0) })
}

pub(crate) struct Ended {
    pub(crate) pid: i32,
    /// The exit code, or 128 + signal.
    pub(crate) code: i32,
    pub(crate) signal: Option<i32>,
}

/// Calls waitpid(2) directly, because the wrapper in `nix` reaps a child that a real-time signal
/// killed, and then returns an error.
pub(crate) fn reap(pid: i32, flags: i32) -> Option<Ended> {
    let mut status = 0;
    // SAFETY: the call writes one integer, which outlives it.
    let pid = unsafe { libc::waitpid(pid, &raw mut status, flags) };
    let signal = libc::WIFSIGNALED(status).then(|| libc::WTERMSIG(status));
    let code = signal.map_or(libc::WEXITSTATUS(status), |signal| 128 + signal);
    (pid > 0).then_some(Ended { pid, code, signal })
}
