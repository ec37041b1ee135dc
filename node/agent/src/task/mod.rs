//! The loop that drives one task: it observes the task's state, takes the next step, and repeats.
//!
//! The steps themselves are in `start`, `follow` and `exit`.

mod data;
mod exit;
mod follow;
mod start;

use crate::clock::AgentClock;
use crate::lease::{Grant, Lease};
use crate::probes::Probes;
use crate::repair::{End, ExitResponse, History};
use crate::reports::Reports;
use crate::runs::served_since;
use crate::runtime::{
    ContainerChange, ContainerPhase, Exit, Found, Health, Running, RuntimeError, TaskRuntime,
};
use crate::step::{self, Action, Phase, Situation, Wanted};
use shoal_backoff::Backoff;
use shoal_model::cluster::Redacted;
use shoal_model::rank::MemoryKill;
use shoal_model::secret::TaskFiles;
use shoal_model::spec::{OnPartition, RestartCondition};
use shoal_model::task::EXITS_KEPT_MAX;
use shoal_model::{ContainerId, Task, TaskId, TaskState, TaskStatus};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use tracing::{info, warn};

/// The pauses after failures of the runtime that may pass.
const RUNTIME_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// How often a task asks for a volume that is withheld.
const WITHHELD_PERIOD: Duration = Duration::from_millis(250);

/// Attempts to bring a task up before it is reported as failed, so that managers may try another
/// node.
const ATTEMPTS_TO_START_MAX: u32 = 5;

/// The latest assignment from the managers.
#[derive(Debug, Clone)]
pub(crate) struct Assignment {
    pub(crate) task: Arc<Task>,
    /// Whether the managers have deleted the task's record.
    pub(crate) forgotten: bool,
    /// Credentials for the registry of its image.
    pub(crate) registry_auth: Option<Redacted<String>>,
    /// The task's secrets and configs, if this daemon has received them.
    pub(crate) files: Option<Arc<TaskFiles>>,
    /// No container of the task may start for now: see [`crate::standstill`].
    pub(crate) must_wait: bool,
}

impl Assignment {
    fn wanted(&self) -> Wanted {
        if self.forgotten {
            return Wanted::Forgotten;
        }
        match self.task.desired {
            TaskState::Remove => Wanted::Gone,
            // The managers count the task as ended, and may have replaced it already.
            _ if self.task.status.state.is_terminal() => Wanted::Shutdown,
            _ if self.task.is_draining() => Wanted::Draining,
            TaskState::Running => Wanted::Running,
            desired if desired > TaskState::Running => Wanted::Shutdown,
            _ => Wanted::Ready,
        }
    }
}

/// State shared by all tasks of a node.
pub(crate) struct Shared {
    pub(crate) runtime: Arc<dyn TaskRuntime>,
    pub(crate) clock: Arc<dyn AgentClock>,
    pub(crate) lease: Lease,
    pub(crate) reports: Reports,
    /// Limits how many containers are created or started at a time.
    pub(crate) starts: Semaphore,
    /// Signals a change that must be written to disk.
    pub(crate) dirty: Notify,
}

impl Shared {
    /// Awaits `wait` while renewing the deadline of a container that must not outlive the node's
    /// lease. Even a container that is asked to stop needs its whole grace period.
    async fn leased<T>(&self, task: &Task, id: ContainerId, wait: impl Future<Output = T>) -> T {
        let fenced = task.on_partition == OnPartition::Stop;
        tokio::select! {
            done = wait => done,
            never = self.lease.extend(&*self.runtime, id), if fenced => match never {},
        }
    }

    /// Stops a container, and returns how it ended.
    async fn stop(&self, task: &Task, id: ContainerId) -> Result<Exit, RuntimeError> {
        let stopped = async {
            self.runtime.stop(id).await?;
            // `changed` also returns when the health differs from `known`, so keep asking until the
            // container exits.
            let (mut known, mut known_kill) = (Health::Unchecked, None);
            loop {
                match self.runtime.changed(id, known, known_kill).await? {
                    ContainerChange::Exited(exit) => return Ok(exit),
                    ContainerChange::Health(health) => known = health,
                    ContainerChange::Killed(kill) => known_kill = Some(kill),
                }
            }
        };
        self.leased(task, id, stopped).await
    }
}

