//! Encryption of everything that Raft stores: AES-256-GCM, one derived key per file, a counter as
//! nonce.
//!
//! The master key is stored next to the node key. Each file's key is derived with HKDF-SHA-256 from
//! the master key and a random salt in the file's header. A nonce therefore can't repeat under one
//! key, provided that a file is only appended to, and only by the process that created it. The log
//! and the snapshots are both written that way.

use super::disk::Disk;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf;
use ring::rand::{SecureRandom as _, SystemRandom};
use shoal_model::cluster::Redacted;
use std::io;
use std::path::{Path, PathBuf};

/// Bytes of the master key.
const KEY_BYTES: usize = 32;
/// Bytes of a file's salt.
pub(crate) const SALT_BYTES: usize = 32;
/// Bytes of the fingerprint that distinguishes a wrong key from damage.
pub(crate) const KEY_ID_BYTES: usize = 16;
/// Bytes that sealing adds.
pub(crate) const TAG_BYTES: usize = 16;
/// First byte of the key file: its format.
const KEY_FORMAT: u8 = 1;
/// Second byte of the key file: the key itself follows. Other numbers are for keys that are wrapped
/// by another one.
const KEY_PLAIN: u8 = 0;
/// Size of the key file. The file has no checksum, so any future format must be longer, or it would
/// be mistaken for a corrupt file.
const KEY_FILE_BYTES: usize = 2 + KEY_BYTES;

/// Why a key could not be loaded or created.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// The file can't be read or written.
    #[error("failed to {verb} the Raft key `{path}`")]
    Io {
        /// `read` or `write`.
        verb: &'static str,
        /// The key file.
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The file is not a key file of a format that this binary reads.
    #[error("`{path}` is not a Raft key that this binary can read: {reason}")]
    Format {
        /// The key file.
        path: PathBuf,
        reason: String,
    },
    /// The file is corrupt, so the key is lost.
    #[error("the Raft key `{path}` is damaged: {reason}")]
    Damaged { path: PathBuf, reason: String },
    /// There is no key file.
    #[error("the Raft key `{path}` is missing")]
    Missing { path: PathBuf },
    /// The random source failed.
    #[error("the system's random source failed")]
    Random,
}

impl KeyError {
    /// Whether the key is lost, as opposed to temporarily unreadable or in a format that this
    /// binary doesn't support.
    pub const fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged { .. } | Self::Missing { .. })
    }
}

/// The master key of this node's Raft files.
#[derive(Debug, Clone)]
pub struct RaftKey(Redacted<[u8; KEY_BYTES]>);

impl RaftKey {
    /// Creates a key from the given bytes. The simulation derives them from its seed.
    pub const fn from_bytes(bytes: [u8; KEY_BYTES]) -> Self {
        Self(Redacted(bytes))
    }

    /// Reads the key file.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn load(disk: &dyn Disk, path: &Path) -> Result<Self, KeyError> {
        match disk.read_small(path) {
            Ok(bytes) => Self::parse(path, &bytes),
            Err(err) if err.kind() == io::ErrorKind::NotFound => {
                Err(KeyError::Missing { path: path.to_owned() })
            }
            Err(err) => Err(KeyError::Io { verb: "read", path: path.to_owned(), err }),
        }
    }

    /// Reads the key file, or makes a new one, mode 0600, if it is missing or damaged. This is for
    /// a node that has no log.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn load_or_create(disk: &dyn Disk, path: &Path) -> Result<Self, KeyError> {
        match Self::load(disk, path) {
            Err(err) if err.is_damage() => Self::create(disk, path),
            loaded => loaded,
        }
    }

    fn parse(path: &Path, bytes: &[u8]) -> Result<Self, KeyError> {
        let newer = |reason: String| KeyError::Format { path: path.to_owned(), reason };
        let damaged = |reason: String| KeyError::Damaged { path: path.to_owned(), reason };
        let is_longer = bytes.len() > KEY_FILE_BYTES;
        match bytes {
            [KEY_FORMAT, KEY_PLAIN, key @ ..] => key
                .try_into()
                .map(|key| Self(Redacted(key)))
                .map_err(|_| damaged(format!("{} bytes instead of {KEY_BYTES}", key.len()))),
            [KEY_FORMAT, kind, ..] if is_longer => {
                Err(newer(format!("unknown protection type {kind}")))
            }
            [format, ..] if is_longer => Err(newer(format!("unknown format {format}"))),
            _ => Err(damaged("it has no header".to_owned())),
        }
    }

    fn create(disk: &dyn Disk, path: &Path) -> Result<Self, KeyError> {
        let key = Self::from_bytes(random().map_err(|_| KeyError::Random)?);
        key.save(disk, path)?;
        Ok(key)
    }

    /// Writes the key file, mode 0600.
    ///
    /// # Errors
    /// [`KeyError::Io`].
    pub fn save(&self, disk: &dyn Disk, path: &Path) -> Result<(), KeyError> {
        let fail = |err| KeyError::Io { verb: "write", path: path.to_owned(), err };
        disk.write_small(path, &[&[KEY_FORMAT, KEY_PLAIN], &self.as_bytes()[..]].concat())
            .map_err(fail)
    }

    /// The secret bytes of the key.
    pub const fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0.0
    }

    /// Returns a fingerprint of the key, which is safe to store unencrypted.
    pub(crate) fn id(&self) -> [u8; KEY_ID_BYTES] {
        self.derive(b"", b"shoal raft key id")
    }

    /// The key of one file.
    pub(crate) fn file_key(&self, salt: &[u8; SALT_BYTES], purpose: &'static [u8]) -> FileKey {
        let bytes: [u8; KEY_BYTES] = self.derive(salt, purpose);
        #[expect(clippy::expect_used, reason = "the length is right by type")]
        let key = UnboundKey::new(&AES_256_GCM, &bytes).expect("AES-256 takes keys of 32 bytes");
        FileKey(LessSafeKey::new(key))
    }

    fn derive<const N: usize>(&self, salt: &[u8], purpose: &'static [u8]) -> [u8; N] {
        struct Length(usize);
        impl hkdf::KeyType for Length {
            fn len(&self) -> usize {
                self.0
            }
        }
        let mut out = [0; N];
        let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(&self.0.0);
        let filled = secret.expand(&[purpose], Length(N)).and_then(|okm| okm.fill(&mut out));
        #[expect(
            clippy::expect_used,
            reason = "HKDF-SHA-256 gives up to 8160 bytes, and N is at most 32"
        )]
        filled.expect("HKDF gives 32 bytes");
        out
    }
}

