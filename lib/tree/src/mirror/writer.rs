//! Applies steps to the destination. The steps are untrusted, and so are the files that earlier
//! steps created.

use super::attributes::Attributes;
use super::files::{self, DEPTH_MAX, NAMES_BYTES_MAX, invalid};
use super::pass::{ENTRY_WEIGHT_BYTES, Limits};
use super::step::{HashFunction, PIECE_BYTES_MAX, Step};
use crate::confined::remove;
use crate::disk::{WRITE_BACK_BYTES, start_write_back};
use crate::names::join;
use crate::root::Root;
use crate::walk::Node;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, FallocateFlags, OFlag, fallocate, openat};
use nix::sys::stat::{Mode, SFlag, mkdirat, mknodat};
use nix::sys::statvfs::fstatvfs;
use nix::unistd::{linkat, symlinkat, syncfs};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The inodes that must stay free on the destination, if the limits ask for any free space.
const FREE_INODES_MIN: u64 = 1_024;
/// A reflink blocks writes to the source file while it runs, so a large file is reflinked in
/// several ranges.
const SHARE_BYTES_MIN: u64 = 64 << 20;
const SHARE_RANGES_MAX: u64 = 16_384;

/// One pass over the destination.
pub(super) struct Writer<'a> {
    limits: &'a Limits,
    /// The root, if the pass ends with a sync. It is opened early, so that the sync reports all
    /// failed writes.
    to_sync: Option<File>,
    /// The open directories, the root first. Empty once the pass is complete.
    levels: Vec<Level>,
    open: Option<OpenFile>,
    can_share: bool,
    /// Bytes that may be written before the free space is looked at again.
    credit_bytes: u64,
    buffer: Vec<u8>,
}

struct Level {
    dir: Node,
    /// The names that the directory contained when the writer entered it, and that no [`Step`] from
    /// the sender has reached yet. In reverse order, so the next name is at the end.
    ahead: Vec<Vec<u8>>,
    /// The file name in the most recent step.
    name: Vec<u8>,
    names_space: usize,
}

struct OpenFile {
    file: File,
    /// The offset up to which the file has its new content.
    position: u64,
    /// The offset beyond which the file has none of its old content.
    old_size: u64,
    /// The file is known to have no hole from `position` up to here.
    dense_until: u64,
}

impl<'a> Writer<'a> {
    pub(super) fn new(root: &Path, is_durable: bool, limits: &'a Limits) -> io::Result<Self> {
        let top = Root::open(root)?.top()?;
        Ok(Self {
            limits,
            to_sync: is_durable.then(|| top.open()).transpose()?,
            levels: vec![Level::new(top, NAMES_BYTES_MAX)?],
            open: None,
            can_share: true,
            credit_bytes: 0,
            buffer: vec![0; PIECE_BYTES_MAX],
        })
    }

    pub(super) fn is_complete(&self) -> bool {
        self.levels.is_empty()
    }

    /// Returns the path of the file in the most recent step.
    pub(super) fn path(&self) -> Vec<u8> {
        self.levels.iter().fold(Vec::new(), |path, level| join(&path, &level.name))
    }

    /// Applies one step. `data` is the content of a chunk, if it was sent. `hash` is the function
    /// that computed the chunk digests.
    pub(super) fn step(&mut self, step: Step, data: &[u8], hash: HashFunction) -> io::Result<()> {
        self.limits.check()?;
        match step {
            Step::Enter(name) => self.enter(&name),
            Step::Leave(attributes) => self.leave(&attributes),
            Step::Keep(name) => {
                if self.advance(&name)? {
                    Ok(())
                } else {
                    Err(invalid("a file that was copied in an earlier pass is missing"))
                }
            }
            Step::Link { name, first } => self.link(&name, &first),
            Step::Special { name, device, target, attributes } => {
                self.special(&name, device, &target, &attributes)
            }
            Step::Open { name, is_new } => self.open(&name, is_new),
            Step::Piece { offset, length, digest, is_sent } => {
                self.reach(offset, length as usize)?;
                if is_sent {
                    self.write(offset, data)?;
                }
                match self.read(offset, length as usize)? {
                    Some(stored) if hash.digest(offset, stored) == digest => Ok(()),
                    _ => Err(invalid("the copy differs from the original")),
                }
            }
            Step::Close { size, attributes } => self.close(size, &attributes),
        }
    }

