//! Writes the entries of a layer's tar into a directory, in overlayfs' form.
//!
//! The archive is untrusted: every path is confined to the directory (see `confined`), and every
//! count is limited. Whiteouts become character devices 0/0, and opaque directories get the
//! overlayfs opaque attribute.

use super::read::{LAYER_BYTES_MAX, LAYER_ENTRIES_MAX, LAYER_FILE_BYTES_MAX};
use crate::confined::{self, Confined, DIRECTORY_PATHS_BYTES_MAX, is_type, is_whiteout};
use crate::disk::{ENTRY_BYTES, Pace, WRITE_BACK_BYTES, is_disk_full, start_write_back};
use crate::tarball::{Entry, Kind, TarError, TarReader};
use crate::xattr::{OPAQUE_XATTR, set_portable, set_xattr};
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat};
use nix::sys::stat::{
    Mode, SFlag, UtimensatFlags, fchmod, fchmodat, futimens, makedev, mkdirat, mknodat, utimensat,
};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, fchown, fchownat, linkat, symlinkat};
use std::fs::File;
use std::io::{self, BufRead, Seek, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// Maximum number of hard links from one layer into those below.
const LOWER_LINKS_MAX: usize = 4096;
/// Minimum file size for starting write-back early. Smaller files wait for the layer's sync, which
/// writes many of them in one request.
const WRITE_BACK_BYTES_MIN: u64 = 128 << 10;

/// Limits for one layer. The defaults are the constants of this module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnpackLimits {
    pub entries_max: u64,
    /// Maximum bytes of one file, without its holes.
    pub file_bytes_max: u64,
    /// Maximum bytes of the tar.
    pub total_bytes_max: u64,
}

impl Default for UnpackLimits {
    fn default() -> Self {
        Self {
            entries_max: LAYER_ENTRIES_MAX,
            file_bytes_max: LAYER_FILE_BYTES_MAX,
            total_bytes_max: LAYER_BYTES_MAX,
        }
    }
}

/// Why a layer could not be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// The stream is not a readable tar archive.
    #[error(transparent)]
    Tar(#[from] TarError),
    /// A path or a hard link leads out of the layer.
    #[error("entry `{path}` points outside the layer")]
    Escape {
        /// The path as the archive has it.
        path: String,
    },
    /// A hard link to something that the layer does not have.
    #[error("entry `{path}` is a hard link to `{target}`, which is not in the layer")]
    LinkTarget { path: String, target: String },
    /// A limit was reached.
    #[error("the layer has more {what} than the limit of {limit}")]
    Limit {
        /// What the limit counts.
        what: &'static str,
        limit: u64,
    },
    /// A file exceeds the size limit.
    #[error("entry `{path}` has {size} bytes, more than the limit of {limit}")]
    FileTooLarge { path: String, size: u64, limit: u64 },
    /// The disk is full.
    #[error(
        "no space left on the disk of `{}` while writing entry `{path}`: remove images or enlarge the file system",
        root.display()
    )]
    DiskFull {
        path: String,
        /// The directory into which the layer is unpacked.
        root: PathBuf,
    },
    /// A write to the file system failed.
    #[error("failed to write entry `{path}`")]
    Write {
        path: String,
        #[source]
        err: io::Error,
    },
}

/// Totals for an unpacked layer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unpacked {
    /// Bytes of file content.
    pub bytes: u64,
    /// Entries of the archive.
    pub entries: u64,
    /// Whether the layer's root is opaque, hiding all lower layers.
    pub opaque_root: bool,
    pub has_whiteouts: bool,
    /// Directories that the archive used without listing them: their owner and mode come from the
    /// layer below.
    pub implicit: Vec<Vec<u8>>,
    /// Hard links whose targets are not in this layer and must be found in a lower one, as pairs of
    /// path and target.
    pub lower_links: Vec<(Vec<u8>, Vec<u8>)>,
}

/// Unpacks `tar` into the directory `root`, which must be empty and exclusively ours. The rest of
/// the stream after the end marker is left unread.
pub fn unpack(
    tar: &mut TarReader<impl BufRead>,
    root: &Path,
    limits: &UnpackLimits,
) -> Result<Unpacked, UnpackError> {
    let tree = Confined::open(root)
        .map_err(|err| UnpackError::Write { path: root.display().to_string(), err })?;
    let mut unpacker = Unpacker {
        tree,
        pace: Pace::default(),
        directories: Vec::new(),
        directory_bytes: 0,
        done: Unpacked::default(),
    };
    while let Some(entry) = tar.next_entry()? {
        unpacker.done.entries += 1;
        if unpacker.done.entries > limits.entries_max {
            return Err(UnpackError::Limit { what: "entries", limit: limits.entries_max });
        }
        let unpacked = unpacker.entry(tar, &entry, limits);
        unpacked.map_err(|err| match err {
            UnpackError::DiskFull { path, .. } => {
                UnpackError::DiskFull { path, root: root.to_owned() }
            }
            other => other,
        })?;
    }
    unpacker.set_directory_times()?;
    unpacker.done.implicit = unpacker.tree.into_implicit();
    Ok(unpacker.done)
}

