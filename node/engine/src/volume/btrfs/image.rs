//! A btrfs file system in an image file, on a loop device that is detached when its last mount is
//! removed.
//!
//! All blocks of the image file are preallocated, and are never discarded. Otherwise a write could
//! fail on a full disk, and the file system in the image would lose its last transactions.

use super::{programs, subvolume};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::mount::MsFlags;
use parking_lot::Mutex;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) const LOOP_CONTROL: &str = "/dev/loop-control";

const MIB: u64 = 1 << 20;
/// The space that btrfs reserves in every file system for its own metadata trees.
const OVERHEAD_BYTES: u64 = 256 * MIB;
const RESERVE_BYTES_MAX: u64 = 2048 * MIB;
/// Non-urgent growth of an image leaves a tenth of the disk free, or this much if that is less.
/// This keeps the growth from causing a disk shortage on the node.
const AMPLE_BYTES_MAX: u64 = 20 << 30;
/// An image that runs low on space grows in steps of a quarter of its data size, up to this
/// multiple of the data size.
const GROWN_FACTOR_MAX: u64 = 5;
const GROWTH_BYTES_MIN: u64 = 64 * MIB;
const BLOCK_BYTES: u32 = 4096;

/// The maximum number of attempts to attach a loop device. Retries are needed because another
/// process may take a free device first, and the image's old device may still be detaching.
const ATTEMPTS_MAX: u32 = 200;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(50);

// From linux/loop.h.
const GET_STATUS: libc::Ioctl = 0x4c05;
const SET_CAPACITY: libc::Ioctl = 0x4c07;
const CONFIGURE: libc::Ioctl = 0x4c0a;
const GET_FREE: libc::Ioctl = 0x4c82;
const AUTOCLEAR: u32 = 4;
const DIRECT_IO: u32 = 16;

/// `struct loop_info64`.
#[repr(C)]
#[derive(Default)]
struct Status {
    device: u64,
    inode: u64,
    extent: [u64; 3],
    numbers: [u32; 3],
    flags: u32,
    names: [u64; 22],
}

/// `struct loop_config`.
#[repr(C)]
#[derive(Default)]
struct Config {
    fd: i32,
    block_bytes: u32,
    status: Status,
    reserved: [u64; 8],
}

const _: () = assert!(size_of::<Config>() == 304);

/// A loop device, which stays attached while it is open.
struct Device {
    path: PathBuf,
    file: File,
}

/// The free space of a file system.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    pub free_bytes: u64,
    /// The free space that snapshots, copies and images must leave for the tasks.
    pub reserve_bytes: u64,
}

/// How much space an image must leave free on its disk when it allocates more blocks.
#[derive(Clone, Copy)]
enum Leave {
    Reserve,
    Ample,
}

impl Space {
    pub(super) fn at(path: &Path) -> io::Result<Self> {
        Self::with_reserve(path, RESERVE_BYTES_MAX)
    }

    fn with_reserve(path: &Path, reserve_bytes_max: u64) -> io::Result<Self> {
        let disk = nix::sys::statvfs::statvfs(path)?;
        let reserve_bytes = (disk.blocks() * disk.fragment_size() / 10).min(reserve_bytes_max);
        Ok(Self { free_bytes: disk.blocks_available() * disk.fragment_size(), reserve_bytes })
    }
}

/// Makes an empty file system for `data_bytes` of data.
pub(super) fn create(image: &Path, data_bytes: u64) -> io::Result<()> {
    let file = File::options().write(true).create_new(true).mode(0o600).open(image)?;
    allocate(image, &file, image_bytes(data_bytes), Leave::Reserve)?;
    programs::format(image)?;
    file.sync_all()
}

/// Mounts the image at `top`, unless it is mounted there.
pub(super) fn mount(image: &Path, top: &Path) -> io::Result<()> {
    static MOUNTING: Mutex<()> = Mutex::new(());
    if subvolume::is_subvolume(top) {
        return Ok(());
    }
    let _turn = MOUNTING.lock();
    if subvolume::is_subvolume(top) {
        return Ok(());
    }
    fs::create_dir_all(top)?;
    let attempt = || -> io::Result<()> {
        let device = attach(image)?;
        let flags = MsFlags::empty();
        Ok(nix::mount::mount(Some(&device.path), top, Some("btrfs"), flags, Some("nodiscard"))?)
    };
    for _ in 1..ATTEMPTS_MAX {
        match attempt() {
            Err(err) if err.kind() == io::ErrorKind::ResourceBusy => {
                std::thread::sleep(ATTEMPT_PAUSE);
            }
            done => return done,
        }
    }
    attempt()
}

/// Grows the image that is mounted at `top` to fit `data_bytes`. An image never shrinks.
pub(super) fn grow(image: &Path, top: &Path, data_bytes: u64) -> io::Result<()> {
    resize(image, top, image_bytes(data_bytes), Leave::Ample)
}

/// Grows an image that has run low on space although it contains no more than `data_bytes` of data.
/// This adds a quarter of `data_bytes`, within the limits of `GROWTH_BYTES_MIN` and
/// `GROWN_FACTOR_MAX`.
pub(super) fn grow_further(image: &Path, top: &Path, data_bytes: u64) -> io::Result<()> {
    let wanted = fs::metadata(image)?.len() + (data_bytes / 4).max(GROWTH_BYTES_MIN);
    let most = data_bytes.saturating_mul(GROWN_FACTOR_MAX).saturating_add(OVERHEAD_BYTES);
    resize(image, top, wanted.min(most) / MIB * MIB, Leave::Reserve)
}

