//! A tree as a sequence of steps, depth first and sorted by name.

use super::attributes::Attributes;
use serde::{Deserialize, Serialize};

/// File content is split into chunks at holes and at multiples of this size. A chunk is sent whole
/// or not at all.
pub(super) const PIECE_BYTES_MAX: usize = 32 << 10;

/// The root is open at the start, and its `Leave` is the last step. A name that no step mentions is
/// removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Enter(Vec<u8>),
    Leave(Attributes),
    /// The file is unchanged since the previous pass.
    Keep(Vec<u8>),
    /// Another hard link to the file at the path `first`.
    Link {
        name: Vec<u8>,
        first: Vec<u8>,
    },
    /// Anything but a regular file or a directory. Only a symbolic link has a `target`.
    Special {
        name: Vec<u8>,
        device: u64,
        target: Vec<u8>,
        attributes: Attributes,
    },
    /// Starts a regular file. Unless it `is_new`, the destination's file is changed in place.
    Open {
        name: Vec<u8>,
        is_new: bool,
    },
    /// A chunk of the open file. Chunks arrive in ascending order, and any gap between them is a
    /// hole. If `is_sent` is set, the chunk's bytes follow.
    Piece {
        offset: u64,
        length: u32,
        digest: Digest,
        is_sent: bool,
    },
    Close {
        size: u64,
        attributes: Attributes,
    },
}

/// A 128-bit hash of a chunk's offset and content, computed by a [`HashFunction`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Digest(u64, u64);

/// How the two sides of a pass compute digests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HashFunction {
    /// Used only with a peer that does not support BLAKE3. SHA-256 is many times slower on a CPU
    /// without instructions for it, and the tasks wait while the last pass computes hashes.
    Sha256,
    Blake3,
}

impl HashFunction {
    /// The digest of the piece `data`, which starts at `offset` in its file.
    pub(super) fn digest(self, offset: u64, data: &[u8]) -> Digest {
        let offset = offset.to_le_bytes();
        match self {
            Self::Sha256 => {
                let mut hasher = ring::digest::Context::new(&ring::digest::SHA256);
                hasher.update(data);
                hasher.update(&offset);
                Digest::first_half(hasher.finish().as_ref())
            }
            Self::Blake3 => {
                let hash = blake3::Hasher::new().update(data).update(&offset).finalize();
                Digest::first_half(hash.as_bytes())
            }
        }
    }
}

impl Digest {
    fn first_half(hash: &[u8]) -> Self {
        let (words, _) = hash.as_chunks();
        Self(u64::from_le_bytes(words[0]), u64::from_le_bytes(words[1]))
    }
}
