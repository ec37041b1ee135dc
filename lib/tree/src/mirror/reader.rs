//! Converts a tree into a sequence of steps for the writer, omitting what the destination is known
//! to have.
//!
//! A file is skipped only if its [`Stamp`] is the one that an earlier pass saw *before* it read the
//! file. That is sound if every change which that read could have missed changes the `Stamp`:
//!
//! * A write sets the change time first. A write that started before the `Stamp` was taken holds
//!   the inode's lock, and either the search for holes or the read itself waits for that lock.
//!   Direct I/O that doesn't take the lock has finished by the time the `Stamp` is settled.
//! * A write through a shared mapping sets the time only on a page fault, and writing to a dirty
//!   page does not fault. So the file's pages are written back after taking the `Stamp` and before
//!   the read, which write-protects them again.
//! * On file systems not listed in [`STAMPED`], such as tmpfs, write-back does not write-protect
//!   pages. On those, each pass reads every file.

use super::attributes::Attributes;
use super::files::{self, DEPTH_MAX, NAMES_BYTES_MAX, unsupported};
use super::known::{self, Directory, Known, Space, Stamp};
use super::pass::{Limits, Pass, Summary};
use super::step::{Digest, PIECE_BYTES_MAX, Step};
use crate::pack::PathBudget;
use crate::root::Root;
use crate::walk::Node;
use nix::errno::Errno;
use nix::fcntl::readlinkat;
use nix::sys::stat::fstat;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, fstatfs};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

const STAMPED: [FsType; 3] = [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC];
/// The delay between attempts to open a file on which a task holds a lease. The kernel eventually
/// breaks the lease.
const LEASE_PAUSE: Duration = Duration::from_millis(10);

/// The consumer of the steps that a pass produces.
pub(super) trait Target {
    /// Handles any step other than `Piece`.
    fn step(&mut self, step: Step) -> io::Result<()>;

    /// Handles one chunk of the open file. Returns whether the destination lacked it, and its
    /// digest if one was computed.
    fn piece(
        &mut self,
        offset: u64,
        data: &[u8],
        known: &[Digest],
    ) -> io::Result<(bool, Option<Digest>)>;

    /// Reflinks the blocks of `source` into the open file, if possible. In that case no chunks
    /// follow.
    fn share(&mut self, _source: &File, _size: u64) -> io::Result<bool> {
        Ok(false)
    }
}

/// Runs one pass over `root`, and returns the updated knowledge of the destination.
pub(super) fn read(
    root: &Path,
    known: Directory,
    target: &mut dyn Target,
    pass: Pass,
    limits: &Limits,
) -> io::Result<(Directory, Summary)> {
    let top =
        Root::open(root).and_then(|root| root.top()).map_err(|err| files::about(b"", &err))?;
    let mut reader = Reader {
        target,
        pass,
        limits,
        has_stamps: STAMPED.contains(&fstatfs(&top.fd)?.filesystem_type()),
        path: Vec::new(),
        first_names: BTreeMap::new(),
        first_names_budget: PathBudget::default(),
        space: Space::new(),
        buffer: vec![0; PIECE_BYTES_MAX],
        summary: Summary::default(),
    };
    match reader.directory(&top, known, 0, NAMES_BYTES_MAX) {
        Ok(known) => Ok((known, reader.summary)),
        Err(err) => Err(files::about(&reader.path, &err)),
    }
}

struct Reader<'a> {
    target: &'a mut dyn Target,
    pass: Pass,
    limits: &'a Limits,
    has_stamps: bool,
    /// The file that is being read.
    path: Vec<u8>,
    /// The first path seen for each hard-linked file, by device and inode.
    first_names: BTreeMap<(u64, u64), Vec<u8>>,
    first_names_budget: PathBudget,
    space: Space,
    buffer: Vec<u8>,
    summary: Summary,
}

