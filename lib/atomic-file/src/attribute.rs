//! The single extended attribute of a state file. Only Linux runs a daemon, so on other systems no
//! attribute is stored.

use std::fs::File;
use std::io;

/// The largest value. ext4 keeps all attributes of a file in one block of 4 KiB, and a security
/// module may need some of it.
pub(crate) const VALUE_BYTES_MAX: usize = 3_584;

#[cfg(target_os = "linux")]
const NAME: &std::ffi::CStr = c"user.shoal.checksum";

/// Reads the attribute. Returns `None` if the file has no such attribute, or if it can't be read.
#[cfg(target_os = "linux")]
pub(crate) fn get(file: &File) -> Option<Vec<u8>> {
    use std::os::fd::AsRawFd as _;
    let mut value = vec![0_u8; VALUE_BYTES_MAX];
    // SAFETY: the name ends with a zero, and the kernel writes at most `value.len()` bytes.
    let length = unsafe {
        libc::fgetxattr(file.as_raw_fd(), NAME.as_ptr(), value.as_mut_ptr().cast(), value.len())
    };
    value.truncate(usize::try_from(length).ok()?);
    Some(value)
}

#[cfg(target_os = "linux")]
pub(crate) fn set(file: &File, value: &[u8]) -> io::Result<()> {
    use std::os::fd::AsRawFd as _;
    // SAFETY: the name ends with a zero, and the kernel reads `value.len()` bytes.
    let result = unsafe {
        libc::fsetxattr(file.as_raw_fd(), NAME.as_ptr(), value.as_ptr().cast(), value.len(), 0)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn get(_: &File) -> Option<Vec<u8>> {
    None
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn set(_: &File, _: &[u8]) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
