//! Saves what a daemon has learnt about its peers and its lease in the run root, for use after a
//! restart.
//!
//! The kernel and netd keep using this information across a restart, so a daemon that started
//! without it would undo their configuration. The file is only a hint: all of it is rediscovered,
//! and no failure here stops the overlay.

use serde::{Deserialize, Serialize};
use shoal_atomic_file::Durability;
use shoal_model::{ClusterId, NodeId, codec};
use shoal_spawn::blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use tokio::sync::Mutex;

/// Name of the file.
const FILE: &str = "overlay.learnt";

/// A handle to the file in which one node saves this information. Clones share the same file.
#[derive(Debug, Clone)]
pub struct Memory(Arc<Mutex<Kept>>);

#[derive(Debug)]
struct Kept {
    /// The file's path, or `None` once the overlay is removed.
    path: Option<PathBuf>,
    owner: (ClusterId, NodeId),
    learnt: Learnt,
    /// Whether the last write failed, so that the file is out of date.
    behind: bool,
}

/// The versioned content of the file. New format versions are appended as variants.
#[derive(Serialize, Deserialize)]
enum MemoryFile {
    V1 { owner: (ClusterId, NodeId), learnt: Learnt },
}

/// The saved information about the daemon's peers and its lease. The default value is what a node
/// assumes when it has no information.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Learnt {
    pub(crate) lease_lost: bool,
    pub(crate) suspects: BTreeSet<NodeId>,
    /// Path MTUs in bytes that probes have found to be smaller than the mesh's.
    pub(crate) narrow: BTreeMap<NodeId, u32>,
    pub(crate) detours: BTreeMap<NodeId, Detour>,
}

/// The path to a peer that is not reached at its first address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Detour {
    /// The peer's endpoint that the WireGuard device was given, if it is not the first candidate.
    pub(crate) endpoint: Option<SocketAddr>,
    pub(crate) relayed: Option<Relayed>,
}

/// The relay through which a peer is reached, and the device's byte counters at the time of the
/// last direct packet from the peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Relayed {
    pub(crate) relay: NodeId,
    pub(crate) rx_bytes: u64,
    pub(crate) tx_bytes: u64,
}

impl Memory {
    /// Reads the file. A file that is missing, damaged, or written for another cluster or node is
    /// treated as empty.
    pub async fn open(run_root: &Path, cluster_id: ClusterId, node_id: NodeId) -> Self {
        let path = run_root.join(FILE);
        let owner = (cluster_id, node_id);
        let from = path.clone();
        let bytes = blocking(move || fs::read(from)).await.unwrap_or_default();
        let learnt = match codec::decode(&bytes) {
            Ok(MemoryFile::V1 { owner: found, learnt }) if found == owner => learnt,
            _ => Learnt::default(),
        };
        Self(Arc::new(Mutex::new(Kept { path: Some(path), owner, learnt, behind: false })))
    }

    pub(crate) async fn recall(&self) -> Learnt {
        self.0.lock().await.learnt.clone()
    }

    /// Applies `change`, and writes the file if the content has changed or the last write failed.
    pub(crate) async fn keep(&self, change: impl FnOnce(&mut Learnt)) {
        let mut kept = self.0.lock().await;
        let mut learnt = kept.learnt.clone();
        change(&mut learnt);
        let due = kept.behind || learnt != kept.learnt;
        let Some(path) = kept.path.clone().filter(|_| due) else { return };
        kept.learnt = learnt.clone();
        let file = MemoryFile::V1 { owner: kept.owner, learnt };
        let written = blocking(move || {
            let bytes = codec::encode(&file).map_err(io::Error::other)?;
            shoal_atomic_file::replace(&path, &bytes, 0o600, Durability::Volatile)
        });
        let written = written.await;
        if let (Err(err), false) = (&written, kept.behind) {
            tracing::warn!(%err, "failed to write `{FILE}`: a restart may disrupt traffic");
        }
        kept.behind = written.is_err();
    }

    /// Removes the file. Nothing is written afterwards.
    pub(crate) async fn forget(&self) {
        let path = self.0.lock().await.path.take();
        if let Some(run_root) = path.as_deref().and_then(Path::parent) {
            remove(run_root).await;
        }
    }
}

/// Removes the file of a daemon that no longer writes it.
pub(crate) async fn remove(run_root: &Path) {
    let path = run_root.join(FILE);
    if let Err(err) = blocking(move || fs::remove_file(path)).await
        && err.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%err, "failed to remove `{FILE}`");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn open(dir: &Path, cluster: u128, node: u128) -> Memory {
        Memory::open(dir, ClusterId::from_bits(cluster), NodeId::from_bits(node)).await
    }

    #[tokio::test]
    async fn only_a_whole_file_of_the_same_node_and_cluster_counts() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, path) = (dir.path(), dir.path().join(FILE));
        open(dir, 1, 1).await.keep(|learnt| learnt.lease_lost = true).await;
        for (cluster, node, counts) in [(1, 1, true), (2, 1, false), (1, 2, false)] {
            assert_eq!(open(dir, cluster, node).await.recall().await.lease_lost, counts);
        }
        let bytes = fs::read(&path).unwrap();
        for length in 0..bytes.len() {
            fs::write(&path, &bytes[..length]).unwrap();
            assert_eq!(open(dir, 1, 1).await.recall().await, Learnt::default());
        }
    }

    #[tokio::test]
    async fn the_file_is_written_on_a_change_and_not_after_its_removal() {
        let dir = tempfile::tempdir().unwrap();
        let memory = open(dir.path(), 1, 1).await;
        let path = dir.path().join(FILE);
        memory.keep(|learnt| learnt.lease_lost = false).await;
        assert!(!path.exists());
        memory.keep(|learnt| learnt.lease_lost = true).await;
        assert!(path.exists());
        memory.forget().await;
        memory.keep(|learnt| learnt.lease_lost = false).await;
        assert!(!path.exists());
    }

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check("mesh-memory", &[message::<MemoryFile>("MemoryFile")]);
    }
}
