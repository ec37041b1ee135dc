//! The agent's interface to the node's overlay, and the state that the agent keeps for it.

use crate::disk::{AgentDisk, DiskError};
use async_trait::async_trait;
use shoal_model::codec;
use shoal_model::ingress::ProxyReport;
use shoal_model::netstate::NetState;
use shoal_model::{NodeId, Version};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why the overlay could not do something; it may work later.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct SinkError {
    /// The error with all its causes, for the log.
    pub reason: String,
}

/// Applies the managers' network state to the node.
#[async_trait]
pub trait NetworkSink: Send + Sync + 'static {
    /// Applies `state`, and returns the version that is then in force.
    async fn apply(&self, state: Arc<NetState>) -> Result<Version, SinkError>;

    /// Gives the node's proxy its part of a state that came from the leader, and returns when the proxy uses it. A
    /// saved state lacks that part.
    async fn route(&self, _state: Arc<NetState>) -> Result<(), SinkError> {
        Ok(())
    }

    /// Waits until the proxy has no request left in a task that is out of rotation.
    async fn drained(&self) {}

    /// The state of the node's proxy; `None` if it runs none.
    async fn proxy_report(&self) -> Option<ProxyReport> {
        None
    }

    /// Waits until other peers than `known` do not answer this node's probes, and returns them.
    async fn suspects(&self, _known: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        std::future::pending().await
    }

    /// Notes that every node with a live lease has applied this version.
    async fn confirmed(&self, version: Version);

    /// Sets whether the node has a lease with the managers.
    async fn lease(&self, live: bool);

    /// Makes a new key, which peers learn before it is used.
    async fn rotate_key(&self) -> Result<(), SinkError>;
}

/// The agent's dependencies for keeping the node's network up to date.
pub struct AgentNetwork {
    pub sink: Arc<dyn NetworkSink>,
    /// Where the last state is kept for the next start. Losing a save to a power cut does no harm.
    pub disk: Arc<dyn AgentDisk>,
}

/// Bytes of the checksum before the state.
const CHECKSUM_BYTES: usize = 8;

/// Writes the state. A state that can't be encoded can't have been received.
pub(crate) async fn keep(state: &NetState, disk: &dyn AgentDisk) -> Result<(), DiskError> {
    let encoded = codec::encode(state).map_err(DiskError::Record)?;
    let mut bytes = Vec::with_capacity(CHECKSUM_BYTES + encoded.len());
    bytes.extend(checksum(&encoded).to_le_bytes());
    bytes.extend(encoded);
    disk.save(bytes).await
}

/// Reads the last state. A damaged state counts as missing: the managers send it again.
pub(crate) async fn kept(disk: &dyn AgentDisk) -> Option<NetState> {
    let bytes = match disk.load().await {
        Ok(bytes) => bytes?,
        Err(err) => {
            let err = &err as &dyn std::error::Error;
            tracing::warn!(err, "failed to read the saved network state");
            return None;
        }
    };
    let state = bytes
        .split_first_chunk::<CHECKSUM_BYTES>()
        .filter(|(sum, encoded)| u64::from_le_bytes(**sum) == checksum(encoded))
        .and_then(|(_, encoded)| codec::decode(encoded).ok());
    if state.is_none() {
        tracing::warn!("the saved network state is damaged; requesting it from the managers");
    }
    state
}

/// FNV-1a, 64 bits: detects incomplete writes.
fn checksum(bytes: &[u8]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(OFFSET, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FileDisk;

    #[tokio::test]
    async fn a_kept_state_comes_back_and_a_damaged_one_does_not() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FileDisk::hasty(folder.path(), "network");
        assert_eq!(kept(&disk).await, None);
        let state = NetState { version: Version(7), ..NetState::default() };
        keep(&state, &disk).await.unwrap();
        assert_eq!(kept(&disk).await, Some(state));
        let path = folder.path().join("network");
        let bytes = std::fs::read(&path).unwrap();
        for damaged in [&bytes[..bytes.len() - 1], &bytes[..3], &vec![0; bytes.len()]] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(kept(&disk).await, None);
        }
    }
}
