//! Saves the last network state for the daemon's next start. It is harmless if a power loss
//! discards a save.
//!
//! A large state is rarely written in full. Between full writes, a second file contains all changes
//! since the last full write.

use crate::disk::{AgentDisk, DiskError};
use serde::{Serialize, de::DeserializeOwned};
use shoal_model::codec;
use shoal_model::messages::netstate::{NetChange, NetState, NetUpdate};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Bytes of the checksum at the start of each file.
const CHECKSUM_BYTES: usize = 8;

/// The two files of the saved state.
pub struct SavedNetwork {
    whole: Arc<dyn AgentDisk>,
    changes: Arc<dyn AgentDisk>,
    /// The state that the `whole` file is known to contain, with its checksum.
    base: Mutex<Option<(NetState, u64)>>,
    is_withheld: bool,
}

impl SavedNetwork {
    /// Stores the state in two files. `open` returns the storage for a given file name.
    pub fn new(open: impl Fn(&str) -> Arc<dyn AgentDisk>) -> Self {
        Self {
            whole: open("network"),
            changes: open("network-changes"),
            base: Mutex::default(),
            is_withheld: false,
        }
    }

    /// If `is_withheld` is true, the saved state is not used, so the node has no networks until a
    /// leader sends them. This is for a machine that may be a clone: WireGuard peers would switch
    /// to the clone's address, and send it the original's traffic.
    #[must_use]
    pub fn withheld(self, is_withheld: bool) -> Self {
        Self { is_withheld, ..self }
    }

    /// Writes the state. Encoding is not expected to fail, because the state was received in
    /// encoded form.
    pub(crate) async fn save(&self, state: &NetState) -> Result<(), DiskError> {
        let mut base = self.base.lock().await;
        if let Some((before, checksum)) = &*base {
            let changes = state.changes_since(before);
            // The whole state is written again once the changes exceed this limit. A save then
            // writes about the square root of the number of records on average, which is the least
            // possible.
            let records = state.services.len() + state.endpoints.len() + state.daemons.len();
            if changes.len().pow(2) < records {
                return self.save_changes(*checksum, state, changes).await;
            }
        }
        // If the write fails or is cancelled, the file's content is unknown, so `base` is cleared
        // first.
        *base = None;
        let checksum = write(&*self.whole, state).await?;
        *base = Some((state.clone(), checksum));
        // Saving an empty list overwrites a changes file that a power loss may have damaged. A
        // damaged file would otherwise make the saved state unusable at every later start.
        self.save_changes(checksum, state, Vec::new()).await
    }

    async fn save_changes(
        &self,
        checksum: u64,
        state: &NetState,
        changes: Vec<NetChange>,
    ) -> Result<(), DiskError> {
        let update = NetUpdate { complete: false, version: state.version, changes, more: false };
        write(&*self.changes, &(checksum, update)).await.map(drop)
    }

    /// Reads the last state. A damaged state counts as missing: the managers send it again.
    pub(crate) async fn load(&self) -> Option<NetState> {
        if self.is_withheld {
            return None;
        }
        let (mut state, checksum) = read::<NetState>(&*self.whole).await.ok()??;
        // Without its changes file, the state may be weeks old and admit nodes that have since been
        // removed, so it is not used. Changes with a different base checksum are older than this
        // state, and are ignored.
        let ((base, update), _) = read::<(u64, NetUpdate)>(&*self.changes).await.ok()??;
        if base == checksum {
            state.take(update, true);
        }
        Some(state)
    }
}

/// Writes `value` to the disk with a checksum, and returns that checksum.
async fn write(disk: &dyn AgentDisk, value: &(impl Serialize + Sync)) -> Result<u64, DiskError> {
    let encoded = codec::encode(value).map_err(DiskError::Record)?;
    let sum = checksum(&encoded);
    disk.save([&sum.to_le_bytes()[..], &encoded].concat()).await?;
    Ok(sum)
}

/// The error for a file that exists but can't be used.
struct Damaged;

