//! The file format of a received stream: its bytes, the fingerprint and the length of each chunk,
//! and the number of chunks.

use crate::format::{
    CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, FINGERPRINT_BYTES, Fingerprint, fingerprint,
};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The maximum size of a base. A longer stream is not kept for the next delta.
pub(crate) const BASE_BYTES_MAX: u64 = 2 << 30;
const CHUNKS_MAX: usize = BASE_BYTES_MAX as usize / CHUNK_BYTES_MIN + 1;
const NUMBER_BYTES: usize = size_of::<u32>();
const ROW_BYTES: usize = FINGERPRINT_BYTES + NUMBER_BYTES;

/// The last stream, which the next delta may refer to. Its methods block.
#[derive(Default)]
pub struct Base {
    file: Option<File>,
    chunks: Vec<Chunk>,
}

pub(crate) struct Chunk {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

impl Base {
    /// Opens a file that [`apply`](crate::apply()) has written. If it is missing or malformed, the
    /// base is empty.
    pub fn open(path: &Path) -> Self {
        let Ok(file) = File::open(path) else { return Self::default() };
        Self { chunks: read_list(&file).unwrap_or_default(), file: Some(file) }
    }

    /// Returns the chunk fingerprints that the sender needs. They take at most 8 MiB, and usually a
    /// thousandth of the stream's size.
    pub fn fingerprints(&self) -> Vec<u8> {
        self.chunks.iter().flat_map(|chunk| chunk.fingerprint).collect()
    }

    /// Reads a chunk into `buffer`, and returns its fingerprint. `None` if there is no such chunk,
    /// or if it is damaged.
    pub(crate) fn read(&self, position: u32, buffer: &mut Vec<u8>) -> Option<Fingerprint> {
        let chunk = self.chunks.get(position as usize)?;
        buffer.resize(chunk.length as usize, 0);
        self.file.as_ref()?.read_exact_at(buffer, chunk.offset).ok()?;
        (fingerprint(buffer) == chunk.fingerprint).then_some(chunk.fingerprint)
    }
}

/// Writes the chunk list that follows the stream's bytes.
pub(crate) fn write_list(chunks: &[Chunk], output: &mut dyn Write) -> io::Result<()> {
    for chunk in chunks {
        output.write_all(&chunk.fingerprint)?;
        output.write_all(&chunk.length.to_le_bytes())?;
    }
    output.write_all(&(chunks.len() as u32).to_le_bytes())
}

fn read_list(file: &File) -> Option<Vec<Chunk>> {
    let end = file.metadata().ok()?.len().checked_sub(NUMBER_BYTES as u64)?;
    let mut count = [0; NUMBER_BYTES];
    file.read_exact_at(&mut count, end).ok()?;
    let count = u32::from_le_bytes(count) as usize;
    if count > CHUNKS_MAX {
        return None;
    }
    let mut rows = vec![0; count * ROW_BYTES];
    let start = end.checked_sub(rows.len() as u64)?;
    file.read_exact_at(&mut rows, start).ok()?;
    let mut chunks = Vec::with_capacity(count);
    let mut offset = 0;
    for row in rows.as_chunks::<ROW_BYTES>().0 {
        let length = u32::from_le_bytes(*row.last_chunk()?);
        if length as usize > CHUNK_BYTES_MAX {
            return None;
        }
        chunks.push(Chunk { fingerprint: *row.first_chunk()?, offset, length });
        offset += u64::from(length);
    }
    (offset == start).then_some(chunks)
}
