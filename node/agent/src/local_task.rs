//! A node's local state for one of its tasks, and the state transition for each event.
//!
//! This is the pure part of the loop in `task`, which performs the I/O and passes the results in.
//! The model checker calls the same functions with simulated containers.

use crate::probes::{Conclusion, Probing};
use crate::repair::{End, ExitResponse, GOOD_RUN, History, wait_after_filling};
use crate::runs::{cause, describe};
use crate::runtime::{ContainerPhase, Exit, Found, Health, Running};
use crate::step::{self, Action, Phase, Situation, Wanted};
use shoal_model::spec::RestartCondition;
use shoal_model::spec::lifecycle::StartGrace;
use shoal_model::task::priority::MemoryKill;
use shoal_model::task::proof::Proof;
use shoal_model::task::{EXITS_KEPT_MAX, ExitCause, ExitRecord, FILLED_DISK};
use shoal_model::{ContainerId, Task, TaskId, TaskState, TaskStatus, Timestamp};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// The exit reason reported for a container that was stopped by fencing.
const FENCED: &str = "stopped because this node lost contact with the managers";

/// The reason of an exit that happened because the machine or its daemon shut down.
const REBOOTED: &str = "interrupted by a restart of its node";

/// The current time, read from both the monotonic clock and the wall clock.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    pub instant: Instant,
    pub wall: Timestamp,
}

/// The local state of one task on the node that runs it.
#[derive(Debug, Clone)]
pub struct LocalTask {
    pub id: TaskId,
    /// The status to report.
    pub status: TaskStatus,
    /// The reason why the container is not ready. It is set while `status.err` reports that reason.
    pub unready: Option<String>,
    /// When the task first entered rotation. For a task that reports its healthy time (a proof),
    /// this is instead the start of the uninterrupted period of serving that this daemon has
    /// observed.
    pub served_since: Option<Instant>,
    /// Whether the task's monitor window had already ended before this daemon started.
    pub is_past_window: bool,
    /// Whether the task had to wait before starting, which means that it replaces another task.
    pub was_standby: bool,
    /// The task's newest container.
    pub held: Option<Held>,
    /// The time at which this daemon began to wait for the running container to become healthy for
    /// the first time.
    pub starting_since: Option<Instant>,
    /// The task's earlier containers, oldest first, which are kept for their logs. There are at
    /// most `EXITS_KEPT_MAX`.
    pub previous: VecDeque<ContainerId>,
    /// The last out-of-memory kill, which may not have been added to the status yet.
    pub last_kill: Option<MemoryKill>,
    pub history: History,
}

/// A container of a task.
#[derive(Debug, Clone)]
pub struct Held {
    pub id: ContainerId,
    pub state: HeldState,
}

/// The lifecycle state of a container.
#[derive(Debug, Clone)]
pub enum HeldState {
    Created,
    /// The container is running. `since` is `None` if an earlier daemon started it.
    Running {
        running: Running,
        since: Option<Instant>,
    },
    Exited {
        end: End,
        outcome: ExitResponse,
        restart_at: Instant,
    },
}

/// The result of resuming a task from a stored status.
#[derive(Debug)]
pub struct Resumed {
    pub task: LocalTask,
    /// The initial probe state. Set if the task's container is running.
    pub probing: Option<Probing>,
    /// Old containers that are no longer kept, and must be removed.
    pub stale: Vec<ContainerId>,
}