struct Held {
    id: ContainerId,
    state: HeldState,
}

enum HeldState {
    Created,
    Running { running: Running, since: Option<Instant> },
    Exited { end: End, verdict: ExitResponse, restart_at: Instant },
}

pub(crate) struct Driver {
    shared: Arc<Shared>,
    id: TaskId,
    assignment: watch::Receiver<Assignment>,
    renewals: watch::Receiver<Option<Grant>>,
    status: TaskStatus,
    /// Why the container is not ready, while `status.err` says so.
    unready: Option<String>,
    /// When the task first entered rotation.
    served_since: Option<Instant>,
    /// Whether an earlier daemon has seen the task's monitor window end.
    is_past_window: bool,
    /// The task had to wait for its start, which means that it replaces another task.
    was_standby: bool,
    /// The task's container may have a fencing deadline. A volume's failover adds and removes that
    /// deadline while the task runs.
    may_be_fenced: bool,
    held: Option<Held>,
    /// The probes of the running container.
    probes: Option<Probes>,
    /// Since when this daemon has waited for the running container to be healthy for the first
    /// time.
    starting_since: Option<Instant>,
    /// The task's earlier containers, oldest first, which are kept for their logs. There are at
    /// most `EXITS_KEPT_MAX`.
    previous: VecDeque<ContainerId>,
    /// The last kill for memory, which gets into the status at `next_kill_report`.
    last_kill: Option<MemoryKill>,
    next_kill_report: Instant,
    /// Containers made so far.
    made: u32,
    history: History,
    failures: u32,
}

impl Driver {
    /// A driver that goes on from `status`, with the containers that were found.
    pub(crate) fn new(
        shared: Arc<Shared>,
        assignment: watch::Receiver<Assignment>,
        status: TaskStatus,
        mut found: Vec<Found>,
    ) -> (Self, Vec<ContainerId>) {
        let id = assignment.borrow().task.id;
        found.sort_by_key(|found| found.created);
        let was_running = status.container.as_ref().is_some_and(|container| container.pid != 0);
        let was_unready = was_running && !status.ready && !status.state.is_terminal();
        // The first container is not a restart.
        let made = status.restarts.saturating_add(u32::from(!found.is_empty()));
        let may_be_fenced = !found.is_empty() && !assignment.borrow().task.volumes.is_empty();
        let newest = found.pop();
        let mut previous: VecDeque<_> = found.iter().map(|found| found.container_id).collect();
        let stale = previous.drain(..found.len().saturating_sub(EXITS_KEPT_MAX)).collect();
        let mut driver = Self {
            history: History::resumed(status.restarts, status.at),
            renewals: shared.lease.subscribe(),
            // A task that was restarted here had passed its monitor window, or had none.
            is_past_window: status.restarts > 0 || status.has_flapped(),
            unready: was_unready.then(String::new),
            served_since: served_since(&status, shared.clock.now()),
            last_kill: status.memory_kill,
            next_kill_report: Instant::now(),
            shared,
            id,
            assignment,
            status,
            was_standby: false,
            may_be_fenced,
            held: None,
            probes: None,
            starting_since: None,
            previous,
            made,
            failures: 0,
        };
        if let Some(found) = newest {
            driver.resume(found);
        }
        // The stored status may be that of a container which is lost, so the task stays ready only
        // if a container runs.
        let runs = |held: &Held| matches!(held.state, HeldState::Running { .. });
        driver.status.ready &= driver.held.as_ref().is_some_and(runs);
        (driver, stale)
    }

    fn resume(&mut self, found: Found) {
        let id = found.container_id;
        match found.phase {
            ContainerPhase::Created => {
                let state = HeldState::Created;
                self.held = Some(Held { id, state });
            }
            ContainerPhase::Running(running) => self.hold_running(id, running, None),
            ContainerPhase::Exited(exit) => {
                let state = HeldState::Running { running: Running::unchecked(0), since: None };
                self.held = Some(Held { id, state });
                let task = Arc::clone(&self.assignment.borrow().task);
                // A reboot is not the program's fault, and the exit code that it caused says
                // nothing.
                let rebooted =
                    exit.interrupted && task.spec.restart.condition != RestartCondition::None;
                self.judge_exit(&task, exit, rebooted);
            }
        }
    }

