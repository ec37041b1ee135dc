//! Why a task has to wait for its volumes although a node may be eligible. The texts are stored
//! with the task, so they contain nothing that changes with time.

use shoal_model::primitives::fencing;
use shoal_model::spec::OnPartition;
use shoal_model::task::{Refusal, RefusalKind};
use shoal_model::volume::{BtrfsSupport, DataSource, Step, declaration};
use shoal_model::{NodeId, OperationId, ServiceMode, Task, TaskId, Timestamp, Volume, VolumeId};
use shoal_rules::access::Later;
use shoal_rules::data::volumes::changes::{operation, operation_name, set_policy};
use shoal_rules::data::volumes::placement::check_layout;
use shoal_rules::data::volumes::protection::followed;
use shoal_rules::data::volumes::{markers, terms};
use shoal_rules::task::{is_on_down_node, longest_fence_timeout};
use shoal_rules::{IdSource, Moment};
use shoal_store::{State, holds_node, slot_of};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The volumes that the tasks of removed or stopped services, or of removed nodes, may still have
/// open. Without a wait for them, a database that is removed and created again would run twice on
/// the same files.
pub(super) struct RemovedWriters<'a> {
    /// A task that may still have the data open, by the volume's name or by the host path.
    open: BTreeMap<&'a Path, &'a Task>,
    /// The time until the first of the writers on unreachable nodes is certain to have stopped.
    pub(super) fence_left: Option<Duration>,
}

impl<'a> RemovedWriters<'a> {
    pub(super) fn of(state: &'a State, down_for: &BTreeMap<NodeId, Duration>, now: Moment) -> Self {
        let timeout = longest_fence_timeout(state, now);
        let stopping = state.services_removed().flat_map(|service| {
            state.tasks_by_service(service.id).chain(state.one_offs_of(service.id))
        });
        let no_replicas = ServiceMode::Replicated { replicas: 0 };
        let stopped = state.live_services().filter(|service| service.spec.mode == no_replicas);
        let stopping = stopped.flat_map(|it| state.tasks_by_service(it.id)).chain(stopping);
        let mut found = Self { open: BTreeMap::new(), fence_left: None };
        for task in stopping.filter(|task| holds_node(task)) {
            let Some(node_id) = task.node_id else { continue };
            let answers = state.ready_node(node_id).is_some();
            let passed = down_for.get(&node_id).copied().unwrap_or_default();
            let left = (timeout + fencing::MARGIN).saturating_sub(passed);
            let is_fencing = task.on_partition == OnPartition::Stop && !left.is_zero();
            let paths = task.spec.written_paths().filter(|_| answers);
            found.open.extend(paths.map(|path| (Path::new(path), &**task)));
            // A volume on an unreachable node keeps new tasks waiting anyway, unless it is shared.
            for volume in state
                .volumes_of(task)
                .filter(|volume| answers || (is_fencing && volume.is_shared()))
            {
                found.open.insert(Path::new(&volume.name), task);
                if !answers {
                    found.fence_left =
                        Some(found.fence_left.map_or(left, |fence_left| fence_left.min(left)));
                }
            }
        }
        let stranded =
            state.volumes().filter(|it| it.is_shared() && state.node(it.node_id).is_none());
        for volume in stranded {
            let mut tasks = state.tasks_by_node(volume.node_id);
            let writer =
                tasks.find(|it| it.unexpired_fence().is_some() && it.spec.writes(&volume.name));
            found.open.extend(writer.map(|task| (Path::new(&volume.name), &**task)));
        }
        found
    }

    fn refusal(&self, state: &State, task: &Task) -> Option<Refusal> {
        if self.open.is_empty() {
            return None;
        }
        // Skip the mounts that the task being replaced also has. They add no new writer, and
        // waiting would leave the service down.
        let is_new = |name: &&str| {
            let has = |old: &Task| {
                old.spec.named_volumes().chain(old.spec.written_paths()).any(|own| own == *name)
            };
            !state.tasks_beside(task).any(|old| old.status.container.is_some() && has(old))
        };
        let mut names = task.spec.named_volumes().chain(task.spec.written_paths()).filter(is_new);
        let (name, user) = names.find_map(|name| {
            let user = self.open.get(Path::new(name))?;
            (user.service_id != task.service_id).then_some((name, *user))
        })?;
        let service = &user.service_name;
        let is_removed = state.service(user.service_id).is_none_or(|it| it.pending_delete);
        let how = if is_removed { "removed" } else { "stopped" };
        let kind = if name.starts_with('/') { "the path" } else { "volume" };
        let reason = match user.unexpired_fence() {
            Some(_) => {
                format!("`{}` may still be using {kind} `{name}` on a removed node", user.name())
            }
            None => format!("the {how} service `{service}` is still using {kind} `{name}`"),
        };
        Some(refusal(reason, "wait until its tasks have stopped".to_owned()))
    }
}

