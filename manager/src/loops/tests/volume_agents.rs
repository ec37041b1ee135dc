//! Simulates the part of each host that executes volume instructions, and tracks the actual data on
//! each host.
//!
//! Each container writes a new, higher row with every tick, so a volume's data is just its last
//! row. A host takes one step with each tick, which lets faults fall between any two steps.

use super::world::{Host, World};
use shoal_model::primitives::error::ReportedError;
use shoal_model::volume::checks::{CheckOutcome, Share};
use shoal_model::volume::feed::{Held, Progress, VolumeReport};
use shoal_model::volume::status::MadeBackup;
use shoal_model::volume::{DataSource, Fate, Layout, Operation, Step};
use shoal_model::{NodeId, OperationId, Timestamp, Volume, VolumeId};
use shoal_rules::cluster::claims::volume_reports;
use shoal_rules::data::volumes::orders::orders;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct VolumeAgents {
    disks: BTreeMap<(NodeId, VolumeId), Disk>,
    /// The row that the next container must find in each volume.
    newest: BTreeMap<VolumeId, u64>,
    /// The last epoch in which each volume was written.
    written_in: BTreeMap<VolumeId, u64>,
    rows: u64,
    /// The rows of the backups that were made, of whatever volume.
    pub(super) backups: Vec<u64>,
    /// Hosts that ignore their volume instructions.
    pub(super) slow: BTreeSet<NodeId>,
    /// Hosts whose backups and staging fail.
    pub(super) broken: BTreeSet<NodeId>,
    /// Hosts that have found damage in their copies.
    pub(super) damaged: BTreeSet<NodeId>,
    /// Volumes whose copies don't advance.
    pub(super) stalled: BTreeSet<VolumeId>,
    /// The time of the copy that each volume's last failover has staged.
    pub(super) promoted: BTreeMap<VolumeId, Timestamp>,
}

/// The data that a host has for one volume.
#[derive(Default, Clone)]
struct Disk {
    /// The epoch and the row of the data that has the volume's name.
    live: Option<(u64, u64)>,
    layout: Layout,
    staged: Option<(OperationId, u64)>,
    aside: BTreeSet<u64>,
    copy: Option<(Timestamp, u64)>,
    /// The standby copy that came before `copy`.
    parent: Option<(Timestamp, u64)>,
    backed_up: Option<OperationId>,
}

impl World {
    /// Simulates one tick: containers write, and each reachable host executes one step and reports.
    pub(super) fn keep_volumes(&mut self) {
        let state = self.state.clone();
        for task in self.containers.keys().filter_map(|id| state.task(*id)) {
            for (used, volume) in task.volumes.iter().zip(state.volumes_of(task)) {
                assert_eq!(task.node_id, Some(volume.node_id), "a former primary node writes");
                self.volume_agents.write(volume, used.must_exist);
            }
        }
        for volume in state.volumes() {
            for (node_id, as_of) in volume.whole_copies() {
                let copy =
                    self.volume_agents.disks.get(&(node_id, volume.id)).and_then(|disk| disk.copy);
                assert!(
                    copy.is_some_and(|(at, _)| at >= as_of),
                    "a copy is older than it is said to be"
                );
            }
        }
        let working: Vec<_> = self.hosts.keys().copied().filter(|id| self.works(*id)).collect();
        for node_id in working {
            let orders = orders(&state, node_id).volumes;
            let reports = orders.iter().map(|order| self.keep(node_id, &order.volume)).collect();
            self.volumes
                .hear(node_id, Arc::new(volume_reports(&state, node_id, reports, self.wall())));
        }
    }

    /// Gives a standby one more snapshot of each of its copies, without reporting it to the leader.
    pub(super) fn advance_copies(&mut self, node_id: NodeId) {
        let now = self.wall();
        for (_, disk) in self.volume_agents.disks.iter_mut().filter(|(key, _)| key.0 == node_id) {
            (disk.parent, disk.copy) = (disk.copy, disk.copy.map(|(_, row)| (now, row)));
        }
    }

    fn works(&self, node_id: NodeId) -> bool {
        self.hosts[&node_id] == Host::Up && !self.volume_agents.slow.contains(&node_id)
    }

    fn keep(&mut self, node_id: NodeId, volume: &Volume) -> VolumeReport {
        let mut disk =
            self.volume_agents.disks.get(&(node_id, volume.id)).cloned().unwrap_or_default();
        let own = volume.status.operation.as_ref().filter(|operation| operation.target == node_id);
        disk.staged.take_if(|(id, _)| own.is_none_or(|operation| operation.id != *id));
        disk.aside.extend(disk.live.take_if(|(epoch, _)| *epoch < volume.epoch).map(|it| it.0));
        let progress = own
            .and_then(|operation| Some((operation.id, self.stage(&mut disk, volume, operation)?)));
        let is_standby = volume.status.copies.iter().any(|copy| copy.node_id == node_id);
        let every = volume.policy.copies.as_ref().map_or(Duration::ZERO, |copies| copies.every);
        if !is_standby {
            (disk.copy, disk.parent) = (None, None);
        } else if disk.copy.is_none_or(|(at, _)| round(at, every) != round(self.wall(), every))
            && !self.volume_agents.stalled.contains(&volume.id)
            && let Some(row) = self.row_on_holder(volume)
        {
            disk.parent = disk.copy.replace((self.wall(), row));
        }
        let copy_snapshots =
            disk.copy.iter().chain(&disk.parent).map(|(at, _)| snapshot_id(*at)).collect();
        let mut former = Vec::new();
        for data in volume.status.former.iter().filter(|former| former.node_id == node_id) {
            if volume.status.is_discarded && data.fate == Fate::Discard {
                disk.live.take_if(|(epoch, _)| *epoch == data.epoch);
                disk.aside.remove(&data.epoch);
            } else if data.fate == Fate::Discard && disk.aside.remove(&data.epoch) {
                assert!(
                    self.volume_agents.written_in[&volume.id] > data.epoch,
                    "data goes before its successor has run"
                );
            }
            former.push((data.epoch, disk.aside.contains(&data.epoch).then(|| "aside".to_owned())));
        }
        let held = disk
            .live
            .filter(|_| volume.node_id == node_id)
            .map(|(_, row)| self.hold(&mut disk, volume, row));
        let copy_age = disk.copy.map(|(at, _)| self.wall().since(at));
        self.volume_agents.disks.insert((node_id, volume.id), disk);
        let volume_id = volume.id;
        let epoch = volume.epoch;
        VolumeReport {
            volume_id,
            epoch,
            held,
            copy_age,
            copy_epoch: None,
            copy_problem: None,
            operation: progress,
            restore_test: None,
            former,
            copy_snapshots,
            shortage: None,
            missing_bind: None,
            is_copy_damaged: self.volume_agents.damaged.contains(&node_id),
            copy_serial: None,
            newer_copy: None,
            images: volume.status.images.clone(),
            image_problem: None,
        }
    }

