//! The files of one log: their names, their identity through renames, and their compression.
//!
//! A compressed file stores the id of its original in the gzip header, so that readers keep their
//! position.

use flate2::write::GzEncoder;
use flate2::{Compression, GzBuilder};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

/// The maximum number of rotated files of a log that a reader looks for.
const OLDER_FILES_MAX: u32 = 1000;
/// The suffixes of a plain and a compressed file. While both exist, the plain one is used.
const SUFFIXES: [&str; 2] = ["", ".gz"];
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// Name and length of our field in the gzip header (RFC 1952, section 2.3.1.1), and the offset of
/// its value.
const ID_FIELD: [u8; 4] = [b'S', b'h', 16, 0];
const ID_OFFSET: u64 = 16;

/// Identifies a log file by its inode number and generation. The inode number alone is not enough,
/// because it is reused at the next rotation.
pub(super) type FileId = [u8; 16];

pub(super) fn identity(file: &File) -> io::Result<FileId> {
    let mut id = FileId::default();
    if is_packed(file) && file.read_exact_at(&mut id, ID_OFFSET).is_ok() {
        return Ok(id);
    }
    let meta = file.metadata()?;
    let mut generation = 0_u64;
    // SAFETY: the kernel writes at most a long to the pointer.
    if unsafe { libc::ioctl(file.as_raw_fd(), libc::FS_IOC_GETVERSION, &raw mut generation) } != 0 {
        generation = meta.created().map_or(0, |at| shoal_model::Timestamp::from(at).0 as u64);
    }
    Ok((u128::from(meta.ino()) << 64 | u128::from(generation)).to_le_bytes())
}

fn is_packed(file: &File) -> bool {
    let mut magic = [0; 2];
    file.read_exact_at(&mut magic, 0).is_ok() && magic == GZIP_MAGIC
}

/// If `file` is compressed, replaces it by an unnamed temporary file with the decompressed content,
/// in the directory of `log`.
pub(super) fn unpack(file: &mut File, log: &Path) -> io::Result<()> {
    if !is_packed(file) {
        return Ok(());
    }
    let mut options = File::options();
    options.read(true).write(true).mode(0o600).custom_flags(libc::O_TMPFILE);
    let mut plain = options.open(log.with_file_name(""))?;
    match io::copy(&mut flate2::read::GzDecoder::new(&*file), &mut plain) {
        Err(err) if err.raw_os_error().is_some() => return Err(err),
        // Data damaged by a power cut is skipped, like a torn record.
        Ok(_) | Err(_) => *file = plain,
    }
    file.rewind()
}

/// Returns the log's files that are newer than the file `known`, oldest first. Also returns `known`
/// itself, if it still exists.
pub(super) fn after(
    log: &Path,
    known: Option<FileId>,
) -> io::Result<(VecDeque<File>, Option<File>)> {
    let mut files = VecDeque::new();
    let mut ids = Vec::new();
    let mut gap = false;
    for index in 0..OLDER_FILES_MAX {
        let open = |suffix| found(File::open(name(log, index, suffix))).transpose();
        let file = SUFFIXES.into_iter().find_map(open).transpose()?;
        // A rotation that is under way leaves one file number unused, so the search ends only after
        // two missing files in a row.
        if std::mem::replace(&mut gap, file.is_none()) && gap {
            break;
        }
        let Some(file) = file else { continue };
        let id = identity(&file)?;
        if Some(id) == known {
            return Ok((files, Some(file)));
        }
        // A file that is renamed during this scan is seen a second time under its new name.
        if !ids.contains(&id) {
            ids.push(id);
            files.push_front(file);
        }
    }
    Ok((files, None))
}

/// Deletes the oldest of `count` files, and increments the number of each other file.
pub(super) fn shift(log: &Path, count: u32) -> io::Result<()> {
    let oldest = count.min(OLDER_FILES_MAX) - 1;
    for index in (0..=oldest).rev() {
        for suffix in SUFFIXES {
            let old = name(log, index, suffix);
            let new = name(log, index + 1, suffix);
            found(if index == oldest { fs::remove_file(old) } else { fs::rename(old, new) })?;
        }
    }
    Ok(())
}

fn name(log: &Path, index: u32, suffix: &str) -> PathBuf {
    if index == 0 { log.to_owned() } else { log.with_added_extension(format!("{index}{suffix}")) }
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Compresses the file `.1` in small steps, because the shim's only thread must also enforce the
/// fencing deadline.
#[derive(Debug)]
pub(super) struct Packer {
    plain: File,
    packed: GzEncoder<File>,
}

impl Packer {
    pub(super) fn start(log: &Path) -> io::Result<Box<Self>> {
        let plain = File::open(name(log, 1, ""))?;
        let mut options = File::options();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o640)
            .open(name(log, 1, ".tmp"))?;
        let header = GzBuilder::new().extra([&ID_FIELD[..], &identity(&plain)?].concat());
        Ok(Box::new(Self { plain, packed: header.write(file, Compression::new(2)) }))
    }

    /// Compresses up to `bytes` more bytes. Returns whether any input may remain.
    pub(super) fn step(&mut self, log: &Path, bytes: u64) -> io::Result<bool> {
        if io::copy(&mut (&self.plain).take(bytes), &mut self.packed)? == bytes {
            return Ok(true);
        }
        self.packed.try_finish()?;
        fs::rename(name(log, 1, ".tmp"), name(log, 1, ".gz"))?;
        fs::remove_file(name(log, 1, "")).map(|()| false)
    }
}
