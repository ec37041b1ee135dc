//! One-off tasks: what they inherit from their service, and when they are cleaned up.
//!
//! The store keeps one-off tasks out of the index of a service's tasks, so no other rule mistakes
//! one for a replica. `store::writers` prevents them from becoming a second writer. A running
//! task's shim ends it when its client disconnects, so the leader only has to clean up tasks that
//! have ended or were never started.

use super::live_service;
use crate::orchestrator::rollback;
use crate::orchestrator::{Reason, eviction, remove, task_for_slot};
use crate::task::expansion;
use crate::task::{longest_fence_timeout, orphan};
use crate::{Failure, IdSource, Moment, Pass, validate};
use shoal_model::control::request::CreateOneOff;
use shoal_model::primitives::fencing;
use shoal_model::rpc::ErrorCode;
use shoal_model::spec::lifecycle::{Lifecycle, TaskTerms};
use shoal_model::spec::{Healthcheck, LogDriver, OnPartition, RestartCondition, RestartPolicy};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::task::one_off::{OneOff, OneOffSpec, VolumeAccess};
use shoal_model::volume::SlotKey;
use shoal_model::{
    ContainerSpec, NodeId, Resources, Service, ServiceMode, Task, TaskSpec, TaskState, Timestamp,
};
use shoal_store::{State, holds_node};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of concurrent one-off tasks in the cluster.
const ONE_OFFS_MAX: usize = 256;

/// How long a task waits for a node, for its client to start it, or for its client to read why it
/// has failed.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// The actions that create a one-off task; none if it already exists.
pub fn creation(
    state: &State,
    request: &CreateOneOff,
    now: Timestamp,
    ids: &dyn IdSource,
) -> Result<Vec<StoreAction>, Failure> {
    if state.task(request.id).is_some() {
        return Ok(Vec::new());
    }
    if state.one_offs().count() >= ONE_OFFS_MAX {
        let message = format!(
            "the cluster already has the maximum of {ONE_OFFS_MAX} `svc run` tasks: stop some of \
             them"
        );
        return Err(Failure::new(ErrorCode::ResourceExhausted, message));
    }
    if request.spec.args.is_empty() {
        return Err(Failure::invalid("`Args`: a one-off task needs a command"));
    }
    let service = as_run(state, live_service(state, request.service_id)?, &request.spec);
    validate::container(&service.spec)?;
    let slot = slot(state, &service, request)?;
    let too_large =
        || Failure::invalid("the task's spec is too large after its placeholders are expanded");
    let moment = Moment::from(now);
    let replica = task_for_slot(state, &service, slot, moment, ids).ok_or_else(too_large)?;
    let mut task = Task {
        id: request.id,
        node_id: request.node_id.or_else(|| node_of_data(state, &service, slot)),
        ports: Vec::new(),
        routed: false,
        route_ports: Vec::new(),
        awaited_ports: None,
        probe_host: None,
        terms: TaskTerms::default(),
        monitor_ns: None,
        proof_times: None,
        desired: TaskState::Running,
        of_job: false,
        one_off: Some(OneOff {
            shares_volumes: request.spec.volumes == VolumeAccess::Shared,
            terminal_size: request.spec.terminal_size,
        }),
        ..replica
    };
    let filled = expansion::container_of(state, &service, &task).map_err(|_| too_large())?;
    let container = filled.unwrap_or_else(|| service.spec.task.container.clone());
    task.spec = Arc::new(without_duties(TaskSpec { container, ..service.spec.task }));
    Ok(vec![StoreAction::Create(Object::Task(Box::new(task)))])
}

