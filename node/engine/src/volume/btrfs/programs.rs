//! The programs of btrfs-progs. The one that reads another node's stream is confined.

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::stat::Mode;
use nix::unistd::{chdir, mkdir, pivot_root, write};
use nix::{request_code_read, request_code_readwrite, request_code_write};
use shoal_runtime::seccomp::{Condition, Filter};
use std::ffi::{CStr, CString};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// `PATH` does not count, because a confined program sees only the system's directories.
const DIRECTORIES: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// What a confined program sees of the machine, read-only.
const SYSTEM: [&CStr; 5] = [c"/usr", c"/lib", c"/lib64", c"/bin", c"/sbin"];

const MEMORY_BYTES_MAX: u64 = 256 << 20;

/// CHOWN, DAC_OVERRIDE, FOWNER, FSETID, MKNOD and SETFCAP recreate files of any owner and kind. SYS_ADMIN finds the
/// parent snapshot and sets trusted attributes; the filter leaves it no other use.
const CAPABILITIES: [libc::c_ulong; 7] = [0, 1, 3, 4, 27, 31, 21];

/// No call here makes a socket, a mount or a process, or reaches another process.
const SYSTEM_CALLS: &str = "
    execve exit exit_group brk mmap mremap munmap mprotect madvise futex getrandom arch_prctl prlimit64 uname getpid
    set_tid_address set_robust_list rseq rt_sigaction rt_sigprocmask rt_sigreturn clock_gettime
    open openat creat close read pread64 write writev pwrite64 lseek fcntl getcwd readlink readlinkat
    access faccessat faccessat2 stat lstat fstat newfstatat statx statfs fstatfs
    mkdir mkdirat mknod mknodat symlink symlinkat link linkat rename renameat renameat2 unlink unlinkat rmdir
    truncate ftruncate chmod fchmodat lchown fchownat utimensat lsetxattr lremovexattr";

pub(super) fn are_installed() -> bool {
    find("btrfs").is_ok() && find("mkfs.btrfs").is_ok()
}

