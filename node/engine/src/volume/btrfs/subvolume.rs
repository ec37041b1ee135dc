//! The ioctls for btrfs subvolumes, from linux/btrfs.h.

use nix::errno::Errno;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, statfs};
use nix::{request_code_none, request_code_read, request_code_readwrite, request_code_write};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

const MAGIC: u8 = 0x94;
/// The inode of the top directory of every subvolume.
const TOP_INODE: u64 = 256;
const READ_ONLY: u64 = 1 << 1;
const ARGUMENT_BYTES: usize = 4096;
const ROOT_TREE: u64 = 1;
const ORPHAN_OBJECT: u64 = (-5_i64).cast_unsigned();
const ORPHAN_ITEM: u32 = 48;
const RECLAIM_PAUSE_MIN: Duration = Duration::from_millis(50);
const RECLAIM_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Whether a snapshot can be changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    ReadOnly,
    Writable,
}

/// `struct btrfs_ioctl_vol_args`.
#[repr(C)]
struct Named {
    fd: i64,
    name: [u8; 4088],
}

/// `struct btrfs_ioctl_vol_args_v2`.
#[repr(C)]
struct Snapshot {
    source: i64,
    transaction: u64,
    flags: u64,
    unused: [u64; 4],
    name: [u8; 4040],
}

/// `struct btrfs_ioctl_get_subvol_info_args`.
#[repr(C)]
struct Info {
    identity: [u64; 37],
    uuids: [[u8; 16]; 2],
    received_uuid: [u8; 16],
    changed_in: u64,
    rest: [u64; 19],
}

/// `struct btrfs_ioctl_get_subvol_rootref_args`.
#[repr(C)]
struct Children {
    list: [u64; 511],
    count: u8,
}

/// `struct btrfs_ioctl_fs_info_args`.
#[repr(C)]
struct FileSystem {
    devices: [u64; 2],
    uuid: [u8; 16],
    rest: [u64; 124],
}

/// `struct btrfs_ioctl_search_args`. Each pair is a minimum and a maximum.
#[repr(C)]
struct Search {
    tree: u64,
    objects: [u64; 2],
    offsets: [u64; 2],
    transactions: [u64; 2],
    types: [u32; 2],
    count: u32,
    rest: [u32; 1007],
}

const _: () = assert!(size_of::<FileSystem>() == 1024 && size_of::<Search>() == ARGUMENT_BYTES);
const _: () = assert!(size_of::<Info>() == 504 && size_of::<Children>() == ARGUMENT_BYTES);

pub(super) fn is_on_btrfs(path: &Path) -> bool {
    statfs(path).is_ok_and(|it| it.filesystem_type() == BTRFS_SUPER_MAGIC)
}

/// Whether `path` is a btrfs subvolume. A symbolic link to one does not count.
pub(super) fn is_subvolume(path: &Path) -> bool {
    let is_top = |metadata: fs::Metadata| metadata.is_dir() && metadata.ino() == TOP_INODE;
    fs::symlink_metadata(path).is_ok_and(is_top) && is_on_btrfs(path)
}

pub(super) fn create(path: &Path) -> io::Result<()> {
    let (parent, name) = split(path)?;
    call_named(&parent, 14, name)
}

/// Removes a subvolume and its content in one operation. Fails if it contains nested subvolumes.
pub(super) fn destroy(path: &Path) -> io::Result<()> {
    let (parent, name) = split(path)?;
    call_named(&parent, 15, name)
}

/// Resizes the file system at `top` to fill its device.
pub(super) fn fill_device(top: &Path) -> io::Result<()> {
    call_named(&open(top)?, 3, b"max")
}

/// Takes a snapshot of `source`. This writes out the dirty pages of `source`, and returns once the
/// snapshot is on disk.
pub(super) fn snapshot(source: &Path, target: &Path, access: Access) -> io::Result<()> {
    let source = open(source)?;
    let (parent, name) = split(target)?;
    let mut argument = Snapshot {
        source: source.as_raw_fd().into(),
        transaction: 0,
        flags: if access == Access::ReadOnly { READ_ONLY } else { 0 },
        unused: [0; 4],
        name: terminated(name)?,
    };
    // SAFETY: the request reads a `btrfs_ioctl_vol_args_v2`.
    unsafe { call(&parent, request_code_write!(MAGIC, 23, ARGUMENT_BYTES), &mut argument) }
}

/// Returns the id of the transaction that last changed the subvolume. A snapshot inherits this id.
/// Dirty pages are not reflected in it until they are written out.
pub(super) fn changed_in(path: &Path) -> io::Result<u64> {
    Ok(info(path)?.changed_in)
}

/// Whether `btrfs receive` has finished this subvolume.
pub(super) fn is_received(path: &Path) -> io::Result<bool> {
    if !is_subvolume(path) {
        return Ok(false);
    }
    let mut flags = 0_u64;
    // SAFETY: the request fills a `u64`.
    unsafe { call(&open(path)?, request_code_read!(MAGIC, 25, size_of::<u64>()), &mut flags) }?;
    Ok(flags & READ_ONLY != 0 && info(path)?.received_uuid != [0; 16])
}

