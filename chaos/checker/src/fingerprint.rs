//! Decides which states count as the same, so that the search visits only one of them.
//!
//! A fingerprint leaves out what differs between runs but affects no decision: ids, versions of the
//! store, addresses, texts, and the time of the run. An age counts only up to the longest wait that
//! depends on it. It also leaves out how far the update's deadline is, which is later than every
//! other timer.
//!
//! Leaving out too much can hide a counterexample, but can't invent one. The random runs use no
//! fingerprints to skip states, and so check these choices. The structures of the product are
//! destructured without `..`, so that a new field does not compile until it is considered here.

use crate::configuration::MONITOR_S;
use crate::container::{self, Container, ContainerState, Program, Request};
use crate::leader::Dispatcher;
use crate::time::whole_seconds;
use crate::worker::{Daemon, Wait, Worker, WorkerTask};
use crate::world::World;
use shoal_agent::local_task::{HeldState, LocalTask};
use shoal_manager::dispatcher::gate::{Gate, Held};
use shoal_model::primitives::fencing;
use shoal_model::service::UpdateStatus;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::task::proof::Proof;
use shoal_model::{Node, ServiceMode, ServiceSpec, Task, TaskId, TaskState, TaskStatus, Timestamp};
use shoal_rules::orchestrator::{ATTEMPTS_PER_SLOT, ended_badly};
use shoal_store::{accepts_report, holds_node};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;

/// The longest wait that begins when a node is declared down or is removed, in seconds.
const DOWN_WAIT_MAX_S: u64 = 60;

/// For how many seconds the orchestrator waits for the reports of a node that has returned.
const RETURN_WAIT_S: u64 = 10;

/// Collects bytes, because one long input is hashed faster than many short ones.
struct Bytes(Vec<u8>);

impl Hasher for Bytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Writes a small number as one byte, because nearly all numbers in a state are small.
    fn write_u64(&mut self, number: u64) {
        match u8::try_from(number) {
            Ok(small) if small < u8::MAX => self.0.push(small),
            _ => self.0.extend([u8::MAX].into_iter().chain(number.to_le_bytes())),
        }
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn finish(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(&self.0);
        hasher.finish()
    }
}

struct Fingerprint<'a> {
    world: &'a World,
    /// The tasks that may still matter, by slot and then by age.
    tasks: Vec<&'a Task>,
    bytes: Bytes,
}

impl World {
    /// Returns a hash of everything that determines this state's future, except which disturbances
    /// are still allowed.
    pub(crate) fn fingerprint(&self) -> u64 {
        let bytes = Bytes(Vec::with_capacity(512));
        let mut print = Fingerprint { world: self, tasks: relevant_tasks(self), bytes };
        print.service();
        for index in 0..print.tasks.len() {
            print.task(print.tasks[index]);
        }
        for (index, worker) in self.workers.iter().enumerate() {
            print.node(index, worker);
            print.worker(index, worker);
        }
        print.add(self.leader.is_some());
        if let Some(dispatcher) = self.dispatcher() {
            print.dispatcher(dispatcher);
        }
        let late_plan = self.leader.as_ref().and_then(|leader| leader.late_plan.as_deref());
        late_plan.unwrap_or_default().iter().for_each(|action| print.late_action(action));
        self.monitor.hash_at(self.time().elapsed(), &mut print.bytes);
        print.add(self.is_alarm_due);
        print.bytes.finish()
    }
}

