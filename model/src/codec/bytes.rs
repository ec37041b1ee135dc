//! Encodes and decodes with bincode, always with the same configuration.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::de::read::{BorrowReader, Reader};
use bincode::de::{BorrowDecode as _, Decoder as _, DecoderImpl};
use bincode::error::DecodeError;
use bincode::serde::BorrowCompat;
use serde::{Serialize, de::DeserializeOwned};
use std::cell::Cell;

/// Maximum bytes that one encoded value may have: 64 MiB. Larger things are streamed in pieces.
pub const VALUE_BYTES_MAX: usize = 64 << 20;

const CONFIG: Configuration<LittleEndian, Varint, Limit<VALUE_BYTES_MAX>> =
    bincode::config::standard().with_limit();

/// Why bytes could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The value can't be encoded, or is larger than [`VALUE_BYTES_MAX`].
    #[error("failed to encode a value")]
    Encode(#[source] bincode::error::EncodeError),
    /// The bytes are not a value of the expected type.
    #[error("failed to decode a value")]
    Decode(#[source] DecodeError),
    /// The input is empty, so even the format byte is missing.
    #[error("the value is empty")]
    Empty,
    /// The format is older than the oldest supported (baseline) format.
    #[error(
        "format version {found} was written by an unreleased version of Shoal, and can't be read \
         by this version"
    )]
    Obsolete { found: u8 },
    /// A newer (or damaged) format.
    #[error("format version {found} is not supported by this binary")]
    UnknownVersion { found: u8 },
    /// The value has a setting that its reader does not support.
    #[error("a setting needs feature level {level}: upgrade every node")]
    NeedsLevel { level: u32 },
    /// Extra bytes follow the value, so the input is part of something else, or is damaged.
    #[error("{count} trailing bytes after the value")]
    TrailingBytes { count: usize },
}

pub(super) fn write<T: Serialize + ?Sized>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    bincode::serde::encode_into_std_write(value, bytes, CONFIG)
        .map(drop)
        .map_err(CodecError::Encode)
}

/// Decodes the value at the start of `bytes`, and returns it with the remaining bytes.
pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), CodecError> {
    let mut decoder = DecoderImpl::new(Metered(bytes), CONFIG, ());
    let BorrowCompat(value) =
        BorrowCompat::borrow_decode(&mut decoder).map_err(CodecError::Decode)?;
    Ok((value, decoder.reader().0))
}

thread_local! {
    /// The remaining memory budget for decoded values, in bytes. The nested calls that read added
    /// fields share this budget.
    static SPACE: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// Runs `reads` with a memory budget of `space` bytes for the decoded values, and also returns the
/// bytes used.
pub(super) fn within<T>(space: usize, reads: impl FnOnce() -> T) -> (T, usize) {
    let outer = SPACE.replace(space);
    let value = reads();
    (value, space - SPACE.replace(outer))
}

/// Estimates the memory of a value while it is read. One byte can stand for an empty string of 24
/// bytes, so the length of the input says little.
struct Metered<'a>(&'a [u8]);

impl Metered<'_> {
    /// The memory charged for each byte of the maximum width of a number or length. The estimate is
    /// generous, because parsed strings and struct padding take more memory than the fields that
    /// are read.
    const NUMBER_WEIGHT: usize = 8;

    fn spend(bytes: usize) -> Result<(), DecodeError> {
        let left = SPACE.get().checked_sub(bytes);
        SPACE.set(left.unwrap_or(0));
        left.map(drop).ok_or(DecodeError::LimitExceeded)
    }
}

impl Reader for Metered<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> Result<(), DecodeError> {
        bytes.copy_from_slice(self.take_bytes(bytes.len())?);
        Ok(())
    }

    /// bincode calls this for each number, with the number's maximum width. If this returns `None`,
    /// bincode calls [`Self::read`].
    fn peek_read(&mut self, width: usize) -> Option<&[u8]> {
        // Single bytes are mostly the elements of a buffer, so they are counted without
        // `NUMBER_WEIGHT`.
        Self::spend(if width == 1 { 1 } else { width * Self::NUMBER_WEIGHT }).ok()?;
        self.0.get(..width)
    }

    fn consume(&mut self, count: usize) {
        self.0 = self.0.get(count..).unwrap_or_default();
    }
}

impl<'a> BorrowReader<'a> for Metered<'a> {
    fn take_bytes(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        let additional = count.saturating_sub(self.0.len());
        let taken = self.0.split_off(..count).ok_or(DecodeError::UnexpectedEnd { additional })?;
        Self::spend(count).map(|()| taken)
    }
}
