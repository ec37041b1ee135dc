//! The volumes of the cluster, and their settings.

use super::mirror::Mirror;
use crate::body::BodyPath;
use crate::error::ApiResult;
use crate::time::rfc3339;
use shoal_model::control::{NodeView, ServiceView};
use shoal_model::primitives::schedule::{Overlap, Schedule};
use shoal_model::primitives::zone::Zone;
use shoal_model::volume::catalog::Inventory;
use shoal_model::volume::checks::Attempt;
use shoal_model::volume::policy::{COPY_EVERY_DEFAULT, PAUSE_MAX_DEFAULT, SECRET_DEFAULT};
use shoal_model::volume::restore_test::{FailedRehearsal, Proof};
use shoal_model::volume::status::{
    BackupRecord, Backups, Failure, FormerData, Outcome, StandbyCopy,
};
use shoal_model::volume::{
    BackupPolicy, CopyPolicy, DataSource, Fate, Layout, Operation, Repository, Retention, SlotKey,
    Snapshots, Step, VolumePolicy,
};
use shoal_model::{Node, NodeId, NodeState, Service, ServiceId, Timestamp, Volume, VolumeId};
use shoal_wire::docker::volume_policy as settings;
use shoal_wire::go::non_empty;
use shoal_wire::v1::restore;
use shoal_wire::v1::volume::{self as wire, HolderState, OperationKind, OperationStep};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The nodes and services that volumes refer to by id.
pub(crate) struct Surroundings {
    nodes: BTreeMap<NodeId, Node>,
    services: BTreeMap<ServiceId, Service>,
}

impl Surroundings {
    pub(crate) fn new(nodes: Vec<NodeView>, services: Vec<ServiceView>) -> Self {
        let services =
            services.into_iter().map(|service| service.service).filter(|it| !it.pending_delete);
        Self {
            nodes: nodes.into_iter().map(|node| (node.node.id, node.node)).collect(),
            services: services.map(|it| (it.id, it)).collect(),
        }
    }

    fn node_name(&self, id: NodeId) -> String {
        self.nodes.get(&id).map_or_else(|| id.to_string(), Node::display_name)
    }

    fn state(&self, id: NodeId) -> HolderState {
        match self.nodes.get(&id).map(|node| node.status.state) {
            Some(NodeState::Ready) => HolderState::Ready,
            Some(NodeState::Unknown | NodeState::Disconnected) => HolderState::Silent,
            Some(NodeState::Down) => HolderState::Down,
            None => HolderState::Removed,
        }
    }
}

/// Converts a volume to its API form. Without `around`, the fields that come from other objects,
/// such as the names of nodes, stay empty.
pub(crate) fn write(volume: Volume, around: Option<&Surroundings>, now: Timestamp) -> wire::Volume {
    let name = |id: NodeId| around.map(|it| it.node_name(id)).unwrap_or_default();
    let slot = |it: &SlotKey| wire::Slot { service_id: it.service_id.to_string(), slot: it.slot };
    let copy = |it: &StandbyCopy| wire::StandbyCopy {
        lacks_images: volume.status.images.iter().any(|image| !it.images.contains(image)),
        node_id: it.node_id.to_string(),
        node: name(it.node_id),
        as_of: it.as_of.map(rfc3339),
        age_ms: it.as_of.map(|as_of| millis(now.since(as_of))),
        problem: it.problem.clone(),
    };
    let status = &volume.status;
    let restore_tests = &status.restore_tests;
    let obstacle = status.failover_outcome.clone().and_then(Result::err);
    wire::Volume {
        id: volume.id.to_string(),
        node_id: volume.node_id.to_string(),
        node: name(volume.node_id),
        node_state: around.map(|it| it.state(volume.node_id)),
        epoch: volume.epoch,
        created_at: rfc3339(volume.meta.created_at),
        bound_slots: volume.bound_slots.iter().map(slot).collect(),
        used_by: around.map(|around| volume.users(around.services.values())).unwrap_or_default(),
        materialized: volume.materialized,
        awaits_data: status.awaits_data,
        in_doubt: status.doubt.is_some(),
        shared: volume.is_shared(),
        problem: status.problem.clone(),
        layout: match status.layout {
            Layout::Directory => wire::Layout::Directory,
            Layout::Btrfs => wire::Layout::Btrfs,
        },
        size_bytes: status.size_bytes,
        policy: write_policy(&volume.policy),
        copies: status.copies.iter().map(copy).collect(),
        failover_armed: status.failover_outcome == Some(Ok(())),
        failover_obstacle: obstacle.map(|err| err.message),
        unseen_failover_at: status.unseen_failover.as_ref().map(|failover| rfc3339(failover.at)),
        shortages: status
            .shortages
            .iter()
            .map(|(node_id, shortage)| shortage.describe(&name(*node_id)))
            .collect(),
        running_backup: status.backups.wanted.map(|id| id.to_string()),
        last_backup: status.backups.last_success.as_ref().map(write_backup),
        failed_backup: status.backups.last_failure.as_ref().map(write_failure),
        running_rehearsal: restore_tests.running.as_ref().map(|running| running.id.to_string()),
        last_rehearsal: restore_tests
            .last_success
            .as_ref()
            .map(|it| write_proof(&volume, it, name(it.node_id))),
        failed_rehearsal: restore_tests.last_failure.as_ref().map(write_failed_restore_test),
        checks: write_checks(&status.backups),
        operation: status
            .operation
            .as_ref()
            .map(|it| write_operation(&volume, it, name(it.target))),
        last_operation: status.last_operation.as_ref().map(write_outcome),
        former: status.former.iter().map(|it| write_former(it, name(it.node_id))).collect(),
        together: status.together.iter().map(ToString::to_string).collect(),
        stack: volume.stack().map(str::to_owned),
        declared: write_policy(&volume.declared),
        name: volume.name,
        driver: volume.driver,
        labels: volume.labels,
        options: volume.options,
    }
}

