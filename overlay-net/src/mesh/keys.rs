//! The node's private WireGuard keys. They are generated on the node, stored in one file, and never
//! disclosed.

use boringtun::x25519::{PublicKey, StaticSecret};
use rand::TryRng;
use rand::rngs::SysRng;
use serde::{Deserialize, Serialize};
use shoal_atomic_file::{Durability, state};
use shoal_model::cluster::Redacted;
use shoal_model::codec::{self, CodecError};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Name of the file.
const FILE: &str = "wireguard.key";

/// An error from generating, reading or storing the keys.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("failed to {action} `{}`", path.display())]
    File {
        /// The operation that failed: `read`, `write` or `remove`.
        action: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("`{}` is damaged or was written by a newer version", path.display())]
    Content {
        path: PathBuf,
        #[source]
        err: CodecError,
    },
    /// The random number generator failed.
    #[error("the system's random source failed")]
    Random,
}

/// The versioned content of the key file. New format versions are appended as variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum KeyFile {
    V1(KeyRecord),
}

/// The node's private keys, and the UDP port at which its peers last reached it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyRecord {
    pub(super) current: Redacted<[u8; 32]>,
    /// The key that will be used after a rotation.
    pub(super) next: Option<Redacted<[u8; 32]>>,
    /// The UDP port that was used last, or 0 if there was none yet.
    pub(super) port: u16,
}

/// Deletes the keys from `dir`, the mesh's key directory. A machine that joins again is a new node,
/// and gets new keys.
///
/// # Errors
/// When the file can't be removed.
pub fn forget_keys(dir: &Path) -> Result<(), KeyError> {
    let path = dir.join(FILE);
    match fs::remove_file(&path) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => {
            let action = "remove";
            Err(KeyError::File { action, path, err })
        }
        _ => Ok(()),
    }
}

/// The UDP port that the mesh used last, if its key file in `dir` records it.
pub fn last_port(dir: &Path) -> Option<u16> {
    let KeyFile::V1(record) = codec::decode(&state::read(&dir.join(FILE)).ok()?).ok()?;
    (record.port != 0).then_some(record.port)
}

/// The key file and its content.
#[derive(Debug, Clone)]
pub(super) struct Keys {
    path: PathBuf,
    record: KeyRecord,
}

impl Keys {
    /// Reads the key file. If it is missing or does not match its checksum, a new key is generated,
    /// which the peers then learn.
    pub(super) fn load(dir: &Path) -> Result<Self, KeyError> {
        let path = dir.join(FILE);
        match state::parse(&path, codec::decode::<KeyFile>) {
            Ok(Ok(KeyFile::V1(record))) => Ok(Self { path, record }),
            Ok(Err(err)) => Err(KeyError::Content { path, err }),
            Err(err) if err.kind() == io::ErrorKind::NotFound || state::is_damage(&err) => {
                let record = KeyRecord { current: generate()?, next: None, port: 0 };
                let keys = Self { path, record };
                keys.save(&keys.record)?;
                Ok(keys)
            }
            Err(err) => Err(KeyError::File { action: "read", path, err }),
        }
    }

    pub(super) fn record(&self) -> &KeyRecord {
        &self.record
    }

    pub(super) fn public_key(&self) -> [u8; 32] {
        public_of(&self.record.current)
    }

    pub(super) fn next_public_key(&self) -> Option<[u8; 32]> {
        self.record.next.as_ref().map(public_of)
    }

    /// Saves the UDP port in the key file.
    pub(super) fn set_port(&mut self, port: u16) -> Result<(), KeyError> {
        if self.record.port == port {
            return Ok(());
        }
        let record = KeyRecord { port, ..self.record.clone() };
        self.replace(record)
    }

    /// Generates the next key, unless it already exists.
    pub(super) fn prepare(&mut self) -> Result<(), KeyError> {
        if self.record.next.is_some() {
            return Ok(());
        }
        let record = KeyRecord { next: Some(generate()?), ..self.record.clone() };
        self.replace(record)
    }

    /// Makes the next key the current key.
    pub(super) fn switch(&mut self) -> Result<(), KeyError> {
        let Some(next) = self.record.next.clone() else {
            return Ok(());
        };
        let record = KeyRecord { current: next, next: None, port: self.record.port };
        self.replace(record)
    }

    fn replace(&mut self, record: KeyRecord) -> Result<(), KeyError> {
        self.save(&record)?;
        self.record = record;
        Ok(())
    }

    /// Writes the record atomically.
    fn save(&self, record: &KeyRecord) -> Result<(), KeyError> {
        let failed = |err| KeyError::File { action: "write", path: self.path.clone(), err };
        let bytes = codec::encode(&KeyFile::V1(record.clone()))
            .map_err(|err| KeyError::Content { path: self.path.clone(), err })?;
        let write = || {
            if let Some(dir) = self.path.parent() {
                fs::create_dir_all(dir)?;
            }
            state::write(&self.path, &bytes, 0o600, Durability::Synced)
        };
        write().map_err(failed)
    }
}

fn generate() -> Result<Redacted<[u8; 32]>, KeyError> {
    let mut bytes = [0; 32];
    let mut random = SysRng;
    random.try_fill_bytes(&mut bytes).map_err(|_| KeyError::Random)?;
    Ok(Redacted(bytes))
}

fn public_of(private: &Redacted<[u8; 32]>) -> [u8; 32] {
    PublicKey::from(&StaticSecret::from(private.0)).to_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_key_is_made_once_and_read_by_its_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let first = Keys::load(dir.path()).unwrap();
        let again = Keys::load(dir.path()).unwrap();
        assert_eq!(first.record(), again.record());
        let mode = fs::metadata(dir.path().join(FILE)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(!format!("{first:?}").contains(&format!("{:?}", first.record.current.0)));
    }

    #[test]
    fn a_switch_uses_the_key_that_was_announced() {
        let dir = tempfile::tempdir().unwrap();
        let mut keys = Keys::load(dir.path()).unwrap();
        let old = keys.public_key();
        keys.prepare().unwrap();
        let announced = keys.next_public_key().unwrap();
        keys.prepare().unwrap();
        assert_eq!(keys.next_public_key(), Some(announced));
        keys.switch().unwrap();
        let keys = Keys::load(dir.path()).unwrap();
        assert_eq!((keys.public_key(), keys.next_public_key()), (announced, None));
        assert_ne!(old, announced);
    }

    #[test]
    fn a_damaged_file_is_refused_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), [1, 9, 9]).unwrap();
        assert!(matches!(Keys::load(dir.path()), Err(KeyError::Content { .. })));
        assert_eq!(fs::read(dir.path().join(FILE)).unwrap(), [1, 9, 9]);
    }

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check("mesh-keys", &[message::<KeyFile>("KeyFile")]);
    }
}
