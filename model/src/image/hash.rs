//! Computing digests.
//!
//! Hashing must be fast, because whole images are hashed. On a CPU without SHA-256 instructions,
//! ring's assembly is much faster than the portable code of the `sha2` crate.

use crate::image::digest::{Algorithm, Digest};
use ring::digest::{Context, SHA256, SHA512};
use std::fmt;

/// Hashes `bytes` in one step.
pub fn sha256(bytes: impl AsRef<[u8]>) -> Digest {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    hasher.update(bytes.as_ref());
    hasher.finish()
}

/// A running hash.
#[derive(Clone)]
pub struct Hasher {
    algorithm: Algorithm,
    context: Box<Context>,
}

impl Hasher {
    /// Creates a hasher with no input yet.
    pub fn new(algorithm: Algorithm) -> Self {
        let context = Context::new(match algorithm {
            Algorithm::Sha256 => &SHA256,
            Algorithm::Sha512 => &SHA512,
        });
        Self { algorithm, context: Box::new(context) }
    }

    /// Adds bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
    }

    /// The digest of everything added.
    pub fn finish(self) -> Digest {
        let hash = self.context.finish();
        let byte = |at: usize| hash.as_ref()[at];
        match self.algorithm {
            Algorithm::Sha256 => Digest::from_sha256(std::array::from_fn(byte)),
            Algorithm::Sha512 => Digest::from_sha512(std::array::from_fn(byte)),
        }
    }
}

impl fmt::Debug for Hasher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Hasher").field(&self.algorithm).finish()
    }
}

impl std::io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
