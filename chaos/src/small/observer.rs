//! Describes one service to the guarantees, from what the simulated engines really run.

use super::coverage::Sighting;
use super::schedule::{Readiness, ServiceShape};
use super::traffic::{self, Traffic};
use super::user::DRAIN_TIMEOUT;
use crate::engine::Container;
use crate::program::{Execution, Program, Quality};
use crate::world::World;
use shoal_agent::runtime::Health;
use shoal_guarantees::{
    Behavior, FailureAction, Guarantee, Limits, Mode, Monitor, Node, Observation, Order, Phase,
    Process, Rollout, Service, StopCause, Version, Violation,
};
use shoal_model::primitives::fencing;
use shoal_model::service::UpdateState;
use shoal_model::{ServiceId, ServiceMode, TaskId, TaskState};
use shoal_rules::task::in_rotation;
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time allowed from a node's reconnection until it has acted on its assignments.
const REACTION: Duration = Duration::from_secs(3);

/// The time allowed for a replacement, in addition to the times that depend on the service's
/// settings. It covers the wait for leases, a failed pull, and the restart delay.
const REPLACEMENT: Duration = Duration::from_secs(10);

/// The time from a program's exit until the managers learn of it, if nothing else has failed.
const REPORT_DELAY: Duration = Duration::from_millis(300);

/// The observer may notice this much later than the leader that a task has left rotation.
const LAG: Duration = Duration::from_millis(50);

/// The cluster at one instant.
#[derive(Clone, Copy)]
pub(super) struct Scene<'a> {
    pub(super) world: &'a World,
    pub(super) state: &'a State,
    pub(super) traffic: &'a Traffic,
    pub(super) now: Duration,
    pub(super) has_leader: bool,
    pub(super) workers: &'a [Node],
    /// The containers that run, each with its node.
    pub(super) running: &'a [(u64, Container)],
}

/// What is remembered about a running program.
#[derive(Debug, Clone, Copy, Default)]
struct Past {
    /// Whether the program had an open request while its task was due to stop.
    was_awaited: bool,
    /// Whether it was unhealthy at the previous observation.
    was_unhealthy: bool,
    stop: Option<StopCause>,
}

pub(super) struct ServiceObserver {
    id: ServiceId,
    shape: ServiceShape,
    monitor: Monitor,
    /// The history of each program, keyed by its task and its start time.
    pasts: BTreeMap<(TaskId, Duration), Past>,
    /// The tasks that were in rotation at the last observation.
    in_rotation: BTreeSet<TaskId>,
    /// Since when each task has been out of rotation.
    left_at: BTreeMap<TaskId, Duration>,
    /// The versions that have been the service's desired version. Any other version belongs to a
    /// canary.
    versions: BTreeSet<u64>,
    /// The programs of a canary, each with the last time at which it has served.
    recent_canaries: BTreeMap<u128, (Duration, Process)>,
    /// A task of a canary runs although the canary has ended.
    has_stray_canary: bool,
    /// Whether a crashing version has been the desired version since an update last completed.
    has_tried_crashing: bool,
    failover_time: Duration,
    /// The node on which each slot has served last.
    homes: BTreeMap<u64, u64>,
    last: Option<Observation>,
    pub(super) sightings: BTreeSet<Sighting>,
}

impl ServiceObserver {
    pub(super) fn new(id: ServiceId, shape: ServiceShape) -> Self {
        let draining = if shape.request_ms > 0 { DRAIN_TIMEOUT } else { Duration::ZERO };
        let own = Duration::from_millis(shape.stop_ms + shape.start_ms) + draining;
        Self {
            id,
            shape,
            monitor: Monitor::new(Limits { reaction: REACTION, replacement: REPLACEMENT + own }),
            pasts: BTreeMap::new(),
            in_rotation: BTreeSet::new(),
            left_at: BTreeMap::new(),
            versions: BTreeSet::new(),
            recent_canaries: BTreeMap::new(),
            has_stray_canary: false,
            has_tried_crashing: false,
            failover_time: Duration::from_millis(shape.node_timeout_ms.unwrap_or(0)),
            homes: BTreeMap::new(),
            last: None,
            sightings: BTreeSet::new(),
        }
    }

