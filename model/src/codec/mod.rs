//! The codec for stored values and messages: bincode 2, plus tagged sections for fields that were
//! added later.
//!
//! Bytes are `11 | value`, or `12 | sections | value` if an added field differs from its default.
//! The positions in a value never change: an enum gains variants at its end, and a struct gains
//! fields as [`Added`] or [`Setting`]. See docs/explanations/formats.md.

mod added;
mod bytes;
pub mod indexed_map;
pub(crate) mod opaque;
pub(crate) mod ord_map;
pub mod plain;
#[cfg(test)]
mod tests;

pub use added::{Added, Field, Setting, with_all_fields};
pub use bytes::{CodecError, VALUE_BYTES_MAX};

use added::{Pass, Section};
use bincode::error::DecodeError;
use serde::{Serialize, de::DeserializeOwned};

/// First byte of a value without sections.
pub const FORMAT_PLAIN: u8 = 11;
const FORMAT_SECTIONS: u8 = 12;

/// Maximum number of different added fields that are set in one value.
const SECTIONS_MAX: u32 = 1_024;

/// Encodes `value` with all of its fields.
///
/// # Errors
/// [`CodecError::Encode`] when serde refuses the value or it passes [`VALUE_BYTES_MAX`].
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_at(u32::MAX, value)
}

/// Encodes `value` without the fields above feature level `level`.
///
/// # Errors
/// As [`encode`], and [`CodecError::NeedsLevel`] if a [`Setting`] would be lost.
pub fn encode_at<T: Serialize + ?Sized>(level: u32, value: &T) -> Result<Vec<u8>, CodecError> {
    // Most encoded values fit in this capacity, so the buffer is seldom reallocated.
    let mut bytes = Vec::with_capacity(512);
    append_at(level, value, &mut bytes)?;
    Ok(bytes)
}

/// Like [`encode`], appending to `out`.
///
/// # Errors
/// As [`encode`]; `out` may then hold part of the value.
pub fn append<T: Serialize + ?Sized>(value: &T, out: &mut Vec<u8>) -> Result<(), CodecError> {
    append_at(u32::MAX, value, out)
}

fn append_at<T: Serialize + ?Sized>(
    level: u32,
    value: &T,
    out: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let start = out.len();
    out.push(FORMAT_PLAIN);
    let interrupted = Pass::begin(Vec::new(), level);
    let written = bytes::write(value, out);
    written.and(insert_sections(Pass::end(interrupted), start, out))
}

fn insert_sections(pass: Pass, start: usize, out: &mut Vec<u8>) -> Result<(), CodecError> {
    if let Some(level) = pass.level_needed {
        return Err(CodecError::NeedsLevel { level });
    }
    let sections = pass.into_filled();
    if !sections.is_empty() {
        let mut head = vec![FORMAT_SECTIONS];
        bytes::write(&sections, &mut head)?;
        out.splice(start..=start, head);
    }
    Ok(())
}

/// Decodes one value that fills `bytes` exactly. Missing added fields get their defaults, and
/// unknown ones are ignored.
///
/// # Errors
/// Any [`CodecError`] except `Encode`. Malicious input never causes a panic, but it can decode to a
/// value many times its size: see [`decode_within`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (sections, body) = split_sections(bytes)?;
    let interrupted = Pass::begin(sections, u32::MAX);
    let read = bytes::read(body);
    let pass = Pass::end(interrupted);
    let (value, rest) = read?;
    check_complete(&pass, rest)?;
    Ok(value)
}

/// As [`decode`], for a sender that is not trusted. Also returns an estimate of the value's memory,
/// in bytes.
///
/// # Errors
/// As [`decode`], and [`CodecError::Decode`] as soon as the estimate exceeds `space`.
pub fn decode_within<T: DeserializeOwned>(
    space: usize,
    bytes: &[u8],
) -> Result<(T, usize), CodecError> {
    let (value, taken) = bytes::within(space, || decode(bytes));
    Ok((value?, taken))
}

fn split_sections(bytes: &[u8]) -> Result<(Vec<Section>, &[u8]), CodecError> {
    match bytes {
        [] => Err(CodecError::Empty),
        [FORMAT_PLAIN, body @ ..] => Ok((Vec::new(), body)),
        [FORMAT_SECTIONS, rest @ ..] => match bytes::read::<u32>(rest)? {
            (..=SECTIONS_MAX, _) => bytes::read(rest),
            _ => Err(CodecError::Decode(DecodeError::LimitExceeded)),
        },
        &[found @ 1..FORMAT_PLAIN, ..] => Err(CodecError::Obsolete { found }),
        &[found, ..] => Err(CodecError::UnknownVersion { found }),
    }
}

fn check_complete(pass: &Pass, rest: &[u8]) -> Result<(), CodecError> {
    match (pass.unread_setting(), rest.len() + pass.bytes_left()) {
        (Some(level), _) => Err(CodecError::NeedsLevel { level }),
        (None, 0) => Ok(()),
        (None, count) => Err(CodecError::TrailingBytes { count }),
    }
}