/// Returns whether the subvolume contains nested subvolumes. A snapshot omits their content.
pub(super) fn has_children(path: &Path) -> io::Result<bool> {
    let mut children = Children { list: [0; 511], count: 0 };
    let request = request_code_readwrite!(MAGIC, 61, ARGUMENT_BYTES);
    // SAFETY: the request reads and fills a `btrfs_ioctl_get_subvol_rootref_args`.
    match unsafe { call(&open(path)?, request, &mut children) } {
        Err(err) if err.raw_os_error() == Some(libc::EOVERFLOW) => Ok(true),
        other => other.map(|()| children.count > 0),
    }
}

/// Returns the space that the file system of `path` has reserved for pending writes, but still
/// reports as free.
pub(super) fn promised_bytes(path: &Path) -> io::Result<u64> {
    let mut found = FileSystem { devices: [0; 2], uuid: [0; 16], rest: [0; 124] };
    let request = request_code_read!(MAGIC, 31, size_of::<FileSystem>());
    // SAFETY: the request reads and fills a `btrfs_ioctl_fs_info_args`.
    unsafe { call(&open(path)?, request, &mut found) }?;
    let hex = format!("{:032x}", u128::from_be_bytes(found.uuid));
    let uuid = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-");
    let allocation = Path::new("/sys/fs/btrfs").join(uuid).join("allocation");
    let counter = |name: &str| -> io::Result<u64> {
        fs::read_to_string(allocation.join(name))?.trim().parse().map_err(io::Error::other)
    };
    // `bytes_reserved` counts data that is written but not committed, and `bytes_may_use` counts
    // data that is still in the page cache. If data and metadata share their blocks, as in an
    // image, `bytes_may_use` also includes the worst case for metadata, which is many times too
    // high.
    if allocation.join("mixed").exists() {
        return counter("mixed/bytes_reserved");
    }
    Ok(counter("data/bytes_may_use")?.saturating_add(counter("data/bytes_reserved")?))
}

/// Frees the space of removed subvolumes, and waits up to about six seconds for that to finish.
///
/// The kernel's cleaner thread sleeps for up to 30 s unless it is woken, and `syncfs` does not wake
/// it. The thread also skips a subvolume that is still open, for example by a program that has just
/// been killed. So it is woken repeatedly until no removed subvolume is left.
pub(super) fn reclaim(dir: &Path) -> io::Result<()> {
    let dir = open(dir)?;
    let mut pause = RECLAIM_PAUSE_MIN;
    loop {
        // SAFETY: the request takes no argument.
        unsafe { call(&dir, request_code_none!(MAGIC, 8), &mut ()) }?;
        if pause > RECLAIM_PAUSE_MAX || !has_removed_subvolumes(&dir)? {
            return Ok(());
        }
        std::thread::sleep(pause);
        pause = pause * 3 / 2;
    }
}

/// Returns whether any removed subvolume still occupies space. Such a subvolume has an orphan item
/// in the btrfs root tree until all of its space is freed.
fn has_removed_subvolumes(dir: &File) -> io::Result<bool> {
    let mut search = Search {
        tree: ROOT_TREE,
        objects: [ORPHAN_OBJECT; 2],
        offsets: [0, u64::MAX],
        transactions: [0, u64::MAX],
        types: [ORPHAN_ITEM; 2],
        count: 1,
        rest: [0; 1007],
    };
    // SAFETY: the request reads and fills a `btrfs_ioctl_search_args`.
    unsafe { call(dir, request_code_readwrite!(MAGIC, 17, ARGUMENT_BYTES), &mut search) }?;
    Ok(search.count > 0)
}

fn info(path: &Path) -> io::Result<Info> {
    let mut info = Info {
        identity: [0; 37],
        uuids: [[0; 16]; 2],
        received_uuid: [0; 16],
        changed_in: 0,
        rest: [0; 19],
    };
    // SAFETY: the request fills a `btrfs_ioctl_get_subvol_info_args`.
    unsafe { call(&open(path)?, request_code_read!(MAGIC, 60, size_of::<Info>()), &mut info) }?;
    Ok(info)
}

fn call_named(dir: &File, number: u8, name: &[u8]) -> io::Result<()> {
    let mut argument = Named { fd: 0, name: terminated(name)? };
    // SAFETY: the requests that the callers name read a `btrfs_ioctl_vol_args`.
    unsafe { call(dir, request_code_write!(MAGIC, number, ARGUMENT_BYTES), &mut argument) }
}

/// # Safety
/// `T` must be the structure that `request` takes.
unsafe fn call<T>(dir: &File, request: libc::Ioctl, argument: &mut T) -> io::Result<()> {
    // SAFETY: the caller guarantees that the argument matches the request.
    Errno::result(unsafe { libc::ioctl(dir.as_raw_fd(), request, std::ptr::from_mut(argument)) })?;
    Ok(())
}

fn terminated<const BYTES: usize>(name: &[u8]) -> io::Result<[u8; BYTES]> {
    let mut field = [0; BYTES];
    field[..BYTES - 1].get_mut(..name.len()).ok_or(Errno::ENAMETOOLONG)?.copy_from_slice(name);
    Ok(field)
}

fn open(dir: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECTORY).open(dir)
}

fn split(path: &Path) -> io::Result<(File, &[u8])> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(Errno::EINVAL)?;
    Ok((open(parent)?, name.as_bytes()))
}