    /// Writes a chunk, unless the open file already contains it. Returns whether it had to be
    /// written.
    pub(super) fn repair(&mut self, offset: u64, data: &[u8]) -> io::Result<bool> {
        self.reach(offset, data.len())?;
        let open = self.file()?;
        if open.position > open.dense_until && offset < open.old_size {
            open.dense_until = files::next_hole(&open.file, offset)?.unwrap_or(0);
        }
        // Skip the write only if the range has no hole. Zeros that were explicitly written in the
        // source reserve disk space, so they must not remain a hole here.
        if open.position <= open.dense_until && self.read(offset, data.len())? == Some(data) {
            return Ok(false);
        }
        self.write(offset, data).map(|()| true)
    }

    /// Reflinks the blocks of `source` into the open file. Returns `false` if the file system
    /// doesn't support that, or the source has shrunk.
    pub(super) fn share(&mut self, source: &File, size: u64) -> io::Result<bool> {
        if !self.can_share || size == 0 {
            return Ok(false);
        }
        let limits = self.limits;
        let open = self.file()?;
        // Truncate a longer file first, because the kernel reflinks a partial last block only at
        // the end of both files.
        if open.old_size > size {
            open.file.set_len(size)?;
        }
        let step = (size / SHARE_RANGES_MAX).next_power_of_two().max(SHARE_BYTES_MIN);
        for offset in (0..size).step_by(step as usize) {
            limits.check()?;
            let length = step.min(size - offset);
            match share_range(source, &open.file, offset, length) {
                Ok(()) => open.old_size = open.old_size.max(offset + length),
                Err(errno) => {
                    self.can_share = !matches!(errno, Errno::EOPNOTSUPP | Errno::EXDEV);
                    return Ok(false);
                }
            }
        }
        open.position = size;
        Ok(true)
    }

    fn dir(&self) -> io::Result<&Node> {
        self.levels.last().map(|level| &level.dir).ok_or_else(out_of_order)
    }

    fn file(&mut self) -> io::Result<&mut OpenFile> {
        self.open.as_mut().ok_or_else(out_of_order)
    }

    /// Deletes the directory's remaining entries that sort before `name`, and returns whether
    /// `name` exists.
    fn advance(&mut self, name: &[u8]) -> io::Result<bool> {
        files::check_name(name)?;
        let level = self.levels.last_mut().filter(|level| level.name.as_slice() < name);
        let level = level.filter(|_| self.open.is_none()).ok_or_else(out_of_order)?;
        name.clone_into(&mut level.name);
        while let Some(gone) = level.ahead.pop_if(|old| old.as_slice() < name) {
            self.limits.check()?;
            remove(&level.dir.fd, &gone)?;
        }
        Ok(level.ahead.pop_if(|old| old.as_slice() == name).is_some())
    }

    /// Advances to `name`. Returns the existing file if it `fits`, and otherwise removes it so that
    /// a new one can be created.
    fn claim(&mut self, name: &[u8], fits: &dyn Fn(&Node) -> bool) -> io::Result<Option<Node>> {
        if self.advance(name)? {
            if let Some(node) = files::child(self.dir()?, name)?.filter(fits) {
                return Ok(Some(node));
            }
            remove(&self.dir()?.fd, name)?;
        }
        self.spend(ENTRY_WEIGHT_BYTES).map(|()| None)
    }

    fn made(&self, name: &[u8]) -> io::Result<Node> {
        files::child(self.dir()?, name)?.ok_or_else(|| Errno::ENOENT.into())
    }