impl LocalTask {
    /// Resumes a task from `status`, with the existing containers that were `found`. A new task has
    /// no containers.
    pub fn resume(
        task: &Task,
        status: TaskStatus,
        mut found: Vec<Found>,
        has_lease: bool,
        now: Now,
    ) -> Resumed {
        found.sort_by_key(|found| found.created);
        let was_running = status.container.as_ref().is_some_and(|container| container.pid != 0);
        let was_unready = was_running && !status.ready && !status.state.is_terminal();
        let newest = found.pop();
        let mut previous: VecDeque<_> = found.iter().map(|found| found.container_id).collect();
        let stale = previous.drain(..found.len().saturating_sub(EXITS_KEPT_MAX)).collect();
        // The stored wall-clock time is comparable with the current one, because the previous
        // daemon used the same clock.
        let served_since = now.instant.checked_sub(now.wall.since(status.at));
        let served_since = served_since.filter(|_| task.proof_times.is_none());
        let mut local = Self {
            id: task.id,
            history: History::resumed(status.restarts, status.at),
            // A task that has been restarted on this node must have passed its monitor window, or
            // never had one.
            is_past_window: status.restarts > 0 || status.has_flapped(),
            unready: was_unready.then(String::new),
            served_since: status.ready.then(|| served_since.unwrap_or(now.instant)),
            last_kill: status.memory_kill,
            status,
            was_standby: false,
            held: None,
            starting_since: None,
            previous,
        };
        let probing = newest.and_then(|found| local.adopt(task, found, has_lease, now));
        // The stored status may describe a container that no longer exists, so the task stays ready
        // only if a container is running.
        if probing.is_none() {
            local.leave_rotation(task);
        }
        Resumed { task: local, probing, stale }
    }

    fn adopt(&mut self, task: &Task, found: Found, has_lease: bool, now: Now) -> Option<Probing> {
        let id = found.container_id;
        match found.phase {
            ContainerPhase::Created => self.created(id),
            ContainerPhase::Running(running) => {
                return Some(self.hold_running(task, id, running, None, now));
            }
            ContainerPhase::Exited(exit) => {
                let state = HeldState::Running { running: Running::unchecked(0), since: None };
                self.held = Some(Held { id, state });
                // An exit caused by a reboot is not counted as a failure of the program, whatever
                // its exit code.
                let rebooted =
                    exit.interrupted && task.spec.restart.condition != RestartCondition::None;
                let excuse = excuse(&exit, rebooted, has_lease);
                self.evaluate_exit(task, exit, excuse, now);
            }
        }
        None
    }

    /// The next action. `may_start` is [`Situation::has_lease`].
    pub fn next_action(
        &mut self,
        task: &Task,
        wanted: Wanted,
        may_start: bool,
        now: Now,
    ) -> Action {
        // A power loss can drop the last statuses written to disk, and the managers ignore a status
        // that is behind the status that they have. So if the managers know the task as running,
        // advance the local status to match.
        let known = task.status.state;
        if known == TaskState::Running && self.status.state < known {
            self.report(known, &self.status.message.clone(), None, now);
        }
        let has_lost_container = self.status.state == TaskState::Running
            && self.held.as_ref().is_none_or(|held| matches!(held.state, HeldState::Created));
        if has_lost_container && wanted == Wanted::Running && task.runs_at_most_once() {
            self.report(TaskState::Failed, "failed", Some(REBOOTED.to_owned()), now);
        }
        self.was_standby |= wanted == Wanted::Ready;
        step::next(&Situation {
            observed: self.status.state,
            wanted,
            phase: match self.held.as_ref().map(|held| &held.state) {
                None => Phase::Absent,
                Some(HeldState::Created) => Phase::Created,
                Some(HeldState::Running { .. }) => Phase::Running,
                Some(HeldState::Exited { outcome, .. }) => Phase::Exited(*outcome),
            },
            has_previous: !self.previous.is_empty(),
            has_lease: may_start,
        })
    }

    /// The id of the task's newest container.
    pub fn container(&self) -> Option<ContainerId> {
        self.held.as_ref().map(|held| held.id)
    }

    /// Moves the task to `state`, with that state's default status message.
    pub fn enter(&mut self, state: TaskState, now: Now) {
        let message = match state {
            TaskState::Accepted => "accepted",
            TaskState::Preparing => "preparing",
            TaskState::Ready => "prepared",
            TaskState::Starting => "starting",
            TaskState::Running => "started",
            TaskState::Complete => "finished",
            TaskState::Shutdown => "shutdown",
            TaskState::Failed => "failed",
            _ => "",
        };
        self.report(state, message, None, now);
    }

    /// Changes the status. The observed state only moves forward.
    pub(crate) fn report(
        &mut self,
        state: TaskState,
        message: &str,
        err: Option<String>,
        now: Now,
    ) {
        let forward = state > self.status.state && !self.status.state.is_terminal();
        if forward {
            info!(task_id = %self.id, from = %self.status.state, to = %state, "task state changed");
            self.status.state = state;
        }
        if self.status.state.is_terminal() {
            self.status.ready = false;
        }
        self.status.at = now.wall;
        message.clone_into(&mut self.status.message);
        if let Some(err) = err {
            (self.status.err, self.unready) = (err, None);
        }
    }

