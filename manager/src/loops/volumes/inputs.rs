//! The inputs of a decision about a volume.

use shoal_model::volume::feed::{Held, Progress};
use shoal_model::{NodeId, OperationId, Timestamp, Volume};
use shoal_rules::cluster::claims::{CheckedReport, NodeReports};
use shoal_rules::{IdSource, Moment};
use shoal_store::State;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// All the inputs that a decision about a volume may use.
pub(super) struct Inputs<'a> {
    pub(super) state: &'a State,
    pub(super) now: Timestamp,
    /// The same time as `now`, in the form that is used to measure waits.
    pub(super) moment: Moment,
    /// How long each down node has been known to be down.
    pub(super) down_for: &'a BTreeMap<NodeId, Duration>,
    pub(super) reports: &'a BTreeMap<NodeId, Arc<NodeReports>>,
    pub(super) ids: &'a dyn IdSource,
}

impl<'a> Inputs<'a> {
    /// Returns the node's report about the volume's current epoch.
    pub(super) fn report(&self, volume: &Volume, node_id: NodeId) -> Option<&'a CheckedReport> {
        self.reports.get(&node_id)?.get(&volume.id).filter(|report| report.epoch == volume.epoch)
    }

    /// Returns the primary node's report about the volume's data, if that node has the data.
    pub(super) fn held(&self, volume: &Volume) -> Option<&'a Held> {
        self.report(volume, volume.node_id)?.held.as_ref()
    }

    /// Whether the primary node says that it does not have data that it should have.
    pub(super) fn is_missing(&self, volume: &Volume) -> bool {
        let is_due = volume.materialized && !volume.is_closed();
        // A report with `sent` is from a time when the volume had conflicting data, and does not
        // say whether the data exists.
        let lacks_data = |report: &CheckedReport| report.held.is_none() && report.sent.is_none();
        is_due && self.report(volume, volume.node_id).is_some_and(lacks_data)
    }

    /// The standby that has newer data than the primary node, according to the primary node.
    pub(super) fn newer_copy(&self, volume: &Volume) -> Option<NodeId> {
        self.report(volume, volume.node_id)?.newer_copy
    }

    /// Whether the standby reports an older copy than the store has for it.
    pub(super) fn has_copy_gone_back(&self, volume: &Volume, node_id: NodeId) -> bool {
        let stored = self.state.volume(volume.id).and_then(|stored| stored.whole_copy_on(node_id));
        let reported = self.report(volume, node_id).and_then(|report| report.copy.as_ref());
        stored.zip(reported).is_some_and(|(stored, reported)| reported.serial < stored.serial)
    }

    /// Returns the progress that the node reports for the volume's current operation.
    pub(super) fn progress(&self, volume: &Volume, node_id: NodeId) -> Option<&'a Progress> {
        let (id, progress) = self.report(volume, node_id)?.operation.as_ref()?;
        (volume.status.operation.as_ref()?.id == *id).then_some(progress)
    }

    pub(super) fn answers(&self, node_id: NodeId) -> bool {
        self.state.ready_node(node_id).is_some()
    }

    /// How much of the `grace` period is left for a node that is down. It is zero for a node that
    /// was removed, and `None` for one that is not down.
    pub(super) fn grace_left(&self, node_id: NodeId, grace: Duration) -> Option<Duration> {
        match self.state.node(node_id) {
            Some(_) => self.down_for.get(&node_id).map(|passed| grace.saturating_sub(*passed)),
            None => Some(Duration::ZERO),
        }
    }

    pub(super) fn new_id(&self) -> OperationId {
        OperationId::from_bits(self.ids.bits())
    }
}
