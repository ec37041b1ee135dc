//! A segment is one file of the log: a header, then frames, then zeros up to its full size.
//!
//! ```text
//! head, one block:  "SHOALLOG" | format 1 | cipher 1 | 6 zeros | number u64 | size u64 | salt 32 | key id 16 | crc u32
//! frame, blocks:    "SFRM" | number u64 | body length u32 | crc u32 | sealed: body, zeros up to a block's end
//! ```
//! Devices write 512-byte blocks atomically. Each frame occupies its own whole blocks, so no write
//! ever touches a block that holds acknowledged entries. One sync makes one frame durable, and the
//! next frame is written only after that sync. So after a crash only the last frame can be
//! incomplete, and it then contains nothing that was acknowledged. Any other unreadable data is
//! corruption, and is never silently truncated. Every block of a frame ends in ciphertext, so a
//! block that never reached the disk is recognisable, because it is still zeros.

use super::crypt::{
    FileKey, KEY_ID_BYTES, RaftKey, SALT_BYTES, TAG_BYTES, crc32c, is_newer_head, random,
};
use super::disk::{Disk, DiskFile, read_all, remove_unfinished};
use super::error::LogError;
use super::wire::Record;
use shoal_model::codec;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Bytes that a device writes as a whole.
const BLOCK_BYTES: usize = 512;
/// Size of a segment, unless one frame needs more.
pub(crate) const SEGMENT_BYTES: u64 = 8 << 20;
/// Maximum bytes of records in one frame. A single entry may exceed it.
pub(crate) const FRAME_BYTES_TARGET: usize = 1 << 20;

const HEAD_MAGIC: &[u8; 8] = b"SHOALLOG";
const HEAD_BYTES: usize = 84;
const FORMAT: u8 = 1;
const CIPHER_AES_256_GCM: u8 = 1;
const FRAME_MAGIC: &[u8; 4] = b"SFRM";
const FRAME_HEAD_BYTES: usize = 20;
/// The file name of a segment while it is being created.
const TEMPORARY_NAME: &str = "log.tmp";
const PURPOSE: &[u8] = b"shoal raft log segment";

/// The file name of a segment.
pub(crate) fn file_name(number: u64) -> String {
    format!("log-{number:016x}")
}

/// The number in a segment's file name.
pub(crate) fn parse_file_name(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("log-")?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// The size of a segment that has space for frames with bodies of these lengths, and for nothing
/// else.
pub(crate) fn size_for(bodies: &[usize]) -> u64 {
    let frames = bodies.iter().map(|bytes| frame_bytes(*bytes));
    (BLOCK_BYTES + frames.sum::<usize>()) as u64
}

const fn frame_bytes(body_bytes: usize) -> usize {
    blocks_up(FRAME_HEAD_BYTES + body_bytes + TAG_BYTES)
}

const fn blocks_up(bytes: usize) -> usize {
    bytes.div_ceil(BLOCK_BYTES) * BLOCK_BYTES
}

/// How much of one segment file is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    /// Distinguishes this file from an earlier or later file with the same segment number.
    pub(crate) salt: [u8; SALT_BYTES],
    /// The number of complete frames.
    pub(crate) frames: u64,
}

/// A segment that this process made and appends to.
pub(crate) struct SegmentWriter {
    path: PathBuf,
    file: Box<dyn DiskFile>,
    key: FileKey,
    salt: [u8; SALT_BYTES],
    size: u64,
    end: u64,
    next_frame: u64,
    buffer: Vec<u8>,
}

impl SegmentWriter {
    /// Creates segment `number`, of `size` bytes, starting with `first`. The file is synced before
    /// it is renamed into place, and replaces any older segment with that number.
    pub(crate) fn create(
        disk: &dyn Disk,
        directory: &Path,
        number: u64,
        size: u64,
        key: &RaftKey,
        first: &[u8],
    ) -> io::Result<Self> {
        let temporary = directory.join(TEMPORARY_NAME);
        let made = Self::create_unnamed(disk, &temporary, number, size, key, first);
        let mut writer = made.inspect_err(|_| remove_unfinished(disk, &temporary))?;
        writer.path = directory.join(file_name(number));
        disk.rename(&temporary, &writer.path)?;
        disk.sync_dir(directory)?;
        Ok(writer)
    }