/// Makes a file system in `image`, without giving back any of its blocks.
///
/// Data and metadata share their space. Otherwise a task that fills the volume once leaves none for metadata, and every
/// write fails even after its files are gone.
pub(super) fn format(image: &Path) -> io::Result<()> {
    let options = ["--quiet", "--nodiscard", "--mixed", "--metadata", "single", "--data", "single"];
    let output = command("mkfs.btrfs")?.args(options).arg(image).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

pub(super) fn send(snapshot: &Path, parent: Option<&Path>) -> io::Result<Command> {
    let mut send = command("btrfs")?;
    send.args(["send", "-q"]);
    if let Some(parent) = parent {
        send.arg("-p").arg(parent);
    }
    send.arg(snapshot);
    Ok(send)
}

/// The program can write only in the subvolume `snapshots`, and can't change, rename or remove those that are `kept`.
pub(super) fn receive(snapshots: &Path, kept: &[PathBuf]) -> io::Result<Command> {
    let text = |path: &Path| CString::new(path.as_os_str().as_bytes());
    let inside = |it: &PathBuf| text(&Path::new("store").join(it.file_name().unwrap_or_default()));
    let kept = kept.iter().map(inside).collect::<Result<Vec<_>, _>>()?;
    let (snapshots, filter) = (text(&snapshots.canonicalize()?)?, filter()?);
    let mut receive = command("btrfs")?;
    receive.args(["receive", "-e", "/store"]);
    let confine = move || {
        change_root(&snapshots, &kept)?;
        drop_privileges()?;
        filter.load()
    };
    // SAFETY: the closure only makes system calls, with values that were allocated before the fork.
    unsafe { receive.pre_exec(confine) };
    Ok(receive)
}

fn command(name: &str) -> io::Result<Command> {
    let mut command = Command::new(find(name)?);
    command.env_clear();
    Ok(command)
}

fn find(name: &str) -> io::Result<PathBuf> {
    let found = DIRECTORIES.iter().map(|dir| Path::new(dir).join(name)).find(|it| it.is_file());
    found.ok_or_else(|| io::Error::other(format!("`{name}` is missing; install btrfs-progs")))
}

/// `btrfs receive --chroot` is not enough: it opens the source of a clone through a descriptor from outside.
fn change_root(snapshots: &CStr, kept: &[CString]) -> nix::Result<()> {
    let (none, tmpfs) = (None::<&CStr>, Some(c"tmpfs"));
    let bind = |from: &CStr, to: &CStr| mount(Some(from), to, none, MsFlags::MS_BIND, none);
    let always = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    let restrict = |path: &CStr, flags| mount(none, path, none, always | flags, none);
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(none, c"/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)?;
    // The new root is put together on a directory that every machine has, and that hides nothing which is needed.
    mount(tmpfs, c"/proc", tmpfs, MsFlags::empty(), none)?;
    chdir(c"/proc")?;
    for dir in [c"store", c"proc", c"proc/self"] {
        mkdir(dir, Mode::S_IRWXU)?;
    }
    let table = open(c"proc/self/mounts", OFlag::O_CREAT | OFlag::O_WRONLY, Mode::S_IRUSR)?;
    write(table, b"none /store btrfs rw 0 0\n")?;
    for dir in SYSTEM {
        let inside = &dir[1..];
        mkdir(inside, Mode::S_IRWXU)?;
        match bind(dir, inside) {
            Err(Errno::ENOENT) => {}
            bound => bound.and_then(|()| restrict(inside, MsFlags::MS_RDONLY))?,
        }
    }
    // A mount point can't be renamed or removed. The last bind hides these mounts, because kernels before 5.18 refuse
    // to clone from one mount to another.
    bind(snapshots, c"store")?;
    for snapshot in kept {
        bind(snapshot, snapshot)?;
    }
    bind(snapshots, c"store")?;
    restrict(c"store", MsFlags::MS_NOEXEC)?;
    pivot_root(c".", c".")?;
    umount2(c".", MntFlags::MNT_DETACH)?;
    chdir(c"/")?;
    restrict(c"/", MsFlags::MS_RDONLY)
}

fn drop_privileges() -> nix::Result<()> {
    setrlimit(Resource::RLIMIT_DATA, MEMORY_BYTES_MAX, MEMORY_BYTES_MAX)?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    for capability in (0..u64::BITS.into()).filter(|it| !CAPABILITIES.contains(it)) {
        // SAFETY: this prctl takes an integer and touches no memory.
        match Errno::result(unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) }) {
            // The kernel has no capability of this number.
            Ok(_) | Err(Errno::EINVAL) => {}
            Err(errno) => return Err(errno),
        }
    }
    // Whoever started the daemon may have left any file open.
    // SAFETY: the call takes integers, and closes nothing before the program starts.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC)
    })?;
    nix::sys::prctl::set_no_new_privs()
}

fn filter() -> io::Result<Filter> {
    const MAGIC: u8 = 0x94;
    let requests = [
        request_code_write!(MAGIC, 13, 32),       // CLONE_RANGE
        request_code_write!(MAGIC, 14, 4096),     // SUBVOL_CREATE
        request_code_readwrite!(MAGIC, 17, 4096), // TREE_SEARCH
        request_code_readwrite!(MAGIC, 17, 112),  // TREE_SEARCH_V2
        request_code_readwrite!(MAGIC, 18, 4096), // INO_LOOKUP
        request_code_write!(MAGIC, 23, 4096),     // SNAP_CREATE_V2
        request_code_read!(MAGIC, 25, 8),         // SUBVOL_GETFLAGS
        request_code_write!(MAGIC, 26, 8),        // SUBVOL_SETFLAGS
        request_code_readwrite!(MAGIC, 37, 200),  // SET_RECEIVED_SUBVOL
    ];
    let requests = requests.map(|it| [Condition { argument: 1, mask: u32::MAX, value: it as u32 }]);
    let ioctls = requests.each_ref().map(|it| ("ioctl", it.as_slice()));
    Filter::new(&SYSTEM_CALLS.split_whitespace().collect::<Vec<_>>(), &ioctls)
}