/// A directory, and the timestamp to set on it at the end.
type DirectoryTime = (Box<[u8]>, (i64, u32));

struct Unpacker {
    tree: Confined,
    pace: Pace,
    /// Directory timestamps are set at the end, because adding files to a directory changes its
    /// timestamp.
    directories: Vec<DirectoryTime>,
    directory_bytes: usize,
    done: Unpacked,
}

impl Unpacker {
    fn entry(
        &mut self,
        tar: &mut TarReader<impl BufRead>,
        entry: &Entry,
        limits: &UnpackLimits,
    ) -> Result<(), UnpackError> {
        let fail = |err: io::Error| write_error(&entry.path, err);
        let path = clean(&entry.path).ok_or_else(|| escape(&entry.path))?;
        if path.is_empty() {
            return self.root_entry(entry).map_err(fail);
        }
        if entry.stored_bytes() > limits.file_bytes_max {
            return Err(UnpackError::FileTooLarge {
                path: lossy(&entry.path),
                size: entry.stored_bytes(),
                limit: limits.file_bytes_max,
            });
        }
        let (parent, name) = split_last(&path);
        self.done.has_whiteouts |=
            name.starts_with(b".wh.") || (entry.kind == Kind::CharDevice && entry.device == (0, 0));
        if let Some(hidden) = name.strip_prefix(b".wh.") {
            return self.whiteout(parent, hidden, entry);
        }
        let dir = self.tree.parent(parent).map_err(fail)?;
        self.pace.admit(&dir, ENTRY_BYTES).map_err(fail)?;
        match entry.kind {
            Kind::Directory => {
                self.directory(&dir, &path, name, entry).map_err(fail)?;
                return self.remember_directory(path, entry.mtime);
            }
            Kind::File => {
                let file = self.replace(&dir, name, |dir| create(dir, name)).map_err(fail)?;
                let file = File::from(file);
                self.done.bytes += write_file(tar, &file, entry, &self.pace)?;
                if entry.stored_bytes() >= WRITE_BACK_BYTES_MIN {
                    start_write_back(&file);
                }
                return Ok(());
            }
            Kind::HardLink => return self.hard_link(&dir, &path, entry),
            Kind::Symlink => {
                self.replace(&dir, name, |dir| symlinkat(entry.link.as_slice(), dir, name))
            }
            Kind::Fifo => self.node(&dir, name, entry, SFlag::S_IFIFO),
            Kind::CharDevice => self.node(&dir, name, entry, SFlag::S_IFCHR),
            Kind::BlockDevice => self.node(&dir, name, entry, SFlag::S_IFBLK),
        }
        .and_then(|()| set_metadata_at(&dir, name, entry))
        .map_err(fail)
    }