    /// Records that a container was created for the task.
    pub fn created(&mut self, id: ContainerId) {
        self.held = Some(Held { id, state: HeldState::Created });
    }

    /// Records that the container has started.
    pub fn started(&mut self, task: &Task, id: ContainerId, running: Running, now: Now) -> Probing {
        self.status.err.clear();
        let probing = self.hold_running(task, id, running, Some(now.instant), now);
        let is_first = self.status.state < TaskState::Running;
        self.report(TaskState::Running, if is_first { "started" } else { "restarted" }, None, now);
        probing
    }

    fn hold_running(
        &mut self,
        task: &Task,
        id: ContainerId,
        running: Running,
        since: Option<Instant>,
        now: Now,
    ) -> Probing {
        // A new daemon has no probe results yet, so the task stays in rotation until a probe fails.
        let was_ready = self.status.ready
            && self.status.container.as_ref().is_some_and(|known| known.container_id == id);
        let mut probing = Probing::new(task, &running, was_ready, self.is_monitored(task, now));
        if self.served_since.is_none() && !self.is_past_window {
            probing.await_ports(task);
        }
        self.starting_since = (!was_ready).then_some(now.instant);
        self.status.container = Some(running.status(id));
        self.status.ports.clone_from(&running.ports);
        self.status.nested_volumes.clone_from(&running.nested_volumes);
        self.evaluate_readiness(task, running.health, &probing.first, was_ready, now);
        self.held = Some(Held { id, state: HeldState::Running { running, since } });
        probing
    }

    /// Sets the task's readiness from its readiness probe or its health check, and from the ports
    /// that it must open.
    fn evaluate_readiness(
        &mut self,
        task: &Task,
        health: Health,
        conclusion: &Conclusion,
        was_ready: bool,
        now: Now,
    ) {
        self.starting_since.take_if(|_| health == Health::Healthy);
        let unready = conclusion.why_unready(&task.spec, health, was_ready);
        self.status.awaits_port = unready.is_none() && conclusion.why_closed().is_some();
        let unready = unready.or_else(|| conclusion.why_closed().cloned());
        if let Some(ports) = &conclusion.listening_ports {
            self.status.listening_ports.clone_from(ports);
        }
        if unready.is_some() {
            self.leave_rotation(task);
        }
        match unready {
            Some(reason) if reason.is_empty() => {}
            Some(reason) => {
                self.status.err = format!("{}{reason}", TaskStatus::UNREADY_BECAUSE);
                self.unready = Some(reason);
            }
            None => {
                self.forget_unreadiness();
                self.status.ready = true;
                self.served_since.get_or_insert(now.instant);
            }
        }
    }

    /// Takes the task out of rotation. If it has not yet served for its whole monitor window, its
    /// healthy time starts again from zero.
    fn leave_rotation(&mut self, task: &Task) {
        self.status.ready = false;
        if task.proof_times.is_some() && self.status.proof < Proof::Window {
            (self.status.proof, self.served_since) = (Proof::None, None);
        }
    }

    /// Returns when the task will have served long enough to reach the next `Proof` level.
    pub fn next_proof(&self, task: &Task) -> Option<Instant> {
        let needed = task.proof_times?.next_after(self.status.proof)?;
        self.served_since.filter(|_| self.status.ready)?.checked_add(needed)
    }

    /// Records how long the task has been serving. The caller must have confirmed that the
    /// container is still running.
    pub fn prove(&mut self, task: &Task, now: Now) {
        if let Some((times, since)) = task.proof_times.zip(self.served_since)
            && self.status.ready
        {
            self.status.proof = self.status.proof.max(times.proof_after(now.instant - since));
        }
    }

    fn forget_unreadiness(&mut self) {
        self.status.awaits_port = false;
        if self.unready.take().is_some() {
            self.status.err.clear();
        }
    }

