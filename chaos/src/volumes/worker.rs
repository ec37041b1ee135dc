//! Executes one volume order on a simulated node. Like a real node, it compares the order with its
//! disk, and performs the missing steps.

use crate::volume_disk::{Content, LocalVolume, Snapshot, Staged, VolumeDisk};
use crate::world::World;
use serde::{Deserialize, Serialize};
use shoal_engine::{Gate, GenerationMarker};
use shoal_model::rpc::Method;
use shoal_model::volume::feed::{Held, Progress, VolumeOrder, VolumeReport};
use shoal_model::volume::status::{FormerData, MadeBackup, Serial};
use shoal_model::volume::{DataSource, Fate, Layout, Operation, Step};
use shoal_model::{NodeId, OperationId, Volume, VolumeId};
use shoal_volumes::orders::{
    Guard, expects, has_copy, is_former_data, is_present_data, marker_of, newer_copy, next_serial,
    staging,
};

/// Data on its way from a primary node to another node.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) volume_id: VolumeId,
    epoch: u64,
    purpose: Purpose,
    snapshot: Snapshot,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
enum Purpose {
    StandbyCopy,
    /// A copy pass of a move, made while the tasks are still running.
    EarlyPass(OperationId),
    LastPass(OperationId),
}

impl Transfer {
    pub(super) const fn method(self) -> Method {
        match self.purpose {
            Purpose::StandbyCopy => Method::VolumeSnapshot,
            Purpose::EarlyPass(_) | Purpose::LastPass(_) => Method::VolumeFiles,
        }
    }
}

pub(super) struct Worker<'a> {
    pub(super) world: &'a World,
    pub(super) own: NodeId,
    pub(super) order: &'a VolumeOrder,
    pub(super) disk: &'a mut VolumeDisk,
    /// For each container that runs on the volume, whether it has a fencing deadline.
    pub(super) runs: Vec<bool>,
}

