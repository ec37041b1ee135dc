//! Assigns a task to a node. The assignment is checked against the state when the entry is applied,
//! not when it was planned.

use super::fit::{check_fit, named_resources};
use super::networks::check_endpoints;
use super::rules::{check_version, invalid};
use super::tasks::slot_of;
use super::transaction::Transaction;
use shoal_model::cluster::level;
use shoal_model::network::Endpoint;
use shoal_model::service::template;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::task::VolumeAttachment;
use shoal_model::volume::{SlotName, USED_BY_MAX};
use shoal_model::{
    NodeId, Task, TaskId, TaskSpec, TaskState, TaskStatus, Version, Volume, VolumeId,
    is_named_after,
};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The status message of a task that has been assigned to a node.
const ASSIGNED_MESSAGE: &str = "scheduler assigned task to node";

impl Transaction<'_> {
    pub(crate) fn assign(
        &mut self,
        task_id: TaskId,
        version: Version,
        node_id: NodeId,
        new_volumes: &[(VolumeId, String)],
        endpoints: &[Endpoint],
    ) -> Result<(), Rejection> {
        let key = ObjectKey::Task(task_id);
        let task = self.state.task(task_id).ok_or(Rejection::NotFound(key))?;
        check_version(key, version, task.meta.version)?;
        if task.status.state >= TaskState::Assigned {
            return Err(invalid(key, "a task can only be assigned to a node once"));
        }
        let mut task = Task::clone(task);
        let misfit = |reason| Rejection::DoesNotFit { task_id, node_id, reason };
        check_fit(self.state, &task, node_id, None).map_err(|err| misfit(err.to_string()))?;
        check_endpoints(self.state, &task, node_id, endpoints)
            .map_err(|err| misfit(err.to_string()))?;
        let node = self.state.node(node_id);
        match node.map_or(Ok(None), |node| template::for_node(&task.spec.container, node)) {
            Ok(None) => {}
            Ok(Some(container)) => {
                task.spec = Arc::new(TaskSpec { container, ..TaskSpec::clone(&task.spec) });
            }
            // The task fails. If the entry were rejected instead, the scheduler would propose it
            // for ever.
            Err(err) => {
                let state = TaskState::Rejected;
                let err = err.to_string();
                task.status = TaskStatus { state, at: self.time, err, ..TaskStatus::default() };
                self.replace(task);
                return Ok(());
            }
        }
        task.named_resources =
            node.map(|node| named_resources(self.state, &task, node)).unwrap_or_default();
        // The task's fencing is decided again here, because only the assigned node's plugins tell
        // whether a plugin's volume is shared.
        if let Some((node, service)) = node.zip(self.state.service(task.service_id))
            && service.spec.on_partition_with(node.volume_plugins()) == OnPartition::Stop
        {
            task.on_partition = OnPartition::Stop;
        }
        task.endpoints = endpoints.to_vec();
        task.volumes = self.attach_volumes(&task, node_id, new_volumes)?;
        self.hold_paths(&task, node_id);
        self.record_project_copies(&task, node_id);
        if self.state.fails_over(&task) {
            task.on_partition = OnPartition::Stop;
        }
        task.node_id = Some(node_id);
        task.status = TaskStatus {
            state: TaskState::Assigned,
            at: self.time,
            message: ASSIGNED_MESSAGE.to_owned(),
            ..TaskStatus::default()
        };
        self.replace(task);
        Ok(())
    }

    fn attach_volumes(
        &mut self,
        task: &Task,
        node_id: NodeId,
        new_volumes: &[(VolumeId, String)],
    ) -> Result<Vec<VolumeAttachment>, Rejection> {
        if let Some((name, rival)) = self.state.rival_writer(task, node_id, &[]) {
            let reason =
                format!("volume `{name}` allows only one writer, which is task `{}`", rival.id);
            return Err(Rejection::DoesNotFit { task_id: task.id, node_id, reason });
        }
        let names: BTreeSet<&str> = task.spec.named_volumes().collect();
        let mut attachments = Vec::with_capacity(names.len());
        for name in names {
            if let Some(obstacle) = self.state.mount_obstacle(node_id, name) {
                let reason = format!(
                    "mounting volume `{name}` on that node is blocked by volume `{}`",
                    obstacle.id
                );
                return Err(Rejection::DoesNotFit { task_id: task.id, node_id, reason });
            }
            let existing = self.state.volume_by_name(node_id, name);
            let has_level = self.state.feature_level() >= level::V0_3;
            let epoch = existing.map(|volume| volume.epoch).filter(|epoch| has_level && *epoch > 1);
            let (id, must_exist) = match existing {
                // A node can recreate a shared volume from a mount that describes it. A mount with
                // only the name would create an empty volume.
                Some(volume) if volume.is_shared() => {
                    let mount = task.spec.mount_of(name);
                    (
                        volume.id,
                        !mount
                            .is_some_and(|mount| mount.plugin().is_some() || mount.is_shared(&[])),
                    )
                }
                Some(volume) => (volume.id, volume.materialized),
                None => (self.make_volume(task, node_id, name, new_volumes)?, false),
            };
            if task.slot != 0 {
                let user = SlotName { service: task.service_name.clone(), slot: task.slot };
                self.change(id, |volume: &mut Volume| {
                    if !volume.is_shared() {
                        volume.bound_slots.insert(slot_of(task));
                    }
                    if !volume.used_by.contains(&user) {
                        volume.used_by.push(user);
                        volume.used_by.drain(..volume.used_by.len().saturating_sub(USED_BY_MAX));
                    }
                });
            }
            attachments.push(VolumeAttachment {
                volume_id: id,
                name: name.to_owned(),
                must_exist,
                epoch,
            });
        }
        Ok(attachments)
    }

    fn make_volume(
        &mut self,
        task: &Task,
        node_id: NodeId,
        name: &str,
        new_volumes: &[(VolumeId, String)],
    ) -> Result<VolumeId, Rejection> {
        let id =
            new_volumes.iter().find(|(_, given)| given == name).map(|(id, _)| *id).ok_or_else(
                || Rejection::DoesNotFit {
                    task_id: task.id,
                    node_id,
                    reason: format!("volume `{name}` no longer exists"),
                },
            )?;
        if self.state.volume(id).is_some() {
            return Err(Rejection::Exists(ObjectKey::Volume(id)));
        }
        let plugins = self.state.node(node_id).map_or(&[][..], |node| node.volume_plugins());
        let mut volume = Volume::for_task(id, name, node_id, &task.spec, plugins);
        // The volume joins the task's stack only if it is named after that stack. An external
        // volume must not join merely because a task of the stack was the first to mount it.
        if task.stack().is_some_and(|stack| is_named_after(name, stack)) {
            volume.stack = task.stack.clone();
        }
        self.insert(volume);
        Ok(id)
    }
}