/// Returns why the task must wait, regardless of the node.
pub(super) fn before_placement(
    state: &State,
    removed: &RemovedWriters<'_>,
    task: &Task,
) -> Option<Refusal> {
    let bound = state.volumes_bound_to(slot_of(task));
    let closed =
        bound.filter(|volume| task.spec.mount_of(&volume.name).is_some()).find_map(|volume| {
            if volume.is_closed() {
                return Some(kept_closed(state, volume));
            }
            // If the primary node is not ready, a warning about the volume's generation markers
            // comes first. The usual advice for a lost node would be a restore, which hides the
            // newer data.
            let warning = state
                .ready_node(volume.node_id)
                .is_none()
                .then(|| markers::warning(state, volume))??;
            Some(refusal(warning.reason, warning.fix))
        });
    closed.or_else(|| second_writer(state, task)).or_else(|| removed.refusal(state, task))
}

/// Returns why the task must wait on the node that was chosen for it. `prepared` are the volumes
/// that this pass creates.
pub(super) fn on_node(
    state: &State,
    prepared: &[Volume],
    task: &Task,
    node_id: NodeId,
) -> Option<Refusal> {
    task.spec.named_volumes().find_map(|name| {
        let new = prepared.iter().find(|volume| volume.node_id == node_id && volume.name == name);
        let volume = new.or_else(|| state.mount_obstacle(node_id, name).map(|volume| &**volume))?;
        if volume.node_id == node_id {
            return Some(kept_closed(state, volume));
        }
        let node = state.node_name(node_id);
        let holder = state.node_name(volume.node_id);
        Some(refusal(
            format!(
                "volume `{name}` of node `{holder}` is being moved to node `{node}`, or has old \
                 data there"
            ),
            format!("wait, or pause node `{node}` so that the task is scheduled on another node"),
        ))
    })
}

/// Rejects a second writer for a single-writer volume. `placed` are the earlier assignments of this
/// pass.
pub(super) fn beside_one_writer(
    state: &State,
    placed: &[(&Task, NodeId)],
    task: &Task,
    node_id: NodeId,
) -> Option<Refusal> {
    let (name, rival) = state.rival_writer(task, node_id, placed)?;
    if task.one_off.is_some() || rival.one_off.is_some() {
        return Some(beside_one_off(task, name, rival));
    }
    Some(refusal(
        format!(
            "volume `{name}` may have only one writer, and `{}` is already its writer",
            rival.name()
        ),
        format!(
            "stop that task, mount the volume read-only, or allow several writers with \
             `shoal volume update --one-writer=false {name}`"
        ),
    ))
}

/// Returns the refusal for a second writer when one of the two tasks is a one-off task. `name` is a
/// volume name or a host path.
fn beside_one_off(task: &Task, name: &str, rival: &Task) -> Refusal {
    let kind = if name.starts_with('/') { "the path" } else { "volume" };
    let service = &rival.service_name;
    let reason = format!(
        "`{}` is writing {kind} `{name}`, and a second writer could destroy its data",
        rival.name()
    );
    let fix = match (task.one_off, rival.one_off) {
        (None, _) => "wait until that `shoal svc run` has ended, or end it".to_owned(),
        (Some(_), Some(_)) => {
            "wait until that `shoal svc run` has ended, or add `--volumes read-only` or `--volumes none`".to_owned()
        }
        (Some(one_off), None) => {
            let sharing = if one_off.shares_volumes {
                "The volume is set to have only one writer, so it can't be shared"
            } else {
                "If several writers are safe, as for uploaded files, add `--volumes shared`"
            };
            // A global service can't be scaled.
            let scaling = if rival.slot == 0 {
                String::new()
            } else {
                format!(", or scale `{service}` to 0 first")
            };
            format!(
                "add `--volumes read-only` or `--volumes none`, or use `shoal svc exec {service}`{scaling}. {sharing}"
            )
        }
    };
    refusal(reason, fix)
}

fn kept_closed(state: &State, volume: &Volume) -> Refusal {
    let name = &volume.name;
    let holder = state.node(volume.node_id).map(|node| &**node);
    let way_out = || {
        let is_ambiguous =
            state.volumes().any(|other| other.name == *name && other.id != volume.id);
        shoal_scheduler::way_out(volume, holder, is_ambiguous)
    };
    let Some(operation) = &volume.status.operation else {
        if let Some(warning) = markers::warning(state, volume) {
            return refusal(warning.reason, warning.fix);
        }
        if volume.status.doubt.is_some() {
            return refusal(
                format!("the generation markers of volume `{name}` are being compared"),
                "wait".to_owned(),
            );
        }
        let error =
            volume.status.last_operation.as_ref().and_then(|operation| operation.error.as_deref());
        let reason = format!(
            "volume `{name}` has no data: {}",
            error.unwrap_or("the data was never written to the volume")
        );
        return refusal(reason, way_out());
    };
    let is_stuck = volume.status.problem.is_some() || holder.is_none_or(|holder| holder.is_down());
    let kind = operation_name(volume, operation);
    let node = state.node_name(operation.target);
    if operation.step == Step::Activating && is_stuck {
        return refusal(
            format!("node `{node}` has not finished the {kind} of volume `{name}`"),
            way_out(),
        );
    }
    refusal(
        format!("the {kind} of volume `{name}` is under way"),
        "wait, and check the progress with `shoal volume ls --cluster`".to_owned(),
    )
}

