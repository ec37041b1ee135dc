//! Derives from a volume order what the node that receives it must do.
//!
//! These are pure functions of the order and of what is on the disk. The workers act on them, and
//! so do the nodes of the simulation, which have no files.

use shoal_engine::{Gate, GenerationMarker};
use shoal_model::rpc::Method;
use shoal_model::volume::feed::VolumeOrder;
use shoal_model::volume::status::{FormerData, Serial};
use shoal_model::volume::{DataSource, Fate, Operation, Step};
use shoal_model::{NodeId, OperationId, Volume};
use std::collections::{BTreeMap, BTreeSet};

/// The restrictions that the order places on containers that use the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard {
    is_closed: bool,
    /// Whether the volume has standby copies. If so, containers wait after a reboot until a leader
    /// has confirmed the primary node.
    pub has_copies: bool,
    /// Whether the volume can fail over. If so, the primary node must report whether all writers
    /// are fenced.
    pub fails_over: bool,
    pub has_one_writer: bool,
    /// The current operation. A move also closes the volume's access gate, so the gate is set again
    /// after each operation.
    operation: Option<OperationId>,
}

impl Guard {
    /// Returns the restrictions that the primary node must enforce for `order`.
    pub fn of(order: &VolumeOrder) -> Self {
        let volume = &order.volume;
        let operation = volume.status.operation.as_ref();
        let copies = volume.policy.copies.as_ref();
        Self {
            // A volume that is being activated counts as open: the new data is in place by now, and
            // its task must not wait for the next order.
            is_closed: volume.is_closed() && !is_activating(volume),
            has_copies: copies.is_some() || !volume.status.copies.is_empty(),
            fails_over: copies.is_some_and(|copies| copies.failover_within.is_some()),
            has_one_writer: volume.policy.one_writer,
            operation: operation.map(|operation| operation.id),
        }
    }

    /// Returns the access gate, which determines which containers may start on the volume.
    pub const fn gate(self) -> Gate {
        match self {
            Self { is_closed: true, .. } => Gate::Closed,
            Self { fails_over: true, .. } => Gate::Fenced,
            Self { .. } => Gate::Open,
        }
    }
}

/// The generation marker of the volume's present data.
pub const fn marker_of(volume: &Volume) -> GenerationMarker {
    GenerationMarker { volume_id: volume.id, epoch: volume.epoch }
}

/// Returns the operation for which the node `own` must stage data, if there is one.
pub fn staging(order: &VolumeOrder, own: NodeId) -> Option<&Operation> {
    let operation = order.volume.status.operation.as_ref();
    operation.filter(|operation| operation.target == own && operation.step != Step::Activating)
}

/// Whether the node `own` is to keep a standby copy.
pub fn has_copy(order: &VolumeOrder, own: NodeId) -> bool {
    order.volume.status.copies.iter().any(|copy| copy.node_id == own)
}

/// Whether the order lets the primary node call `method` on the node `own`.
pub fn expects(order: &VolumeOrder, own: NodeId, method: Method) -> bool {
    let source = staging(order, own).map(|operation| &operation.source);
    if method == Method::VolumeFiles {
        source == Some(&DataSource::Holder)
    } else {
        has_copy(order, own)
            && source != Some(&DataSource::Copy)
            && order.volume.status.doubt.is_none()
            && !must_set_copy_aside(&order.volume, own)
    }
}

/// Whether the standby copy on the node `own` contains old data that has not been converted to a
/// retained volume yet.
pub fn must_set_copy_aside(volume: &Volume, own: NodeId) -> bool {
    let mut own = volume.status.former.iter().filter(|former| former.node_id == own);
    own.any(|former| former.copy_snapshot.is_some() && former.retained_as.is_none())
}

/// The id under which a standby copy is staged while it is turned into a retained volume.
pub(crate) fn copy_staging(volume: &Volume) -> OperationId {
    OperationId::from_bits(volume.id.bits())
}

/// Returns the serial for the primary node's next transfer to a standby. `noted` is the last
/// transfer recorded on the primary node's disk, and `received` is the transfer that the standby's
/// copy came from. Returns `None` if that copy is newer than the primary node's data, and so must
/// not be overwritten.
pub fn next_serial(epoch: u64, noted: Option<Serial>, received: Option<Serial>) -> Option<Serial> {
    let last = noted.max(Some(Serial { epoch, number: 0 }));
    last.filter(|_| received <= last).map(Serial::next)
}