impl<'a> Worker<'a> {
    const fn volume(&self) -> &'a Volume {
        &self.order.volume
    }

    /// Takes every step that is possible now. The report lacks the age of the standby copy.
    pub(super) fn work(&mut self) -> VolumeReport {
        let volume = self.volume();
        let own = self.own;
        let is_trusted = volume.status.doubt.is_none();
        let is_holder = is_trusted && volume.node_id == own;
        let held = if is_holder && self.activate() { self.hold() } else { None };
        let own_former =
            volume.status.former.iter().filter(|former| is_trusted && former.node_id == own);
        let former = own_former.filter_map(|former| self.settle(former)).collect();
        let operation = staging(self.order, self.own);
        let operation =
            operation.and_then(|operation| Some((operation.id, self.stage(operation)?)));
        VolumeReport {
            volume_id: volume.id,
            epoch: volume.epoch,
            held,
            copy_age: None,
            copy_epoch: self.standby_copy().map(|copy| copy.epoch),
            copy_problem: None,
            operation,
            former,
            copy_snapshots: Vec::from_iter(
                self.standby_copy().map(|copy| copy.taken_at.as_nanos()),
            ),
            restore_test: None,
            shortage: None,
            missing_bind: None,
            is_copy_damaged: false,
            copy_serial: self.standby_copy().and_then(|copy| copy.serial).or(self.sent_in_doubt()),
            newer_copy: self.newer_copy().filter(|_| is_holder),
            images: volume.status.images.clone(),
            image_problem: None,
        }
    }

    /// Returns the standby that, according to the volume's record, has newer data of the current
    /// epoch than this node.
    fn newer_copy(&self) -> Option<NodeId> {
        let volume = self.volume();
        let local = self.disk.local.get(&volume.name)?;
        newer_copy(volume, &local.sent).filter(|_| is_present_data(volume, local.marker))
    }

    /// On a primary node that was reverted to a snapshot, returns the serial of its last recorded
    /// transfer to the standby with the newer copy.
    fn sent_in_doubt(&self) -> Option<Serial> {
        let volume = self.volume();
        let standby = volume.newer_copy().filter(|_| volume.node_id == self.own)?;
        self.disk.local.get(&volume.name)?.sent.get(&standby).copied()
    }

    /// Activates the staged data of this epoch, if there is any. Returns false if a running
    /// container prevents that.
    fn activate(&mut self) -> bool {
        let volume = self.volume();
        let marker = marker_of(volume);
        // The simulated users adopt only data that already has the volume's name, so an adoption
        // just writes a generation marker for that data, and renames nothing.
        if let Some(Operation { source: DataSource::Local(_), step: Step::Activating, .. }) =
            volume.status.operation
            && let Some(local) = self.disk.local.get_mut(&volume.name)
        {
            local.marker = Some(marker);
        }
        let Some((operation, content)) = self.disk.sealed(marker) else { return true };
        if !self.set_aside(GenerationMarker { epoch: volume.epoch - 1, ..marker }) {
            return false;
        }
        self.disk.staged.remove(&operation);
        self.disk.local.insert(volume.name.clone(), LocalVolume::new(content, Some(marker)));
        true
    }

    /// Retains the local volume under another name, with `marker` if it has no generation marker.
    /// If a container still runs on it, only closes it to new writers and returns false.
    fn set_aside(&mut self, marker: GenerationMarker) -> bool {
        let name = &self.volume().name;
        let Some(local) = self.disk.local.get_mut(name) else { return true };
        local.gate = Gate::Closed;
        if !self.runs.is_empty() {
            return false;
        }
        let content = local.content;
        let marker = local.marker.unwrap_or(marker);
        self.disk.local.remove(name);
        self.disk.keep_aside(name, content, marker);
        true
    }

    /// If this node has the volume's current data, writes its generation marker, sets which
    /// containers may write to it, and backs it up.
    fn hold(&mut self) -> Option<Held> {
        let volume = self.volume();
        let is_behind = self.newer_copy().is_some();
        let local = self.disk.local.get_mut(&volume.name)?;
        if is_behind || !is_present_data(volume, local.marker) {
            local.gate = Gate::Closed;
            return None;
        }
        let guard = Guard::of(self.order);
        local.marker = Some(marker_of(volume));
        local.gate = guard.gate();
        local.has_copies = guard.has_copies;
        local.is_confirmed |= guard.has_copies;
        let wanted = volume.status.backups.wanted;
        let backup = wanted.filter(|_| self.order.backup_credentials.is_some()).map(|id| {
            let snapshot = format!("{:032x}", id.bits());
            self.world.with_catalog(|catalog| {
                catalog.backups.entry(snapshot.clone()).or_insert(local.content);
            });
            (id, Ok(MadeBackup { snapshot, size_bytes: 1 << 10, ..MadeBackup::default() }))
        });
        let is_fenced = guard.fails_over && self.runs.iter().all(|is_fenced| *is_fenced);
        Some(Held { layout: Layout::Btrfs, is_fenced, backup, ..Held::default() })
    }

    /// Retains or removes the data of an earlier epoch. Once that is done, returns the entry for
    /// the report.
    fn settle(&mut self, former: &FormerData) -> Option<(u64, Option<String>)> {
        let volume = self.volume();
        let marker = GenerationMarker { volume_id: volume.id, epoch: former.epoch };
        let local = self.disk.local.get(&volume.name);
        let has_name = local.is_some_and(|local| is_former_data(volume, former, local.marker));
        if let Some((operation, content)) = self.disk.sealed(marker) {
            self.disk.staged.remove(&operation);
            self.disk.keep_aside(&volume.name, content, marker);
        } else if former.copy_snapshot.is_some() {
            if let (Some(copy), None) =
                (self.disk.copies.get(&volume.id).copied(), &former.retained_as)
            {
                self.disk.keep_aside(&volume.name, copy.content, marker);
            }
        } else if has_name && !self.set_aside(marker) {
            return None;
        }
        let mut aside = self.disk.find_aside(marker);
        if let Some(name) = aside.take_if(|_| former.fate == Fate::Discard) {
            self.disk.local.remove(&name);
        }
        Some((former.epoch, aside))
    }

    /// Performs the target node's part of an operation. Returns `None` if there is no progress to
    /// report yet.
    fn stage(&mut self, operation: &Operation) -> Option<Progress> {
        if let Some(staged) = self.disk.staged.get(&operation.id) {
            let is_finished = operation.source == DataSource::Holder && staged.is_sealed;
            return Some(if is_finished { Progress::Finished } else { Progress::Staged });
        }
        let content = match &operation.source {
            DataSource::Holder => return None,
            DataSource::Local(_) => return Some(Progress::Staged),
            DataSource::Copy => self.disk.copies.get(&self.volume().id).map(|copy| copy.content),
            DataSource::Backup { choice, .. } => {
                self.order.restore_credentials.as_ref()?;
                let id = choice.snapshot.as_ref()?;
                self.world.with_catalog(|catalog| catalog.backups.get(id).copied())
            }
            DataSource::Empty => Some(Content::EMPTY),
        };
        let Some(content) = content else {
            return Some(Progress::Failed("there is no such data".to_owned()));
        };
        self.put_staged(operation.id, content, true);
        Some(Progress::Staged)
    }

    fn put_staged(&mut self, operation: OperationId, content: Content, is_sealed: bool) {
        let marker =
            GenerationMarker { volume_id: self.volume().id, epoch: self.volume().next_epoch() };
        self.disk.stage(operation, Staged { content, marker, is_sealed });
    }

    /// Returns the transfers that the primary node must send, each with its destination. A move's
    /// data is offered repeatedly until the order changes.
    pub(super) fn transfers(&self, are_copies_due: bool) -> Vec<(NodeId, Transfer)> {
        let volume = self.volume();
        let local = self.disk.local.get(&volume.name);
        let content = match local.filter(|local| local.marker == Some(marker_of(volume))) {
            _ if volume.node_id != self.own || volume.status.doubt.is_some() => return Vec::new(),
            Some(local) => local.content,
            // A new volume gets its layout by a move to its own node, before it has any data.
            None if !volume.materialized => Content::EMPTY,
            None => return Vec::new(),
        };
        let standbys =
            volume.status.copies.iter().filter(|_| are_copies_due && self.newer_copy().is_none());
        let copies = standbys.map(|copy| (copy.node_id, Purpose::StandbyCopy));
        let moving =
            volume.status.operation.as_ref().filter(|one| one.source == DataSource::Holder);
        let pass = moving.and_then(|operation| match operation.step {
            Step::Staging => Some((operation.target, Purpose::EarlyPass(operation.id))),
            Step::Finishing if self.runs.is_empty() => {
                Some((operation.target, Purpose::LastPass(operation.id)))
            }
            Step::Stopping | Step::Finishing | Step::Activating => None,
        });
        let snapshot = Snapshot {
            content,
            taken_at: self.world.trace().now(),
            epoch: volume.epoch,
            serial: None,
        };
        let transfer =
            |purpose| Transfer { volume_id: volume.id, epoch: volume.epoch, purpose, snapshot };
        copies.chain(pass).map(|(node_id, purpose)| (node_id, transfer(purpose))).collect()
    }

    /// Assigns and records a serial for a transfer to a standby. `received` is the serial of the
    /// standby's current copy. Returns `None` if that copy is newer than this node's data.
    pub(super) fn number(
        &mut self,
        mut transfer: Transfer,
        standby: NodeId,
        received: Option<Serial>,
    ) -> Option<Transfer> {
        if matches!(transfer.purpose, Purpose::StandbyCopy) {
            let local = self.disk.local.get_mut(&self.order.volume.name)?;
            let serial = next_serial(transfer.epoch, local.sent.get(&standby).copied(), received)?;
            local.sent.insert(standby, serial);
            transfer.snapshot.serial = Some(serial);
        }
        Some(transfer)
    }

    /// Accepts data from the primary node, if this node's own order allows it. Transfers may arrive
    /// out of order.
    pub(super) fn receive(&mut self, transfer: Transfer) {
        let volume = self.volume();
        if transfer.epoch != volume.epoch || !expects(self.order, self.own, transfer.method()) {
            return;
        }
        let snapshot = transfer.snapshot;
        let operation = staging(self.order, self.own).map(|one| (one.id, one.step));
        let is_sealed = |id| self.disk.staged.get(&id).is_some_and(|staged| staged.is_sealed);
        match transfer.purpose {
            Purpose::StandbyCopy => {
                let copy = self.disk.copies.entry(volume.id).or_insert(snapshot);
                if copy.taken_at < snapshot.taken_at {
                    *copy = snapshot;
                }
            }
            Purpose::EarlyPass(id)
                if operation.is_some_and(|(own, _)| own == id) && !is_sealed(id) =>
            {
                self.put_staged(id, snapshot.content, false);
            }
            Purpose::LastPass(id) if operation == Some((id, Step::Finishing)) && !is_sealed(id) => {
                self.put_staged(id, snapshot.content, true);
            }
            Purpose::EarlyPass(_) | Purpose::LastPass(_) => {}
        }
    }

    /// The node's standby copy, if the order asks for one.
    pub(super) fn standby_copy(&self) -> Option<Snapshot> {
        self.disk.copies.get(&self.volume().id).copied().filter(|_| has_copy(self.order, self.own))
    }
}
