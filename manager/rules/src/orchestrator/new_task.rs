//! Creates new tasks for a service.

use super::inputs::{Inputs, ReplicaKey};
use super::reason::Reason;
use super::slot::Vacancy;
use super::version::{is_current, is_updating, keeps_versions, service_of};
use crate::data::volumes::anonymous;
use crate::task::awaited_ports::awaited_ports;
use crate::task::defaults::{probe_host, route_ports};
use crate::task::expansion::container_of;
use crate::task::{slow_start, stop_order};
use crate::validate::implied_job;
use shoal_model::route::Host;
use shoal_model::spec::RestartCondition;
use shoal_model::spec::lifecycle::TaskTerms;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::task::proof::ProofTimes;
use shoal_model::{Meta, Service, Task, TaskId, TaskSpec, TaskState, TaskStatus, Timestamp};
use std::borrow::Cow;
use std::sync::Arc;

/// Upper limit on the minimum healthy time of a task that replaces a task of the same version. That
/// version is known to work, and a long monitor window must not make a drain time out.
const MOVED_MIN_HEALTHY_MAX_NS: u64 = 60_000_000_000;

/// Makes tasks of one version, which share one copy of the spec.
pub(crate) struct TaskFactory<'a> {
    inputs: &'a Inputs<'a>,
    /// The service as it is, or as it was for an earlier version.
    service: Cow<'a, Service>,
    spec: Arc<TaskSpec>,
    version: u64,
    route_ports: Vec<u16>,
    probe_host: Option<Host>,
    terms: TaskTerms,
    proof_times: Option<ProofTimes>,
}

impl<'a> TaskFactory<'a> {
    /// A factory for the current version.
    pub(crate) fn new(inputs: &'a Inputs<'a>) -> Self {
        Self::of(inputs, Cow::Borrowed(inputs.service))
    }

    /// Returns a factory for the version of an outdated task. `None` if tasks of that version can
    /// no longer be created.
    pub(crate) fn of_version(inputs: &'a Inputs<'a>, old: &Task) -> Option<Self> {
        let service = service_of(inputs.state, inputs.service, old)?;
        Some(Self {
            version: old.version,
            route_ports: old.route_ports.clone(),
            probe_host: old.probe_host.clone(),
            ..Self::of(inputs, Cow::Owned(service))
        })
    }

    /// A factory for the successor of a task that must leave its node.
    pub(crate) fn to_replace(inputs: &'a Inputs<'a>, old: &Task, reason: Reason) -> Self {
        let Inputs { state, service, .. } = *inputs;
        let is_kept = keeps_versions(service) && !is_current(state, service, old);
        let own = is_kept.then(|| Self::of_version(inputs, old)).flatten();
        let mut factory = own.unwrap_or_else(|| Self::new(inputs));
        if reason.is_planned() && !factory.is_monitored() {
            let times = service.proof_times();
            let min_healthy_ns = times.min_healthy_ns.min(MOVED_MIN_HEALTHY_MAX_NS);
            factory.proof_times = Some(ProofTimes { min_healthy_ns, ..times });
        }
        factory
    }

    fn of(inputs: &'a Inputs<'a>, service: Cow<'a, Service>) -> Self {
        let state = inputs.state;
        let mut spec = service.spec.task.clone();
        if service.spec.job.is_some() && spec.restart.condition == RestartCondition::Any {
            spec.restart.condition = RestartCondition::OnFailure;
        }
        Self {
            inputs,
            spec: Arc::new(spec),
            version: service.version_of_new_tasks(),
            route_ports: route_ports(state, &service),
            probe_host: probe_host(state, &service),
            terms: TaskTerms {
                start_grace: slow_start::grace(state, &service),
                inherits_from: None,
                may_complete: implied_job::is_on_trial(state, &service, inputs.now),
                is_awaited: slow_start::is_awaited_server(state, &service),
                depends_on: Vec::new(),
            },
            proof_times: service.unfinished_update().map(|_| inputs.service.proof_times()),
            service,
        }
    }

    pub(crate) fn is_current(&self) -> bool {
        self.service.spec_version == self.inputs.service.spec_version
    }

    /// Whether the new tasks belong to a running update, so that a task failure fails the update.
    fn is_monitored(&self) -> bool {
        self.is_current() && is_updating(&self.service)
    }

    /// Returns the action that creates a task in a vacant slot. Nothing is left to allocate, so the
    /// task is pending immediately. `None` if its spec is too large once the node's placeholders
    /// are expanded.
    pub(crate) fn fill(&self, place: ReplicaKey, vacancy: Vacancy<'_>) -> Option<StoreAction> {
        let own = vacancy.version_of.and_then(|old| Self::of_version(self.inputs, old));
        own.as_ref().unwrap_or(self).make(place, TaskState::Running, vacancy.not_before)
    }

    /// Like [`Self::fill`], but the task is only prepared, not started.
    pub(crate) fn prepare(
        &self,
        place: ReplicaKey,
        not_before: Option<Timestamp>,
    ) -> Option<StoreAction> {
        self.make(place, TaskState::Ready, not_before)
    }

    /// Whether a task created now would have a different spec from `task`, which is not assigned
    /// yet.
    pub(crate) fn would_differ(&self, task: &Task) -> bool {
        let Ok(made) = container_of(self.inputs.state, &self.service, task) else {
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
        task.awaited_ports = awaited_ports(self.inputs.state, &self.service, &task);
        if let Some(container) = container_of(self.inputs.state, &self.service, &task).ok()? {
            task.spec = Arc::new(TaskSpec { container, ..TaskSpec::clone(&task.spec) });
        }
        Some(task)
    }

    /// Creates a pending task whose placeholders are not expanded.
    pub(super) fn unfilled(
        &self,
        place: ReplicaKey,
        desired: TaskState,
        not_before: Option<Timestamp>,
    ) -> Task {
        let service = &*self.service;
        let now = self.inputs.now.wall;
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
            monitor_ns: self.is_monitored().then(|| service.window_ns()),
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
            version: self.version,
            stack: service.stack.clone(),
            proof_times: self.proof_times,
            skips_draining: false,
            is_given_up: false,
        }
    }
}