/// Returns the standby with the newest copy, among those whose copy is newer than the primary
/// node's data according to the cluster's record. `noted` contains the last transfer to each
/// standby, as recorded on the primary node's disk.
pub fn newer_copy(volume: &Volume, noted: &BTreeMap<NodeId, Serial>) -> Option<NodeId> {
    let newer = volume.status.copies.iter().filter(|copy| {
        next_serial(volume.epoch, noted.get(&copy.node_id).copied(), copy.serial).is_none()
    });
    newer.map(|copy| copy.node_id).max_by_key(|id| volume.copy_rank(*id))
}

/// Whether the primary node's local volume of the same name contains the data of the current epoch.
/// `found` is that local volume's generation marker.
pub fn is_present_data(volume: &Volume, found: Option<GenerationMarker>) -> bool {
    match found.filter(|found| found.volume_id == volume.id) {
        // The generation marker can have a later epoch than the order, if the cluster was restored
        // from a backup.
        Some(found) => {
            found.epoch == volume.epoch || (found.epoch > volume.epoch && !is_activating(volume))
        }
        // Data without a generation marker is accepted in the first epoch, where it is whatever the
        // first task found on the node. In a later epoch, it is accepted if it may have been
        // restored manually. It is never accepted while standby copies exist, because a volume that
        // somebody has recreated would overwrite those copies.
        None => {
            let is_settled = volume.status.operation.is_none() && !volume.status.awaits_data;
            (volume.epoch == 1 || is_settled) && volume.whole_copies().next().is_none()
        }
    }
}

/// Whether the local volume of the same name contains this former data, rather than being a new
/// volume that the user has created. `found` is that local volume's generation marker.
pub fn is_former_data(
    volume: &Volume,
    former: &FormerData,
    found: Option<GenerationMarker>,
) -> bool {
    // Data of the first epoch has no generation marker if its node died before receiving its first
    // order. Matching unmarked data is only a guess, so it is allowed only for data that will be
    // kept.
    let may_lack_marker = former.epoch == 1
        && former.fate == Fate::Keep
        && former.retained_as.is_none()
        && volume.node_id != former.node_id;
    let marker = GenerationMarker { volume_id: volume.id, epoch: former.epoch };
    found.map_or(may_lack_marker, |found| found == marker)
}

/// Whether the node `own` must keep the data that it has staged for `operation`. `sealed` is the
/// generation marker of that data, if the data is complete.
pub fn needs_staged(
    volume: &Volume,
    own: NodeId,
    operation: OperationId,
    sealed: Option<GenerationMarker>,
) -> bool {
    let is_of = |epoch| sealed == Some(GenerationMarker { volume_id: volume.id, epoch });
    volume.status.operation.as_ref().is_some_and(|current| current.id == operation)
        || (operation == copy_staging(volume) && must_set_copy_aside(volume, own))
        || (volume.node_id == own && is_of(volume.epoch))
        || volume.status.former.iter().any(|former| former.node_id == own && is_of(former.epoch))
}

/// Returns the names of the local volumes whose access gates are controlled by the orders. All
/// other volumes are open.
pub fn guarded_names(orders: &[VolumeOrder], own: NodeId) -> BTreeSet<String> {
    let is_due = |former: &FormerData| former.node_id == own && former.retained_as.is_none();
    let volumes = orders.iter().map(|order| &order.volume);
    let guarded =
        volumes.filter(|volume| volume.node_id == own || volume.status.former.iter().any(is_due));
    guarded.map(|volume| volume.name.clone()).collect()
}

fn is_activating(volume: &Volume) -> bool {
    volume.status.operation.as_ref().is_some_and(|operation| operation.step == Step::Activating)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_sends_only_to_a_standby_whose_last_transfer_it_knows() {
        let serial = |(epoch, number)| Serial { epoch, number };
        let cases = [
            (None, None, Some((2, 1))),
            (Some((2, 5)), Some((2, 5)), Some((2, 6))),
            // The standby is behind, because transfers have failed or its disk was rolled back.
            (Some((2, 5)), Some((2, 1)), Some((2, 6))),
            // The standby's copy is from an earlier epoch.
            (Some((1, 3)), Some((1, 9)), Some((2, 1))),
            // Only the managers' state was rolled back.
            (Some((3, 5)), Some((3, 5)), Some((3, 6))),
            (Some((2, 5)), Some((2, 6)), None),
            (None, Some((2, 1)), None),
            (Some((2, 5)), Some((3, 1)), None),
        ];
        for (noted, received, next) in cases {
            assert_eq!(next_serial(2, noted.map(serial), received.map(serial)), next.map(serial));
        }
    }
}