    /// Runs until the task is forgotten; `may_forget` says whether that still holds.
    pub(crate) async fn run(mut self, may_forget: impl Fn(TaskId) -> bool) {
        self.publish();
        loop {
            let assignment = self.assignment.borrow_and_update().clone();
            // Only a renewal after this point ends a wait for the lease.
            self.renewals.mark_unchanged();
            // A power cut can lose the last statuses on disk, and the managers ignore a status that
            // is behind theirs. So if they know the task as running, this node's status catches up.
            let known = assignment.task.status.state;
            if known == TaskState::Running && self.status.state < known {
                self.report(known, &self.status.message.clone(), None);
            }
            let situation = self.situation(&assignment);
            self.was_standby |= situation.wanted == Wanted::Ready;
            let action = step::next(&situation);
            let is_over = action == Action::Forget
                || (action == Action::Wait && situation.observed.is_terminal());
            if is_over && !assignment.task.spec.container.secrets.is_empty() {
                self.shared.runtime.drop_files(self.id).await;
            }
            if action == Action::Forget {
                if may_forget(self.id) {
                    return;
                }
                continue;
            }
            match self.act(action, &assignment).await {
                Ok(true) => self.failures = 0,
                Ok(false) => return,
                Err(err) => self.failed(action, &assignment.task, err).await,
            }
        }
    }

    fn situation(&self, assignment: &Assignment) -> Situation {
        Situation {
            observed: self.status.state,
            wanted: assignment.wanted(),
            phase: match &self.held {
                None => Phase::Absent,
                Some(held) => match &held.state {
                    HeldState::Created => Phase::Created,
                    HeldState::Running { .. } => Phase::Running,
                    HeldState::Exited { verdict, .. } => Phase::Exited(*verdict),
                },
            },
            has_previous: !self.previous.is_empty(),
            has_lease: self.has_lease(&assignment.task) && !assignment.must_wait,
        }
    }

    fn has_lease(&self, task: &Task) -> bool {
        task.on_partition != OnPartition::Stop
            || self.shared.lease.is_alive(self.shared.clock.boottime_ns())
    }

    /// Performs one action. Returns false if the agent is shutting down.
    async fn act(&mut self, action: Action, assignment: &Assignment) -> Result<bool, RuntimeError> {
        let task = &assignment.task;
        if task.on_partition == OnPartition::Stop {
            // After a partition the assignment can overtake the lease. The old deadline would kill
            // the container, so fencing begins only once the lease is renewed.
            if action == Action::Follow && !self.may_be_fenced && !self.has_lease(task) {
                return Ok(self.await_lease().await);
            }
            self.may_be_fenced = true;
        } else if let Some(held) = self.held.as_ref().filter(|_| self.may_be_fenced) {
            // After a failure the next step tries again.
            self.may_be_fenced = self.shared.runtime.unfence(held.id).await.is_err();
        }
        if !task.spec.container.secrets.is_empty() && !self.put_files(action, assignment).await? {
            self.report(self.status.state, TaskStatus::AWAITING_FILES, None);
            return Ok(self.assignment.changed().await.is_ok());
        }
        match action {
            Action::Wait => return Ok(self.assignment.changed().await.is_ok()),
            Action::AwaitLease => return Ok(self.await_lease().await),
            Action::Report(state) => self.report_end_or_progress(state),
            Action::Prepare => return self.prepare(task).await,
            Action::Create => self.create(task).await?,
            Action::Start => self.start(task).await?,
            Action::Follow => return self.follow(task).await,
            Action::Replace => return self.replace().await,
            Action::Stop => self.stop(task).await?,
            Action::Remove => self.remove().await?,
            Action::Forget => {}
        }
        Ok(true)
    }