    /// Returns the guarantees that the service breaks at this instant.
    pub(super) fn observe(&mut self, scene: &Scene<'_>) -> Vec<Violation> {
        let Some(stored) = scene.state.service(self.id) else { return Vec::new() };
        let Some(mut service) = self.describe(stored) else { return Vec::new() };
        self.versions.insert(service.version.number);
        self.follow_tasks(scene);
        let own = scene.running.iter().filter(|(_, container)| container.service_id == stored.id);
        let mut processes = Vec::from_iter(own.filter_map(|(node, container)| {
            Some(self.process(scene, *node, container, container.execution?))
        }));
        let canaries = Vec::from_iter(
            processes.extract_if(.., |it| !self.versions.contains(&it.version.number)),
        );
        self.follow_canaries(scene.now, &canaries, &mut processes);
        self.has_stray_canary = !canaries.is_empty() && stored.canary().is_none();
        self.note(Sighting::CanaryServed, canaries.iter().any(|it| it.is_in_rotation));
        // During an update, keep the higher parallelism, because lowering it can't cancel
        // replacements that have begun.
        let is_idle = matches!(service.rollout, Rollout::None | Rollout::Completed)
            && processes.iter().all(|process| process.is_in_rotation);
        if let Some(last) = self.last.as_ref().filter(|_| !is_idle) {
            let both = [service.parallelism, last.service.parallelism];
            service.parallelism = if both.contains(&0) { 0 } else { both[0].max(both[1]) };
        }
        let heartbeats = scene.state.heartbeats();
        let fence = self.shape.fenced.then_some(heartbeats.fence_timeout + fencing::MARGIN);
        self.failover_time =
            self.failover_time.max(heartbeats.down_limit).max(fence.unwrap_or_default());
        let seen = Observation {
            now: scene.now,
            service,
            has_leader: scene.has_leader,
            failover_time: self.failover_time,
            nodes: scene.workers.to_vec(),
            processes,
            unreported_exits: self.unreported_exits(scene),
        };
        self.note_changes(scene.world, &seen);
        let mut violations = self.monitor.observe(&seen);
        if self.has_only_to_keep_one_good_task(&seen) {
            violations.retain(|it| it.guarantee != Guarantee::FailoverRestoresCapacity);
        }
        self.last = Some(seen);
        violations
    }

    /// A canary may have crashed just before its promotion, and the managers not know it yet. Such
    /// a program is added to `processes` once, so that the guarantees see its loss.
    fn follow_canaries(
        &mut self,
        now: Duration,
        canaries: &[Process],
        processes: &mut Vec<Process>,
    ) {
        let serving = canaries.iter().filter(|it| it.phase == Phase::Serving);
        self.recent_canaries.extend(serving.map(|it| (it.task, (now, *it))));
        self.recent_canaries.retain(|task, (seen_at, canary)| {
            let is_promoted = self.versions.contains(&canary.version.number);
            if is_promoted && processes.iter().all(|it| it.task != *task) {
                processes.push(Process { is_in_rotation: false, ..*canary });
            }
            !is_promoted && now < *seen_at + REPORT_DELAY
        });
    }

    /// Whether the update is only required to keep one good task. An update proceeds as soon as a
    /// task passes its probe or health check, and only the last good task waits for the monitor
    /// window (docs/explanations/task-model.md). So a version that crashes later may take over all
    /// other slots. An `Observation` can't express that the service has such a check.
    fn has_only_to_keep_one_good_task(&mut self, seen: &Observation) -> bool {
        self.has_tried_crashing &= seen.service.rollout != Rollout::Completed;
        self.has_tried_crashing |= seen.service.version.behavior == Behavior::Crashes;
        let is_good =
            |it: &Process| it.phase == Phase::Serving && it.version.behavior == Behavior::Good;
        self.has_tried_crashing
            && self.shape.readiness != Readiness::Unchecked
            && seen.processes.iter().any(is_good)
    }

