//! The receiver's side: applies a delta to rebuild the stream.

use crate::base::{BASE_BYTES_MAX, Base, Chunk, write_list};
use crate::format::{
    CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, COPY, END, Fingerprint, LITERAL, MAGIC, fingerprint,
};
use std::io::{self, Read, Write};

/// Why applying a delta failed.
#[derive(Debug, thiserror::Error)]
pub enum DeltaError {
    /// The base is damaged, or is not the one that the sender used. A delta without a base will
    /// succeed.
    #[error("the delta does not match the cached data")]
    Stale,
    #[error("the delta is malformed")]
    Malformed,
    #[error("the delta expands to more than {0} bytes")]
    TooLarge(u64),
    /// The delta was truncated, or the output could not be written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A description of the output that [`apply`] has written.
#[derive(Debug)]
pub struct Applied {
    /// The length of the stream, which is at the start of the output.
    pub bytes: u64,
    /// Whether the output can be the next [`Base`]. It can't if the stream is larger than 2 GiB.
    pub is_base: bool,
}

/// Writes the stream that `delta` describes, which must not exceed `bytes_max` bytes. This function
/// blocks.
pub fn apply(
    base: &Base,
    delta: &mut dyn Read,
    output: &mut dyn Write,
    bytes_max: u64,
) -> Result<Applied, DeltaError> {
    if take::<{ MAGIC.len() }>(delta)? != MAGIC {
        return Err(DeltaError::Malformed);
    }
    let expected: Fingerprint = take(delta)?;
    let is_same_base = expected == fingerprint(&base.fingerprints());
    let mut stream = Stream { output, bytes: 0, bytes_max, chunks: Vec::new() };
    let mut buffer = Vec::new();
    loop {
        match take::<1>(delta)? {
            [COPY] if !is_same_base => return Err(DeltaError::Stale),
            [COPY] => {
                let first = u32::from_le_bytes(take(delta)?);
                let count = u32::from_le_bytes(take(delta)?);
                for position in first..first.checked_add(count).ok_or(DeltaError::Malformed)? {
                    let known = base.read(position, &mut buffer).ok_or(DeltaError::Stale)?;
                    stream.add(&buffer, known)?;
                }
            }
            [LITERAL] => {
                let length = u32::from_le_bytes(take(delta)?) as usize;
                if length > CHUNK_BYTES_MAX {
                    return Err(DeltaError::Malformed);
                }
                buffer.resize(length, 0);
                delta.read_exact(&mut buffer)?;
                stream.add(&buffer, fingerprint(&buffer))?;
            }
            [END] => return Ok(stream.finish()?),
            _ => return Err(DeltaError::Malformed),
        }
    }
}

fn take<const BYTES: usize>(delta: &mut dyn Read) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    delta.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// The part of the stream that has been rebuilt so far.
struct Stream<'a> {
    output: &'a mut dyn Write,
    bytes: u64,
    bytes_max: u64,
    /// The stream's chunks, tracked only while the stream is short enough to be a base.
    chunks: Vec<Chunk>,
}

impl Stream<'_> {
    fn add(&mut self, chunk: &[u8], fingerprint: Fingerprint) -> Result<(), DeltaError> {
        let offset = self.bytes;
        // Reject a chunk that follows a short one. Only the last chunk may be short, which limits
        // the length of the chunk list.
        if self.chunks.last().is_some_and(|last| (last.length as usize) < CHUNK_BYTES_MIN) {
            return Err(DeltaError::Malformed);
        }
        self.bytes += chunk.len() as u64;
        if self.bytes > self.bytes_max {
            return Err(DeltaError::TooLarge(self.bytes_max));
        }
        if self.bytes <= BASE_BYTES_MAX {
            self.chunks.push(Chunk { fingerprint, offset, length: chunk.len() as u32 });
        }
        Ok(self.output.write_all(chunk)?)
    }

    fn finish(self) -> io::Result<Applied> {
        let is_base = self.bytes <= BASE_BYTES_MAX;
        if is_base {
            write_list(&self.chunks, self.output)?;
        }
        self.output.flush()?;
        Ok(Applied { bytes: self.bytes, is_base })
    }
}
