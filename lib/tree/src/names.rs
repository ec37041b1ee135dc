//! Paths as text. Nothing here looks at a file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Component, Path, PathBuf};

/// Normalizes a path lexically: the result is absolute, and has no `.` or `..`.
pub fn normal(path: &Path) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => drop(clean.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    clean
}

/// The name of an entry as a path.
pub fn path_of(name: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(name))
}

/// Returns `dir/name`, or just one of them if the other is empty.
pub fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    let bare = dir.is_empty() || name.is_empty() || dir.ends_with(b"/");
    [dir, if bare { b"" } else { b"/" }, name].concat()
}
