//! Reads the headers of a tar stream: ustar, GNU and PAX, long names, sparse files, extended
//! attributes.
//!
//! The `tar` crate parses the header block. The loop around it is implemented here, so that sizes
//! from a hostile archive are checked against a limit before any memory is allocated. Nothing in
//! this module touches the file system.
//!
//! Programs that write archives for Docker were tested with Go's `archive/tar`. Within the limits
//! below, this reader must accept every archive that Go accepts, and find the same files in it.

use std::io::{self, BufRead};
use std::ops::Range;
use tar::{GnuExtSparseHeader, Header};

/// Maximum bytes of a path or of a link target.
pub(crate) const PATH_BYTES_MAX: usize = 4095;
/// Maximum bytes of one PAX header, attributes included, or of one GNU header with a long name.
pub(crate) const PAX_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of data ranges in one sparse file. Go reads sparse maps of up to 1 MiB, which
/// can't hold more ranges than this.
const SPARSE_PIECES_MAX: usize = 1 << 18;

/// The largest major or minor device number that fits in a header's octal digits. Linux device
/// numbers are smaller.
const DEVICE_NUMBER_MAX: u32 = 0o7_777_777;

const BLOCK: usize = 512;
/// The place of the checksum field in a header block.
const CHECKSUM: Range<usize> = 148..156;
const MAGIC: Range<usize> = 257..265;
const DEVICE_MAJOR: Range<usize> = 329..337;
const DEVICE_MINOR: Range<usize> = 337..345;
const PREFIX: Range<usize> = 345..500;
const GNU_MAGIC: &[u8] = b"ustar  \0";

/// Why a stream is not a tar archive that we read.
#[derive(Debug, thiserror::Error)]
pub enum TarError {
    /// The stream itself failed, or ended in the middle.
    #[error("failed to read the archive")]
    Read(#[source] io::Error),
    /// A header does not match its checksum.
    #[error("the header of entry {entry} is damaged (wrong checksum)")]
    Checksum {
        /// Which entry, counted from zero.
        entry: u64,
    },
    /// A header field has an invalid value.
    #[error("the header of entry {entry} has a malformed {field}")]
    Malformed {
        /// Which entry, counted from zero.
        entry: u64,
        field: &'static str,
    },
    /// A header field exceeds its limit.
    #[error("the header of entry {entry} has a {field} over the limit of {limit}")]
    TooLarge {
        /// Which entry, counted from zero.
        entry: u64,
        field: &'static str,
        limit: u64,
    },
    /// An entry type that container layers do not have.
    #[error("entry {entry} (`{path}`) has the unsupported type {kind:#04x}")]
    Unsupported {
        /// Which entry, counted from zero.
        entry: u64,
        path: String,
        /// The type byte.
        kind: u8,
    },
}

/// A name and its value.
pub(crate) type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// The type of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    File,
    HardLink,
    Symlink,
    CharDevice,
    BlockDevice,
    Directory,
    Fifo,
}

/// One entry with all its metadata from the archive.
#[derive(Debug, Clone)]
pub struct Entry {
    pub path: Vec<u8>,
    pub link: Vec<u8>,
    pub kind: Kind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime: (i64, u32),
    /// Bytes of the file once unpacked, holes included.
    pub size: u64,
    pub device: (u32, u32),
    pub xattrs: Pairs,
    /// For a sparse file, the offset and length of each data range that the archive stores. `None`
    /// means the whole file.
    pub sparse: Option<Vec<(u64, u64)>>,
}

impl Entry {
    /// An empty entry that belongs to root, dated 1970.
    pub fn new(path: impl Into<Vec<u8>>, kind: Kind, mode: u32) -> Self {
        Self {
            path: path.into(),
            link: Vec::new(),
            kind,
            mode,
            uid: 0,
            gid: 0,
            mtime: (0, 0),
            size: 0,
            device: (0, 0),
            xattrs: Vec::new(),
            sparse: None,
        }
    }

