//! Runs the btrfs-progs programs. `btrfs receive` is confined, because it reads a stream from
//! another node.

use nix::{request_code_read, request_code_readwrite, request_code_write};
use shoal_runtime::sandbox::{Bind, Capability, Resource, Root, Sandbox};
use shoal_runtime::seccomp::{Condition, Filter};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directories in which the programs are searched for. `PATH` is ignored, because a confined
/// program sees only the system directories.
const DIRECTORIES: [&str; 6] =
    ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"];

/// The host directories that a confined program can see, read-only.
const SYSTEM: [&str; 5] = ["/usr", "/lib", "/lib64", "/bin", "/sbin"];

const MEMORY_BYTES_MAX: u64 = 256 << 20;

/// The capabilities of `btrfs receive`. It needs `SysAdmin` to find the parent snapshot and to set
/// trusted attributes, and the seccomp filter allows no other use of that capability. It needs the
/// other capabilities to recreate files of any owner and type.
const CAPABILITIES: [Capability; 7] = [
    Capability::Chown,
    Capability::DacOverride,
    Capability::Fowner,
    Capability::Fsetid,
    Capability::Mknod,
    Capability::Setfcap,
    Capability::SysAdmin,
];

/// The system calls that `btrfs receive` may make. None of them creates a socket, a mount or a
/// process, or accesses another process.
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

/// Creates a file system in `image`, without discarding any of the image's blocks.
///
/// Data and metadata share the same space. Otherwise a task that fills the volume once would leave
/// no space for metadata, and every write would fail even after its files were deleted.
///
/// The block size is 4 KiB on every machine. Before version 6.7, the program would default to the
/// memory page size. With 16 KiB pages, the image could then not receive clones from another node,
/// and no kernel with smaller pages could mount it.
pub(super) fn format(image: &Path) -> io::Result<()> {
    let options = ["--quiet", "--nodiscard", "--mixed", "--metadata", "single", "--data", "single"];
    let blocks = ["--sectorsize", "4096", "--nodesize", "4096"];
    let output = command("mkfs.btrfs")?.args(options).args(blocks).arg(image).output()?;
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

/// The confined command for `btrfs receive`. It can write only in the subvolume `snapshots`, and
/// can't change, rename or remove the snapshots in `kept`.
pub(super) fn receive(snapshots: &Path, kept: &[PathBuf]) -> io::Result<Command> {
    let sandbox = Sandbox::new()
        .root(root(snapshots, kept)?)
        .limit(Resource::RLIMIT_DATA, MEMORY_BYTES_MAX)
        .limit(Resource::RLIMIT_CORE, 0)
        .capabilities(&CAPABILITIES)
        .without_inherited_files()
        .filter(filter()?);
    let mut receive = command("btrfs")?;
    receive.args(["receive", "-e", "/store"]);
    sandbox.confine(&mut receive);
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

/// Builds the root file system that confines `btrfs receive`. The program's own `--chroot` option
/// is not enough, because the program opens the source of a clone through a descriptor from outside
/// the chroot.
fn root(snapshots: &Path, kept: &[PathBuf]) -> io::Result<Root> {
    let names = kept.iter().map(|path| path.file_name().unwrap_or_default().to_owned());
    let store = Bind::new(snapshots.canonicalize()?, "/store");
    let mut root = Root::new();
    root.bind_existing(&SYSTEM)?;
    root.bind(&store.writable(true).without_programs().pinning(names))?;
    // The program looks up the mount point of its target in this table.
    root.file("/proc/self/mounts", b"none /store btrfs rw 0 0\n")?;
    Ok(root)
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
    Filter::allowing(&SYSTEM_CALLS.split_whitespace().collect::<Vec<_>>(), &ioctls)
}