    /// The data of the present epoch, if its primary node can send it.
    fn row_on_holder(&self, volume: &Volume) -> Option<u64> {
        let live = self.volume_agents.disks.get(&(volume.node_id, volume.id))?.live?;
        (live.0 == volume.epoch && self.works(volume.node_id)).then_some(live.1)
    }

    fn stage(
        &mut self,
        disk: &mut Disk,
        volume: &Volume,
        operation: &Operation,
    ) -> Option<Progress> {
        if operation.step == Step::Activating {
            let (_, row) = disk.staged.take()?;
            let newest = self.volume_agents.newest.insert(volume.id, row).unwrap_or(0);
            assert!(
                operation.source != DataSource::Holder || row == newest,
                "a move has lost rows"
            );
            (disk.live, disk.layout) = (Some((volume.epoch, row)), volume.wanted_layout());
            return None;
        }
        let row = match operation.source {
            _ if self.volume_agents.broken.contains(&operation.target) => None,
            DataSource::Holder => {
                Some(self.row_on_holder(volume).or((!volume.materialized).then_some(0))?)
            }
            DataSource::Copy => {
                let is_chosen =
                    |at: Timestamp| operation.snapshot.is_none_or(|id| id == snapshot_id(at));
                let chosen =
                    disk.copy.into_iter().chain(disk.parent).find(|(at, _)| is_chosen(*at));
                self.volume_agents.promoted.extend(chosen.map(|(at, _)| (volume.id, at)));
                chosen.map(|(_, row)| row)
            }
            DataSource::Backup { .. } => self.volume_agents.backups.last().copied(),
            DataSource::Empty => Some(0),
            DataSource::Local(_) => None,
        };
        let Some(row) = row else { return Some(Progress::Failed("it is broken".to_owned())) };
        disk.staged = Some((operation.id, row));
        Some(if operation.step == Step::Finishing { Progress::Finished } else { Progress::Staged })
    }

    fn hold(&mut self, disk: &mut Disk, volume: &Volume, row: u64) -> Held {
        let backup = volume.status.backups.wanted.map(|id| {
            if self.volume_agents.broken.contains(&volume.node_id) {
                return (id, Err(ReportedError::new("it is broken")));
            }
            if disk.backed_up.replace(id) != Some(id) {
                self.volume_agents.backups.push(row);
            }
            (
                id,
                Ok(MadeBackup {
                    snapshot: row.to_string(),
                    size_bytes: 1,
                    ..MadeBackup::default()
                }),
            )
        });
        let sound = CheckOutcome { share: Share::after(None, 1), damage: None, inventory: None };
        let check = volume.status.backups.checks.wanted.map(|id| (id, Ok(sound)));
        let mut running = self
            .state
            .volume_tasks(volume.id)
            .filter(|task| self.containers.contains_key(&task.id));
        let is_fenced = volume.failover_within().is_some()
            && running.all(|task| self.fenced.contains(&task.id));
        Held {
            layout: disk.layout,
            size_bytes: Some(row),
            is_fenced,
            backup,
            check,
            ..Held::default()
        }
    }
}

/// Returns the number of the replication period that contains `at`. All copies are made in the same
/// tick of each period, like the copies of a consistency group.
fn round(at: Timestamp, every: Duration) -> u128 {
    snapshot_id(at) / every.as_nanos().max(1)
}

fn snapshot_id(at: Timestamp) -> u128 {
    at.since(Timestamp(0)).as_nanos()
}

impl VolumeAgents {
    /// The epochs of all data on all hosts, in use or retained.
    pub(super) fn epochs(&self) -> Vec<u64> {
        let of_disk = |disk: &Disk| {
            Vec::from_iter(disk.aside.iter().copied().chain(disk.live.map(|(epoch, _)| epoch)))
        };
        self.disks.values().flat_map(of_disk).collect()
    }

    fn write(&mut self, volume: &Volume, must_exist: bool) {
        let disk = self.disks.entry((volume.node_id, volume.id)).or_default();
        assert!(disk.live.is_some() || !must_exist, "a task has got an empty volume");
        let newest = self.newest.get(&volume.id).copied().unwrap_or(0);
        assert_eq!(disk.live.unwrap_or((1, 0)), (volume.epoch, newest), "a task has got old data");
        self.rows += 1;
        disk.live = Some((volume.epoch, self.rows));
        self.newest.insert(volume.id, self.rows);
        self.written_in.insert(volume.id, volume.epoch);
    }
}
