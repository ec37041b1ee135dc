//! A new task of a service.

use super::inputs::{Inputs, ReplicaKey};
use crate::awaited_ports::awaited_ports;
use crate::defaults::{probe_host, route_ports};
use crate::expansion::container_of;
use crate::volumes::anonymous;
use crate::{implied_job, slow_start, stop_order};
use shoal_model::command::{Object, StoreAction};
use shoal_model::lifecycle::TaskTerms;
use shoal_model::route::Host;
use shoal_model::spec::RestartCondition;
use shoal_model::{Meta, Task, TaskId, TaskSpec, TaskState, TaskStatus, Timestamp};
use std::sync::Arc;

/// Makes tasks that share one copy of the spec.
pub(crate) struct TaskFactory<'a> {
    inputs: &'a Inputs<'a>,
    spec: Arc<TaskSpec>,
    route_ports: Vec<u16>,
    probe_host: Option<Host>,
    terms: TaskTerms,
}

impl<'a> TaskFactory<'a> {
    pub(crate) fn new(inputs: &'a Inputs<'a>) -> Self {
        let mut spec = inputs.service.spec.task.clone();
        if inputs.service.spec.job.is_some() && spec.restart.condition == RestartCondition::Any {
            spec.restart.condition = RestartCondition::OnFailure;
        }
        Self {
            inputs,
            spec: Arc::new(spec),
            route_ports: route_ports(inputs.state, inputs.service),
            probe_host: probe_host(inputs.state, inputs.service),
            terms: TaskTerms {
                start_grace: slow_start::grace(inputs.state, inputs.service),
                inherits_from: None,
                may_complete: implied_job::is_on_trial(inputs.state, inputs.service, inputs.now),
                is_awaited: slow_start::is_awaited_server(inputs.state, inputs.service),
                depends_on: Vec::new(),
            },
        }
    }

    /// The creation of a task in `place`; nothing is left to allocate, so that it is pending at
    /// once. `None`: the values of its node make its spec too large.
    pub(crate) fn create(
        &self,
        place: ReplicaKey,
        not_before: Option<Timestamp>,
    ) -> Option<StoreAction> {
        self.make(place, TaskState::Running, not_before)
    }

    /// Works like [`Self::create`], but the task only gets ready to start.
    pub(crate) fn prepare(
        &self,
        place: ReplicaKey,
        not_before: Option<Timestamp>,
    ) -> Option<StoreAction> {
        self.make(place, TaskState::Ready, not_before)
    }

    /// A task that is made now would have another spec than `task`, which is not assigned yet.
    pub(crate) fn would_differ(&self, task: &Task) -> bool {
        let Ok(made) = container_of(self.inputs.state, self.inputs.service, task) else {
            return true;
        };
        let container = made.unwrap_or_else(|| self.spec.container.clone());
        *task.spec != TaskSpec { container, ..TaskSpec::clone(&self.spec) }
    }

    fn make(
        &self,
        place: ReplicaKey,
        desired: TaskState,
        not_before: Option<Timestamp>,
    ) -> Option<StoreAction> {
        let task = self.filled(place, desired, not_before)?;
        Some(StoreAction::Create(Object::Task(Box::new(task))))
    }

    pub(super) fn filled(
        &self,
        place: ReplicaKey,
        desired: TaskState,
        not_before: Option<Timestamp>,
    ) -> Option<Task> {
        let mut task = self.unfilled(place, desired, not_before);
        task.terms.depends_on = stop_order::dependencies(self.inputs.state, self.inputs.service);
        task.terms.inherits_from = anonymous::holder(self.inputs.state, &task).map(|old| old.id);
        task.awaited_ports = awaited_ports(self.inputs.state, self.inputs.service, &task);
        if let Some(container) = container_of(self.inputs.state, self.inputs.service, &task).ok()? {
            task.spec = Arc::new(TaskSpec { container, ..TaskSpec::clone(&task.spec) });
        }
        Some(task)
    }

    /// A pending task whose placeholders are not filled in.
    pub(super) fn unfilled(
        &self,
        place: ReplicaKey,
        desired: TaskState,
        not_before: Option<Timestamp>,
    ) -> Task {
        let service = self.inputs.service;
        let now = self.inputs.now.wall;
        let updating =
            service.update_status.as_ref().is_some_and(|update| update.state.is_moving());
        let node_id = match place {
            ReplicaKey::Slot(_) => None,
            ReplicaKey::Node(node_id) => Some(node_id),
        };
        Task {
            id: TaskId::from_bits(self.inputs.ids.bits()),
            meta: Meta::default(),
            service_id: service.id,
            service_name: service.spec.name.clone(),
            slot: place.slot(),
            node_id,
            spec: Arc::clone(&self.spec),
            spec_version: service.spec_version,
            ports: service.ports.clone(),
            on_partition: service.spec.effective_on_partition(),
            desired,
            status: TaskStatus {
                state: TaskState::Pending,
                at: now,
                message: "pending task scheduling".to_owned(),
                ..TaskStatus::default()
            },
            volumes: Vec::new(),
            monitor_ns: updating.then_some(service.window_ns()),
            endpoints: Vec::new(),
            not_before,
            of_job: service.spec.job.is_some(),
            named_resources: Vec::new(),
            advanced_at: None,
            routed: !service.spec.routes.is_empty(),
            one_off: None,
            route_ports: self.route_ports.clone(),
            awaited_ports: None,
            probe_host: self.probe_host.clone(),
            terms: self.terms.clone(),
            version: service.version_of_new_tasks(),
            stack: service.stack.clone(),
        }
    }
}