/// Returns how much smaller the image is than a new image for `data_bytes` would be.
pub(super) fn missing_bytes(image: &Path, data_bytes: u64) -> io::Result<u64> {
    Ok(image_bytes(data_bytes).saturating_sub(fs::metadata(image)?.len()))
}

fn resize(image: &Path, top: &Path, bytes: u64, leave: Leave) -> io::Result<()> {
    let file = File::options().write(true).open(image)?;
    let now = file.metadata()?;
    let bytes = bytes.max(now.len());
    // This also fills the holes that `fstrim` makes.
    if now.len() < bytes || now.blocks() * 512 < bytes {
        allocate(image, &file, bytes, if now.len() < bytes { leave } else { Leave::Reserve })?;
    }
    let inside = nix::sys::statvfs::statvfs(top)?;
    if inside.blocks() * inside.fragment_size() + MIB <= bytes {
        let device = find(&now)?.ok_or(Errno::ENXIO)?;
        // SAFETY: the request takes no argument.
        Errno::result(unsafe { libc::ioctl(device.file.as_raw_fd(), SET_CAPACITY, 0) })?;
        subvolume::fill_device(top)?;
    }
    Ok(())
}

/// Returns the size of an image: 2.5 times `data_bytes`, plus the overhead. btrfs frees an extent
/// only when all of it has been overwritten, so a file under random writes takes twice its size.
/// The remaining 0.5 is for the metadata trees that describe so many small extents, and for blocks
/// that only snapshots still refer to.
fn image_bytes(data_bytes: u64) -> u64 {
    ((data_bytes.saturating_mul(5) / 2).saturating_add(OVERHEAD_BYTES) / MIB) * MIB
}

fn allocate(path: &Path, file: &File, bytes: u64, leave: Leave) -> io::Result<()> {
    let needed = bytes.saturating_sub(file.metadata()?.blocks() * 512);
    let space = Space::with_reserve(
        path,
        match leave {
            Leave::Reserve => RESERVE_BYTES_MAX,
            Leave::Ample => AMPLE_BYTES_MAX,
        },
    )?;
    let spare = space.free_bytes.saturating_sub(space.reserve_bytes);
    if needed > spare {
        let needed = needed.div_ceil(MIB);
        let spare = spare / MIB;
        let text = format!(
            "it needs {needed} MiB, but only {spare} MiB of disk space is available; free disk \
             space, or lower `--size`"
        );
        return Err(io::Error::new(io::ErrorKind::StorageFull, text));
    }
    let length = i64::try_from(bytes).map_err(|_| Errno::EFBIG)?;
    fallocate(file, FallocateFlags::empty(), 0, length)?;
    file.sync_all()
}

/// Returns the image's loop device, and attaches one if there is none. Two loop devices on one
/// image would destroy it, so the image file is locked. A loop device keeps the file open, and so
/// holds the lock, until it is detached.
fn attach(image: &Path) -> io::Result<Device> {
    let file = File::options().read(true).write(true).open(image)?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(find(&file.metadata()?)?.ok_or(Errno::EBUSY)?),
        Err(TryLockError::Error(err)) => return Err(err),
    }
    // `losetup` takes no lock, so the image may have a loop device although the lock was free.
    if let Some(device) = find(&file.metadata()?)? {
        return Ok(device);
    }
    let control = File::open(LOOP_CONTROL)?;
    // SAFETY: the request takes no argument.
    let number = Errno::result(unsafe { libc::ioctl(control.as_raw_fd(), GET_FREE) })?;
    let path = PathBuf::from(format!("/dev/loop{number}"));
    let device = File::options().read(true).write(true).open(&path)?;
    let config = Config {
        fd: file.as_raw_fd(),
        block_bytes: BLOCK_BYTES,
        // Direct I/O keeps each page from being cached twice. The kernel ignores the flag where
        // direct I/O is impossible.
        status: Status { flags: AUTOCLEAR | DIRECT_IO, ..Status::default() },
        ..Config::default()
    };
    // SAFETY: the request reads a `loop_config`.
    Errno::result(unsafe { libc::ioctl(device.as_raw_fd(), CONFIGURE, &raw const config) })?;
    Ok(Device { path, file: device })
}

/// Finds the loop device that the image file is attached to.
fn find(image: &fs::Metadata) -> io::Result<Option<Device>> {
    let attached =
        fs::read_dir("/sys/block")?.flatten().filter(|it| it.path().join("loop").exists());
    Ok(attached.map(|it| Path::new("/dev").join(it.file_name())).find_map(|path| {
        let file = File::open(&path).ok()?;
        let mut status = Status::default();
        // SAFETY: the request fills a `loop_info64`.
        Errno::result(unsafe { libc::ioctl(file.as_raw_fd(), GET_STATUS, &raw mut status) })
            .ok()?;
        let is_ours = (status.device, status.inode) == (image.dev(), image.ino());
        is_ours.then_some(Device { path, file })
    }))
}