/// Returns the value with its checksum, or `None` if there is no file.
async fn read<T: DeserializeOwned>(disk: &dyn AgentDisk) -> Result<Option<(T, u64)>, Damaged> {
    let bytes = disk.load().await.map_err(|err| {
        let err = &err as &dyn std::error::Error;
        tracing::warn!(err, "failed to read the saved network state");
        Damaged
    })?;
    let Some(bytes) = bytes else { return Ok(None) };
    let value = bytes
        .split_first_chunk::<CHECKSUM_BYTES>()
        .map(|(sum, encoded)| (u64::from_le_bytes(*sum), encoded))
        .filter(|(sum, encoded)| *sum == checksum(encoded))
        .and_then(|(sum, encoded)| Some((codec::decode(encoded).ok()?, sum)));
    value.map(Some).ok_or_else(|| {
        tracing::warn!("the saved network state is damaged; requesting it from the managers");
        Damaged
    })
}

/// Computes a 64-bit FNV-1a checksum, which is used to detect incomplete writes.
fn checksum(bytes: &[u8]) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0100_0000_01b3;
    bytes.iter().fold(OFFSET, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(PRIME))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::FileDisk;
    use shoal_model::messages::netstate::{EndpointId, NetEndpoint, NetKey, NetRecord};
    use shoal_model::{NodeId, TaskId, Version};
    use std::path::Path;

    fn in_directory(directory: &Path) -> SavedNetwork {
        SavedNetwork::new(|name| Arc::new(FileDisk::hasty(directory, name)))
    }

    fn task(number: u64) -> NetRecord {
        NetRecord::Endpoint(NetEndpoint {
            id: EndpointId::Task(TaskId::from_bits(number.into())),
            node_id: NodeId::from_bits(1),
            service: None,
            name: format!("web.{number}"),
            endpoints: Vec::new(),
            in_rotation: true,
            last_resort: false,
            answers_unready: false,
            given_up: None,
            last_exit_at: None,
            targets: None,
            version: 0,
            hostname: String::new(),
        })
    }

    #[tokio::test]
    async fn a_saved_state_comes_back_and_a_damaged_one_does_not() {
        let directory = tempfile::tempdir().unwrap();
        let saved = in_directory(directory.path());
        assert_eq!(saved.load().await, None);
        let state = NetState { version: Version(7), ..NetState::default() };
        saved.save(&state).await.unwrap();
        assert_eq!(saved.load().await, Some(state));
        let path = directory.path().join("network");
        let bytes = std::fs::read(&path).unwrap();
        for damaged in [&bytes[..bytes.len() - 1], &bytes[..3], &vec![0; bytes.len()]] {
            std::fs::write(&path, damaged).unwrap();
            assert_eq!(saved.load().await, None);
        }
    }

    #[tokio::test]
    async fn every_version_of_a_large_state_comes_back_though_few_are_written_whole() {
        let directory = tempfile::tempdir().unwrap();
        let saved = in_directory(directory.path());
        let mut state = NetState::default();
        (0..900).for_each(|number| state.put(task(number)));
        let mut wholes = std::collections::BTreeSet::new();
        for number in 0..60 {
            state.version = Version(number);
            state.put(task(1_000 + number));
            state.remove(NetKey::Endpoint(EndpointId::Task(TaskId::from_bits(number.into()))));
            saved.save(&state).await.unwrap();
            assert_eq!(in_directory(directory.path()).load().await.as_ref(), Some(&state));
            wholes.insert(std::fs::read(directory.path().join("network")).unwrap());
        }
        assert_eq!(wholes.len(), 4);
        std::fs::write(directory.path().join("network-changes"), []).unwrap();
        let restarted = in_directory(directory.path());
        assert_eq!(restarted.load().await, None);
        restarted.save(&state).await.unwrap();
        assert_eq!(restarted.load().await, Some(state));
        std::fs::remove_file(directory.path().join("network-changes")).unwrap();
        assert_eq!(restarted.load().await, None);
    }
}