fn write_former(former: &FormerData, node: String) -> wire::FormerData {
    wire::FormerData {
        node_id: former.node_id.to_string(),
        node,
        epoch: former.epoch,
        kept: former.fate == Fate::Keep,
        name: former.retained_as.clone(),
    }
}

/// The retained volumes that the cluster has on record, and any others that the nodes have found.
pub(crate) fn write_set_aside(volumes: &[Volume], nodes: &[NodeView]) -> Vec<wire::SetAsideData> {
    let by_id: BTreeMap<_, _> = volumes.iter().map(|volume| (volume.id, volume)).collect();
    let names: BTreeMap<_, _> =
        nodes.iter().map(|view| (view.node.id, view.node.display_name())).collect();
    let mut all = BTreeMap::new();
    let mut add =
        |node_id: NodeId, name: &String, marker: Option<(VolumeId, u64)>, at: Option<Timestamp>| {
            let volume = marker.and_then(|(id, _)| by_id.get(&id));
            let epoch = marker.map(|(_, epoch)| epoch);
            let data = wire::SetAsideData {
                node_id: node_id.to_string(),
                node: names.get(&node_id).cloned().unwrap_or_else(|| node_id.to_string()),
                name: name.clone(),
                volume: volume.map(|volume| volume.name.clone()),
                epoch,
                is_newer: volume.is_some_and(|volume| epoch >= Some(volume.epoch)),
                replaced_at: at.map(rfc3339),
            };
            all.insert((node_id, name.clone()), data);
        };
    let in_use: BTreeSet<_> = volumes.iter().map(|volume| (volume.node_id, &volume.name)).collect();
    for node in nodes.iter().map(|view| &view.node) {
        for found in
            node.data.strays.iter().filter(|found| !in_use.contains(&(node.id, &found.name)))
        {
            add(node.id, &found.name, found.marker, None);
        }
    }
    for volume in volumes {
        for former in volume.status.former.iter().filter(|former| former.fate == Fate::Keep) {
            let Some(name) = &former.retained_as else { continue };
            add(former.node_id, name, Some((volume.id, former.epoch)), former.replaced_at);
        }
    }
    all.into_values().collect()
}

pub(crate) fn write_failure(it: &Failure) -> wire::FailedBackup {
    wire::FailedBackup { id: it.id.to_string(), at: rfc3339(it.at), reason: it.reason.clone() }
}

pub(crate) fn write_attempt(Attempt { id, at, reason }: &Attempt) -> wire::FailedBackup {
    wire::FailedBackup { id: id.to_string(), at: rfc3339(*at), reason: reason.clone() }
}