    fn create_unnamed(
        disk: &dyn Disk,
        path: &Path,
        number: u64,
        size: u64,
        key: &RaftKey,
        first: &[u8],
    ) -> io::Result<Self> {
        let salt = random::<SALT_BYTES>()?;
        let mut writer = Self {
            path: path.to_owned(),
            file: disk.create(path, size)?,
            key: key.file_key(&salt, PURPOSE),
            salt,
            size,
            end: BLOCK_BYTES as u64,
            next_frame: 0,
            buffer: Vec::new(),
        };
        writer.file.write_at(0, &encode_head(number, size, &salt, key))?;
        writer.write(first)?;
        writer.sync()?;
        Ok(writer)
    }

    pub(crate) const fn extent(&self) -> Extent {
        Extent { salt: self.salt, frames: self.next_frame }
    }

    /// Whether a frame with a body of that many bytes still fits.
    pub(crate) fn fits(&self, body_bytes: usize) -> bool {
        self.end + frame_bytes(body_bytes) as u64 <= self.size
    }

    /// Writes a frame; it is not durable before [`Self::sync`].
    pub(crate) fn write(&mut self, body: &[u8]) -> io::Result<()> {
        let buffer = &mut self.buffer;
        buffer.clear();
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        buffer.extend_from_slice(FRAME_MAGIC);
        buffer.extend_from_slice(&self.next_frame.to_le_bytes());
        buffer.extend_from_slice(&length.to_le_bytes());
        let crc = crc32c(buffer);
        buffer.extend_from_slice(&crc.to_le_bytes());
        let mut head = [0; FRAME_HEAD_BYTES];
        head.copy_from_slice(buffer);
        buffer.extend_from_slice(body);
        buffer.resize(frame_bytes(body.len()) - TAG_BYTES, 0);
        self.key.seal(self.next_frame, &head, buffer, FRAME_HEAD_BYTES);
        self.file.write_at(self.end, buffer)?;
        self.end += buffer.len() as u64;
        self.next_frame += 1;
        Ok(())
    }

    /// Makes all frames durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.file.sync()
    }
}

fn encode_head(number: u64, size: u64, salt: &[u8; SALT_BYTES], key: &RaftKey) -> Vec<u8> {
    let mut head = Vec::with_capacity(BLOCK_BYTES);
    head.extend_from_slice(HEAD_MAGIC);
    head.extend_from_slice(&[FORMAT, CIPHER_AES_256_GCM, 0, 0, 0, 0, 0, 0]);
    head.extend_from_slice(&number.to_le_bytes());
    head.extend_from_slice(&size.to_le_bytes());
    head.extend_from_slice(salt);
    head.extend_from_slice(&key.id()[..]);
    assert_eq!(head.len() + 4, HEAD_BYTES);
    let crc = crc32c(&head);
    head.extend_from_slice(&crc.to_le_bytes());
    head.resize(BLOCK_BYTES, 0);
    head
}

/// The content of a segment.
pub(crate) struct SegmentContent {
    /// All records, in order.
    pub(crate) records: Vec<Record>,
    /// Where an incomplete last frame starts, if there is one.
    pub(crate) torn_at: Option<u64>,
    /// Where the last complete frame is, if there is one.
    pub(crate) last_frame: Option<Range<u64>>,
    pub(crate) extent: Extent,
}

