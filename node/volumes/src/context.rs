//! The context that all jobs for one volume share.

use crate::commands::Turn;
use crate::error::{Result, VolumeError};
use crate::round::Rounds;
use serde::{Deserialize, Serialize};
use shoal_engine::{EngineHandle, GenerationMarker, VolumeStage};
use shoal_model::primitives::error::{ReportedError, printable};
use shoal_model::rpc::Method;
use shoal_model::volume::Volume;
use shoal_model::volume::feed::{Held, VolumeOrder, VolumeReport};
use shoal_model::volume::status::Serial;
use shoal_model::{NodeId, OperationId, VolumeId};
use shoal_transport::{Connector, Expect, RpcStream, StreamError};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The longest wait for another node to accept a stream.
const ACCEPT_WAIT_MAX: Duration = Duration::from_secs(15);

/// The maximum number of characters that are quoted from another node's error message.
pub(crate) const REASON_CHARS_MAX: usize = 500;

/// The reports about all volumes of this node.
pub(crate) type Reports = watch::Sender<BTreeMap<VolumeId, Noted>>;

/// A volume's report. Its [`VolumeReport::copy_age`] is recomputed each time the report is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Noted {
    pub(crate) report: VolumeReport,
    /// The point in time that the node's standby copy reflects.
    pub(crate) copied_at: Option<Instant>,
    /// Whether the node has not inspected the volume's data yet. The report is withheld while this
    /// or `is_copy_unknown` is set, because it would wrongly say that the data or the copy is gone.
    pub(crate) is_data_unknown: bool,
    pub(crate) is_copy_unknown: bool,
}

/// A standby's report about its copy. The default means that it has no copy.
#[derive(Debug, Default)]
pub(crate) struct CopyReport {
    pub(crate) moment: Option<Instant>,
    pub(crate) epoch: Option<u64>,
    pub(crate) serial: Option<Serial>,
    /// The ids of the standby's snapshots, the newest first.
    pub(crate) snapshots: Vec<u128>,
}

/// One epoch of one volume on this node. All of its jobs are dropped when the epoch ends or the
/// leader withdraws the `VolumeOrder`.
#[derive(Clone)]
pub struct Context {
    pub engine: EngineHandle,
    /// This node.
    pub node_id: NodeId,
    /// The volume and its epoch.
    pub marker: GenerationMarker,
    /// The leader's latest instructions for this volume. Clone the receiver to wait for changes.
    pub order: watch::Receiver<VolumeOrder>,
    pub(crate) peers: Arc<dyn Connector>,
    pub(crate) reports: Reports,
    /// Coordinates the backups of the volumes of a group.
    pub(crate) rounds: Rounds,
    pub(crate) commands_turn: Turn,
}

/// The first frame of a stream from a primary node. The answer is a `Result<(), ReportedError>`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) volume_id: VolumeId,
    pub(crate) epoch: u64,
}

impl Context {
    /// Returns the volume as the latest `VolumeOrder` describes it.
    pub fn volume(&self) -> Volume {
        self.order.borrow().volume.clone()
    }

    /// The daemon's data root.
    pub fn data_root(&self) -> &Path {
        &self.engine.options().data_root
    }

    /// Updates the report. It is sent to the leader only if something has changed.
    pub fn report(&self, change: impl FnOnce(&mut VolumeReport)) {
        self.note(|noted| change(&mut noted.report));
    }

    /// Reports this node's newest complete standby copy.
    pub(crate) fn report_copy(&self, copy: CopyReport) {
        let is_holder = self.order.borrow().volume.node_id == self.node_id;
        let CopyReport { moment, epoch, serial, snapshots } = copy;
        self.note(|noted| {
            noted.copied_at = moment;
            noted.report.is_copy_damaged &= moment.is_some();
            if !is_holder {
                noted.report.copy_serial = serial;
            }
            noted.report.copy_epoch = epoch;
            noted.report.copy_snapshots = snapshots;
            noted.is_copy_unknown = false;
        });
    }

    pub(crate) fn note_looked_at_data(&self) {
        self.note(|noted| noted.is_data_unknown = false);
    }

    pub(crate) fn note_looked_at_copy(&self) {
        self.note(|noted| noted.is_copy_unknown = false);
    }

    fn note(&self, change: impl FnOnce(&mut Noted)) {
        self.reports.send_if_modified(|reports| {
            let noted = reports.get_mut(&self.marker.volume_id);
            let Some(noted) = noted.filter(|report| report.report.epoch == self.marker.epoch)
            else {
                return false;
            };
            let before = noted.clone();
            change(noted);
            *noted != before
        });
    }

    /// Updates the primary node's part of the report. That part exists only while the primary's
    /// jobs run.
    pub fn report_held(&self, change: impl FnOnce(&mut Held)) {
        self.report(|report| report.held.as_mut().map_or((), change));
    }

    /// Describes the volume that `operation` stages on its target node.
    pub fn stage_of(&self, operation: OperationId) -> VolumeStage {
        let volume = self.volume();
        VolumeStage {
            operation,
            marker: GenerationMarker { epoch: volume.next_epoch(), ..self.marker },
            layout: volume.wanted_layout(),
            size_bytes: volume.policy.image_size_bytes(),
            name: volume.name,
            labels: volume.labels,
            options: volume.options,
            copy: None,
        }
    }

    /// Opens a stream from the primary node to another node that the `VolumeOrder` lists, and waits
    /// until that node has accepted it.
    ///
    /// # Errors
    /// The node can't be reached, or its own `VolumeOrder` does not match yet.
    pub async fn open(&self, node_id: NodeId, method: Method) -> Result<RpcStream> {
        let peer = self.order.borrow().peers.iter().find(|peer| peer.node_id == node_id).cloned();
        let unavailable = |why: &str| VolumeError::Unavailable(format!("node `{node_id}` {why}"));
        let peer = peer.ok_or_else(|| unavailable("has no known address"))?;
        let opening = async {
            let expect = Expect::Node(node_id, peer.key);
            let mut stream = self.peers.open(peer.addr, expect, method).await?;
            stream
                .send(&Hello { volume_id: self.marker.volume_id, epoch: self.marker.epoch })
                .await?;
            match stream.recv::<Result<(), ReportedError>>().await?.ok_or(StreamError::Truncated)? {
                Ok(()) => Ok(stream),
                Err(why) => Err(unavailable(&printable(&why.message, REASON_CHARS_MAX))),
            }
        };
        let opened = tokio::time::timeout(ACCEPT_WAIT_MAX, opening).await;
        opened.map_err(|_| unavailable("does not answer"))?
    }
}