/// Returns a copy of the service whose spec runs the one-off command.
fn as_run(state: &State, stored: &Service, wanted: &OneOffSpec) -> Service {
    let mut service = stored.clone();
    // During a canary, use the stable spec: a script that names only the service must not run in an
    // untested version.
    if let Some((canary, stable)) = stored.canary().zip(stored.stable_spec()) {
        service.spec = stable;
        service.spec_version = canary.stable_version;
    }
    let own = service.spec.task.clone();
    let container = &mut service.spec.task.container;
    // For a job, use the secret revisions that its next run would get, because each run chooses
    // them again.
    for used in container.secrets.iter_mut().filter(|_| stored.spec.job.is_some()) {
        used.revision = rollback::revision_for_run(state, used);
    }
    set_command(container, wanted);
    match wanted.volumes {
        VolumeAccess::Exclusive | VolumeAccess::Shared => {}
        VolumeAccess::ReadOnly => {
            let data = container.mounts.iter_mut().filter(|mount| own.exposes_data(mount));
            data.for_each(|mount| mount.read_only = true);
        }
        VolumeAccess::None => container.mounts.retain(|mount| !own.exposes_data(mount)),
    }
    service
}

fn set_command(container: &mut ContainerSpec, wanted: &OneOffSpec) {
    container.args.clone_from(&wanted.args);
    match &wanted.entrypoint {
        // Clear the entrypoint with an empty string, because in a spec an empty list selects the
        // image's entrypoint.
        Some(words) if words.is_empty() => container.command = vec![String::new()],
        Some(words) => container.command.clone_from(words),
        None => {}
    }
    container.user = wanted.user.as_ref().unwrap_or(&container.user).clone();
    container.dir = wanted.dir.as_ref().unwrap_or(&container.dir).clone();
    container.tty = wanted.tty;
    container.open_stdin = wanted.open_stdin;
    for entry in &wanted.env {
        let name = entry.split('=').next();
        container.env.retain(|old| old.split('=').next() != name);
        container.secrets.retain(|used| !used.is_variable || Some(used.target.as_str()) != name);
        container.env.push(entry.replace("{{", r#"{{"{{"}}"#));
    }
}

/// The spec without everything that makes a task serve: its names, its checks, its restarts, and
/// its reservations.
fn without_duties(mut spec: TaskSpec) -> TaskSpec {
    spec.networks.iter_mut().for_each(|network| network.aliases.clear());
    spec.local_networks.iter_mut().for_each(|network| network.aliases.clear());
    // Other containers find a task by its host name, so that is cleared too.
    spec.container.hostname.clear();
    spec.lifecycle = Lifecycle::Swarm;
    spec.container.healthcheck =
        Some(Healthcheck { test: vec!["NONE".to_owned()], ..Healthcheck::default() });
    spec.readiness = None;
    spec.liveness = None;
    spec.restart = RestartPolicy { condition: RestartCondition::None, ..RestartPolicy::default() };
    spec.placement.max_replicas_per_node = 0;
    spec.resources.reservations = Resources::default();
    // Process 1 ignores signals that it has no handler for, including Ctrl-C, so always use an
    // init. A `false` in the spec is not the user's choice, because the Docker CLI writes it into
    // every service.
    spec.container.init = Some(true);
    // The output is for the client alone. It may be a whole database, or show a secret.
    spec.log_driver = Some(LogDriver { name: "none".to_owned(), options: BTreeMap::new() });
    spec
}

/// The slot whose volumes and placeholders the task gets.
fn slot(state: &State, service: &Service, request: &CreateOneOff) -> Result<u64, Failure> {
    let name = &service.spec.name;
    let replicas = state.tasks_by_service(service.id);
    let is_meant = |task: &Task| {
        task.desired <= TaskState::Running
            && (request.node_id.is_none() || task.node_id == request.node_id)
    };
    let mut slots = replicas.filter(|task| is_meant(task)).map(|task| task.slot);
    match (&service.spec.mode, request.slot) {
        (ServiceMode::Global, None) => Ok(0),
        (ServiceMode::Global, Some(_)) => Err(Failure::invalid(format!(
            "the global service `{name}` has no slots: name a node, as in `{name}.NODE`"
        ))),
        (ServiceMode::Replicated { .. }, None) => Ok(slots.next().unwrap_or(1)),
        (ServiceMode::Replicated { .. }, Some(slot)) => {
            let key = SlotKey { service_id: service.id, slot };
            let has_data = state.volumes_bound_to(key).next().is_some();
            if slot == 1 || has_data || slots.any(|known| known == slot) {
                return Ok(slot);
            }
            Err(Failure::invalid(format!("`{name}` has no slot {slot}: see `shoal svc ps {name}`")))
        }
    }
}

/// Returns the node that has the slot's files, in the cases that the scheduler doesn't cover. The
/// scheduler knows only the volumes of numbered slots, and their bind mounts that have a rule.
fn node_of_data(state: &State, service: &Service, slot: u64) -> Option<NodeId> {
    let spec = &service.spec.task;
    let has_volumes = spec.named_volumes().next().is_some();
    let has_binds = spec.host_binds().any(|bind| bind.rule.is_none());
    if slot != 0 && (has_volumes || !has_binds) {
        return None;
    }
    let placed = state.tasks_by_service(service.id);
    let placed =
        placed.filter(|task| task.slot == slot && task.status.state >= TaskState::Assigned);
    let takes_tasks = |task: &Task| {
        task.node_id.and_then(|id| state.node(id)).is_some_and(|node| node.takes_tasks())
    };
    // Keep a writer on the slot's node even if that node accepts no tasks, because another node
    // would have different data under the same path.
    let last = placed.filter(|task| takes_tasks(task) || (slot != 0 && spec.writes_data()));
    last.max_by_key(|task| (holds_node(task), task.meta.created_at, task.id))?.node_id
}

/// Ends the one-off tasks that no client is waiting for, and deletes those that have ended.
/// `down_for` says how long each down node has been known to be down.
pub fn clean_up(state: &State, now: Moment, down_for: &BTreeMap<NodeId, Duration>) -> Pass {
    let mut pass = Pass::default();
    for task in state.one_offs() {
        let silence = task.node_id.filter(|_| holds_node(task)).and_then(|id| down_for.get(&id));
        if let Some(&silence) = silence {
            give_up(state, task, now, silence, &mut pass);
            continue;
        }
        match eviction(state, task, now).filter(|_| holds_node(task)) {
            Some(Reason::Evicted(left)) => pass.wake_after(left),
            Some(_) => {
                pass.actions.extend(remove(task));
                continue;
            }
            None => {}
        }
        match time_left(state, task, now) {
            None => {}
            Some(left) if !left.is_zero() => pass.wake_after(left),
            Some(_) if holds_node(task) => pass.actions.extend(remove(task)),
            Some(_) => pass.actions.push(StoreAction::Remove {
                key: ObjectKey::Task(task.id),
                version: Some(task.meta.version),
            }),
        }
    }
    pass
}

/// Returns how much longer the task may stay in its current state. `None` while its command is
/// running or its image is being pulled, which have no time limit.
fn time_left(state: &State, task: &Task, now: Moment) -> Option<Duration> {
    let status = &task.status;
    let is_unwanted = task.desired > TaskState::Running
        || status.state == TaskState::Orphaned
        || state.service(task.service_id).is_none_or(|service| service.pending_delete);
    // A restart means that the command has already run: a node replaces a container that it has
    // fenced, but no client would start the replacement.
    let has_run = status.restarts > 0 || (status.state.is_terminal() && !status.exits.is_empty());
    if is_unwanted || has_run {
        return Some(Duration::ZERO);
    }
    let has_process = status.container.as_ref().is_some_and(|container| container.pid != 0);
    let is_busy =
        status.state == TaskState::Preparing || (status.state == TaskState::Running && has_process);
    (!is_busy).then(|| WAIT_MAX.saturating_sub(now.age(task.meta.updated_at)))
}

/// Handles a task whose node has been down for `silence`. The task's client is disconnected long
/// before the task is given up.
fn give_up(state: &State, task: &Task, now: Moment, silence: Duration, pass: &mut Pass) {
    let fence = longest_fence_timeout(state, now);
    let left = WAIT_MAX.max(fence + fencing::MARGIN).saturating_sub(silence);
    if !left.is_zero() {
        pass.wake_after(left);
    } else if task.volumes.is_empty() || task.on_partition == OnPartition::Stop {
        pass.actions.push(orphan(task, now.wall, "its node is down"));
    } else {
        // Only the task's node can prove that it no longer writes to its volumes, so the task is
        // asked to stop and not orphaned.
        pass.actions.extend(remove(task));
    }
}
