//! Converts the files of a tree into archive entries, regardless of how the tree is traversed.

use super::tarball::{Entry, Kind, Sink};
use nix::errno::Errno;
use nix::sys::stat::FileStat;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt as _;

/// Maximum depth of nested directories. Deeper ones are refused.
const DEPTH_MAX: usize = 256;
/// Memory limit for the paths that one operation keeps.
const KEPT_PATHS_BYTES_MAX: usize = 256 << 20;
const BUFFER_BYTES: u64 = 128 << 10;

/// A callback that receives each file with its path relative to the start of the walk, and returns
/// whether to descend into it.
pub(crate) type Visit<'a, N> = dyn FnMut(&[u8], &N) -> io::Result<bool> + 'a;

/// A file of any kind, in a container's tree or in the user's own.
pub trait TreeNode: Sized {
    /// Returns the metadata read when the file was looked up. For a symbolic link, it describes the
    /// link itself.
    fn stat(&self) -> &FileStat;
    /// Opens a regular file or a directory for reading, and refuses all else.
    fn open(&self) -> io::Result<File>;
    /// The content of a symbolic link.
    fn link_target(&self) -> io::Result<Vec<u8>>;
    /// Returns another handle to the same file.
    fn try_clone(&self) -> io::Result<Self>;
    /// Visits this file, with an empty path, and then everything below it in the order of names. No
    /// link is followed.
    fn walk(&self, visit: &mut Visit<'_, Self>) -> io::Result<()>;
}

/// Returns the depth of the files inside a directory at `depth`.
pub(crate) fn one_deeper(depth: usize) -> io::Result<usize> {
    if depth == DEPTH_MAX {
        return Err(io::Error::other("directories are nested too deeply"));
    }
    Ok(depth + 1)
}

/// Returns the file type, or `None` for a socket, which archives can't store.
pub(crate) fn kind_of(stat: &FileStat) -> Option<Kind> {
    Some(match stat.st_mode & libc::S_IFMT {
        libc::S_IFREG => Kind::File,
        libc::S_IFDIR => Kind::Directory,
        libc::S_IFLNK => Kind::Symlink,
        libc::S_IFIFO => Kind::Fifo,
        libc::S_IFCHR => Kind::CharDevice,
        libc::S_IFBLK => Kind::BlockDevice,
        _ => return None,
    })
}

/// Returns the node's metadata and, for a regular file, the open file.
#[cfg_attr(
    target_os = "linux",
    expect(clippy::useless_conversion, reason = "macOS has other integers")
)]
pub(crate) fn entry_of(node: &impl TreeNode, path: &[u8]) -> io::Result<(Entry, Option<File>)> {
    let stat = node.stat();
    let kind = kind_of(stat).ok_or(Errno::ENXIO)?;
    let mut entry = Entry::new(path, kind, u32::from(stat.st_mode) & 0o7777);
    (entry.uid, entry.gid) = (stat.st_uid, stat.st_gid);
    entry.mtime = (stat.st_mtime, u32::try_from(stat.st_mtime_nsec).unwrap_or(0));
    match kind {
        Kind::File => {
            let file = node.open()?;
            entry.size = stat.st_size.cast_unsigned();
            // macOS extended attributes are meaningless in a container. Holes are not detected
            // either: on macOS, a file that is compressed or is still in cloud storage has few
            // blocks without being sparse.
            #[cfg(target_os = "linux")]
            {
                entry.xattrs = super::xattr::portable(&file)?;
                entry.sparse = super::holes::sparse(&file, stat)?;
            }
            return Ok((entry, Some(file)));
        }
        Kind::Directory => {
            #[cfg(target_os = "linux")]
            {
                entry.xattrs = super::xattr::portable(&node.open()?)?;
            }
        }
        Kind::Symlink => entry.link = node.link_target()?,
        _ => {
            let major = u32::try_from(libc::major(stat.st_rdev)).unwrap_or(0);
            let minor = u32::try_from(libc::minor(stat.st_rdev)).unwrap_or(0);
            entry.device = (major, minor);
        }
    }
    Ok((entry, None))
}

/// Limits the memory used for stored paths. Even an empty file can have a 64 KiB path if it is
/// nested deeply in a container.
#[derive(Default)]
pub struct PathBudget(usize);

impl PathBudget {
    /// Counts one more path.
    pub fn spend(&mut self, path: &[u8]) -> io::Result<()> {
        self.0 += path.len() + size_of::<Vec<u8>>();
        if self.0 > KEPT_PATHS_BYTES_MAX {
            let text = format!("the paths of the files exceed {KEPT_PATHS_BYTES_MAX} bytes");
            return Err(io::Error::other(text));
        }
        Ok(())
    }
}

/// Converts files into archive entries. A file that is seen again under another name becomes a hard
/// link.
pub struct Packer<'a> {
    sink: &'a mut Sink<'a>,
    /// The path under which each hard-linked file was first packed, by device and inode.
    linked: BTreeMap<(libc::dev_t, libc::ino_t), Vec<u8>>,
    budget: PathBudget,
}

impl<'a> Packer<'a> {
    /// A packer that has seen no file yet.
    pub fn new(sink: &'a mut Sink<'a>) -> Self {
        Self { sink, linked: BTreeMap::new(), budget: PathBudget::default() }
    }

    /// Adds one file under the name `path`. Sockets are left out.
    pub fn add(&mut self, path: &[u8], node: &impl TreeNode) -> io::Result<()> {
        let stat = node.stat();
        if kind_of(stat).is_none() {
            return Ok(());
        }
        let (entry, file) = entry_of(node, path)?;
        let Some(file) = file else { return self.add_empty(entry) };
        if stat.st_nlink > 1 {
            let first = self.linked.entry((stat.st_dev, stat.st_ino));
            let link = first.or_insert_with(|| path.to_vec()).clone();
            if link != path {
                return self.add_empty(Entry {
                    kind: Kind::HardLink,
                    link,
                    size: 0,
                    sparse: None,
                    ..entry
                });
            }
            self.budget.spend(path)?;
        }
        let mut left = entry.sparse.clone().unwrap_or_else(|| vec![(0, entry.size)]);
        left.reverse();
        let buffer_bytes = entry.size.min(BUFFER_BYTES) as usize;
        (self.sink)(entry, &mut BufReader::with_capacity(buffer_bytes, Data { file, left }))
    }

    pub(crate) fn add_empty(&mut self, entry: Entry) -> io::Result<()> {
        (self.sink)(entry, &mut io::empty())
    }
}

/// A reader that yields exactly the number of bytes declared for a file, even if the file grows or
/// shrinks meanwhile.
struct Data {
    file: File,
    /// The unread ranges in reverse order, so the next one is at the end.
    left: Vec<(u64, u64)>,
}

impl Read for Data {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some((offset, length)) = self.left.last_mut() else { return Ok(0) };
        let wanted = buffer.len().min(usize::try_from(*length).unwrap_or(usize::MAX));
        let mut count = self.file.read_at(&mut buffer[..wanted], *offset)?;
        if count == 0 {
            buffer[..wanted].fill(0);
            count = wanted;
        }
        *offset += count as u64;
        *length -= count as u64;
        self.left.pop_if(|piece| piece.1 == 0);
        Ok(count)
    }
}
