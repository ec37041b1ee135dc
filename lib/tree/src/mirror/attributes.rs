//! File metadata: everything except a file's content and names.

use super::files::{invalid, unsupported};
use crate::tarball::Pairs;
use crate::unpack::timespec;
use crate::walk::Node;
use crate::xattr::fetch;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags};
use nix::sys::stat::{FchmodatFlags, FileStat, Mode, UtimensatFlags, fchmodat, fstat, utimensat};
use nix::unistd::fchownat;
use serde::{Deserialize, Serialize};
use std::ffi::{CStr, CString};
use std::io;

/// The most bytes of names and values in the extended attributes of one file.
pub(super) const XATTRS_BYTES_MAX: usize = 1 << 20;

/// The name prefixes of the extended attributes that are copied. Others, such as SELinux labels,
/// belong to the machine or its file system.
const TRAVELLING: [&[u8]; 5] =
    [b"user.", b"trusted.", b"system.posix_acl_", b"security.capability", b"security.NTACL"];

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Attributes {
    /// The mode, including the file type bits.
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mtime: (i64, u32),
    pub(super) xattrs: Pairs,
}

impl Attributes {
    pub(super) fn of(node: &Node) -> io::Result<Self> {
        let FileStat { st_mode: mode, st_uid: uid, st_gid: gid, .. } = node.stat;
        Ok(Self { mode, uid, gid, mtime: mtime(&node.stat), xattrs: xattrs(&c_path(node)?)? })
    }

    /// Applies these attributes to `node`, changing only those that differ. The order matters: a
    /// new owner clears capabilities and the set-user-ID bit, and an ACL changes the mode.
    pub(super) fn apply(&self, node: &Node) -> io::Result<()> {
        if (node.stat.st_uid, node.stat.st_gid) != (self.uid, self.gid) {
            let uid = Some(self.uid.into());
            let gid = Some(self.gid.into());
            fchownat(&node.fd, "", uid, gid, AtFlags::AT_EMPTY_PATH)?;
        }
        let path = c_path(node)?;
        self.apply_xattrs(&path)?;
        let now = fstat(&node.fd)?;
        if now.st_mode != self.mode && now.st_mode & libc::S_IFMT != libc::S_IFLNK {
            let mode = Mode::from_bits_truncate(self.mode);
            fchmodat(AT_FDCWD, path.as_c_str(), mode, FchmodatFlags::FollowSymlink)?;
        }
        if mtime(&now) != self.mtime {
            let time = timespec(self.mtime);
            utimensat(AT_FDCWD, path.as_c_str(), &time, &time, UtimensatFlags::FollowSymlink)?;
        }
        Ok(())
    }

    fn apply_xattrs(&self, path: &CStr) -> io::Result<()> {
        let present = xattrs(path)?;
        if present == self.xattrs {
            return Ok(());
        }
        for (name, _) in present {
            let name = CString::new(name)?;
            // SAFETY: both are C strings.
            Errno::result(unsafe { libc::removexattr(path.as_ptr(), name.as_ptr()) })?;
        }
        for (name, value) in &self.xattrs {
            if !travels(name) {
                return Err(invalid("an extended attribute is not of a kind that is copied"));
            }
            let name = CString::new(name.as_slice())?;
            let data = value.as_ptr().cast();
            // SAFETY: path and name are C strings, and `value` is readable for its length.
            Errno::result(unsafe {
                libc::setxattr(path.as_ptr(), name.as_ptr(), data, value.len(), 0)
            })?;
        }
        Ok(())
    }
}

fn mtime(stat: &FileStat) -> (i64, u32) {
    (stat.st_mtime, u32::try_from(stat.st_mtime_nsec).unwrap_or(0))
}

fn travels(name: &[u8]) -> bool {
    // XFS lists each ACL a second time under `trusted.SGI_`, so those names are left out.
    TRAVELLING.iter().any(|start| name.starts_with(start)) && !name.starts_with(b"trusted.SGI_")
}

/// Returns a path that refers to the file itself, even if it is a link or a device, without opening
/// it.
fn c_path(node: &Node) -> io::Result<CString> {
    Ok(CString::new(node.by_descriptor().into_os_string().into_encoded_bytes())?)
}

fn xattrs(path: &CStr) -> io::Result<Pairs> {
    let path = path.as_ptr();
    // SAFETY: the path is a C string, and the buffer has the length passed to the kernel.
    let names = fetch(&|to| unsafe { libc::listxattr(path, to.as_mut_ptr().cast(), to.len()) })?;
    let mut pairs = Pairs::new();
    let mut bytes = 0;
    for name in names.unwrap_or_default().split(|byte| *byte == 0).filter(|name| travels(name)) {
        let key = CString::new(name)?;
        // SAFETY: path and name are C strings, and the buffer has the length passed to the kernel.
        let value = fetch(&|to| unsafe {
            libc::getxattr(path, key.as_ptr(), to.as_mut_ptr().cast(), to.len())
        })?;
        let Some(value) = value else { continue };
        bytes += name.len() + value.len();
        if bytes > XATTRS_BYTES_MAX {
            return Err(unsupported("its extended attributes are too large"));
        }
        pairs.push((name.to_vec(), value));
    }
    pairs.sort();
    Ok(pairs)
}