    fn enter(&mut self, name: &[u8]) -> io::Result<()> {
        if self.levels.len() > DEPTH_MAX {
            return Err(files::unsupported("directories are nested too deeply"));
        }
        let dir = match self.claim(name, &Node::is_dir)? {
            Some(dir) => dir,
            None => {
                mkdirat(&self.dir()?.fd, name, Mode::S_IRWXU)?;
                self.made(name)?
            }
        };
        let names_space = self.levels.last().map_or(0, |level| level.names_space);
        self.levels.push(Level::new(dir, names_space)?);
        Ok(())
    }

    fn leave(&mut self, attributes: &Attributes) -> io::Result<()> {
        let level = self.levels.pop().filter(|_| self.open.is_none()).ok_or_else(out_of_order)?;
        for gone in &level.ahead {
            self.limits.check()?;
            remove(&level.dir.fd, gone)?;
        }
        attributes.apply(&level.dir)?;
        match &self.to_sync {
            Some(root) if self.levels.is_empty() => Ok(syncfs(root)?),
            _ => Ok(()),
        }
    }

    fn link(&mut self, name: &[u8], first: &[u8]) -> io::Result<()> {
        let root = &self.levels.first().ok_or_else(out_of_order)?.dir;
        let mut file = None;
        for part in first.split(|byte| *byte == b'/') {
            let next = files::child(file.as_ref().unwrap_or(root), part)?;
            file = Some(next.ok_or_else(|| invalid("the target of a hard link does not exist"))?);
        }
        let file = file.ok_or_else(out_of_order)?;
        let inode = |node: &Node| (node.stat.st_dev, node.stat.st_ino);
        if self.claim(name, &|there| inode(there) == inode(&file))?.is_none() {
            // `AT_SYMLINK_FOLLOW` follows only the descriptor's link in `/proc`, even if the file
            // is itself a symlink.
            let follow = AtFlags::AT_SYMLINK_FOLLOW;
            linkat(AT_FDCWD, &file.by_descriptor(), &self.dir()?.fd, name, follow)?;
        }
        Ok(())
    }

    fn special(
        &mut self,
        name: &[u8],
        device: u64,
        target: &[u8],
        attributes: &Attributes,
    ) -> io::Result<()> {
        self.claim(name, &|_| false)?;
        let dir = &self.dir()?.fd;
        match attributes.mode & libc::S_IFMT {
            libc::S_IFLNK => symlinkat(target, dir, name)?,
            kind @ (libc::S_IFIFO | libc::S_IFSOCK | libc::S_IFCHR | libc::S_IFBLK) => {
                mknodat(dir, name, SFlag::from_bits_truncate(kind), Mode::S_IRUSR, device)?;
            }
            _ => return Err(invalid("a special file has an unknown type")),
        }
        attributes.apply(&self.made(name)?)
    }

    fn open(&mut self, name: &[u8], is_new: bool) -> io::Result<()> {
        let flags = OFlag::O_RDWR | OFlag::O_CLOEXEC;
        let (fd, old_size) = match self.claim(name, &|there| !is_new && there.is_file())? {
            Some(old) => {
                let fd = nix::fcntl::open(&old.by_descriptor(), flags, Mode::empty())?;
                (fd, old.stat.st_size.cast_unsigned())
            }
            None => {
                let flags = flags | OFlag::O_CREAT | OFlag::O_EXCL;
                (openat(&self.dir()?.fd, name, flags, Mode::S_IRUSR | Mode::S_IWUSR)?, 0)
            }
        };
        self.open = Some(OpenFile { file: fd.into(), position: 0, old_size, dense_until: 0 });
        Ok(())
    }