    /// Bytes of data that come with the entry: its size without holes.
    pub fn stored_bytes(&self) -> u64 {
        self.sparse.as_ref().map_or(self.size, |pieces| pieces.iter().map(|piece| piece.1).sum())
    }
}

/// A callback that receives each entry with its [stored bytes](Entry::stored_bytes).
pub type Sink<'a> = dyn FnMut(Entry, &mut dyn BufRead) -> io::Result<()> + 'a;

/// Values from meta entries that apply to the next real entry.
#[derive(Default)]
struct Pending {
    long_name: Option<Vec<u8>>,
    long_link: Option<Vec<u8>>,
    pax: Pairs,
}

impl Pending {
    /// Returns the last PAX record with this key. An empty record does not override the header's
    /// own field.
    fn pax(&self, key: &str) -> Option<&[u8]> {
        let found = self.pax.iter().rev().find(|(k, _)| k == key.as_bytes());
        found.map(|(_, value)| value.as_slice()).filter(|value| !value.is_empty())
    }

    /// Whether the records describe a sparse file in a known version. Otherwise its data is taken
    /// as it is stored.
    fn is_sparse(&self) -> bool {
        match (self.pax("GNU.sparse.major"), self.pax("GNU.sparse.minor")) {
            (Some(b"0"), Some(b"0" | b"1")) | (Some(b"1"), Some(b"0")) => true,
            (None, None) => self.pax("GNU.sparse.map").or(self.pax("GNU.sparse.offset")).is_some(),
            _ => false,
        }
    }

    /// The path and the link target of the entry with this header.
    fn names(&self, header: &Header) -> (Vec<u8>, Vec<u8>) {
        let path = (self.pax("GNU.sparse.name").filter(|_| self.is_sparse()))
            .or(self.long_name.as_deref())
            .or(self.pax("path"));
        let link = self.long_link.as_deref().or(self.pax("linkpath"));
        (
            path.map_or_else(|| header_path(header.as_bytes()), <[u8]>::to_vec),
            link.unwrap_or(until_nul(&header.as_old().linkname)).to_vec(),
        )
    }
}

/// A tar stream, one entry after the other.
pub struct TarReader<R> {
    source: R,
    /// Unread data of the current entry.
    remaining: u64,
    padding: u64,
    entry: u64,
}

impl<R: BufRead> TarReader<R> {
    /// A reader of the uncompressed archive `source`.
    pub fn new(source: R) -> Self {
        Self { source, remaining: 0, padding: 0, entry: 0 }
    }

    /// Returns the underlying stream. After the last entry, it still contains the rest of the
    /// archive.
    pub fn source(&mut self) -> &mut R {
        &mut self.source
    }

    /// The next entry; `None` at the end marker or at a clean end of the stream.
    pub fn next_entry(&mut self) -> Result<Option<Entry>, TarError> {
        let mut pending = Pending::default();
        loop {
            self.skip_data()?;
            let Some(header) = self.read_header()? else {
                return Ok(None);
            };
            match header.as_old().linkflag[0] {
                b'L' => pending.long_name = self.read_name(&header)?,
                b'K' => pending.long_link = self.read_name(&header)?,
                b'x' => {
                    let bytes = self.read_meta(&header, "extended header")?;
                    pending.pax = self.parse_pax(&bytes)?;
                }
                b'g' => {
                    self.read_meta(&header, "global header")?;
                    pending = Pending::default();
                }
                _ => {
                    let entry = self.finish_entry(&header, &pending)?;
                    self.entry += 1;
                    return Ok(Some(entry));
                }
            }
        }
    }

    fn skip_data(&mut self) -> Result<(), TarError> {
        let padding = self.padding;
        let mut left = self.remaining.saturating_add(padding);
        (self.remaining, self.padding) = (0, 0);
        while left > 0 {
            let buffer = self.source.fill_buf().map_err(TarError::Read)?;
            // Allow missing padding at the end of the stream, because Docker's own client ends some
            // archives right after the data of the last file.
            if buffer.is_empty() && left <= padding {
                break;
            } else if buffer.is_empty() {
                return Err(TarError::Read(io::ErrorKind::UnexpectedEof.into()));
            }
            let count = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
            self.source.consume(count);
            left -= count as u64;
        }
        Ok(())
    }

