//! Tasks: their states only move forward, and only an assignment binds them to a node.

use crate::bounds;
use crate::indexes::{Indexes, NodeUsage};
use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::Indexed;
use crate::tasks::{
    accepts_report, advances, forwards_desired, holds_node, host_ports, is_desired_state,
    is_removable, is_unassigned,
};
use crate::transaction::Transaction;
use shoal_model::cluster::level;
use shoal_model::messages::netstate::EndpointId;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::task::EXITS_KEPT_MAX;
use shoal_model::{Task, TaskId, TaskSpec, TaskState, TaskStatus};
use std::sync::Arc;

impl Indexed for Task {
    fn add_to(&self, indexes: &mut Indexes) {
        if self.one_off.is_some() {
            indexes.one_offs.insert((self.service_id, self.id));
        } else {
            indexes.tasks_by_slot.insert((self.service_id, self.slot, self.id));
        }
        if is_unassigned(self) {
            indexes.tasks_unassigned.insert(self.id);
        }
        if is_removable(self) {
            indexes.tasks_removable.insert(self.id);
        }
        let Some(node_id) = self.node_id else { return };
        indexes.tasks_by_node.insert((node_id, self.id));
        if holds_node(self) {
            for (protocol, port) in host_ports(self) {
                indexes.ports.insert((node_id, protocol, port, self.id));
            }
            for used in &self.volumes {
                indexes.tasks_by_volume.insert((used.volume_id, self.id));
            }
            indexes.usage.entry(node_id).or_default().add(self);
            indexes.add_endpoints(&self.endpoints, EndpointId::Task(self.id));
        }
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        indexes.tasks_by_slot.remove(&(self.service_id, self.slot, self.id));
        indexes.one_offs.remove(&(self.service_id, self.id));
        indexes.tasks_unassigned.remove(&self.id);
        indexes.tasks_removable.remove(&self.id);
        let Some(node_id) = self.node_id else { return };
        indexes.tasks_by_node.remove(&(node_id, self.id));
        if holds_node(self) {
            for (protocol, port) in host_ports(self) {
                indexes.ports.remove(&(node_id, protocol, port, self.id));
            }
            for used in &self.volumes {
                indexes.tasks_by_volume.remove(&(used.volume_id, self.id));
            }
            indexes.remove_endpoints(&self.endpoints, EndpointId::Task(self.id));
            let mut usage = indexes.usage.get(&node_id).copied().unwrap_or_default();
            usage.subtract(self);
            if usage == NodeUsage::default() {
                indexes.usage.remove(&node_id);
            } else {
                indexes.usage.insert(node_id, usage);
            }
        }
    }

    fn indexed_like(&self, before: &Self) -> bool {
        let place = |task: &Task| {
            (
                (task.service_id, task.slot, task.node_id),
                (is_unassigned(task), is_removable(task), holds_node(task)),
                task.spec.resources.reservations,
            )
        };
        place(self) == place(before)
            && host_ports(self).eq(host_ports(before))
            && self.endpoints == before.endpoints
    }
}

impl Rules for Task {
    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        match before {
            Some(before) => check_task_update(before, self).and(check_fence(state, self))?,
            None => check_new_task(state, self)?,
        }
        let starts = before.is_none_or(|before| before.desired != self.desired);
        if starts { check_fenced_slot(state, self) } else { Ok(()) }
    }

    fn share_memory(&mut self, state: &State, before: Option<&Self>) {
        self.spec =
            before.map_or_else(|| shared_spec(state, self), |before| Arc::clone(&before.spec));
    }

    /// Returns why the task can't be deleted yet, if there is a reason. Its resources are free only
    /// after its node has proved that it stopped, or has left the cluster.
    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        let node_known = self.node_id.is_some_and(|id| state.node(id).is_some());
        (holds_node(self) && node_known).then_some("its node has not reported that it stopped")
    }
}

impl Transaction<'_> {
    pub(crate) fn set_desired(
        &mut self,
        task_id: TaskId,
        desired: TaskState,
    ) -> Result<(), Rejection> {
        if !is_desired_state(desired) {
            return Err(invalid(ObjectKey::Task(task_id), "invalid desired state"));
        }
        if let Some(task) = self.state.task(task_id)
            && forwards_desired(task.desired, desired)
        {
            let mut task = Task::clone(task);
            task.desired = desired;
            task.skips_draining |= desired > TaskState::Running
                && self.state.feature_level() >= level::V0_4
                && is_node_down(self.state, &task);
            check_fenced_slot(self.state, &task)?;
            self.replace(task);
        }
        Ok(())
    }

    /// Gives up on a task whose node is down. This is checked again here, because the node may have
    /// come back since the leader decided, and the task may be serving again.
    pub(crate) fn give_up(&mut self, task_id: TaskId) -> Result<(), Rejection> {
        if self.state.task(task_id).is_some_and(|task| !is_node_down(self.state, task)) {
            return Err(invalid(ObjectKey::Task(task_id), "its node is not down"));
        }
        self.change(task_id, |task: &mut Task| {
            task.desired = task.desired.max(TaskState::Shutdown);
            (task.skips_draining, task.is_given_up) = (true, true);
        });
        Ok(())
    }

    pub(crate) fn set_task_status(&mut self, task_id: TaskId, report: &TaskStatus) {
        let Some(stored) = self.state.task(task_id) else {
            return;
        };
        // Only `Assign` binds a task to a node, so a status report must not move a task past that
        // step.
        let unbound = stored.status.state < TaskState::Assigned;
        if unbound && report.state >= TaskState::Assigned && !report.state.is_terminal() {
            return;
        }
        if !accepts_report(&stored.status, report) {
            return;
        }
        let mut task = Task::clone(stored);
        if advances(&stored.status, report) {
            task.advanced_at = Some(self.time);
        }
        task.status = report.clone();
        bounds::cut_text(&mut task.status.message);
        bounds::cut_text(&mut task.status.err);
        let surplus = task.status.exits.len().saturating_sub(EXITS_KEPT_MAX);
        task.status.exits.drain(..surplus);
        for exit in &mut task.status.exits {
            bounds::cut_text(&mut exit.reason);
        }
        self.replace(task);
    }
}

