//! The delta format: [`MAGIC`], the fingerprint of the base's list of fingerprints, and steps.
//! Numbers are four bytes, little-endian.

/// The bytes that start a delta. The digit at the end is the format's version.
pub(crate) const MAGIC: [u8; 8] = *b"shoal-d1";

/// A step that copies chunks from the base. It is followed by the first chunk's position and the
/// number of chunks.
pub(crate) const COPY: u8 = b'C';
/// A step that brings a new chunk. Its length and its bytes follow.
pub(crate) const LITERAL: u8 = b'L';
/// The last step. Without it, the delta is truncated.
pub(crate) const END: u8 = b'E';

/// The minimum size of a chunk. Only the last chunk of a stream may be shorter.
pub(crate) const CHUNK_BYTES_MIN: usize = 4 << 10;
/// The average size of a chunk. At this size, the fingerprints take about a thousandth of the
/// stream's bytes.
pub(crate) const CHUNK_BYTES_AVERAGE: usize = 16 << 10;
pub(crate) const CHUNK_BYTES_MAX: usize = 64 << 10;

pub(crate) const FINGERPRINT_BYTES: usize = 16;

/// The first half of a SHA-256.
pub(crate) type Fingerprint = [u8; FINGERPRINT_BYTES];

pub(crate) fn fingerprint(bytes: &[u8]) -> Fingerprint {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let mut start = [0; FINGERPRINT_BYTES];
    start.copy_from_slice(&digest.as_ref()[..FINGERPRINT_BYTES]);
    start
}