pub(crate) fn write_checks(backups: &Backups) -> wire::RepositoryChecks {
    let checks = &backups.checks;
    let inventory = backups.catalog.as_ref().map(|catalog| &catalog.inventory);
    let last = checks.last.as_ref().map(|record| wire::FinishedCheck {
        id: record.id.to_string(),
        at: rfc3339(record.at),
        part: record.result.share.number,
        parts: record.result.share.of,
        damage: record.result.damage.clone(),
    });
    let failed = checks.last_failure.as_ref().map(write_attempt);
    wire::RepositoryChecks {
        running: checks.wanted.map(|id| id.to_string()),
        last,
        failed,
        missing: inventory.and_then(Inventory::loss).map(|lost| lost.to_string()),
        unknown: inventory.and_then(Inventory::unremembered).map(|found| found.to_string()),
    }
}

pub(crate) fn write_backup(record: &BackupRecord) -> wire::FinishedBackup {
    wire::FinishedBackup {
        id: record.id.to_string(),
        at: rfc3339(record.at),
        snapshot: record.made.snapshot.clone(),
        size_bytes: record.made.size_bytes,
        added_bytes: record.made.added_bytes,
        pause_ms: millis(record.made.pause),
        warning: record.made.warning.clone(),
        append_only: record.made.is_append_only,
        split: record.made.split.clone(),
    }
}

fn write_proof(volume: &Volume, proof: &Proof, node: String) -> restore::PassedRehearsal {
    let known = volume.backup_history().known;
    // The restore test result and the known backup each have only a prefix of the snapshot id.
    // Either prefix may be the longer one, so they are compared both ways.
    let backup =
        known.iter().find(|it| it.is(&proof.snapshot) || it.snapshot.starts_with(&proof.snapshot));
    restore::PassedRehearsal {
        id: proof.id.to_string(),
        at: rfc3339(proof.at),
        snapshot: proof.snapshot.clone(),
        backup_at: backup.map(|it| rfc3339(it.at)),
        node_id: proof.node_id.to_string(),
        node,
        took_ms: millis(proof.took),
    }
}

fn write_failed_restore_test(failure: &FailedRehearsal) -> restore::FailedRehearsal {
    let FailedRehearsal { id, at, reason } = failure;
    restore::FailedRehearsal { id: id.to_string(), at: rfc3339(*at), reason: reason.clone() }
}

fn write_operation(volume: &Volume, operation: &Operation, node: String) -> wire::VolumeOperation {
    // After the switch, the volume's primary node is the operation's target. So the source node is
    // read from the former data of the previous epoch.
    let former = volume.status.former.iter().find(|former| former.epoch + 1 == volume.epoch);
    let former = former.filter(|_| operation.step == Step::Activating);
    let stays = former.map_or(volume.node_id, |former| former.node_id) == operation.target;
    wire::VolumeOperation {
        id: operation.id.to_string(),
        kind: match kind(&operation.source) {
            OperationKind::Move if stays => OperationKind::Conversion,
            kind => kind,
        },
        step: match operation.step {
            Step::Staging => OperationStep::Staging,
            Step::Stopping => OperationStep::Stopping,
            Step::Finishing => OperationStep::Finishing,
            Step::Activating => OperationStep::Activating,
        },
        node_id: operation.target.to_string(),
        node,
        started_at: rfc3339(operation.started_at),
        stopped_at: operation.stopped_at.map(rfc3339),
    }
}

fn write_outcome(outcome: &Outcome) -> wire::EndedOperation {
    wire::EndedOperation {
        id: outcome.id.to_string(),
        kind: kind(&outcome.source),
        at: rfc3339(outcome.at),
        started_at: outcome.started_at.map(rfc3339),
        stopped_ms: millis(outcome.stopped_for),
        error: outcome.error.clone(),
    }
}

const fn kind(source: &DataSource) -> OperationKind {
    match source {
        DataSource::Holder => OperationKind::Move,
        DataSource::Copy => OperationKind::Failover,
        DataSource::Backup { .. } => OperationKind::Restore,
        DataSource::Empty => OperationKind::Reset,
        DataSource::Local(_) => OperationKind::Adoption,
    }
}

pub(crate) fn repository(location: String, secret: Option<String>) -> Repository {
    Repository { location, secret: secret.unwrap_or_else(|| SECRET_DEFAULT.to_owned()) }
}