fn check_new_task(state: &State, task: &Task) -> Result<(), Rejection> {
    let key = ObjectKey::Task(task.id);
    let service_key = ObjectKey::Service(task.service_id);
    let service = state.service(task.service_id).ok_or(Rejection::NotFound(service_key))?;
    if service.pending_delete {
        return Err(invalid(service_key, "the service is being removed"));
    }
    let bound = !task.volumes.is_empty() || !task.endpoints.is_empty();
    if task.status.state >= TaskState::Assigned || bound {
        return Err(invalid(
            key,
            "a new task must be new or pending, with no volumes or addresses",
        ));
    }
    if !is_desired_state(task.desired) {
        return Err(invalid(key, "invalid desired state"));
    }
    match task.node_id {
        Some(node) if state.node(node).is_none() => Err(Rejection::NotFound(ObjectKey::Node(node))),
        Some(_) | None => Ok(()),
    }
}

fn check_task_update(before: &Task, task: &Task) -> Result<(), Rejection> {
    let key = ObjectKey::Task(task.id);
    if (task.service_id, task.slot, task.spec_version)
        != (before.service_id, before.slot, before.spec_version)
        || task.spec != before.spec
        || task.one_off != before.one_off
    {
        return Err(invalid(key, "its service, slot and spec can't change"));
    }
    if task.node_id != before.node_id
        || task.volumes != before.volumes
        || task.ports != before.ports
        || task.endpoints != before.endpoints
    {
        return Err(invalid(key, "only an assignment sets its node, ports, volumes and addresses"));
    }
    if task.desired < before.desired || !is_desired_state(task.desired) {
        return Err(invalid(key, "the desired state only moves forward"));
    }
    if (task.is_given_up, task.skips_draining) != (before.is_given_up, before.skips_draining) {
        return Err(invalid(key, "only the store may mark a task as given up"));
    }
    let binds = before.status.state < TaskState::Assigned
        && task.status.state >= TaskState::Assigned
        && !task.status.state.is_terminal();
    if binds || (task.status != before.status && !accepts_report(&before.status, &task.status)) {
        return Err(invalid(key, "the observed state only moves forward"));
    }
    Ok(())
}

/// Rejects an unfenced task that occupies its node and has a volume that is armed for failover. The
/// leader relies on every such task being fenced.
fn check_fence(state: &State, task: &Task) -> Result<(), Rejection> {
    let is_armed = state.volumes_of(task).any(|volume| volume.status.is_failover_armed);
    if is_armed && holds_node(task) && task.on_partition != OnPartition::Stop {
        return Err(invalid(
            ObjectKey::Task(task.id),
            "it must be fenced, because its volume has automatic failover",
        ));
    }
    Ok(())
}

/// Rejects the start of a fenced task while another task in its slot is meant to run, or may still
/// be running.
fn check_fenced_slot(state: &State, task: &Task) -> Result<(), Rejection> {
    let is_fenced = |task: &Task| task.on_partition == OnPartition::Stop;
    let may_run = |other: &Task| match other.desired {
        _ if other.status.state.is_terminal() => other.unexpired_fence().is_some(),
        TaskState::Ready => false,
        TaskState::Running => true,
        _ => {
            let is_member = other.node_id.is_some_and(|id| state.node(id).is_some());
            holds_node(other) && is_member && !other.is_given_up
        }
    };
    if task.desired == TaskState::Running
        && is_fenced(task)
        && state.feature_level() >= level::V0_4
        && state.tasks_beside(task).any(|other| is_fenced(other) && may_run(other))
    {
        let reason = "another task of its fenced slot may be running";
        return Err(invalid(ObjectKey::Task(task.id), reason));
    }
    Ok(())
}

fn is_node_down(state: &State, task: &Task) -> bool {
    task.node_id.is_some_and(|id| state.node(id).is_none_or(|node| node.is_down()))
}

/// Reuses the spec of a task in a neighbouring slot if it equals this task's. Entries carry a copy
/// for each task, but the store keeps one for each version.
fn shared_spec(state: &State, task: &Task) -> Arc<TaskSpec> {
    let first = (task.service_id, u64::MIN, TaskId::MIN);
    let here = (task.service_id, task.slot, TaskId::MAX);
    let slots = &state.indexes.tasks_by_slot;
    let below = slots.get_prev(&here).copied();
    let lowest = slots.range(first..here).next().copied();
    [below, lowest]
        .into_iter()
        .flatten()
        .filter_map(|(_, _, id)| state.task(id))
        .find(|other| other.service_id == task.service_id && other.spec == task.spec)
        .map_or_else(|| Arc::clone(&task.spec), |other| Arc::clone(&other.spec))
}