/// Returns the tasks that can still affect a decision, omitting ended tasks that the rules don't
/// read any more.
fn relevant_tasks(world: &World) -> Vec<&Task> {
    let (state, service) = (&world.store, world.service());
    let update =
        service.update_status.as_ref().filter(|it| it.state.is_moving() || it.state.is_paused());
    let slot = |task: &Task| (task.slot, task.node_id.filter(|_| task.slot == 0));
    let is_history = |task: &Task| {
        let is_over = task.status.state.is_terminal() || task.status.state < TaskState::Assigned;
        let is_succeeded = |other: &Task| {
            slot(other) == slot(task)
                && (holds_node(other) || other.id > task.id && other.status.state.is_terminal())
        };
        let is_taking_over = |other: &Task| {
            slot(other) == slot(task)
                && other.desired <= TaskState::Running
                && other.proof_times.is_some()
                && other.status.proof == Proof::None
        };
        is_over
            && task.desired == TaskState::Shutdown
            && task.status.state >= TaskState::Assigned
            && task.unexpired_fence().is_none()
            && !(ended_badly(task) && task.spec_version == service.spec_version)
            && update.is_none_or(|update| task.meta.updated_at < update.started_at)
            && state.tasks().any(|other| is_succeeded(other))
            && !state.tasks().any(|other| is_taking_over(other))
    };
    let mut tasks =
        Vec::from_iter(state.tasks().map(|task| &**task).filter(|task| !is_history(task)));
    tasks.sort_by_key(|task| (slot(task), task.id));
    tasks
}

