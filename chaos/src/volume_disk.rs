//! The volumes on one machine's disk. Every change is synced at once, so a power cut loses none.

use serde::{Deserialize, Serialize};
use shoal_engine::{Gate, GenerationMarker};
use shoal_model::volume::found::FoundData;
use shoal_model::volume::status::Serial;
use shoal_model::{NodeId, OperationId, VolumeId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The data of a volume, identified by the number of its last write. No two writes of a run have
/// the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content(pub(crate) u64);

impl Content {
    pub(crate) const EMPTY: Self = Self(0);
}

/// A volume that containers can mount.
#[derive(Debug, Clone)]
pub(crate) struct LocalVolume {
    pub(crate) content: Content,
    pub(crate) marker: Option<GenerationMarker>,
    pub(crate) gate: Gate,
    /// Whether the volume has standby copies. If so, after a reboot it waits until a leader
    /// confirms its primary node.
    pub(crate) has_copies: bool,
    /// A leader has confirmed the primary node since the machine started.
    pub(crate) is_confirmed: bool,
    pub(crate) is_retained: bool,
    /// The last transfer to each standby.
    pub(crate) sent: BTreeMap<NodeId, Serial>,
}

impl LocalVolume {
    pub(crate) const fn new(content: Content, marker: Option<GenerationMarker>) -> Self {
        Self {
            content,
            marker,
            gate: Gate::Open,
            has_copies: false,
            is_confirmed: false,
            is_retained: false,
            sent: BTreeMap::new(),
        }
    }

    /// Whether a container that writes may start on it.
    pub(crate) fn admits(&self, is_fenced: bool) -> bool {
        let is_open = self.gate == Gate::Open || (self.gate == Gate::Fenced && is_fenced);
        is_open && (self.is_confirmed || !self.has_copies)
    }
}

/// The data that an operation has brought to its target.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Staged {
    pub(crate) content: Content,
    pub(crate) marker: GenerationMarker,
    /// Whether all of the data has arrived.
    pub(crate) is_sealed: bool,
}

/// A volume's data at one time.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) content: Content,
    /// When the snapshot was taken, in simulated time, which never jumps.
    pub(crate) taken_at: Duration,
    pub(crate) epoch: u64,
    /// The serial of the transfer that takes this snapshot to a standby.
    pub(crate) serial: Option<Serial>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeDisk {
    pub(crate) local: BTreeMap<String, LocalVolume>,
    pub(crate) staged: BTreeMap<OperationId, Staged>,
    pub(crate) copies: BTreeMap<VolumeId, Snapshot>,
}

impl VolumeDisk {
    pub(crate) fn reboot(&mut self) {
        self.local.values_mut().for_each(|volume| volume.is_confirmed = false);
    }

    /// Stages data, replacing anything that a cancelled operation has left for the same epoch.
    pub(crate) fn stage(&mut self, operation: OperationId, staged: Staged) {
        self.staged.retain(|_, other| other.marker != staged.marker);
        self.staged.insert(operation, staged);
    }

    /// The operation that has staged all of the data with this generation marker.
    pub(crate) fn sealed(&self, marker: GenerationMarker) -> Option<(OperationId, Content)> {
        let mut all = self.staged.iter();
        let (id, staged) = all.find(|(_, staged)| staged.is_sealed && staged.marker == marker)?;
        Some((*id, staged.content))
    }

    /// Keeps data of the volume `name` under another name.
    pub(crate) fn keep_aside(&mut self, name: &str, content: Content, marker: GenerationMarker) {
        let volume = LocalVolume { is_retained: true, ..LocalVolume::new(content, Some(marker)) };
        self.local.insert(format!("{name}.aside-{}", marker.epoch), volume);
    }

    pub(crate) fn find_aside(&self, marker: GenerationMarker) -> Option<String> {
        let mut all = self.local.iter();
        let (name, _) =
            all.find(|(_, volume)| volume.is_retained && volume.marker == Some(marker))?;
        Some(name.clone())
    }

    /// All data on the disk, in whatever role.
    pub(crate) fn contents(&self) -> impl Iterator<Item = Content> {
        let local = self.local.values().map(|volume| volume.content);
        let staged = self.staged.values().map(|staged| staged.content);
        local.chain(staged).chain(self.copies.values().map(|copy| copy.content))
    }

    /// All volumes that have a generation marker.
    pub(crate) fn found(&self) -> Vec<FoundData> {
        let found = self.local.iter().filter_map(|(name, volume)| {
            let GenerationMarker { volume_id, epoch } = volume.marker?;
            let marker = Some((volume_id, epoch));
            Some(FoundData { name: name.clone(), marker, is_retained: volume.is_retained })
        });
        found.collect()
    }
}