    /// Updates the task's files for `action`. Returns false if a reboot lost them and no manager
    /// has resent them yet.
    async fn put_files(
        &self,
        action: Action,
        assignment: &Assignment,
    ) -> Result<bool, RuntimeError> {
        let received = assignment.files.as_deref();
        let files = received.and_then(|files| files.as_deref().ok()).unwrap_or_default();
        let runtime = &self.shared.runtime;
        let task = &assignment.task;
        let container = self.held.as_ref().map(|held| held.id);
        match (action, container) {
            (Action::Prepare | Action::Create | Action::Start, _) => {
                match (runtime.put_files(task, files, container).await?, received) {
                    (false, Some(Err(err))) => {
                        Err(RuntimeError::Rejected { reason: err.to_string() })
                    }
                    (has_files, _) => Ok(has_files),
                }
            }
            (Action::Follow, Some(id)) => {
                let put = runtime.put_files(task, files, container);
                // A failure must not keep the container from being followed, or from its lease.
                if let Err(err) = self.shared.leased(task, id, put).await {
                    warn!(task_id = %self.id, %err, "failed to pass on a new secret or config");
                }
                Ok(true)
            }
            _ => Ok(true),
        }
    }

    /// Waits for a new assignment or a renewed lease. Returns false if the agent is shutting down.
    async fn await_lease(&mut self) -> bool {
        tokio::select! {
            changed = self.assignment.changed() => changed.is_ok(),
            renewed = self.renewals.changed() => renewed.is_ok(),
        }
    }

    /// Waits for a new assignment, at most until `until`. Returns false if the agent is shutting
    /// down.
    async fn pause(&mut self, until: Instant) -> bool {
        tokio::select! {
            changed = self.assignment.changed() => changed.is_ok(),
            () = tokio::time::sleep_until(until) => true,
        }
    }

    fn report_end_or_progress(&mut self, state: TaskState) {
        let message = match state {
            TaskState::Accepted => "accepted",
            TaskState::Running => "started",
            TaskState::Complete => "finished",
            TaskState::Shutdown => "shutdown",
            TaskState::Failed => "failed",
            _ => "",
        };
        self.report(state, message, None);
    }

    /// Reports a new state. The observed state only moves forward.
    fn report(&mut self, state: TaskState, message: &str, err: Option<String>) {
        let forward = state > self.status.state && !self.status.state.is_terminal();
        if forward {
            info!(task_id = %self.id, from = %self.status.state, to = %state, "task state changed");
            self.status.state = state;
        }
        if self.status.state.is_terminal() {
            self.status.ready = false;
        }
        self.status.at = self.shared.clock.now();
        self.status.message = message.to_owned();
        if let Some(err) = err {
            (self.status.err, self.unready) = (err, None);
        }
        self.publish();
    }

    fn publish(&self) {
        let current = self.shared.reports.get(self.id);
        if current.as_ref() != Some(&self.status) {
            self.shared.reports.set(self.id, self.status.clone());
            self.shared.dirty.notify_one();
        }
    }

    async fn failed(&mut self, action: Action, task: &Task, err: RuntimeError) {
        if let RuntimeError::Withheld { reason } = &err {
            if self.status.message != *reason {
                self.report(self.status.state, reason, Some(reason.clone()));
            }
            self.pause(Instant::now() + WITHHELD_PERIOD).await;
            return;
        }
        warn!(task_id = %self.id, ?action, quote = %err, "a step of the task failed");
        let bringing_up = matches!(action, Action::Prepare | Action::Create | Action::Start);
        self.failures = self.failures.saturating_add(1);
        let reason = err.to_string();
        match err {
            RuntimeError::Rejected { .. } if bringing_up => {
                let first = self.status.state < TaskState::Running;
                let state = if first { TaskState::Rejected } else { TaskState::Failed };
                self.report(state, "rejected", Some(reason));
            }
            RuntimeError::Start { exit_code, .. } if bringing_up => {
                self.start_failed(task, exit_code, reason);
            }
            RuntimeError::Unavailable { .. }
                if bringing_up && self.failures >= ATTEMPTS_TO_START_MAX =>
            {
                self.report(TaskState::Failed, "could not be started", Some(reason));
            }
            RuntimeError::Rejected { .. }
            | RuntimeError::Start { .. }
            | RuntimeError::Withheld { .. }
            | RuntimeError::Unavailable { .. } => {
                (self.status.err, self.unready) = (reason, None);
                self.publish();
                let delay = RUNTIME_BACKOFF.pause_after(self.failures);
                // A new assignment may make the step needless.
                self.pause(Instant::now() + delay).await;
            }
        }
    }
}