    fn read_header(&mut self) -> Result<Option<Header>, TarError> {
        if self.source.fill_buf().map_err(TarError::Read)?.is_empty() {
            return Ok(None);
        }
        let mut header = Header::new_old();
        let block = header.as_mut_bytes();
        self.source.read_exact(block).map_err(TarError::Read)?;
        if block.iter().all(|b| *b == 0) {
            return Ok(None);
        }
        let written = block[CHECKSUM].to_vec();
        block[CHECKSUM].fill(b' ');
        let unsigned: i64 = block.iter().map(|byte| i64::from(*byte)).sum();
        // Sun's tar, and programs that imitate it, compute the checksum over signed bytes.
        let signed: i64 = block.iter().map(|byte| i64::from(byte.cast_signed())).sum();
        let written = signed_number(&written).ok_or_else(|| self.malformed("checksum"))?;
        if written != unsigned && written != signed {
            return Err(TarError::Checksum { entry: self.entry });
        }
        Ok(Some(header))
    }

    fn read_meta(&mut self, header: &Header, field: &'static str) -> Result<Vec<u8>, TarError> {
        let size = self.number(&header.as_old().size, "size")?;
        if size > PAX_BYTES_MAX {
            return Err(TarError::TooLarge { entry: self.entry, field, limit: PAX_BYTES_MAX });
        }
        let mut bytes = vec![0; usize::try_from(size).unwrap_or(usize::MAX)];
        self.source.read_exact(&mut bytes).map_err(TarError::Read)?;
        self.padding = padding(size);
        Ok(bytes)
    }

    fn read_name(&mut self, header: &Header) -> Result<Option<Vec<u8>>, TarError> {
        let name = until_nul(&self.read_meta(header, "path")?).to_vec();
        Ok((!name.is_empty()).then_some(name))
    }

    fn parse_pax(&self, bytes: &[u8]) -> Result<Pairs, TarError> {
        let malformed = || self.malformed("extended header");
        let mut records = Vec::new();
        let mut rest = bytes;
        while !rest.is_empty() {
            let space = rest.iter().position(|b| *b == b' ').ok_or_else(malformed)?;
            let length = decimal(&rest[..space]).ok_or_else(malformed)?;
            let length = usize::try_from(length).map_err(|_| malformed())?;
            let record = rest.get(space + 1..length).ok_or_else(malformed)?;
            let record = record.strip_suffix(b"\n").ok_or_else(malformed)?;
            let equals = record.iter().position(|b| *b == b'=').ok_or_else(malformed)?;
            records.push((record[..equals].to_vec(), record[equals + 1..].to_vec()));
            rest = &rest[length..];
        }
        Ok(records)
    }

