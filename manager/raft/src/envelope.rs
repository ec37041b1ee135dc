//! Encrypts a whole blob with an operator's key. Used for a locked manager's keys and for backups.
//!
//! ```text
//! magic 8 | format 1 | salt 32 | key id 16 | sealed bytes
//! ```

use super::crypt::{KEY_ID_BYTES, KeyError, RaftKey, SALT_BYTES, random};
use shoal_model::cluster::UnlockKey;

const FORMAT: u8 = 1;
const PURPOSE: &[u8] = b"shoal envelope";

/// A type of encrypted file, identified by its magic bytes.
#[derive(Debug, Clone, Copy)]
pub struct Envelope(pub &'static [u8; 8]);

/// Why an envelope can't be decrypted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    #[error("it is a different type of file, or was written by a newer version")]
    Format,
    #[error("invalid key provided")]
    WrongKey,
    #[error("it is damaged or incomplete")]
    Damaged,
}

impl Envelope {
    /// Encrypts and authenticates `plain`.
    ///
    /// # Errors
    /// [`KeyError::Random`].
    pub fn seal(self, key: &UnlockKey, plain: &[u8]) -> Result<Vec<u8>, KeyError> {
        let key = RaftKey::from_bytes(key.0);
        let salt = random::<SALT_BYTES>().map_err(|_| KeyError::Random)?;
        let mut bytes = [&self.0[..], &[FORMAT], &salt, &key.id(), plain].concat();
        let start = bytes.len() - plain.len();
        key.file_key(&salt, PURPOSE).seal(0, self.0, &mut bytes, start);
        Ok(bytes)
    }

    /// Decrypts `bytes` and returns the plaintext.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(self, key: &UnlockKey, bytes: &[u8]) -> Result<Vec<u8>, OpenError> {
        let key = RaftKey::from_bytes(key.0);
        let Some([FORMAT, rest @ ..]) = bytes.strip_prefix(self.0) else {
            return Err(OpenError::Format);
        };
        let (salt, rest) = rest.split_first_chunk::<SALT_BYTES>().ok_or(OpenError::Damaged)?;
        let (id, sealed) = rest.split_first_chunk::<KEY_ID_BYTES>().ok_or(OpenError::Damaged)?;
        let mut sealed = sealed.to_vec();
        match key.file_key(salt, PURPOSE).open(0, self.0, &mut sealed) {
            Some(plain) => Ok(plain.to_vec()),
            None if *id != key.id() => Err(OpenError::WrongKey),
            None => Err(OpenError::Damaged),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::cluster::Redacted;

    #[test]
    fn only_the_whole_envelope_opens_and_only_with_its_key() {
        let kind = Envelope(b"SHOALTST");
        let key = Redacted([1; 32]);
        let sealed = kind.seal(&key, b"plain").unwrap();
        assert_eq!(kind.open(&key, &sealed).unwrap(), b"plain");
        assert_eq!(kind.open(&Redacted([2; 32]), &sealed), Err(OpenError::WrongKey));
        assert_eq!(Envelope(b"SHOALOTH").open(&key, &sealed), Err(OpenError::Format));
        for length in 0..sealed.len() {
            assert!(kind.open(&key, &sealed[..length]).is_err());
        }
    }
}
