//! The node's key and Raft's key on disk: each in its own file, or both sealed in
//! `certs/keys.sealed`.
//!
//! The presence of `node.key` determines the state: while it exists, both keys are stored
//! unencrypted. It is removed only after the sealed file is durable, and is written back only after
//! `raft.key` has been. A crash at any point therefore leaves one complete copy of the keys.

use parking_lot::{Mutex, MutexGuard};
use shoal_atomic_file::{Durability, state};
use shoal_model::cluster::UnlockKey;
use shoal_raft::{Disk, Envelope, KeyError, OpenError, RaftKey};
use shoal_transport::NodeKey;
use shoal_transport::files::{FilesError, IdentityFiles};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// The format of the sealed file. Its payload is the 32 bytes of Raft's key, followed by the node's
/// key.
const SEALED: Envelope = Envelope(b"SHOALKEY");

#[derive(Debug, thiserror::Error)]
pub(super) enum SealError {
    #[error("failed to {verb} `{path}`")]
    Io {
        verb: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error("swarm could not be unlocked")]
    Open(#[from] OpenError),
    #[error(transparent)]
    Raft(#[from] KeyError),
    #[error(transparent)]
    Node(#[from] FilesError),
}

pub(super) struct Keys {
    identity: IdentityFiles,
    directory: PathBuf,
    raft_disk: Arc<dyn Disk>,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    /// The in-memory copy of Raft's key, kept while its file may be missing.
    raft: Option<RaftKey>,
    /// The protection that the last completed change applied. It is `None` at startup and after a
    /// failure, when leftover files may exist.
    settled: Option<Protection>,
}

#[derive(PartialEq)]
struct Protection(Option<UnlockKey>);

impl Keys {
    pub(super) fn new(
        identity: IdentityFiles,
        directory: PathBuf,
        raft_disk: Arc<dyn Disk>,
    ) -> Self {
        Self { identity, directory, raft_disk, held: Mutex::default() }
    }

    pub(super) fn is_locked(&self) -> bool {
        self.sealed_path().exists() && self.identity.lacks_key()
    }

    /// Whether the files are known to be sealed with `key`, or in the clear for `None`.
    pub(super) fn are_sealed_with(&self, key: Option<&UnlockKey>) -> bool {
        let mut held = self.held();
        if held.settled.is_none() && !self.sealed_path().exists() {
            held.settled = Some(Protection(None));
        }
        held.settled.as_ref().is_some_and(|settled| settled.0.as_ref() == key)
    }

    /// The key that the files are known to be sealed with.
    pub(super) fn unlock_key(&self) -> Option<UnlockKey> {
        self.held().settled.as_ref()?.0.clone()
    }

    /// Returns the key of this node's existing Raft log.
    pub(super) fn raft(&self) -> Result<RaftKey, KeyError> {
        self.raft_of(&self.held())
    }

    /// Returns the key for a new Raft log. A key is generated if none exists, or if its file is
    /// damaged.
    pub(super) fn raft_for_new_log(&self) -> Result<RaftKey, KeyError> {
        let load = || RaftKey::load_or_create(&*self.raft_disk, &self.raft_path());
        self.held().raft.clone().map_or_else(load, Ok)
    }

    /// Reads the sealed keys into memory.
    pub(super) fn unlock(&self, key: &UnlockKey) -> Result<(), SealError> {
        let path = self.sealed_path();
        let plain = state::parse(&path, |sealed| SEALED.open(key, sealed))
            .map_err(failed("read", &path))??;
        let (raft, node) = plain.split_first_chunk().ok_or(OpenError::Damaged)?;
        let node = NodeKey::from_pkcs8_der(node).map_err(|_| OpenError::Damaged)?;
        let mut held = self.held();
        self.hold(&mut held, RaftKey::from_bytes(*raft), node)?;
        held.settled = Some(Protection(Some(key.clone())));
        Ok(())
    }

    /// Seals the keys with `key`, or writes them in the clear for `None`.
    pub(super) fn seal_with(&self, key: Option<&UnlockKey>) -> Result<(), SealError> {
        if self.are_sealed_with(key) {
            return Ok(());
        }
        let mut held = self.held();
        let path = self.sealed_path();
        held.settled = None;
        if let Some(key) = key {
            let raft = self.raft_of(&held)?;
            let node = self.identity.load_or_make_key()?;
            let sealed = SEALED.seal(key, &[raft.as_bytes(), node.pkcs8_der()].concat())?;
            state::write(&path, &sealed, 0o600, Durability::Synced)
                .map_err(failed("write", &path))?;
            self.hold(&mut held, raft, node)?;
        } else {
            if let Some(raft) = &held.raft {
                raft.save(&*self.raft_disk, &self.raft_path())?;
            }
            self.identity.release_key()?;
            held.raft = None;
            self.remove_sealed()?;
        }
        held.settled = Some(Protection(key.cloned()));
        tracing::info!(sealed = key.is_some(), "the encryption of this node's keys has changed");
        Ok(())
    }

    /// Writes only the node's key unencrypted. Raft's key is discarded, because it could be used to
    /// decrypt deleted disk blocks and older copies of the log.
    pub(super) fn unseal_without_raft(&self) -> Result<(), SealError> {
        self.held().raft = None;
        self.seal_with(None)
    }

    /// Deletes the sealed keys of a node that has left.
    pub(super) fn forget(&self) -> Result<(), SealError> {
        *self.held() = Held::default();
        self.remove_sealed()
    }

    /// Moves both keys from their own files to memory.
    fn hold(&self, held: &mut Held, raft: RaftKey, node: NodeKey) -> Result<(), SealError> {
        held.raft = Some(raft);
        self.identity.hold_key(node)?;
        let disk = &self.raft_disk;
        let path = self.raft_path();
        // The directory is synced here. Otherwise a power cut could undo the removal of `node.key`
        // but not of `raft.key`, and the log would appear to have no key.
        disk.sync_dir(&self.directory).map_err(failed("sync", &self.directory))?;
        match disk.remove(&path).and_then(|()| disk.sync_dir(&self.directory)) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => Err(failed("remove", &path)(err)),
            _ => Ok(()),
        }
    }

    fn remove_sealed(&self) -> Result<(), SealError> {
        let path = self.sealed_path();
        match fs::remove_file(&path) {
            Err(err) if err.kind() != io::ErrorKind::NotFound => Err(failed("remove", &path)(err)),
            _ => Ok(()),
        }
    }

    fn raft_of(&self, held: &Held) -> Result<RaftKey, KeyError> {
        let load = || RaftKey::load(&*self.raft_disk, &self.raft_path());
        held.raft.clone().map_or_else(load, Ok)
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }

    fn sealed_path(&self) -> PathBuf {
        self.directory.join("keys.sealed")
    }

    fn raft_path(&self) -> PathBuf {
        self.directory.join("raft.key")
    }
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SealError {
    move |err| SealError::Io { verb, path: path.to_owned(), err }
}