/// Fills in the defaults. The leader checks the values.
pub(crate) fn read_policy(
    policy: settings::VolumePolicy,
    at: &BodyPath,
) -> ApiResult<VolumePolicy> {
    if policy.backup.as_ref().is_some_and(|backup| backup.to.is_empty()) {
        return Err(at.error("Backup.To", "a backup needs a repository"));
    }
    let backup = policy.backup.map(|backup| BackupPolicy {
        repository: repository(backup.to, backup.secret),
        schedule: backup.schedule.map(|times| Schedule {
            times,
            zone: Zone::named(""),
            overlap: Overlap::Skip,
        }),
        keep: Retention {
            last: backup.keep_last,
            hourly: backup.keep_hourly,
            daily: backup.keep_daily,
            weekly: backup.keep_weekly,
            monthly: backup.keep_monthly,
            yearly: backup.keep_yearly,
            all_for: backup.keep_all_for_ms.map(Duration::from_millis),
        },
        pause_max: backup.max_pause_ms.map_or(PAUSE_MAX_DEFAULT, Duration::from_millis),
        before: backup.before,
        after: backup.after,
        verify: backup.verify,
        verify_every: backup.verify_every_ms.map(Duration::from_millis),
        check_every: backup.check_every_ms.map(Duration::from_millis),
        size_bytes_min: backup.min_size_bytes,
    });
    let copies = policy.copies.map(|it| CopyPolicy {
        count: it.count,
        every: it.every_ms.map_or(COPY_EVERY_DEFAULT, Duration::from_millis),
        size_bytes: non_empty(it.size_bytes),
        bytes_per_second_max: non_empty(it.bytes_per_second),
        failover_within: non_empty(it.failover_within_ms).map(Duration::from_millis),
    });
    let snapshots = match policy.snapshots {
        None => Snapshots::Unset,
        Some(given) if given.is_enabled() => {
            Snapshots::On { size_bytes: non_empty(given.size_bytes) }
        }
        Some(_) => Snapshots::Off,
    };
    let off = policy.off.into_iter().map(Mirror::mirror).collect();
    Ok(VolumePolicy {
        backup,
        copies,
        apart: policy.apart,
        one_writer: policy.one_writer,
        off,
        snapshots,
    })
}

pub(crate) fn write_policy(policy: &VolumePolicy) -> settings::VolumePolicy {
    let backup = policy.backup.clone().map(|backup| settings::BackupPolicy {
        to: backup.repository.location,
        secret: Some(backup.repository.secret),
        schedule: backup.schedule.map(|schedule| schedule.times),
        keep_last: backup.keep.last,
        keep_hourly: backup.keep.hourly,
        keep_daily: backup.keep.daily,
        keep_weekly: backup.keep.weekly,
        keep_monthly: backup.keep.monthly,
        keep_yearly: backup.keep.yearly,
        keep_all_for_ms: backup.keep.all_for.map(millis),
        check_every_ms: backup.check_every.map(millis),
        min_size_bytes: backup.size_bytes_min,
        max_pause_ms: Some(millis(backup.pause_max)),
        before: backup.before,
        after: backup.after,
        verify: backup.verify,
        verify_every_ms: backup.verify_every.map(millis),
    });
    let copies = policy.copies.as_ref().map(|copies| settings::CopyPolicy {
        count: copies.count,
        every_ms: Some(millis(copies.every)),
        size_bytes: copies.size_bytes.unwrap_or(0),
        bytes_per_second: copies.bytes_per_second_max.unwrap_or(0),
        failover_within_ms: copies.failover_within.map_or(0, millis),
    });
    let snapshots = match policy.snapshots {
        Snapshots::Unset => None,
        Snapshots::Off => Some((false, 0)),
        Snapshots::On { size_bytes } => Some((true, size_bytes.unwrap_or(0))),
    };
    let snapshots = snapshots.map(|(enabled, size_bytes)| settings::SnapshotPolicy {
        enabled: Some(enabled),
        size_bytes,
    });
    let off = policy.off.iter().map(|part| part.mirror()).collect();
    settings::VolumePolicy {
        backup,
        copies,
        apart: policy.apart,
        one_writer: policy.one_writer,
        off,
        snapshots,
    }
}

pub(crate) fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}