    /// The entry `./`: the root directory itself.
    fn root_entry(&mut self, entry: &Entry) -> io::Result<()> {
        if entry.kind != Kind::Directory {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let dir = self.tree.open_dir(b"")?;
        set_directory_metadata(&dir, entry)?;
        self.directories.push((Box::from(&b""[..]), entry.mtime));
        Ok(())
    }

    /// Runs `make`. If the name already exists, the existing file is removed first, so the later
    /// entry wins.
    fn replace<T>(
        &mut self,
        dir: &OwnedFd,
        name: &[u8],
        make: impl Fn(&OwnedFd) -> nix::Result<T>,
    ) -> io::Result<T> {
        match make(dir) {
            Err(Errno::EEXIST) => {
                confined::remove(dir, name)?;
                self.tree.forget();
                Ok(make(dir)?)
            }
            other => Ok(other?),
        }
    }

    fn node(&mut self, dir: &OwnedFd, name: &[u8], entry: &Entry, kind: SFlag) -> io::Result<()> {
        let (major, minor) = entry.device;
        let device = match kind {
            SFlag::S_IFIFO => 0,
            _ => makedev(u64::from(major), u64::from(minor)),
        };
        let mode = Mode::from_bits_truncate(0o600);
        self.replace(dir, name, |dir| mknodat(dir, name, kind, mode, device))
    }

    fn directory(
        &mut self,
        dir: &OwnedFd,
        path: &[u8],
        name: &[u8],
        entry: &Entry,
    ) -> io::Result<()> {
        let mode = Mode::from_bits_truncate(0o700);
        let mut opaque = false;
        match confined::stat(dir, name)? {
            None => mkdirat(dir, name, mode)?,
            Some(meta) if is_type(&meta, SFlag::S_IFDIR) => self.tree.listed(path),
            Some(meta) => {
                // A directory that replaces a whiteout must be opaque, so that the deleted lower
                // directory's content stays hidden.
                opaque = is_whiteout(&meta);
                self.replace(dir, name, |dir| mkdirat(dir, name, mode))?;
            }
        }
        let made = open_dir_at(dir, name)?;
        if opaque {
            set_xattr(&made, OPAQUE_XATTR, b"y")?;
        }
        set_directory_metadata(&made, entry)
    }

    fn remember_directory(&mut self, path: Vec<u8>, mtime: (i64, u32)) -> Result<(), UnpackError> {
        self.directory_bytes += path.len() + size_of::<DirectoryTime>();
        if self.directory_bytes > DIRECTORY_PATHS_BYTES_MAX {
            return Err(UnpackError::Limit {
                what: "bytes of directory names",
                limit: DIRECTORY_PATHS_BYTES_MAX as u64,
            });
        }
        self.directories.push((path.into_boxed_slice(), mtime));
        Ok(())
    }

    fn hard_link(&mut self, dir: &OwnedFd, path: &[u8], entry: &Entry) -> Result<(), UnpackError> {
        let (_, name) = split_last(path);
        let fail = |err: io::Error| write_error(&entry.path, err);
        let target = clean(&entry.link).ok_or_else(|| escape(&entry.link))?;
        let (target_parent, target_name) = split_last(&target);
        let missing =
            || UnpackError::LinkTarget { path: lossy(&entry.path), target: lossy(&entry.link) };
        if target_name.is_empty() {
            return Err(missing());
        }
        let target_dir = self.tree.parent(target_parent).map_err(fail)?;
        match confined::stat(&target_dir, target_name).map_err(fail)? {
            None if self.done.lower_links.len() == LOWER_LINKS_MAX => return Err(missing()),
            None => {
                confined::remove(dir, name).map_err(fail)?;
                self.tree.forget();
                self.done.lower_links.push((path.to_vec(), target.clone()));
                return Ok(());
            }
            Some(meta) => {
                let here = confined::stat(dir, name).map_err(fail)?;
                if here.is_some_and(|h| h.st_ino == meta.st_ino && h.st_dev == meta.st_dev) {
                    return Ok(());
                }
            }
        }
        self.replace(dir, name, |dir| {
            linkat(&*target_dir, target_name, dir, name, AtFlags::empty())
        })
        .map_err(|err| match err.kind() {
            io::ErrorKind::NotFound => missing(),
            _ => fail(err),
        })
    }

    fn whiteout(&mut self, parent: &[u8], hidden: &[u8], entry: &Entry) -> Result<(), UnpackError> {
        let fail = |err: io::Error| write_error(&entry.path, err);
        if hidden == b".wh..opq" {
            self.tree.parent(parent).map_err(fail)?;
            let dir = self.tree.open_dir(parent).map_err(fail)?;
            self.done.opaque_root |= parent.is_empty();
            return set_xattr(&dir, OPAQUE_XATTR, b"y").map_err(fail);
        }
        // This is aufs metadata, which Docker skips as well.
        if hidden.starts_with(b".wh.") {
            return Ok(());
        }
        if matches!(hidden, b"" | b"." | b"..") {
            return Err(escape(&entry.path));
        }
        let dir = self.tree.parent(parent).map_err(fail)?;
        let mode = Mode::from_bits_truncate(0o600);
        match mknodat(&*dir, hidden, SFlag::S_IFCHR, mode, 0) {
            Ok(()) => Ok(()),
            // This layer already has the name. Keep it, because a whiteout hides only files in
            // lower layers. A directory becomes opaque.
            Err(Errno::EEXIST) => match open_dir_at(&dir, hidden) {
                Ok(own) => set_xattr(&own, OPAQUE_XATTR, b"y").map_err(fail),
                Err(err) if matches!(err.raw_os_error(), Some(libc::ENOTDIR | libc::ELOOP)) => {
                    Ok(())
                }
                Err(err) => Err(fail(err)),
            },
            Err(err) => Err(fail(err.into())),
        }
    }

    fn set_directory_times(&mut self) -> Result<(), UnpackError> {
        for (path, mtime) in std::mem::take(&mut self.directories).iter().rev() {
            let time = timespec(*mtime);
            let set = self.tree.open_dir(path).and_then(|dir| Ok(futimens(dir, &time, &time)?));
            match set {
                // Ignore a directory that a later entry removed or replaced.
                Err(err)
                    if matches!(
                        err.raw_os_error(),
                        Some(libc::ENOENT | libc::ENOTDIR | libc::ELOOP)
                    ) => {}
                other => other.map_err(|err| write_error(path, err))?,
            }
        }
        Ok(())
    }
}

fn create(dir: &OwnedFd, name: &[u8]) -> nix::Result<OwnedFd> {
    let flags =
        OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(dir, name, flags, Mode::from_bits_truncate(0o600))
}

fn open_dir_at(dir: &OwnedFd, name: &[u8]) -> io::Result<OwnedFd> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(openat(dir, name, flags, Mode::empty())?)
}

