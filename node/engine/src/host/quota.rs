//! Size limits for writable layers and volumes: project quotas of XFS and ext4.

use crate::config::HostConfig;
use crate::error::{EngineError, Result};
use nix::errno::Errno;
use parking_lot::Mutex;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// The lowest project id that the engine uses for quotas. It lies far above the ids that people
/// assign by hand.
const PROJECT_MIN: u32 = 1 << 30;

// From linux/quota.h, linux/dqblk_xfs.h and linux/fs.h.
const PROJECT_QUOTA: i32 = 2;
const Q_XGETQSTAT: i32 = 0x5805;
const PROJECTS_ENFORCED: u16 = 1 << 5;
const QUOTA_BLOCK_BYTES: u64 = 1024;
const INHERIT_PROJECT: u32 = 0x200;

/// `struct fsxattr`.
#[repr(C)]
#[derive(Default)]
struct Attributes {
    flags: u32,
    extents: [u32; 2],
    project: u32,
    rest: [u32; 3],
}

/// `struct fs_quota_stat`.
#[repr(C)]
#[derive(Default)]
struct State {
    version: i8,
    flags: u16,
    rest: [u64; 9],
}

/// The size limit of a container's own layer.
pub(crate) fn layer_bytes(host: &HostConfig) -> Result<Option<u64>> {
    let mut bytes = 0;
    for (key, value) in &host.storage_opt {
        if key != "size" {
            return Err(EngineError::invalid(
                "--storage-opt",
                format!("unknown option {key}; use size"),
            ));
        }
        bytes = parse_size(value)?;
    }
    Ok((bytes > 0).then_some(bytes))
}

/// Parses a size such as `512m`, `1.5G` or `10GiB`.
pub(crate) fn parse_size(text: &str) -> Result<u64> {
    shoal_units::parse_size(text).ok_or_else(|| EngineError::invalid("size", format!("'{text}'")))
}

/// Limits the combined size of everything that is created in these empty directories from now on.
/// This function blocks.
pub(crate) fn limit(dirs: &[&Path], bytes: u64) -> Result<()> {
    /// This lock keeps two calls from choosing the same project id, because an id looks free until
    /// its first directory is assigned to it.
    static CHOOSING: Mutex<()> = Mutex::new(());
    let Some(first) = dirs.first() else { return Ok(()) };
    let disk = File::open(first).map_err(EngineError::disk("open", first))?;
    let mut state = State::default();
    // SAFETY: the command fills a `fs_quota_stat`.
    let known = unsafe { control(&disk, Q_XGETQSTAT, 0, (&raw mut state).cast()) };
    if known.is_err() || state.flags & PROJECTS_ENFORCED == 0 {
        return Err(EngineError::bad_setting(
            "quota size requested but no quota support: --storage-opt is supported only for overlay over xfs with \
             'pquota' mount option, or ext4 with 'prjquota'; the same goes for the size of a volume",
        ));
    }
    let _choosing = CHOOSING.lock();
    new_project(&disk, bytes)
        .and_then(|project| dirs.iter().try_for_each(|dir| mark(dir, project)))
        .map_err(EngineError::disk("set a quota for", first))
}

/// Finds a quota project without files, limits it to `bytes`, and returns its id. The search begins
/// at an offset taken from the inode number of `dir`, so that several daemons choose different ids.
fn new_project(dir: &File, bytes: u64) -> io::Result<u32> {
    let offset = u32::try_from(dir.metadata()?.ino() % u64::from(PROJECT_MIN)).unwrap_or(0);
    for project in PROJECT_MIN + offset..u32::MAX {
        // SAFETY: all fields are integers.
        let mut quota: libc::dqblk = unsafe { std::mem::zeroed() };
        // SAFETY: the command fills a `dqblk`.
        match unsafe { control(dir, libc::Q_GETQUOTA, project, (&raw mut quota).cast()) } {
            Ok(()) if quota.dqb_curinodes > 0 => continue,
            Ok(()) | Err(Errno::ENOENT | Errno::ESRCH) => {}
            Err(errno) => return Err(errno.into()),
        }
        quota.dqb_bhardlimit = bytes.div_ceil(QUOTA_BLOCK_BYTES);
        quota.dqb_bsoftlimit = quota.dqb_bhardlimit;
        quota.dqb_valid = libc::QIF_BLIMITS;
        // SAFETY: the command reads a `dqblk`.
        unsafe { control(dir, libc::Q_SETQUOTA, project, (&raw mut quota).cast()) }?;
        return Ok(project);
    }
    Err(Errno::ENOSPC.into())
}

fn mark(dir: &Path, project: u32) -> io::Result<()> {
    let get = nix::request_code_read!(b'X', 31, size_of::<Attributes>());
    let set = nix::request_code_write!(b'X', 32, size_of::<Attributes>());
    let dir = File::open(dir)?;
    let mut attributes = Attributes::default();
    // SAFETY: the request fills an `fsxattr`.
    Errno::result(unsafe { libc::ioctl(dir.as_raw_fd(), get, &raw mut attributes) })?;
    attributes.project = project;
    attributes.flags |= INHERIT_PROJECT;
    // SAFETY: the request reads an `fsxattr`.
    Errno::result(unsafe { libc::ioctl(dir.as_raw_fd(), set, &raw const attributes) })?;
    Ok(())
}

/// Calls quotactl_fd(2) for project quotas.
///
/// # Safety
/// `data` must point to the structure that `command` takes.
unsafe fn control(disk: &File, command: i32, project: u32, data: *mut u8) -> nix::Result<()> {
    let command = libc::QCMD(command, PROJECT_QUOTA);
    // SAFETY: the caller guarantees that `data` is valid.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_quotactl_fd, disk.as_raw_fd(), command, project, data)
    })
    .map(drop)
}