    /// Handles a change in the running container's health or probe results. Returns a reason if the
    /// container must be stopped as a result, in which case it counts as failed.
    pub fn checked(
        &mut self,
        task: &Task,
        health: Health,
        conclusion: &Conclusion,
        now: Now,
    ) -> Option<String> {
        if let Some(Held { state: HeldState::Running { running, .. }, .. }) = &mut self.held {
            running.health = health;
        }
        let was_ready = self.status.ready;
        self.evaluate_readiness(task, health, conclusion, was_ready, now);
        if self.status.ready == was_ready {
            return None;
        }
        if was_ready && self.is_monitored(task, now) {
            // If the task has no probes, it was the health check that failed. That stops the
            // container anyway, so no reason is returned.
            let why = self.unready.as_deref().unwrap_or_default();
            return task
                .spec
                .probes()
                .next()
                .map(|_| format!("{}{why}", ExitRecord::LOST_READINESS));
        }
        let message = match (was_ready, self.status.has_flapped()) {
            (true, _) => TaskStatus::UNREADY,
            (false, true) => TaskStatus::READY_AGAIN,
            (false, false) => "started",
        };
        self.report(TaskState::Running, message, None, now);
        None
    }

    /// Whether an update is watching the task, which it does until the task has served for the
    /// monitor window.
    pub fn is_monitored(&self, task: &Task, now: Now) -> bool {
        if task.proof_times.is_some() {
            return task.monitor_ns.is_some() && self.status.proof < Proof::Window;
        }
        let window = task.monitor_ns.filter(|_| !self.is_past_window).map(Duration::from_nanos);
        window.is_some_and(|window| {
            self.served_since.is_none_or(|since| now.instant - since < window)
        })
    }

    /// How much longer the running container may fail its health check.
    pub(crate) fn grace_left(&self, task: &Task, now: Now) -> Duration {
        match (task.terms.start_grace, self.starting_since) {
            (StartGrace::None, _) | (_, None) => Duration::ZERO,
            (StartGrace::Milliseconds(ms), Some(since)) => {
                Duration::from_millis(ms).saturating_sub(now.instant - since)
            }
            (StartGrace::Unlimited, Some(_)) => Duration::MAX,
        }
    }

    /// Whether clients are likely to connect as soon as the task is in rotation.
    pub(crate) fn has_clients(&self, task: &Task, now: Now) -> bool {
        let last_exit = self.status.exits.last();
        let was_interrupted = last_exit.is_some_and(|exit| exit.cause == ExitCause::Interrupted);
        self.is_monitored(task, now) || self.was_standby || was_interrupted
    }

    /// Handles an exit of the running container that the managers did not request.
    pub fn exited(&mut self, task: &Task, exit: Exit, has_lease: bool, now: Now) {
        self.status.is_unkillable = false;
        let excuse = excuse(&exit, false, has_lease);
        self.evaluate_exit(task, exit, excuse, now);
    }

    fn evaluate_exit(&mut self, task: &Task, mut exit: Exit, excuse: Option<&str>, now: Now) {
        let Some(Held { id, state: HeldState::Running { since, .. } }) = self.held else {
            return;
        };
        if exit.at == Timestamp::default() {
            exit.at = now.wall;
        }
        if let Some(excuse) = excuse {
            excuse.clone_into(&mut exit.reason);
        }
        let end = End {
            success: exit.exit_code == 0 && exit.reason.is_empty(),
            ran_for: since.map_or(GOOD_RUN, |since| now.instant - since),
            at: exit.at,
            monitored: self.is_monitored(task, now),
            excused: excuse.is_some(),
        };
        let outcome = if end.excused && task.runs_at_most_once() {
            ExitResponse::End(TaskState::Failed)
        } else if task.terms.may_complete && end.success && !exit.interrupted {
            ExitResponse::End(TaskState::Complete)
        } else {
            self.history.evaluate(&task.spec.restart, &end)
        };
        let wait = match outcome {
            ExitResponse::Restart(wait) if exit.reason == FILLED_DISK && end.ran_for < GOOD_RUN => {
                let earlier = self.status.exits.iter().filter(|it| it.reason == FILLED_DISK);
                wait.max(wait_after_filling(earlier.count()))
            }
            ExitResponse::Restart(wait) => wait,
            ExitResponse::End(_) => Duration::ZERO,
        };
        self.note_exit(task, id, &exit, &end);
        let state = HeldState::Exited { end, outcome, restart_at: now.instant + wait };
        self.held = Some(Held { id, state });
        info!(task_id = %self.id, exit_code = exit.exit_code, ?outcome, "task container exited");
    }