/// Encrypts and decrypts the parts of one file, which are numbered from zero.
pub(crate) struct FileKey(LessSafeKey);

impl FileKey {
    /// Encrypts `buffer[start..]` in place and appends the authentication tag.
    pub(crate) fn seal(&self, number: u64, aad: &[u8], buffer: &mut Vec<u8>, start: usize) {
        let sealed =
            self.0.seal_in_place_separate_tag(nonce(number), Aad::from(aad), &mut buffer[start..]);
        #[expect(
            clippy::expect_used,
            reason = "AES-GCM seals up to 64 GiB, and callers bound a part to megabytes"
        )]
        let tag = sealed.expect("a part of a few megabytes can be sealed");
        buffer.extend_from_slice(tag.as_ref());
    }

    /// Decrypts one part. Returns `None` if it fails authentication.
    pub(crate) fn open<'b>(
        &self,
        number: u64,
        aad: &[u8],
        sealed: &'b mut [u8],
    ) -> Option<&'b [u8]> {
        self.0.open_in_place(nonce(number), Aad::from(aad), sealed).ok().map(|plain| &*plain)
    }
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// Returns fresh random bytes for a salt. They never influence behaviour, so the simulation can use
/// them and remain deterministic.
pub(crate) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| io::Error::other("the system's random source failed"))?;
    Ok(bytes)
}

/// CRC-32C (Castagnoli), for the few bytes that must be found before anything can be decrypted.
pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    const TABLE: [u32; 256] = {
        let mut table = [0u32; 256];
        let mut index = 0;
        while index < 256 {
            let mut value = index as u32;
            let mut bit = 0;
            while bit < 8 {
                value = if value & 1 == 1 { (value >> 1) ^ 0x82f6_3b78 } else { value >> 1 };
                bit += 1;
            }
            table[index] = value;
            index += 1;
        }
        table
    };
    !bytes.iter().fold(!0u32, |crc, &byte| (crc >> 8) ^ TABLE[usize::from((crc as u8) ^ byte)])
}

/// Appends a checksum to the content of a small file that is not encrypted.
pub fn with_crc(mut content: Vec<u8>) -> Vec<u8> {
    content.extend(crc32c(&content).to_le_bytes());
    content
}

/// The content that [`with_crc`] was given; `None` if the checksum does not match.
pub fn without_crc(bytes: &[u8]) -> Option<&[u8]> {
    let (content, crc) = bytes.split_last_chunk()?;
    (crc32c(content) == u32::from_le_bytes(*crc)).then_some(content)
}

/// Whether a file header, which ends in its checksum, belongs to a newer format. `known` are the
/// bytes after the magic number that identify the current format. If the checksum matches once
/// `known` is substituted, those bytes were corrupted on disk and the format is not newer.
pub(crate) fn is_newer_head(head: &[u8], known: [u8; 2]) -> bool {
    head[8..10] != known && without_crc(&[&head[..8], &known, &head[10..]].concat()).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    #[test]
    fn crc_is_castagnoli() {
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
    }

    #[test]
    fn key_file_is_private_and_read_back() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("raft.key");
        let made = RaftKey::load_or_create(&RealDisk, &path).unwrap();
        let read = RaftKey::load_or_create(&RealDisk, &path).unwrap();
        assert_eq!(made.id(), read.id());
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn unknown_protection_is_named() {
        let error = RaftKey::parse(Path::new("k"), &[[1, 9]; 30].concat()).unwrap_err();
        assert!(!error.is_damage());
        assert_eq!(
            error.to_string(),
            "`k` is not a Raft key that this binary can read: unknown protection type 9"
        );
    }

    #[test]
    fn a_key_file_that_is_cut_or_has_a_flipped_header_is_damaged() {
        let file = [&[KEY_FORMAT, KEY_PLAIN][..], &[7; KEY_BYTES]].concat();
        let is_damaged =
            |bytes: &[u8]| RaftKey::parse(Path::new("k"), bytes).unwrap_err().is_damage();
        assert!((0..file.len()).all(|length| is_damaged(&file[..length])));
        for bit in 0..16 {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(is_damaged(&flipped), "{bit}");
        }
    }

    #[test]
    fn sealed_parts_open_only_in_their_place() {
        let key = RaftKey::from_bytes([7; 32]).file_key(&[1; SALT_BYTES], b"test");
        let mut buffer = b"plain".to_vec();
        key.seal(3, b"head", &mut buffer, 0);
        assert_eq!(key.open(3, b"head", &mut buffer.clone()), Some(&b"plain"[..]));
        assert_eq!(key.open(4, b"head", &mut buffer.clone()), None);
        assert_eq!(key.open(3, b"tail", &mut buffer.clone()), None);
    }
}