    /// The guarantees that are broken if the service stays as it was last seen.
    pub(super) fn unsettled(&self) -> Vec<Violation> {
        let mut violations =
            Vec::from_iter(self.last.iter().flat_map(|it| self.monitor.settled(it)));
        if self.has_stray_canary {
            let detail = "a task of an aborted canary still runs".to_owned();
            violations.push(Violation { guarantee: Guarantee::ReplicasConverge, detail });
        }
        violations
    }

    /// Whether the service has converged, and no time limit of a guarantee is running.
    pub(super) fn is_settled(&self) -> bool {
        let is_in_rotation =
            |it: &Process| it.is_in_rotation || it.version.behavior != Behavior::Good;
        self.last.as_ref().is_some_and(|seen| {
            self.monitor.next_limit(seen).is_none() && seen.processes.iter().all(is_in_rotation)
        }) && self.unsettled().is_empty()
    }

    /// Notes which tasks have left rotation, and ends the requests to programs that have exited.
    fn follow_tasks(&mut self, scene: &Scene<'_>) {
        for task in scene.state.tasks_by_service(self.id) {
            if in_rotation(scene.state, task) {
                self.left_at.remove(&task.id);
            } else {
                self.left_at.entry(task.id).or_insert(scene.now);
            }
            if !scene.running.iter().any(|(_, container)| container.task_id == task.id) {
                traffic::end_requests(scene.world, task.id);
            }
        }
    }

    /// Returns the slots whose task has no program, but was in rotation at the last observation. If
    /// the task has left rotation since, the observer can't tell whether that preceded a stop.
    fn unreported_exits(&mut self, scene: &Scene<'_>) -> Vec<u64> {
        let has_program = |id| scene.running.iter().any(|(_, container)| container.task_id == id);
        let tasks = || scene.state.tasks_by_service(self.id);
        let now = tasks().filter(|task| in_rotation(scene.state, task)).map(|task| task.id);
        let before = std::mem::replace(&mut self.in_rotation, now.collect());
        let exited = tasks().filter(|task| before.contains(&task.id) && !has_program(task.id));
        exited.map(|task| task.slot).collect()
    }

    fn note(&mut self, sighting: Sighting, is_seen: bool) {
        if is_seen {
            self.sightings.insert(sighting);
        }
    }

    /// Describes the stored service for the guarantees. During a canary, the stable version counts
    /// as the desired one, and no update is in progress.
    fn describe(&mut self, stored: &shoal_model::Service) -> Option<Service> {
        let status = stored.update_status.as_ref().filter(|status| status.canary.is_none());
        let rollout = status.map_or(Rollout::None, |status| match status.state {
            UpdateState::Updating | UpdateState::RollbackStarted => Rollout::InProgress,
            UpdateState::Completed | UpdateState::RollbackCompleted => Rollout::Completed,
            _ if status.held => Rollout::PausedByUser,
            UpdateState::Paused | UpdateState::RollbackPaused => Rollout::PausedByFailure,
        });
        let state = status.map(|status| status.state);
        self.note(Sighting::UpdateCompleted, state == Some(UpdateState::Completed));
        self.note(Sighting::RollbackCompleted, state == Some(UpdateState::RollbackCompleted));
        self.note(Sighting::UpdatePausedByFailure, rollout == Rollout::PausedByFailure);
        let stable = stored.stable_spec();
        let shape = &self.shape;
        Some(Service {
            mode: match stored.spec.mode {
                ServiceMode::Replicated { replicas } => Mode::Replicated(replicas),
                ServiceMode::Global => Mode::Global,
            },
            order: if shape.start_first { Order::StartFirst } else { Order::StopFirst },
            parallelism: stored.spec.update.parallelism,
            failure_action: if shape.rolls_back {
                FailureAction::Rollback
            } else {
                FailureAction::Pause
            },
            is_fenced: shape.fenced,
            has_volume: shape.volume,
            version: version(Program::of(&stable.as_ref().unwrap_or(&stored.spec).task)?),
            rollout,
        })
    }