    fn finish_entry(&mut self, header: &Header, pending: &Pending) -> Result<Entry, TarError> {
        let old = header.as_old();
        let block = header.as_bytes();
        let type_byte = old.linkflag[0];
        let (path, link) = pending.names(header);
        for name in [&path, &link] {
            self.check_name(name)?;
        }
        let kind = self.kind(type_byte, &path)?;
        let number = |field: &'static str, bytes: &[u8]| {
            let value = pending.pax(field).map_or_else(|| signed_number(bytes), signed_decimal);
            value.ok_or_else(|| self.malformed(field))
        };
        // Truncate the id to 32 bits, as happens when Go passes it to the kernel. That makes -2 the
        // usual id of `nobody`.
        let uid = number("uid", &old.uid)? as u32;
        let gid = number("gid", &old.gid)? as u32;
        // A directory stored with the type flag of a regular file may also have data, which is
        // skipped.
        let stored = if kind == Kind::File || type_byte == b'0' {
            u64::try_from(number("size", &old.size)?).map_err(|_| self.malformed("size"))?
        } else {
            0
        };
        self.remaining = stored;
        self.padding = padding(stored);
        if kind != Kind::File {
            self.skip_data()?;
        }
        let mode = signed_number(&old.mode).ok_or_else(|| self.malformed("mode"))? as u32 & 0o7777;
        let mtime = match pending.pax("mtime") {
            Some(text) => pax_time(text).ok_or_else(|| self.malformed("mtime"))?,
            None => (signed_number(&old.mtime).ok_or_else(|| self.malformed("mtime"))?, 0),
        };
        let device = match kind {
            Kind::CharDevice | Kind::BlockDevice => self.device(block)?,
            _ => (0, 0),
        };
        let (size, sparse) = match kind {
            Kind::File => self.sparse(header, stored, pending)?,
            _ => (0, None),
        };
        let xattrs = pending.pax.iter().filter_map(|(key, value)| {
            let name = key.strip_prefix(b"SCHILY.xattr.")?;
            Some((name.to_vec(), value.clone()))
        });
        Ok(Entry {
            path,
            link,
            kind,
            mode,
            uid,
            gid,
            mtime,
            size,
            device,
            xattrs: xattrs.collect(),
            sparse,
        })
    }

    /// Parses the major and minor device numbers. An unparsable number must not become zero,
    /// because the device 0:0 is a whiteout.
    fn device(&self, block: &[u8; BLOCK]) -> Result<(u32, u32), TarError> {
        let has_fields = block[MAGIC].starts_with(b"ustar\0") || block[MAGIC] == *GNU_MAGIC;
        let number = |field: Range<usize>| {
            let value = signed_number(&block[field]).and_then(|it| u32::try_from(it).ok());
            value
                .filter(|value| has_fields && *value <= DEVICE_NUMBER_MAX)
                .ok_or_else(|| self.malformed("device number"))
        };
        Ok((number(DEVICE_MAJOR)?, number(DEVICE_MINOR)?))
    }

    fn check_name(&self, name: &[u8]) -> Result<(), TarError> {
        if name.len() > PATH_BYTES_MAX {
            return Err(TarError::TooLarge {
                entry: self.entry,
                field: "path",
                limit: PATH_BYTES_MAX as u64,
            });
        }
        if name.contains(&0) {
            return Err(self.malformed("path"));
        }
        Ok(())
    }

    fn kind(&self, type_byte: u8, path: &[u8]) -> Result<Kind, TarError> {
        Ok(match type_byte {
            // Before ustar a directory was a file whose name ends in a slash.
            0 | b'0' if path.ends_with(b"/") => Kind::Directory,
            // Reject a contiguous or sparse file whose name ends in a slash. If it were written to
            // another archive, the slash would make it a directory, and its data would be parsed as
            // further entries.
            b'7' | b'S' if path.ends_with(b"/") => return Err(self.malformed("path")),
            0 | b'0' | b'7' | b'S' => Kind::File,
            b'1' => Kind::HardLink,
            b'2' => Kind::Symlink,
            b'3' => Kind::CharDevice,
            b'4' => Kind::BlockDevice,
            b'5' => Kind::Directory,
            b'6' => Kind::Fifo,
            kind => {
                return Err(TarError::Unsupported {
                    entry: self.entry,
                    path: String::from_utf8_lossy(path).into_owned(),
                    kind,
                });
            }
        })
    }

    /// The logical size and, for a sparse file, where its stored pieces go.
    #[expect(clippy::type_complexity, reason = "a size and a list of pieces, used in one place")]
    fn sparse(
        &mut self,
        header: &Header,
        stored: u64,
        pending: &Pending,
    ) -> Result<(u64, Option<Vec<(u64, u64)>>), TarError> {
        let (size, pieces) = if header.as_old().linkflag == *b"S" {
            self.gnu_sparse(header)?
        } else if pending.is_sparse() {
            self.pax_sparse(stored, pending)?
        } else {
            return Ok((stored, None));
        };
        let mut end = 0_u64;
        let mut total = 0_u64;
        for (offset, length) in &pieces {
            let piece_end = offset.checked_add(*length);
            if *offset < end || piece_end.is_none_or(|e| e > size) {
                return Err(self.malformed("sparse map"));
            }
            end = offset + length;
            total += length;
        }
        if total != self.remaining {
            return Err(self.malformed("sparse map"));
        }
        Ok((size, Some(pieces)))
    }

    fn gnu_sparse(&mut self, header: &Header) -> Result<(u64, Vec<(u64, u64)>), TarError> {
        let gnu = header.as_gnu().ok_or_else(|| self.malformed("sparse map"))?;
        let size = self.number(&gnu.realsize, "sparse size")?;
        let mut pieces = Vec::new();
        let mut take = |reader: &Self, list: &[tar::GnuSparseHeader]| -> Result<(), TarError> {
            for piece in list.iter().take_while(|piece| piece.offset[0] != 0) {
                let offset = reader.number(&piece.offset, "sparse map")?;
                pieces.push((offset, reader.number(&piece.numbytes, "sparse map")?));
            }
            reader.bound_pieces(pieces.len())
        };
        take(self, &gnu.sparse)?;
        let mut more = gnu.isextended;
        while more != [0] {
            let mut block = GnuExtSparseHeader::new();
            self.source.read_exact(block.as_mut_bytes()).map_err(TarError::Read)?;
            take(self, block.sparse())?;
            more = block.isextended;
        }
        pieces.retain(|(_, length)| *length > 0);
        Ok((size, pieces))
    }

    fn pax_sparse(
        &mut self,
        stored: u64,
        pending: &Pending,
    ) -> Result<(u64, Vec<(u64, u64)>), TarError> {
        let size = pending.pax("GNU.sparse.size").or(pending.pax("GNU.sparse.realsize"));
        let size =
            size.map_or(Some(stored), decimal).ok_or_else(|| self.malformed("sparse size"))?;
        let numbers = if pending.pax("GNU.sparse.major") == Some(b"1") {
            self.read_sparse_map()?
        } else if let Some(map) = pending.pax("GNU.sparse.map") {
            let numbers: Option<Vec<u64>> = map.split(|b| *b == b',').map(decimal).collect();
            numbers.ok_or_else(|| self.malformed("sparse map"))?
        } else {
            let keys: [&[u8]; 2] = [b"GNU.sparse.offset", b"GNU.sparse.numbytes"];
            let fields = pending.pax.iter().filter(|(key, _)| keys.contains(&key.as_slice()));
            let numbers: Option<Vec<u64>> = fields.map(|(_, value)| decimal(value)).collect();
            numbers.ok_or_else(|| self.malformed("sparse map"))?
        };
        self.bound_pieces(numbers.len() / 2)?;
        let (pairs, rest) = numbers.as_chunks::<2>();
        if !rest.is_empty() {
            return Err(self.malformed("sparse map"));
        }
        let pieces = pairs.iter().filter(|p| p[1] > 0).map(|p| (p[0], p[1]));
        Ok((size, pieces.collect()))
    }

    /// Reads the map of PAX sparse format 1.0: lines of decimal numbers before the data, padded to
    /// a whole block.
    fn read_sparse_map(&mut self) -> Result<Vec<u64>, TarError> {
        let mut used = 0_u64;
        let mut line = |reader: &mut Self| -> Result<u64, TarError> {
            let mut value = Vec::new();
            loop {
                let mut byte = [0];
                if reader.remaining == 0 || value.len() > 20 {
                    return Err(reader.malformed("sparse map"));
                }
                reader.source.read_exact(&mut byte).map_err(TarError::Read)?;
                reader.remaining -= 1;
                used += 1;
                if byte[0] == b'\n' {
                    return decimal(&value).ok_or_else(|| reader.malformed("sparse map"));
                }
                value.push(byte[0]);
            }
        };
        let count = usize::try_from(line(self)?).unwrap_or(usize::MAX);
        self.bound_pieces(count)?;
        let mut numbers = Vec::with_capacity(count * 2);
        for _ in 0..count * 2 {
            numbers.push(line(self)?);
        }
        let fill = padding(used);
        if fill > self.remaining {
            return Err(self.malformed("sparse map"));
        }
        let mut skipped = [0; BLOCK];
        let fill_bytes = usize::try_from(fill).unwrap_or(0);
        self.source.read_exact(&mut skipped[..fill_bytes]).map_err(TarError::Read)?;
        self.remaining -= fill;
        Ok(numbers)
    }

    fn bound_pieces(&self, count: usize) -> Result<(), TarError> {
        if count > SPARSE_PIECES_MAX {
            return Err(TarError::TooLarge {
                entry: self.entry,
                field: "sparse map",
                limit: SPARSE_PIECES_MAX as u64,
            });
        }
        Ok(())
    }

    fn number(&self, field: &[u8], name: &'static str) -> Result<u64, TarError> {
        let value = signed_number(field).and_then(|v| u64::try_from(v).ok());
        value.ok_or_else(|| self.malformed(name))
    }

    fn malformed(&self, field: &'static str) -> TarError {
        TarError::Malformed { entry: self.entry, field }
    }
}

