//! Reading and writing the files of control groups.

use std::io::Write as _;
use std::os::fd::RawFd;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Where every distribution mounts control groups.
pub(crate) const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// Why a limit could not be set, or a group could not be created.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CgroupError {
    #[error("failed to {attempt} `{path}`: {}", crate::failure::describe(*errno))]
    Kernel { attempt: &'static str, path: PathBuf, errno: i32 },
    #[error("linux.cgroupsPath: `{0}` must not contain `..`")]
    BadPath(PathBuf),
    #[error("linux.resources.{0} is not supported on this host")]
    Unsupported(&'static str),
    #[error("no control groups are mounted at `{CGROUP_ROOT}`")]
    NotMounted,
    #[error("the processes in `{0}` could not be frozen in time")]
    NotFrozen(PathBuf),
}

impl CgroupError {
    pub(super) fn io(attempt: &'static str, path: &Path, error: &io::Error) -> Self {
        Self::Kernel {
            attempt,
            path: path.to_owned(),
            errno: error.raw_os_error().unwrap_or(libc::EIO),
        }
    }

    /// The error number, if the error came from the kernel.
    pub(crate) fn errno(&self) -> Option<i32> {
        match self {
            Self::Kernel { errno, .. } => Some(*errno),
            Self::BadPath(_) | Self::Unsupported(_) | Self::NotMounted | Self::NotFrozen(_) => None,
        }
    }
}

/// A file of a control group and the value to write into it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Setting {
    /// The v1 controller; unused for v2.
    pub(super) controller: &'static str,
    pub(super) file: String,
    pub(super) value: String,
    /// The file exists only on some kernels, and its absence does no harm.
    pub(super) optional: bool,
}

/// Creates `dir`, and its parents in the rare case that they are missing. The directory is
/// world-readable regardless of the umask, because programs of any user read their limits, and a
/// user namespace must find its group to mount it.
pub(super) fn make_dir(dir: &Path) -> Result<(), CgroupError> {
    let made = match (fs::create_dir(dir), dir.parent()) {
        (Err(error), Some(parent)) if error.kind() == io::ErrorKind::NotFound => {
            make_dir(parent)?;
            fs::create_dir(dir)
        }
        (made, _) => made,
    };
    match made.and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o755))) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(CgroupError::io("create the control group", dir, &error)),
    }
}

pub(super) fn write(path: &Path, value: &str) -> Result<(), CgroupError> {
    fs::OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|mut file| file.write_all(value.as_bytes()))
        .map_err(|error| CgroupError::io("write", path, &error))
}

/// Returns the line that sets a device's weight. Zero resets the weight.
pub(super) fn device_weight(device: &oci_spec::runtime::LinuxWeightDevice) -> Option<String> {
    let weight = match device.weight()? {
        0 => "default".to_owned(),
        weight => weight.to_string(),
    };
    Some(format!("{}:{} {weight}", device.major(), device.minor()))
}

/// The lines of a `key value` file as pairs.
pub(super) fn flat_keyed(text: &str) -> impl Iterator<Item = (&str, u64)> {
    text.lines().filter_map(|line| {
        let (key, value) = line.split_once(' ')?;
        Some((key, value.trim().parse().ok()?))
    })
}

pub(super) fn value_of(text: &str, key: &str) -> u64 {
    flat_keyed(text).find(|(k, _)| *k == key).map_or(0, |(_, value)| value)
}

/// Returns the value of a line such as `MemTotal: 12 kB`, in bytes.
pub(super) fn meminfo_bytes(meminfo: &str, key: &str) -> u64 {
    let line = meminfo.lines().find_map(|line| line.strip_prefix(key));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

pub(super) fn read_text(path: &Path) -> String {
    // A file that can't be read is treated as empty, so a missing counter counts as zero.
    fs::read_to_string(path).unwrap_or_default()
}

pub(super) fn read_number(path: &Path) -> u64 {
    read_text(path).trim().parse().unwrap_or(0)
}

/// Opens a directory for system calls that want a descriptor.
pub(super) fn open_dir(dir: &Path) -> Result<fs::File, CgroupError> {
    fs::File::open(dir).map_err(|error| CgroupError::io("open", dir, &error))
}

pub(super) fn raw(file: &fs::File) -> RawFd {
    std::os::fd::AsRawFd::as_raw_fd(file)
}