    /// Describes a program, and sends it the next requests.
    fn process(
        &mut self,
        scene: &Scene<'_>,
        node: u64,
        container: &Container,
        execution: Execution,
    ) -> Process {
        let (Scene { world, state, now, .. }, id) = (*scene, container.task_id);
        let key = (id, execution.started_at);
        let mut past = self.pasts.get(&key).copied().unwrap_or_default();
        let task = state.task(id);
        let is_in_rotation = task.is_some_and(|task| in_rotation(state, task));
        let is_unwanted = task.is_none_or(|task| task.desired > TaskState::Running);
        let left_at = (!is_in_rotation).then(|| *self.left_at.entry(id).or_insert(now));
        let senders = Vec::from_iter(scene.traffic.senders(world, id, left_at, now));
        let has_request = execution.answers() && traffic::has_request(world, id);
        let is_in_time = left_at.is_none_or(|at| now + LAG < at + DRAIN_TIMEOUT);
        if past.stop.is_none() && container.is_being_fenced() {
            past.stop = Some(StopCause::Other);
            self.note(Sighting::TaskFenced, true);
        } else if past.stop.is_none() && execution.is_signalled() {
            let is_member = !world.with_plan(|plan| plan.removed.contains(&node));
            // The program may have recovered in the moment between its last probe and the signal.
            let is_unhealthy = past.was_unhealthy || execution.health() == Health::Unhealthy;
            let is_requested = is_unwanted && is_member && !is_unhealthy;
            past.stop = Some(if is_requested { StopCause::Requested } else { StopCause::Other });
            self.note(Sighting::UnhealthyTaskStopped, is_unhealthy);
            self.note(Sighting::StopWaitedForRequest, past.was_awaited && !has_request);
            self.note(Sighting::DrainTimedOut, is_requested && has_request && !is_in_time);
        }
        past.was_awaited |= is_unwanted && has_request;
        past.was_unhealthy = execution.health() == Health::Unhealthy;
        let phase = match past.stop {
            Some(cause) => Phase::Stopping(cause),
            None if execution.answers() => Phase::Serving,
            None => Phase::Starting,
        };
        if phase == Phase::Serving && self.shape.request_ms > 0 {
            let end = now + Duration::from_millis(self.shape.request_ms);
            senders.iter().for_each(|from| traffic::send_request(world, *from, id, end));
        }
        self.pasts.insert(key, past);
        Process {
            // Mix in the start time, so that a restarted container of the same task counts as a new
            // process.
            task: id.bits() ^ (execution.started_at.as_millis() << 32),
            node,
            slot: if self.shape.global { node } else { container.slot },
            version: version(execution.program),
            phase,
            is_in_rotation,
            gets_connections: !senders.is_empty(),
            has_open_request: has_request && is_in_time,
        }
    }

    /// Notes failovers, and writes what has changed to the trace.
    fn note_changes(&mut self, world: &World, seen: &Observation) {
        for process in seen.processes.iter().filter(|it| it.is_in_rotation) {
            let left =
                self.homes.insert(process.slot, process.node).filter(|it| *it != process.node);
            let is_down =
                seen.nodes.iter().any(|it| Some(it.number) == left && it.is_declared_down);
            self.note(Sighting::FailedOver, is_down);
        }
        let (last, trace) = (self.last.as_ref(), world.trace());
        if last.is_none_or(|last| last.service != seen.service) {
            let Service { mode, version, rollout, .. } = seen.service;
            trace.note(format_args!(
                "SEEN service {}: {mode:?} {version:?} {rollout:?}",
                self.id.bits()
            ));
        }
        for node in seen.nodes.iter().filter(|it| last.is_none_or(|last| !last.nodes.contains(it)))
        {
            trace.note(format_args!("SEEN {node:?}"));
        }
        for process in &seen.processes {
            if last.is_none_or(|last| !last.processes.contains(process)) {
                let Process { phase, is_in_rotation, gets_connections, has_open_request, .. } =
                    process;
                trace.note(format_args!(
                    "SEEN service {}: {process}: {phase:?}, in rotation: {is_in_rotation}, \
                     connections: {gets_connections}, request: {has_open_request}",
                    self.id.bits()
                ));
            }
        }
    }
}

const fn version(program: Program) -> Version {
    let behavior = match program.quality {
        Quality::Good => Behavior::Good,
        Quality::Crashes => Behavior::Crashes,
        Quality::NeverReady => Behavior::NeverReady,
    };
    Version { number: program.version, behavior }
}