/// Rejects a task while an earlier task of its slot may still be writing on an unreachable node, if
/// the new task could start with different data, or with the same shared data. With local data that
/// happens only when an update changes the mounts; otherwise the volume itself keeps the task
/// waiting.
fn second_writer(state: &State, task: &Task) -> Option<Refusal> {
    let service = state.service(task.service_id).filter(|_| task.slot != 0)?;
    let may_write =
        |old: &&Task| old.on_partition == OnPartition::Keep && is_on_down_node(state, old);
    let (old, volume) = state.tasks_beside(task).filter(may_write).find_map(|old| {
        let has_one_writer = |name: &str| {
            let target = old.spec.mount_of(name).map(|it| &it.target);
            service.spec.one_writer_mounts().any(|mount| Some(&mount.target) == target)
        };
        Some((
            old,
            state
                .volumes_of(old)
                .find(|volume| !volume.is_shared() || has_one_writer(&volume.name))?,
        ))
    })?;
    if task.spec.named_volumes().any(|name| state.home_of(slot_of(task), name) == old.node_id) {
        return None;
    }
    let node = state.node_name(old.node_id?);
    let volume = &volume.name;
    Some(refusal(
        format!(
            "`{}` may still be running with volume `{volume}` on node `{node}`, which is down",
            old.name()
        ),
        format!("bring node `{node}` back, or switch it off and run `shoal node rm {node}`"),
    ))
}

/// Returns the new volumes of these placements that need a disk image for their snapshots. Each
/// gets the image before its first task starts, because a later conversion would stop a database in
/// the middle of its first start.
pub(super) fn to_prepare(
    state: &State,
    placements: &[(TaskId, NodeId)],
    now: Timestamp,
    ids: &dyn IdSource,
) -> Vec<Volume> {
    let mut prepared: Vec<Volume> = Vec::new();
    let placed = placements.iter().filter_map(|(task_id, node_id)| {
        let task = state.task(*task_id)?;
        let service =
            state.service(task.service_id).filter(|service| !service.spec.volumes.is_empty())?;
        Some((service, task, state.node(*node_id)?))
    });
    for (service, task, node) in placed {
        let needs_image = node
            .description
            .as_ref()
            .is_some_and(|description| description.volumes.btrfs == BtrfsSupport::Image);
        for name in task.spec.named_volumes().filter(|_| needs_image) {
            let is_taken = state.volume_by_name(node.id, name).is_some()
                || state.name_rival(node.id, name).is_some()
                || prepared.iter().any(|volume| volume.node_id == node.id && volume.name == name);
            let declared = declaration(&service.spec.volumes, service, task, name);
            let Some(declared) = declared.filter(|it| it.needs_snapshots() && !is_taken) else {
                continue;
            };
            let id = VolumeId::from_bits(ids.bits());
            let mut volume = Volume::for_task(id, name, node.id, &task.spec, node.volume_plugins());
            volume.bound_slots.extend((task.slot != 0).then(|| slot_of(task)));
            let policy = followed(&volume.policy, &volume.declared, declared);
            let is_by_deployer = Later::new(state).has_deployers_settings(service);
            if is_by_deployer {
                terms::note_first_terms(state, &mut volume, declared, now);
            }
            volume.declared = declared.clone();
            set_policy(&mut volume, policy, is_by_deployer, now);
            volume.status.operation = Some(operation(
                OperationId::from_bits(ids.bits()),
                DataSource::Holder,
                node.id,
                now,
            ));
            if volume.has_local_data() && check_layout(&volume, node).is_ok() {
                prepared.push(volume);
            }
        }
    }
    prepared
}

/// Whether two versions of a volume give the same placements and the same refusals. Most changes
/// are new sizes and ages.
pub(super) fn is_alike(one: &Volume, other: &Volume) -> bool {
    let seen = |volume: &Volume| {
        let flags = [
            volume.is_closed(),
            volume.whole_copies().next().is_some(),
            volume.policy.backup.is_some(),
        ];
        (volume.node_id, volume.epoch, flags, volume.policy.one_writer, volume.declared.one_writer)
    };
    seen(one) == seen(other)
        && (&one.bound_slots, &one.used_by) == (&other.bound_slots, &other.used_by)
        && (&one.status.operation, &one.status.former)
            == (&other.status.operation, &other.status.former)
        && (one.status.problem == other.status.problem || !one.is_closed())
}

/// Creates a volume refusal. Its node count of 0 means that it applies to every node.
const fn refusal(reason: String, fix: String) -> Refusal {
    Refusal { filter: RefusalKind::Volume, reason, fix, nodes: 0 }
}