impl Fingerprint<'_> {
    fn add(&mut self, value: impl Hash) {
        value.hash(&mut self.bytes);
    }

    /// Returns a task's index, which the fingerprint uses instead of its id.
    fn index_of(&self, id: TaskId) -> Option<usize> {
        self.tasks.iter().position(|task| task.id == id)
    }

    fn age(&self, at: Timestamp) -> u64 {
        self.world.time().wall().since(at).as_secs()
    }

    fn until(&self, at: Timestamp) -> u64 {
        whole_seconds(at.since(self.world.time().wall()))
    }

    fn service(&mut self) {
        let (state, service) = (&self.world.store, self.world.service());
        let essence = |spec: &ServiceSpec| {
            let replicas = match spec.mode {
                ServiceMode::Replicated { replicas } => replicas,
                ServiceMode::Global => 0,
            };
            (container::version_of(&spec.task.container.image), replicas)
        };
        self.add((essence(&service.spec), service.previous_spec.as_deref().map(essence)));
        self.add((service.spec_version, service.history.last_completed().map(|it| it.number)));
        self.add(service.update_status.as_ref().map(|status| {
            let UpdateStatus { state, held, awaits_start, .. } = status;
            (discriminant(state), *held, *awaits_start)
        }));
        let node_timeout = state.heartbeats().down_limit.as_secs();
        self.add(node_timeout);
        // A new leader waits before it completes a rollback.
        let is_rollback = service.unfinished_update().is_some_and(|it| it.state.is_rollback());
        let leader = self.world.leader.as_ref().filter(|_| is_rollback);
        self.add(leader.map(|it| (self.world.second - it.loops.since).min(node_timeout + 1)));
        let former = state.cluster().and_then(|cluster| cluster.former_fence);
        let former = former.filter(|_| self.world.configuration.is_fenced);
        self.add(former.map_or(0, |former| self.until(former.until)));
        for volume in state.volumes() {
            self.add((volume.node_id, volume.materialized, &volume.name));
        }
        self.add(self.tasks.len());
    }

    fn task(&mut self, task: &Task) {
        // Each of the fields that are left out follows from the configuration and the version.
        let Task {
            id: _,
            meta,
            service_id: _,
            service_name: _,
            slot,
            node_id,
            spec,
            spec_version,
            ports: _,
            on_partition,
            desired,
            status,
            volumes: _,
            endpoints: _,
            monitor_ns,
            not_before,
            of_job: _,
            named_resources: _,
            advanced_at: _,
            routed: _,
            one_off: _,
            route_ports: _,
            awaited_ports: _,
            probe_host: _,
            terms: _,
            version: _,
            stack: _,
            proof_times,
            skips_draining,
            is_given_up,
        } = task;
        let version = container::version_of(&spec.container.image);
        self.add((slot, node_id.map(|id| id.bits() as u64), spec_version, version));
        self.add((discriminant(on_partition), desired, monitor_ns.is_some()));
        self.status(status, monitor_ns.is_some());
        let may_run = holds_node(task);
        self.add((proof_times.is_some(), skips_draining, *is_given_up && may_run));
        if may_run && *desired > TaskState::Running && !skips_draining {
            // The wait for leases before the task is given up begins anew with each term.
            let led_for = self.world.leader.as_ref().map(|it| self.world.second - it.loops.since);
            let wait = self.world.store.heartbeats().lease + fencing::MARGIN;
            self.add(self.age(meta.updated_at).min(led_for.unwrap_or(0)).min(wait.as_secs()));
        }
        let update = self.world.service().update_status.as_ref();
        let began = update
            .filter(|it| it.state.is_moving() || it.state.is_paused())
            .map(|it| it.started_at);
        let has_ended = status.state.is_terminal();
        self.add(began.map(|at| (meta.created_at >= at, has_ended && meta.updated_at >= at)));
        // A member of a replica group is available only some time after each restart.
        let is_member = self.world.configuration.has_volume
            && self.world.store.replica_group(self.world.service()).is_some();
        if is_member && may_run && !status.ready {
            let requested = began.and(self.world.service().history.changed_at);
            self.add(requested.map(|at| meta.updated_at <= at));
        }
        if is_member && status.ready && *desired == TaskState::Running {
            self.add(self.unreported_for(task));
        }
        let has_restarted = status.restarts > 0 || !status.has_had_no_fault();
        if status.ready
            && *desired == TaskState::Running
            && (proof_times.is_none() || (is_member && has_restarted))
        {
            self.add(self.age(meta.updated_at).min(MONITOR_S));
        }
        match task.unexpired_fence() {
            Some(fence) => self.add(fence.as_secs()),
            None => self.add(not_before.filter(|_| !has_ended).map_or(0, |at| self.until(at))),
        }
    }

    /// Returns how many seconds have passed since the task's node changed without a report on it.
    fn unreported_for(&self, task: &Task) -> u64 {
        let node = task.node_id.and_then(|id| self.world.store.node(id));
        let changed = node.filter(|node| !node.is_down() && task.meta.version < node.meta.version);
        changed.map_or(RETURN_WAIT_S, |node| self.age(node.meta.updated_at).min(RETURN_WAIT_S))
    }

    fn late_action(&mut self, action: &StoreAction) {
        self.add(discriminant(action));
        match action {
            StoreAction::SetDesired { task_id, desired } => {
                self.add((self.index_of(*task_id), desired))
            }
            StoreAction::Create(Object::Task(task)) => self.task(task),
            StoreAction::Update(Object::Service(service)) => {
                let is_stale = service.meta.version != self.world.service().meta.version;
                self.add((
                    is_stale,
                    service.update_status.as_ref().map(|it| discriminant(&it.state)),
                ));
            }
            _ => {}
        }
    }

    fn status(&mut self, status: &TaskStatus, is_of_update: bool) {
        let TaskStatus {
            state,
            at: _,
            message: _,
            err: _,
            ready,
            restarts,
            exits,
            container,
            ports: _,
            refusals,
            pulled_bytes: _,
            nested_volumes: _,
            awaits_port,
            listening_ports: _,
            is_unkillable: _,
            anonymous_volumes: _,
            memory_kill: _,
            proof,
        } = status;
        self.add((state, ready, proof, awaits_port, refusals.is_empty()));
        // The planner asks whether a stopped task has run.
        self.add(matches!(state, TaskState::Shutdown | TaskState::Orphaned) && container.is_some());
        if !state.is_terminal() {
            let crashes = exits.iter().filter(|exit| exit.is_crash()).count();
            self.add((
                crashes.min(ATTEMPTS_PER_SLOT),
                status.has_flapped(),
                is_of_update && *restarts > 0,
            ));
        }
    }

    fn node(&mut self, index: usize, worker: &Worker) {
        let world = self.world;
        let node = world.store.node(worker.id);
        self.add(node.map(|node| {
            let Node { spec, status, hold_until, is_unreachable, .. } = &**node;
            (
                discriminant(&status.state),
                discriminant(&spec.availability),
                hold_until.is_some(),
                is_unreachable,
            )
        }));
        let here = || self.tasks.iter().filter(|task| task.node_id == Some(worker.id));
        let has_standby = |task: &&Task| {
            let is_standby = |other: &&Task| {
                other.slot == task.slot
                    && other.id > task.id
                    && other.spec_version == task.spec_version
                    && other.desired == TaskState::Running
            };
            task.slot != 0
                && task.desired == TaskState::Running
                && self.tasks.iter().any(is_standby)
        };
        let returned = node.filter(|node| !node.is_down() && here().any(has_standby));
        let back_for = returned.map(|node| self.age(node.meta.updated_at).min(RETURN_WAIT_S));
        let has_fence = world.configuration.is_fenced
            && (world.configuration.has_volume
                || here().any(|task| holds_node(task) || task.unexpired_fence().is_some()));
        let down_for = world.leader.as_ref().filter(|_| has_fence).map(|leader| {
            let since = leader.loops.down_since.iter().find(|(id, _)| *id == worker.id);
            let is_down = node.is_none_or(|node| node.is_down());
            let down_for = since.filter(|_| is_down).map_or(0, |(_, since)| world.second - since);
            let is_removed = node.is_none();
            let wait_max = if is_removed {
                DOWN_WAIT_MAX_S
            } else {
                world.store.heartbeats().fence_timeout.as_secs()
            };
            down_for.min(wait_max)
        });
        self.add((back_for, down_for));
        let Some(dispatcher) = world.dispatcher() else { return };
        let (liveness, now) = (&dispatcher.liveness, world.time().instant());
        self.add(
            node.filter(|node| !node.is_down() || dispatcher.sessions[index].is_some())
                .map(|_| (liveness.knows(worker.id), liveness.silence(worker.id, now).as_secs())),
        );
    }

    fn worker(&mut self, index: usize, worker: &Worker) {
        let Worker { id: _, daemon, is_cut_off, late_report, lease, stale_routes, tasks } = worker;
        let (second, is_fenced) = (self.world.second, self.world.configuration.is_fenced);
        // A stopped daemon differs from a killed one only by the hold, which is in the store.
        // Without a task, the faults of a worker differ only in how many recoveries they need.
        let has_work = tasks.iter().any(|task| self.is_active(task));
        let lacks_daemon = *daemon != Daemon::Running;
        self.add(u8::from(lacks_daemon) + u8::from(*is_cut_off));
        self.add((has_work && lacks_daemon, has_work && *daemon == Daemon::Off));
        let left_ns = |at: u64| at.saturating_sub(self.world.time().boottime_ns()) / 1_000_000_000;

        self.add(lease.filter(|_| is_fenced && has_work).map_or(0, |it| left_ns(it.expires_at_ns)));
        self.add(late_report.as_ref().map(|batch| batch.len()));
        for (id, status) in late_report.iter().flat_map(|batch| batch.iter()) {
            self.add(self.index_of(*id));
            self.status(status, true);
        }
        let routes = stale_routes.as_ref().filter(|_| *daemon != Daemon::Off);
        self.add(routes.map(|routes| routes.until - second));
        for id in routes.iter().flat_map(|routes| &routes.in_rotation) {
            self.add(self.index_of(*id));
        }
        let outbox = self.world.dispatcher().and_then(|it| it.sessions[index].as_ref());
        self.add(outbox.map(|session| (session.lease, session.is_synced)));
        let outbox = outbox.filter(|session| session.is_synced);
        let mut unsent =
            Vec::from_iter(outbox.iter().flat_map(|it| &it.outbox).map(|id| self.index_of(*id)));
        unsent.sort_unstable();
        self.add(unsent);
        for task in tasks {
            self.worker_task(task, *daemon == Daemon::Running);
        }
    }

    /// False for a task whose end is stored.
    fn is_active(&self, task: &WorkerTask) -> bool {
        let stored = self.world.store.task(task.local.id);
        !task.local.status.state.is_terminal()
            || task.program().is_some()
            || stored.is_some_and(|stored| accepts_report(&stored.status, &task.local.status))
    }

    fn worker_task(&mut self, task: &WorkerTask, has_daemon: bool) {
        let WorkerTask { assignment, is_forgotten, local, container, wait } = task;
        let LocalTask {
            id,
            status,
            unready: _,
            served_since,
            is_past_window: _,
            was_standby: _,
            held,
            starting_since: _,
            previous: _,
            last_kill: _,
            history: _,
        } = local;
        let stored = self.world.store.task(*id);
        let is_unreported = stored.is_some_and(|stored| accepts_report(&stored.status, status));
        if !self.is_active(task) {
            return;
        }
        let (time, second) = (self.world.time(), self.world.second);
        self.add((true, self.index_of(*id), is_unreported, is_forgotten));
        self.add((
            assignment.desired,
            assignment.is_draining(),
            assignment.status.state.is_terminal(),
        ));
        self.status(status, assignment.monitor_ns.is_some());
        // Hash the time served only while a daemon runs, because a restarted daemon counts it from
        // zero again.
        if has_daemon && local.next_proof(assignment).is_some() {
            self.add(served_since.map(|since| (time.instant() - since).as_secs()));
        }
        self.add(held.as_ref().filter(|_| has_daemon).map(|held| match &held.state {
            HeldState::Exited { outcome, .. } => Some(discriminant(outcome)),
            HeldState::Created | HeldState::Running { .. } => None,
        }));
        self.add(match wait {
            Wait::Restart(at) if has_daemon => Some(at - second),
            Wait::Restart(_) | Wait::News | Wait::Lease | Wait::Exit => None,
        });
        self.add(container.as_ref().map(|Container { id: _, state }| discriminant(state)));
        match container.as_ref().map(|container| &container.state) {
            Some(ContainerState::Running(program)) => self.program(program),
            Some(ContainerState::Exited(exit)) if !has_daemon => {
                self.add((exit.exit_code, exit.interrupted, exit.fenced));
            }
            Some(ContainerState::Exited(_) | ContainerState::Created) | None => {}
        }
    }

    fn program(&mut self, program: &Program) {
        let Program { version, phase, serves_at, exits_at, killed_at, fence, request } = *program;
        let left = |at: u64| at.saturating_sub(self.world.second);
        let request = match request {
            Request::None => None,
            Request::Open => Some(0),
            Request::EndsAt(at) => Some(left(at)),
        };
        let fence = fence.map(|fence| (fence.signal_at.map(left), left(fence.kill_at)));
        let exits_in = exits_at.map(|(at, _)| left(at));
        self.add((
            version,
            phase,
            serves_at.map(left),
            exits_in,
            killed_at.map(left),
            fence,
            request,
        ));
    }

    fn dispatcher(&mut self, dispatcher: &Dispatcher) {
        let (world, time) = (self.world, self.world.time());
        let Gate { held, released, alone_from } = &dispatcher.gate;
        self.add(time.until(*alone_from));
        for index in 0..self.tasks.len() {
            let id = self.tasks[index].id;
            self.add((released.contains(&id), held.contains_key(&id)));
            let Some(&Held { node_id: _, since, version, until, rest: _, rests_until: _ }) =
                held.get(&id)
            else {
                continue;
            };
            self.add(((time.instant() - since).as_secs(), time.until(until)));
            for index in 0..world.workers.len() {
                self.add(
                    world.applied(dispatcher, index, time).is_none_or(|applied| applied >= version),
                );
            }
        }
    }
}
