//! Reads a tree that may change meanwhile. Each name is resolved once, to a descriptor, and never through a link.

use super::tarball::{Entry, Kind, Sink};
use super::xattr;
use nix::errno::Errno;
use nix::fcntl::{OFlag, openat, readlinkat};
use nix::sys::stat::{FileStat, Mode, fstat};
use nix::unistd::{Whence, lseek};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

/// Maximum depth of nested directories. Deeper ones are refused.
const DEPTH_MAX: usize = 256;
/// Smaller holes are packed as zeros: they depend on the file system, and not every reader knows sparse entries.
const HOLE_BYTES_MIN: i64 = 64 << 20;
/// Pieces of a sparse file that are packed. The last one takes in all further holes.
const PIECES_MAX: usize = 65_536;
/// Memory for the paths that one operation remembers.
const KEPT_PATHS_BYTES_MAX: usize = 256 << 20;
const BUFFER_BYTES: u64 = 128 << 10;

/// A file of any kind, held without opening it.
#[derive(Debug)]
pub struct Node {
    pub fd: OwnedFd,
    pub stat: FileStat,
    depth: usize,
}

/// Gets each file with its path below the start, and says whether to enter it.
type Visit<'a> = dyn FnMut(&[u8], &Node) -> io::Result<bool> + 'a;

impl Node {
    pub(crate) fn new(fd: OwnedFd) -> io::Result<Self> {
        Ok(Self { stat: fstat(&fd)?, fd, depth: 0 })
    }

    /// `None` for a socket, which archives can't hold.
    pub fn kind(&self) -> Option<Kind> {
        Some(match self.stat.st_mode & libc::S_IFMT {
            libc::S_IFREG => Kind::File,
            libc::S_IFDIR => Kind::Directory,
            libc::S_IFLNK => Kind::Symlink,
            libc::S_IFIFO => Kind::Fifo,
            libc::S_IFCHR => Kind::CharDevice,
            libc::S_IFBLK => Kind::BlockDevice,
            _ => return None,
        })
    }