/// Copies the current entry's data and sets the file's metadata. Returns the number of content
/// bytes.
pub(crate) fn write_file(
    tar: &mut dyn BufRead,
    mut file: &File,
    entry: &Entry,
    pace: &Pace,
) -> Result<u64, UnpackError> {
    let whole = [(0, entry.size)];
    let pieces = entry.sparse.as_deref().unwrap_or(&whole);
    let fail = |err| write_error(&entry.path, err);
    let mut written = 0;
    for (offset, length) in pieces {
        if entry.sparse.is_some() {
            file.seek(SeekFrom::Start(*offset)).map_err(fail)?;
        }
        let mut left = *length;
        while left > 0 {
            let data = tar.fill_buf().map_err(TarError::Read)?;
            if data.is_empty() {
                return Err(TarError::Read(io::ErrorKind::UnexpectedEof.into()).into());
            }
            let count = usize::try_from(left).unwrap_or(usize::MAX).min(data.len());
            pace.admit(file, count as u64).map_err(fail)?;
            file.write_all(&data[..count]).map_err(fail)?;
            tar.consume(count);
            if left % WRITE_BACK_BYTES < count as u64 && left >= WRITE_BACK_BYTES {
                start_write_back(file);
            }
            left -= count as u64;
        }
        written += length;
    }
    if entry.sparse.is_some() {
        file.set_len(entry.size).map_err(fail)?;
    }
    set_file_metadata(file, entry).map_err(fail)?;
    Ok(written)
}

/// Sets a file's metadata. The owner is set before the mode and capabilities, because changing the
/// owner clears the set-user-ID bit and the capabilities.
fn set_file_metadata(file: &File, entry: &Entry) -> io::Result<()> {
    set_owner(file, entry)?;
    fchmod(file, Mode::from_bits_truncate(entry.mode))?;
    set_portable(file, &entry.xattrs)?;
    let time = timespec(entry.mtime);
    Ok(futimens(file, &time, &time)?)
}

fn set_directory_metadata(dir: &OwnedFd, entry: &Entry) -> io::Result<()> {
    set_owner(dir, entry)?;
    fchmod(dir, Mode::from_bits_truncate(entry.mode))?;
    set_portable(dir, &entry.xattrs)
}

fn set_owner(file: &impl std::os::fd::AsFd, entry: &Entry) -> io::Result<()> {
    if (entry.uid, entry.gid) == (0, 0) && nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    let uid = Uid::from_raw(entry.uid);
    let gid = Gid::from_raw(entry.gid);
    Ok(fchown(file, Some(uid), Some(gid))?)
}

/// Sets the metadata of a file that can't be opened: a symlink, device or pipe.
fn set_metadata_at(dir: &OwnedFd, name: &[u8], entry: &Entry) -> io::Result<()> {
    let uid = Uid::from_raw(entry.uid);
    let gid = Gid::from_raw(entry.gid);
    fchownat(dir, name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)?;
    if entry.kind != Kind::Symlink {
        // The name was just created in our own directory and is not a link, so following it is
        // harmless.
        let mode = Mode::from_bits_truncate(entry.mode);
        fchmodat(dir, name, mode, nix::sys::stat::FchmodatFlags::FollowSymlink)?;
    }
    let time = timespec(entry.mtime);
    Ok(utimensat(dir, name, &time, &time, UtimensatFlags::NoFollowSymlink)?)
}

pub(crate) fn timespec((seconds, nanos): (i64, u32)) -> TimeSpec {
    TimeSpec::new(seconds, i64::from(nanos))
}

/// Removes `.` components, repeated slashes and leading slashes from a path. Returns `None` if `..`
/// escapes its starting directory.
pub fn clean(path: &[u8]) -> Option<Vec<u8>> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|b| *b == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    Some(parts.join(&b'/'))
}

pub(crate) fn split_last(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|b| *b == b'/') {
        Some(at) => (&path[..at], &path[at + 1..]),
        None => (b"", path),
    }
}

fn escape(path: &[u8]) -> UnpackError {
    UnpackError::Escape { path: lossy(path) }
}

fn write_error(path: &[u8], err: io::Error) -> UnpackError {
    let path = lossy(path);
    if is_disk_full(&err) {
        let root = PathBuf::new();
        UnpackError::DiskFull { path, root }
    } else {
        UnpackError::Write { path, err }
    }
}

fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}
