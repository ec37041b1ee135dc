//! Extended attributes of open files.

use super::tarball::Pairs;
use nix::errno::Errno;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _};

/// The attribute that marks a directory as opaque, hiding its content in lower layers.
pub(crate) const OPAQUE_XATTR: &[u8] = b"trusted.overlay.opaque";

/// Whether an attribute is copied with its file. Only file capabilities and `user.` attributes are.
/// Any other, especially those of overlayfs, would let an archive affect the host.
fn is_portable(name: &[u8]) -> bool {
    name == b"security.capability"
        || (name.starts_with(b"user.") && !name.starts_with(b"user.overlay."))
}

/// Returns the attributes that are copied with a file, sorted by name.
pub(crate) fn portable(file: &dyn AsFd) -> io::Result<Pairs> {
    let fd = file.as_fd().as_raw_fd();
    // SAFETY: the buffer has the length passed to the kernel.
    let names = fetch(&|to| unsafe { libc::flistxattr(fd, to.as_mut_ptr().cast(), to.len()) })?;
    let mut pairs = Vec::new();
    for name in names.unwrap_or_default().split(|byte| *byte == 0).filter(|name| is_portable(name))
    {
        pairs.extend(get_xattr(file, name)?.map(|value| (name.to_vec(), value)));
    }
    pairs.sort();
    Ok(pairs)
}

pub(crate) fn set_portable(file: &dyn AsFd, pairs: &Pairs) -> io::Result<()> {
    for (name, value) in pairs.iter().filter(|(name, _)| is_portable(name)) {
        match set_xattr(file, name, value) {
            // Ignore this error, because not every file system supports `user.` attributes.
            Err(err)
                if name.starts_with(b"user.") && err.raw_os_error() == Some(libc::EOPNOTSUPP) => {}
            other => other?,
        }
    }
    Ok(())
}

pub(crate) fn get_xattr(file: &dyn AsFd, name: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let fd = file.as_fd().as_raw_fd();
    let name = CString::new(name)?;
    // SAFETY: the name is a C string, and the buffer has the length passed to the kernel.
    fetch(&|to| unsafe { libc::fgetxattr(fd, name.as_ptr(), to.as_mut_ptr().cast(), to.len()) })
}

pub(crate) fn set_xattr(file: &dyn AsFd, name: &[u8], value: &[u8]) -> io::Result<()> {
    let fd = file.as_fd().as_raw_fd();
    let name = CString::new(name)?;
    // SAFETY: the name is a C string, and `value` is readable for its length.
    Errno::result(unsafe {
        libc::fsetxattr(fd, name.as_ptr(), value.as_ptr().cast(), value.len(), 0)
    })?;
    Ok(())
}

/// Runs `call` with a small buffer, and if that is too small, with one of the kernel's maximum
/// size.
pub(crate) fn fetch(call: &dyn Fn(&mut [u8]) -> isize) -> io::Result<Option<Vec<u8>>> {
    for size in [256, 64 << 10] {
        let mut bytes = vec![0; size];
        match Errno::result(call(&mut bytes)) {
            Ok(length) => return Ok(Some(bytes[..length.cast_unsigned()].to_vec())),
            Err(Errno::ENODATA | Errno::EOPNOTSUPP) => return Ok(None),
            Err(Errno::ERANGE) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Err(Errno::ERANGE.into())
}