    /// Whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.kind() == Some(Kind::Directory)
    }

    /// Whether it is a regular file.
    pub fn is_file(&self) -> bool {
        self.kind() == Some(Kind::File)
    }

    /// The name by which the kernel finds exactly this file.
    pub(crate) fn by_descriptor(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd()).into()
    }

    /// Opens a regular file or a directory for reading. A pipe might never answer, and a device would be the host's.
    pub fn open(&self) -> io::Result<File> {
        if !self.is_file() && !self.is_dir() {
            return Err(Errno::EINVAL.into());
        }
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        Ok(nix::fcntl::open(&self.by_descriptor(), flags, Mode::empty())?.into())
    }

    /// The names in a directory, sorted.
    pub fn names(&self) -> io::Result<Vec<Vec<u8>>> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(self.by_descriptor())? {
            names.push(entry?.file_name().into_vec());
        }
        names.sort();
        Ok(names)
    }

    pub(crate) fn child(&self, name: &[u8]) -> io::Result<Option<Self>> {
        if self.depth == DEPTH_MAX {
            return Err(io::Error::other("directories are nested too deeply"));
        }
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        match openat(&self.fd, name, flags, Mode::empty()) {
            Err(Errno::ENOENT | Errno::ENOTDIR) => Ok(None),
            fd => Ok(Some(Self { depth: self.depth + 1, ..Self::new(fd?)? })),
        }
    }

    /// Visits this file, with an empty path, and then everything below it in the order of names.
    pub fn walk(&self, visit: &mut Visit<'_>) -> io::Result<()> {
        self.walk_from(b"", visit)
    }

    fn walk_from(&self, path: &[u8], visit: &mut Visit<'_>) -> io::Result<()> {
        if visit(path, self)? && self.is_dir() {
            for name in self.names()? {
                if let Some(child) = self.child(&name)? {
                    child.walk_from(&join(path, &name), visit)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the node's metadata and, for a regular file, the open file.
    pub fn entry(&self, path: &[u8]) -> io::Result<(Entry, Option<File>)> {
        let stat = &self.stat;
        let kind = self.kind().ok_or(Errno::ENXIO)?;
        let mut entry = Entry::new(path, kind, stat.st_mode & 0o7777);
        (entry.uid, entry.gid) = (stat.st_uid, stat.st_gid);
        entry.mtime = (stat.st_mtime, u32::try_from(stat.st_mtime_nsec).unwrap_or(0));
        match kind {
            Kind::File => {
                let file = self.open()?;
                entry.size = stat.st_size.cast_unsigned();
                entry.xattrs = xattr::portable(&file)?;
                if stat.st_size - stat.st_blocks * 512 >= HOLE_BYTES_MIN {
                    entry.sparse = Some(pieces(&file, stat.st_size)?);
                }
                return Ok((entry, Some(file)));
            }
            Kind::Directory => entry.xattrs = xattr::portable(&self.open()?)?,
            Kind::Symlink => entry.link = readlinkat(&self.fd, "")?.into_vec(),
            _ => entry.device = (libc::major(stat.st_rdev), libc::minor(stat.st_rdev)),
        }
        Ok((entry, None))
    }
}

/// `dir/name`, or the one that is not empty.
pub fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    let bare = dir.is_empty() || name.is_empty() || dir.ends_with(b"/");
    [dir, if bare { b"" } else { b"/" }, name].concat()
}

/// Bounds the paths that are kept in memory. An empty file deep in a container has a path of 64 KiB.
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

/// Turns files into entries. A file that comes again under another name becomes a hard link.
pub struct Packer<'a> {
    sink: &'a mut Sink<'a>,
    /// First names, by device and inode.
    linked: BTreeMap<(u64, u64), Vec<u8>>,
    budget: PathBudget,
}

impl<'a> Packer<'a> {
    /// A packer that has seen no file yet.
    pub fn new(sink: &'a mut Sink<'a>) -> Self {
        Self { sink, linked: BTreeMap::new(), budget: PathBudget::default() }
    }

    /// Adds one file under the name `path`. Sockets are left out.
    pub fn add(&mut self, path: &[u8], node: &Node) -> io::Result<()> {
        if node.kind().is_none() {
            return Ok(());
        }
        let (entry, file) = node.entry(path)?;
        let Some(file) = file else { return self.add_empty(entry) };
        if node.stat.st_nlink > 1 {
            let first = self.linked.entry((node.stat.st_dev, node.stat.st_ino));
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

/// Offset and length of each part of a file that is not a hole.
fn pieces(file: &File, size: i64) -> io::Result<Vec<(u64, u64)>> {
    let mut pieces = Vec::new();
    let mut end = 0;
    while end < size {
        let start = match lseek(file, end, Whence::SeekData) {
            Err(Errno::ENXIO) => break,
            start => start?.min(size - 1),
        };
        // The writer adds one piece to mark the end.
        let is_last = pieces.len() + 2 == PIECES_MAX;
        end = if is_last {
            check_filling(file, size - start)?;
            size
        } else {
            lseek(file, start, Whence::SeekHole)?.clamp(start + 1, size)
        };
        pieces.push((start.cast_unsigned(), (end - start).cast_unsigned()));
    }
    Ok(pieces)
}

/// When a file has more pieces than an archive can list, its remaining holes are written as zeros. That must not turn a
/// small file into terabytes.
fn check_filling(file: &File, bytes: i64) -> io::Result<()> {
    const GROWTH_MAX: i64 = 64;
    let on_disk = nix::sys::stat::fstat(file)?.st_blocks.saturating_mul(512);
    if bytes > on_disk.saturating_mul(GROWTH_MAX) {
        return Err(io::Error::other(format!(
            "a sparse file has more than {PIECES_MAX} pieces, and {bytes} bytes after them"
        )));
    }
    Ok(())
}

/// Exactly the announced bytes of a file, even if it grows or shrinks meanwhile.
struct Data {
    file: File,
    /// Unread pieces, the next one last.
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
