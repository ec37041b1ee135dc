//! Bincode without a version byte, for protocols that have their own version. These bytes never
//! change.

use super::bytes::{CodecError, read, write};
use serde::{Serialize, de::DeserializeOwned};

/// Appends `value` to `bytes`.
///
/// # Errors
/// When serde refuses the value; `bytes` may then hold part of it.
pub fn encode_into<T: Serialize + ?Sized>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    write(value, bytes)
}

/// Decodes one value that fills `bytes` exactly.
///
/// # Errors
/// When the bytes are not such a value.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    match decode_prefix(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(CodecError::TrailingBytes { count: rest.len() }),
    }
}

/// Decodes the first value, and returns the bytes after it too.
///
/// # Errors
/// When the bytes do not start with such a value.
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), CodecError> {
    read(bytes)
}