/// Reads a segment. Only the last one may end in an incomplete frame.
pub(crate) fn read(
    disk: &dyn Disk,
    path: &Path,
    number: u64,
    is_last: bool,
    key: &RaftKey,
) -> Result<SegmentContent, LogError> {
    let mut bytes = disk
        .open(path)
        .and_then(|file| read_all(&*file))
        .map_err(|err| LogError::io("read", path, err))?;
    let salt = check_head(path, &bytes, number, key)?;
    let file_key = key.file_key(&salt, PURPOSE);
    let damaged = |offset: usize, reason: &str| LogError::Damaged {
        path: path.to_owned(),
        offset: offset as u64,
        reason: reason.to_owned(),
    };
    let mut records = Vec::new();
    let mut at = BLOCK_BYTES;
    let mut next_frame = 0;
    let mut last_frame = None;
    let torn_at = loop {
        match inspect(&bytes, at, next_frame) {
            Frame::Complete { body_bytes } => {
                let end = at + frame_bytes(body_bytes);
                let (head, rest) = bytes[at..end].split_at_mut(FRAME_HEAD_BYTES);
                let Some(plain) = file_key.open(next_frame, head, rest) else {
                    // Decryption works in place and has overwritten the bytes that were read, so
                    // read the file again.
                    let again = disk
                        .open(path)
                        .and_then(|file| read_all(&*file))
                        .map_err(|err| LogError::io("read", path, err))?;
                    if is_last && is_torn(&again, at, end, next_frame) {
                        break Some(at as u64);
                    }
                    return Err(damaged(at, "a record does not match its checksum"));
                };
                let frame: Vec<Record> = codec::decode(&plain[..body_bytes])
                    .map_err(|err| LogError::Undecodable { path: path.to_owned(), err })?;
                records.extend(frame);
                last_frame = Some(at as u64..end as u64);
                at = end;
                next_frame += 1;
            }
            Frame::None => break None,
            Frame::Unreadable
                if is_last && !later_frame(&bytes, at, next_frame) && has_hole(&bytes, at) =>
            {
                break Some(at as u64);
            }
            Frame::Unreadable => return Err(damaged(at, "a record header is damaged")),
        }
    };
    Ok(SegmentContent { records, torn_at, last_frame, extent: Extent { salt, frames: next_frame } })
}

/// Overwrites an incomplete last frame with zeros, so that its segment reads as complete from now
/// on.
pub(crate) fn cut(disk: &dyn Disk, path: &Path, at: u64) -> io::Result<()> {
    let mut file = disk.open(path)?;
    let len = file.len()?;
    let zeros = vec![0; 1 << 16];
    // Zero the frame from back to front: as long as its header is intact, the frame is still
    // recognised as incomplete.
    let mut end = len;
    while end > at {
        let start = at.max(end.saturating_sub(zeros.len() as u64));
        file.write_at(start, &zeros[..(end - start) as usize])?;
        end = start;
    }
    file.sync()
}

/// Writes the last frame again and syncs it, so that what was read is on the device.
///
/// The previous process may have died before the sync, or its sync may have failed. The frame is
/// then readable from the page cache, but would be lost in a power failure. After a failed sync,
/// syncing again is not enough, because the kernel considers the pages clean.
pub(crate) fn make_durable(disk: &dyn Disk, path: &Path, frame: Range<u64>) -> io::Result<()> {
    let mut file = disk.open(path)?;
    let len = usize::try_from(frame.end - frame.start).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    let mut filled = 0;
    while filled < len {
        let read = file.read_at(frame.start + filled as u64, &mut bytes[filled..])?;
        if read == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        filled += read;
    }
    file.write_at(frame.start, &bytes)?;
    file.sync()
}