/// Reads the data of the current entry.
impl<R: BufRead> BufRead for TarReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.remaining == 0 {
            return Ok(&[]);
        }
        let buffer = self.source.fill_buf()?;
        if buffer.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let count = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(buffer.len());
        Ok(&buffer[..count])
    }

    fn consume(&mut self, count: usize) {
        self.source.consume(count);
        self.remaining -= count as u64;
    }
}

impl<R: BufRead> io::Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

pub(crate) fn padding(size: u64) -> u64 {
    (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64
}

fn until_nul(field: &[u8]) -> &[u8] {
    field.split(|byte| *byte == 0).next().unwrap_or(field)
}

/// The path in a header block, with the prefix that its format has.
fn header_path(block: &[u8; BLOCK]) -> Vec<u8> {
    let name = until_nul(&block[..100]);
    let field = &block[PREFIX];
    let is_time = |time: &[u8]| time[0] == 0 || signed_number(time).is_some();
    let prefix = match &block[MAGIC] {
        // GNU tar stores two timestamps where the prefix would be, but Go before 1.8 wrote a prefix
        // there anyway.
        GNU_MAGIC if field[..24].chunks(12).all(is_time) || !until_nul(field).is_ascii() => &[],
        GNU_MAGIC => field,
        magic if !magic.starts_with(b"ustar\0") => &[],
        // Schily's star keeps two timestamps at the end of the prefix field, so its prefix is
        // shorter.
        _ if block.ends_with(b"tar\0") => &field[..131],
        _ => field,
    };
    match until_nul(prefix) {
        [] => name.to_vec(),
        prefix => [prefix, b"/", name].concat(),
    }
}

fn signed_decimal(text: &[u8]) -> Option<i64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn decimal(text: &[u8]) -> Option<u64> {
    u64::try_from(signed_decimal(text)?).ok()
}

/// Parses a numeric field: either octal, where blank means zero, or GNU's big-endian two's
/// complement, which is marked by the high bit.
fn signed_number(field: &[u8]) -> Option<i64> {
    let (first, rest) = field.split_first()?;
    if first & 0x80 != 0 {
        let start: i128 = if first & 0x40 != 0 { -1 } else { 0 };
        let mut value = (start << 6) | i128::from(first & 0x3f);
        for byte in rest {
            value = (value << 8) | i128::from(*byte);
        }
        return i64::try_from(value).ok();
    }
    let start = field.iter().take_while(|byte| matches!(byte, 0 | b' ')).count();
    let text = std::str::from_utf8(until_nul(&field[start..])).ok()?.trim();
    if text.is_empty() {
        return Some(0);
    }
    i64::from_str_radix(text, 8).ok()
}

/// Parses `seconds[.fraction]`, which may be negative, into seconds and a non-negative number of
/// nanoseconds to add.
fn pax_time(text: &[u8]) -> Option<(i64, u32)> {
    let text = std::str::from_utf8(text).ok()?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let whole: i64 = seconds.parse().ok()?;
    let digits: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let nanos: u32 = digits.parse().ok()?;
    if nanos > 0 && seconds.starts_with('-') {
        return Some((whole.checked_sub(1)?, 1_000_000_000 - nanos));
    }
    Some((whole, nanos))
}
