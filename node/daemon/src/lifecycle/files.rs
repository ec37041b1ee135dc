//! The files of a cluster membership, and the order in which they are written and removed for crash
//! safety.
//!
//! Writing the record (`node.json`) commits a membership. The certificate is written before the
//! record and the Raft log, and is removed after them. A certificate without a record is therefore
//! a leftover, which the next start discards, unless other files show that the record was lost. A
//! record without a certificate always means that the certificate was lost.

use super::error::LifecycleError;
use super::keys::Keys;
use super::record::{NodeRecord, agent_directory};
use shoal_manager::manager::{RecordError, forget, has_member};
use shoal_raft::{Disk, KeyError, RaftKey};
use shoal_transport::files::IdentityFiles;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct NodeFiles {
    pub(super) identity: IdentityFiles,
    pub(super) keys: Keys,
    root: PathBuf,
    raft_disk: Arc<dyn Disk>,
}

impl NodeFiles {
    pub(super) fn new(root: &Path, raft_disk: Arc<dyn Disk>) -> Self {
        let identity = IdentityFiles::new(root.join("certs"));
        let keys = Keys::new(identity.clone(), root.join("certs"), raft_disk.clone());
        Self { identity, keys, root: root.to_owned(), raft_disk }
    }

    pub(super) fn raft_directory(&self) -> PathBuf {
        self.root.join("raft")
    }

    pub(super) fn agent_directory(&self) -> PathBuf {
        agent_directory(&self.root)
    }

    /// Returns the WireGuard port that the node last used.
    pub(super) fn last_mesh_port(&self) -> Option<u16> {
        shoal_overlay_net::mesh::last_port(&self.root.join("certs"))
    }

    /// Returns whether a membership was committed, regardless of the state of its other files.
    pub(super) fn has_record(&self) -> bool {
        matches!(NodeRecord::load(&self.root), Ok(Some(_)))
    }

    /// Returns whether a node that is in no cluster still has the record or the task assignments of
    /// a former membership.
    pub(super) fn has_leftovers(&self) -> bool {
        !matches!(NodeRecord::load(&self.root), Ok(None)) || self.agent_directory().exists()
    }

    /// Returns the Raft key for starting the manager. If a log exists, a missing key is an error,
    /// and no new key is generated.
    pub(super) fn raft_key(&self) -> Result<RaftKey, KeyError> {
        if has_member(&*self.raft_disk, &self.raft_directory()) {
            self.keys.raft()
        } else {
            self.keys.raft_for_new_log()
        }
    }

    /// Deletes the node's Raft membership and its Raft log. No manager may be running.
    pub(super) fn forget_raft(&self) -> Result<(), RecordError> {
        forget(&*self.raft_disk, &self.raft_directory())
    }

    /// Cleans up after a failed `init` or `join`. An attempt that stored no certificate has written
    /// only the key.
    pub(super) fn undo(&self) -> Result<(), LifecycleError> {
        if matches!(self.identity.load(), Ok(None)) { Ok(()) } else { self.discard() }
    }

    /// Deletes the membership. The key stays, because a cluster may already know the node by it.
    pub(super) fn discard(&self) -> Result<(), LifecycleError> {
        self.remove_membership()?;
        self.identity.release_key()?;
        Ok(self.keys.forget()?)
    }

    /// Deletes the membership and the keys, so that the machine gets a new node identity when it
    /// joins again.
    pub(super) fn wipe(&self) -> Result<(), LifecycleError> {
        self.remove_membership()?;
        self.identity.remove()?;
        self.keys.forget()?;
        Ok(shoal_overlay_net::mesh::forget_keys(&self.root.join("certs"))?)
    }

    fn remove_membership(&self) -> Result<(), LifecycleError> {
        NodeRecord::remove(&self.root)?;
        self.forget_raft()?;
        Ok(self.identity.remove_certificate()?)
    }
}
