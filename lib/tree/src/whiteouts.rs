//! Adapts an unpacked layer to its lower layers: creates its hard links to their files, and removes
//! the whiteouts that overlayfs would leave visible.
//!
//! Overlayfs filters whiteouts only in directories that it merges from several layers. In any other
//! directory they are listed but cannot be opened, so `ls`, `tar` and `rm -r` fail there.

use super::confined::{is_whiteout, stat};
use super::names::path_of;
use super::root::Root;
use super::unpack::{UnpackError, split_last};
use super::xattr::{OPAQUE_XATTR, get_xattr};
use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, openat2};
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;

struct Directory<'a> {
    path: PathBuf,
    /// The lower layers that overlayfs merges this directory with, top first.
    merged: Vec<&'a PathBuf>,
}

/// Removes the whiteouts in `tree` that overlayfs would leave visible. `lower` lists the layers
/// below `tree`, top first.
pub fn remove_unmerged(tree: &Path, lower: &[PathBuf]) -> io::Result<()> {
    let start = Directory { path: PathBuf::new(), merged: lower.iter().collect() };
    let mut pending = vec![(Rc::new(start), OsString::from("."))];
    while let Some((parent, name)) = pending.pop() {
        let path = parent.path.join(name);
        let own = match plain_directory(tree, &path) {
            Err(err) if err.raw_os_error() == Some(libc::ENAMETOOLONG) => continue,
            own => own?,
        };
        let merged = if is_opaque(&own)? { Vec::new() } else { merged(&parent.merged, &path)? };
        let directory = Rc::new(Directory { path, merged });
        let modified = own.metadata()?.modified()?;
        for entry in fs::read_dir(format!("/proc/self/fd/{}", own.as_raw_fd()))? {
            let entry = entry?;
            let kind = entry.file_type()?;
            if kind.is_dir() {
                pending.push((Rc::clone(&directory), entry.file_name()));
            } else if directory.merged.is_empty()
                && kind.is_char_device()
                && entry.metadata()?.rdev() == 0
            {
                fs::remove_file(entry.path())?;
                own.set_modified(modified)?;
            }
        }
    }
    Ok(())
}

/// The layers that contribute to a directory. The search ends at an opaque directory or at any
/// other kind of file.
fn merged<'a>(layers: &[&'a PathBuf], path: &Path) -> io::Result<Vec<&'a PathBuf>> {
    let mut found = Vec::new();
    for layer in layers {
        match plain_directory(layer, path) {
            Ok(dir) => {
                found.push(*layer);
                if is_opaque(&dir)? {
                    break;
                }
            }
            Err(err) if err.kind() == io::ErrorKind::NotFound => {}
            Err(err) if matches!(err.raw_os_error(), Some(libc::ENOTDIR | libc::ELOOP)) => break,
            Err(err) => return Err(err),
        }
    }
    Ok(found)
}

fn is_opaque(dir: &File) -> io::Result<bool> {
    Ok(get_xattr(dir, OPAQUE_XATTR)?.is_some())
}

/// Creates `path` in `tree` as a hard link to the file visible at `target` in the `lower` layers.
pub fn link_to_lower(tree: &Path, lower: &[PathBuf], path: &[u8], target: &[u8]) -> io::Result<()> {
    let (own_dir, own_name) = split_last(path);
    let (dir, name) = split_last(target);
    let mut layers: Vec<_> = lower.iter().collect();
    let mut walked = PathBuf::new();
    for part in Path::new(".").join(path_of(dir)).iter() {
        walked.push(part);
        layers = merged(&layers, &walked)?;
    }
    for layer in layers {
        let dir = plain_directory(layer, &walked)?.into();
        match stat(&dir, name)? {
            None => continue,
            Some(found) if is_whiteout(&found) => break,
            Some(_) => {}
        }
        let own = Root::open(tree)?.open_or_create(path_of(own_dir), true)?;
        return match nix::unistd::linkat(&dir, name, &own, own_name, AtFlags::empty()) {
            // A later entry of the archive has already created this name, and takes precedence.
            Err(nix::errno::Errno::EEXIST) => Ok(()),
            linked => Ok(linked?),
        };
    }
    let [path, target] = [path, target].map(|name| path_of(name).display().to_string());
    Err(io::Error::other(UnpackError::LinkTarget { path, target }))
}

/// Opens the directory `path` in `tree`, provided that every component is a directory and not a
/// link. A single system call resolves the path, since it may have two thousand components.
pub fn plain_directory(tree: &Path, path: &Path) -> io::Result<fs::File> {
    let tree = fs::File::open(tree)?;
    let how = OpenHow::new()
        .flags(OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    Ok(openat2(&tree, path, how)?.into())
}