impl Reader<'_> {
    fn directory(
        &mut self,
        dir: &Node,
        mut before: Directory,
        depth: usize,
        mut names_space: usize,
    ) -> io::Result<Directory> {
        if depth > DEPTH_MAX {
            return Err(unsupported("directories are nested too deeply"));
        }
        let mut after = Directory::new();
        let path_length = self.path.len();
        for name in files::names(dir, &mut names_space)? {
            self.path.extend((depth > 0).then_some(b'/'));
            self.path.extend_from_slice(&name);
            self.limits.check()?;
            if let Some(node) = files::child(dir, &name)? {
                self.summary.entries += 1;
                let old = before.remove(&name);
                let has_space = self.space.take_name(&name);
                let new = if node.is_dir() {
                    self.target.step(Step::Enter(name.clone()))?;
                    let old =
                        if let Some(Known::Directory(old)) = old { old } else { Directory::new() };
                    Some(Known::Directory(self.directory(&node, old, depth + 1, names_space)?))
                } else {
                    self.file(&node, name.clone(), old)?
                };
                after.extend(new.filter(|_| has_space).map(|new| (name, new)));
            }
            self.path.truncate(path_length);
        }
        self.target.step(Step::Leave(Attributes::of(dir)?))?;
        self.check_still(dir)?;
        Ok(after)
    }

    /// Handles anything but a directory.
    fn file(
        &mut self,
        node: &Node,
        name: Vec<u8>,
        old: Option<Known>,
    ) -> io::Result<Option<Known>> {
        if let Some(first) = self.first_name(node)? {
            return self.target.step(Step::Link { name, first }).map(|()| None);
        }
        let stamp = Stamp::of(&node.stat);
        let old_pieces = match old {
            Some(Known::File { stamp: Some(old), mut pieces }) if old == stamp => {
                self.target.step(Step::Keep(name))?;
                if !self.space.take_pieces(pieces.len()) {
                    pieces = Vec::new();
                }
                return Ok(Some(Known::File { stamp: Some(stamp), pieces }));
            }
            Some(Known::File { pieces, .. }) => Some(pieces),
            Some(Known::Directory(_)) | None => None,
        };
        self.summary.changed_entries += 1;
        // Only an early pass records a file's `Stamp` for later passes, which requires writing the
        // file's pages back. The last pass must finish quickly, and would gain nothing from that.
        let is_trusted =
            self.has_stamps && self.pass == Pass::Early && stamp.is_settled(SystemTime::now());
        let attributes = Attributes::of(node)?;
        let mut pieces = Vec::new();
        if node.is_file() {
            let file = self.open(node)?;
            let size = node.stat.st_size.cast_unsigned();
            if is_trusted {
                write_back(&file)?;
            }
            self.target.step(Step::Open { name, is_new: old_pieces.is_none() })?;
            if !self.target.share(&file, size)? {
                pieces = self.content(&file, size, &old_pieces.unwrap_or_default())?;
            }
            self.target.step(Step::Close { size, attributes })?;
        } else {
            let is_link = node.stat.st_mode & libc::S_IFMT == libc::S_IFLNK;
            let target = if is_link { readlinkat(&node.fd, "")?.into_vec() } else { Vec::new() };
            let device = node.stat.st_rdev;
            self.target.step(Step::Special { name, device, target, attributes })?;
        }
        self.check_still(node)?;
        Ok(Some(Known::File { stamp: is_trusted.then_some(stamp), pieces }))
    }

    /// Returns the path under which this pass has already seen the file, if any.
    fn first_name(&mut self, node: &Node) -> io::Result<Option<Vec<u8>>> {
        if node.stat.st_nlink < 2 {
            return Ok(None);
        }
        let inode = (node.stat.st_dev, node.stat.st_ino);
        if let Some(first) = self.first_names.get(&inode) {
            return Ok(Some(first.clone()));
        }
        let spent = self.first_names_budget.spend(&self.path);
        spent.map_err(|_| unsupported("too many files have multiple hard links"))?;
        self.first_names.insert(inode, self.path.clone());
        Ok(None)
    }

    fn open(&self, node: &Node) -> io::Result<File> {
        loop {
            match node.open() {
                Err(err) if err.kind() == io::ErrorKind::WouldBlock => self.limits.check()?,
                opened => return opened,
            }
            std::thread::sleep(LEASE_PAUSE);
        }
    }

    /// Reads the file's content up to `size`, even if the file grows or shrinks meanwhile.
    fn content(&mut self, file: &File, size: u64, known: &[Digest]) -> io::Result<Vec<Digest>> {
        const PIECE: u64 = PIECE_BYTES_MAX as u64;
        let mut pieces = Vec::new();
        let mut offset = 0;
        let mut hole = 0;
        while offset < size {
            self.limits.check()?;
            if offset >= hole {
                let data = files::next_data(file, offset)?.filter(|data| *data < size);
                let Some(data) = data else { break };
                let end = files::next_hole(file, data)?.unwrap_or(size);
                (offset, hole) = (data, end.clamp(data + 1, size));
            }
            let wanted = (hole - offset).min(PIECE - offset % PIECE) as usize;
            let count = file.read_at(&mut self.buffer[..wanted], offset)?;
            if count == 0 {
                break;
            }
            let (was_missing, digest) = self.target.piece(offset, &self.buffer[..count], known)?;
            pieces.extend(digest.filter(|_| self.space.take_pieces(1)));
            offset += count as u64;
            self.summary.read_bytes += count as u64;
            self.summary.sent_bytes += if was_missing { count as u64 } else { 0 };
        }
        Ok(known::sorted(pieces))
    }

    fn check_still(&self, node: &Node) -> io::Result<()> {
        if self.pass == Pass::Last && Stamp::of(&fstat(&node.fd)?) != Stamp::of(&node.stat) {
            return Err(io::Error::other(
                "the file changed during the last pass of the copy: stop the external program \
                 that writes to it",
            ));
        }
        Ok(())
    }
}

/// Writes the file's dirty pages back. Unlike `fdatasync`, this neither commits the journal nor
/// flushes the disk's cache.
fn write_back(file: &File) -> io::Result<()> {
    // Only with all three flags does the kernel also include pages whose write-back is already in
    // progress.
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the descriptor is open, and the call takes no pointer.
    Errno::result(unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) })?;
    Ok(())
}