    fn note_exit(&mut self, task: &Task, id: ContainerId, exit: &Exit, end: &End) {
        self.forget_unreadiness();
        self.leave_rotation(task);
        self.status.container = Some(exit.status(id));
        // Don't record the exit if it is already recorded, or if the managers requested it. A
        // restarted daemon finds such exits too.
        let is_known = self.status.exits.last().is_some_and(|last| last.container_id == Some(id));
        if is_known || self.status.state.is_terminal() || task.desired > TaskState::Running {
            return;
        }
        self.last_kill = exit.memory_kill.or(self.last_kill);
        self.status.memory_kill = self.last_kill;
        let reason = describe(exit);
        if !end.success {
            self.status.err.clone_from(&reason);
        }
        if self.status.exits.len() >= EXITS_KEPT_MAX {
            self.status.exits.remove(0);
        }
        self.status.exits.push(ExitRecord {
            container_id: Some(id),
            at: exit.at,
            exit_code: exit.exit_code,
            reason,
            cause: cause(exit, end),
        });
    }

    /// Returns the time at which the exited container may be replaced, or `None` if that time has
    /// passed.
    pub fn wait_for_restart(&mut self, now: Now) -> Option<Instant> {
        let Some(Held { state: HeldState::Exited { restart_at, .. }, .. }) = self.held else {
            return None;
        };
        (now.instant < restart_at).then(|| {
            self.report(self.status.state, "waiting to restart", None, now);
            restart_at
        })
    }

    /// Moves the exited container to the list of previous containers, so that a new one is created.
    /// The caller must have freed an entry in that list.
    pub fn restart(&mut self, now: Now) {
        let Some(Held { id, state: HeldState::Exited { end, .. } }) = self.held else { return };
        self.previous.push_back(id);
        self.held = None;
        self.history.restarted(&end);
        self.status.restarts = self.status.restarts.saturating_add(1);
        self.report(self.status.state, "restarting", None, now);
    }

    /// Records that the container is about to be sent its stop signal.
    pub const fn stopping(&mut self) {
        self.status.ready = false;
    }

    /// Records that the container has exited after the managers requested a stop.
    pub fn stopped(&mut self, task: &Task, exit: &Exit, now: Now) {
        let Some(id) = self.container() else { return };
        self.status.container = Some(exit.status(id));
        if std::mem::take(&mut self.status.is_unkillable) {
            self.status.err.clear();
        }
        let end =
            End { success: true, ran_for: GOOD_RUN, at: exit.at, monitored: false, excused: false };
        let outcome = self.history.evaluate(&task.spec.restart, &end);
        let state = HeldState::Exited { end, outcome, restart_at: now.instant };
        self.held = Some(Held { id, state });
    }

    /// Records in the status if the container was killed because its grace period expired. `waited`
    /// is how long the stop took.
    pub(crate) fn note_kill(&mut self, task: &Task, exit: &Exit, waited: Duration) {
        const KILLED: i32 = 128 + 9;
        let grace = task.spec.container.stop_grace_period();
        let is_by_stop = exit.exit_code == KILLED && !exit.oom_killed && !exit.fenced;
        if is_by_stop && !grace.is_zero() && waited >= grace {
            self.status.err = format!(
                "killed after its grace period of {grace:?}, because it did not exit on its stop signal"
            );
        }
    }
}

/// Returns the exit reason if the exit is not the program's fault.
const fn excuse(exit: &Exit, rebooted: bool, has_lease: bool) -> Option<&'static str> {
    // A new agent has no lease yet, so a missing lease alone does not show that fencing ended the
    // container.
    let lost_lease = exit.interrupted && !has_lease;
    match (exit.fenced, rebooted, lost_lease) {
        (true, _, _) | (false, false, true) => Some(FENCED),
        (false, true, _) => Some(REBOOTED),
        (false, false, false) => None,
    }
}