/// Checks the head of a segment, and returns its salt.
fn check_head(
    path: &Path,
    bytes: &[u8],
    number: u64,
    key: &RaftKey,
) -> Result<[u8; SALT_BYTES], LogError> {
    let damaged = |reason: &str| LogError::Damaged {
        path: path.to_owned(),
        offset: 0,
        reason: reason.to_owned(),
    };
    if bytes.len() < BLOCK_BYTES || &bytes[..8] != HEAD_MAGIC {
        return Err(damaged("it has no log segment header"));
    }
    if is_newer_head(&bytes[..HEAD_BYTES], [FORMAT, CIPHER_AES_256_GCM]) {
        return Err(LogError::UnknownFormat {
            path: path.to_owned(),
            format: bytes[8],
            cipher: bytes[9],
        });
    }
    let word = |at: usize| u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]));
    let crc = u32::from_le_bytes(std::array::from_fn(|i| bytes[HEAD_BYTES - 4 + i]));
    if crc != crc32c(&bytes[..HEAD_BYTES - 4]) {
        return Err(damaged("its header does not match its checksum"));
    }
    if word(16) != number {
        return Err(damaged("its header does not match its file name"));
    }
    if word(24) != bytes.len() as u64 {
        return Err(damaged("its size has changed since it was created"));
    }
    let salt: [u8; SALT_BYTES] = std::array::from_fn(|i| bytes[32 + i]);
    let key_id: [u8; KEY_ID_BYTES] = std::array::from_fn(|i| bytes[32 + SALT_BYTES + i]);
    if key_id != key.id() {
        return Err(LogError::WrongKey { path: path.to_owned() });
    }
    Ok(salt)
}

enum Frame {
    /// The frame header matches its checksum. The encrypted part may still be incomplete.
    Complete {
        body_bytes: usize,
    },
    /// Only zeros follow.
    None,
    Unreadable,
}

fn inspect(bytes: &[u8], at: usize, number: u64) -> Frame {
    let Some(head) = bytes.get(at..at + FRAME_HEAD_BYTES) else {
        return Frame::None;
    };
    if let Some(body_bytes) = parse_frame_head(head, |found| found == number) {
        if at + frame_bytes(body_bytes) <= bytes.len() {
            return Frame::Complete { body_bytes };
        }
        return Frame::Unreadable;
    }
    if bytes[at..].iter().all(|&byte| byte == 0) { Frame::None } else { Frame::Unreadable }
}

fn parse_frame_head(head: &[u8], accept: impl Fn(u64) -> bool) -> Option<usize> {
    let number = u64::from_le_bytes(head.get(4..12)?.try_into().ok()?);
    let length = u32::from_le_bytes(head.get(12..16)?.try_into().ok()?);
    let crc = u32::from_le_bytes(head.get(16..20)?.try_into().ok()?);
    let whole = &head[..4] == FRAME_MAGIC && crc == crc32c(&head[..16]) && accept(number);
    whole.then_some(length as usize)
}

/// Whether a frame with a higher number than `number` comes after the offset `at`. If so, frame
/// `number` was synced once.
fn later_frame(bytes: &[u8], at: usize, number: u64) -> bool {
    bytes[at..].chunks(BLOCK_BYTES).skip(1).any(|block| {
        block.len() >= FRAME_HEAD_BYTES && parse_frame_head(block, |found| found > number).is_some()
    })
}

/// Whether some block of an interrupted write never reached the disk, and so is still all zeros.
/// Ciphertext never contains such a block, so a flipped bit is never mistaken for an interrupted
/// write.
fn is_torn(bytes: &[u8], at: usize, end: usize, number: u64) -> bool {
    if later_frame(bytes, at, number) {
        return false;
    }
    let mut blocks = bytes[at..end].chunks(BLOCK_BYTES);
    let missing_block = blocks.any(|block| block.iter().all(|&byte| byte == 0));
    let missing_tag = bytes[end - TAG_BYTES..end].iter().all(|&byte| byte == 0);
    missing_block || missing_tag
}

/// Whether the first block of a frame never reached the disk although later ones did.
fn has_hole(bytes: &[u8], at: usize) -> bool {
    bytes[at..].chunks(BLOCK_BYTES).next().is_some_and(|block| block.iter().all(|&byte| byte == 0))
}