    /// Makes a hole up to `offset`, and advances the position past the chunk that starts there.
    fn reach(&mut self, offset: u64, length: usize) -> io::Result<()> {
        let open = self.file()?;
        let end = offset.checked_add(length as u64).filter(|end| i64::try_from(*end).is_ok());
        let end = end.filter(|_| offset >= open.position && length <= PIECE_BYTES_MAX);
        let start = std::mem::replace(&mut open.position, end.ok_or_else(out_of_order)?);
        if start < open.old_size && open.old_size <= offset {
            // Truncate the old content first. Otherwise btrfs would fill the block that contains
            // the old end of the file.
            open.file.set_len(start)?;
            open.old_size = start;
        } else if start < offset.min(open.old_size)
            && files::next_data(&open.file, start)?.is_some_and(|data| data < offset)
        {
            let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
            fallocate(&open.file, flags, start.cast_signed(), (offset - start).cast_signed())?;
        }
        Ok(())
    }

    /// Reads a range of the open file. Returns `None` if the file ends before the range does.
    fn read(&mut self, offset: u64, length: usize) -> io::Result<Option<&[u8]>> {
        let open = self.open.as_ref().ok_or_else(out_of_order)?;
        match open.file.read_exact_at(&mut self.buffer[..length], offset) {
            Err(err) if err.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            read => read.map(|()| Some(&self.buffer[..length])),
        }
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        // Charge a minimum size, because even a single byte can occupy a whole block.
        self.spend((data.len() as u64).max(ENTRY_WEIGHT_BYTES))?;
        self.file()?.file.write_all_at(data, offset)
    }

    fn close(&mut self, size: u64, attributes: &Attributes) -> io::Result<()> {
        let open = self.open.take().filter(|open| open.position <= size);
        let OpenFile { file, position, old_size, .. } = open.ok_or_else(out_of_order)?;
        if old_size > position {
            file.set_len(position)?;
        }
        if size > position {
            file.set_len(size)?;
        }
        attributes.apply(&Node::new(file.into())?)
    }

    /// Accounts for `bytes` that are about to be written. Fails before the file system gets too
    /// full for the other programs that use it.
    fn spend(&mut self, bytes: u64) -> io::Result<()> {
        if let Some(left) = self.credit_bytes.checked_sub(bytes) {
            self.credit_bytes = left;
            return Ok(());
        }
        if let (Some(open), Some(_)) = (&self.open, &self.to_sync) {
            start_write_back(&open.file);
        }
        let space = fstatvfs(&self.dir()?.fd)?;
        let reserve = self.limits.free_bytes_min;
        let free = space.blocks_available().saturating_mul(space.fragment_size());
        let left = free.saturating_sub(bytes);
        self.credit_bytes = WRITE_BACK_BYTES.min(left.saturating_sub(reserve));
        let reason = if left < reserve {
            format!("less than {} MiB would stay free on the disk", reserve >> 20)
        } else if reserve > 0 && space.files() > 0 && space.files_available() < FREE_INODES_MIN {
            format!("fewer than {FREE_INODES_MIN} inodes would stay free on the disk")
        } else {
            return Ok(());
        };
        Err(io::Error::new(io::ErrorKind::StorageFull, reason))
    }
}

impl Level {
    fn new(dir: Node, mut names_space: usize) -> io::Result<Self> {
        let mut ahead = files::names(&dir, &mut names_space)?;
        ahead.reverse();
        Ok(Self { dir, ahead, name: Vec::new(), names_space })
    }
}

fn out_of_order() -> io::Error {
    invalid("a step is out of order or out of bounds")
}

fn share_range(source: &File, to: &File, offset: u64, length: u64) -> Result<(), Errno> {
    let range = libc::file_clone_range {
        src_fd: source.as_raw_fd().into(),
        src_offset: offset,
        src_length: length,
        dest_offset: offset,
    };
    // SAFETY: the request reads one such structure, which outlives the call.
    Errno::result(unsafe { libc::ioctl(to.as_raw_fd(), libc::FICLONERANGE, &raw const range) })
        .map(drop)
}
