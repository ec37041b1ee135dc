//! The loop that drives one task: it observes the task's state, takes the next step, and repeats.

use crate::clock::AgentClock;
use crate::lease::{Grant, Lease};
use crate::probes::Probes;
use crate::repair::{End, GOOD_RUN, History, Verdict};
use crate::reports::Reports;
use crate::route_ports::RoutePorts;
use crate::runs::{cause, describe, served_since};
use crate::runtime::{
    ContainerChange, ContainerPhase, Exit, Found, Health, Running, RuntimeError, TaskRuntime,
};
use crate::step::{self, Action, Phase, Situation, Wanted};
use shoal_backoff::Backoff;
use shoal_model::cluster::Redacted;
use shoal_model::secret::TaskFiles;
use shoal_model::spec::{OnPartition, RestartCondition};
use shoal_model::task::{EXITS_KEPT_MAX, ExitCause, ExitRecord};
use shoal_model::{ContainerId, Task, TaskId, TaskSpec, TaskState, TaskStatus, Timestamp};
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

/// Attempts to bring a task up before it is reported as failed, so that managers may try another node.
const ATTEMPTS_TO_START_MAX: u32 = 5;

/// How long a replacement without a probe or health check stays out of rotation while it listens on no port.
/// A program that never listens costs each batch of an update this time.
const LISTEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// Bounds of the time between two reports of a pull's progress. Each is a write to the store, so a long pull reports less often.
const PULL_REPORT_PERIOD_MIN: Duration = Duration::from_secs(1);
const PULL_REPORT_PERIOD_MAX: Duration = Duration::from_secs(10);

/// The reason of an exit that fencing caused.
const FENCED: &str = "stopped because this node lost contact with the managers";

/// The reason of an exit that happened because the machine or its daemon shut down.
const REBOOTED: &str = "interrupted by a restart of its node";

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
    /// Awaits `wait` while renewing the deadline of a container that must not outlive the node's lease. Even a
    /// container that is asked to stop needs its whole grace period.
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
            // `changed` also returns when the health differs from `known`, so keep asking until the container exits.
            let mut known = Health::Unchecked;
            loop {
                match self.runtime.changed(id, known).await? {
                    ContainerChange::Exited(exit) => return Ok(exit),
                    ContainerChange::Health(health) => known = health,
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
    Exited { end: End, verdict: Verdict, restart_at: Instant },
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
    /// It had to wait for its start, so it replaces another task.
    was_standby: bool,
    /// Its container may have a deadline. A volume's failover adds and removes that while the task runs.
    may_be_fenced: bool,
    held: Option<Held>,
    /// The probes of the running container.
    probes: Option<Probes>,
    /// The task's earlier containers, oldest first, which are kept for their logs. There are at most `EXITS_KEPT_MAX`.
    previous: VecDeque<ContainerId>,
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
            shared,
            id,
            assignment,
            status,
            was_standby: false,
            may_be_fenced,
            held: None,
            probes: None,
            previous,
            made,
            failures: 0,
        };
        if let Some(found) = newest {
            driver.resume(found);
        }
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
                // A reboot is not the program's fault, and the exit code that it caused says nothing.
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
            // A power cut can lose the last statuses on disk, and the managers ignore one that is behind theirs.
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
            // After a partition the assignment can overtake the lease. The old deadline would kill the container.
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

    /// Updates the task's files for `action`. Returns false if a reboot lost them and no manager has resent them yet.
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

    /// Waits for a new assignment, at most until `until`. Returns false if the agent is shutting down.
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

    async fn prepare(&mut self, task: &Arc<Task>) -> Result<bool, RuntimeError> {
        self.report(TaskState::Preparing, "preparing", None);
        let runtime = Arc::clone(&self.shared.runtime);
        let task = Arc::clone(task);
        let auth = self.assignment.borrow().registry_auth.clone();
        let prepared = runtime.prepare(&task, auth.as_ref());
        tokio::pin!(prepared);
        let began = Instant::now();
        let mut pulled_bytes = runtime.pulled_bytes();
        loop {
            let period =
                (began.elapsed() / 4).clamp(PULL_REPORT_PERIOD_MIN, PULL_REPORT_PERIOD_MAX);
            tokio::select! {
                () = tokio::time::sleep(period) => {
                    let before = std::mem::replace(&mut pulled_bytes, runtime.pulled_bytes());
                    self.status.pulled_bytes += pulled_bytes.saturating_sub(before);
                    self.publish();
                }
                result = &mut prepared => {
                    result?;
                    self.report(TaskState::Ready, "prepared", None);
                    return Ok(true);
                }
                changed = self.assignment.changed() => {
                    if changed.is_err() {
                        return Ok(false);
                    }
                    let wanted = self.assignment.borrow().wanted();
                    if !matches!(wanted, Wanted::Ready | Wanted::Running) {
                        return Ok(true);
                    }
                }
            }
        }
    }

    async fn create(&mut self, task: &Task) -> Result<(), RuntimeError> {
        self.report(TaskState::Starting, "starting", None);
        let _permit = self.shared.starts.acquire().await;
        let deadline = (task.on_partition == OnPartition::Stop)
            .then(|| self.shared.lease.deadline())
            .flatten();
        let mut task = task.clone();
        // Once the task has run, its volumes hold data. One may be missing after a reboot, if its disk is not mounted.
        let has_run = self.status.state == TaskState::Running;
        task.volumes.iter_mut().for_each(|volume| volume.must_exist |= has_run);
        let id = self.shared.runtime.create(&task, self.made, deadline).await?;
        self.made = self.made.saturating_add(1);
        let state = HeldState::Created;
        self.held = Some(Held { id, state });
        Ok(())
    }

    async fn start(&mut self, task: &Task) -> Result<(), RuntimeError> {
        let Some(id) = self.held.as_ref().map(|held| held.id) else {
            return Ok(());
        };
        if task.one_off.is_some() {
            // Its client needs the container's id to start it.
            self.status.container = Some(Running::unchecked(0).status(id));
        }
        let permit = self.shared.starts.acquire().await;
        if task.on_partition == OnPartition::Stop {
            // Making the container, and the wait for this permit, may have outlived the deadline that it was made with.
            match self.shared.lease.deadline() {
                Some(deadline) if self.has_lease(task) => {
                    self.shared.runtime.renew(id, deadline).await?;
                }
                // The next iteration waits for a lease.
                Some(_) | None => return Ok(()),
            }
        }
        let running = self.shared.runtime.start(id).await?;
        drop(permit);
        let is_probed = task.spec.readiness.is_some() || !task.route_ports.is_empty();
        let is_unchecked = running.health == Health::Unchecked && !is_probed;
        if is_unchecked && task.needs_network() && self.has_clients(task) {
            // Other nodes learn of a task faster than most programs open their port.
            let listening = self.shared.runtime.listening(&running, LISTEN_WAIT_MAX);
            self.shared.leased(task, id, listening).await;
        }
        self.status.err.clear();
        self.hold_running(id, running, Some(Instant::now()));
        let is_first = self.status.state < TaskState::Running;
        self.report(TaskState::Running, if is_first { "started" } else { "restarted" }, None);
        Ok(())
    }

    /// Whether clients are likely to connect as soon as the task is in rotation.
    fn has_clients(&self, task: &Task) -> bool {
        let last_exit = self.status.exits.last();
        let was_interrupted = last_exit.is_some_and(|exit| exit.cause == ExitCause::Interrupted);
        self.is_monitored(task) || self.was_standby || was_interrupted
    }

    fn hold_running(&mut self, id: ContainerId, running: Running, since: Option<Instant>) {
        // A new daemon has no probe results yet, so the task stays in rotation until a probe fails.
        let was_ready = self.status.ready
            && self.status.container.as_ref().is_some_and(|known| known.container_id == id);
        let task = Arc::clone(&self.assignment.borrow().task);
        let assignment = self.assignment.clone();
        let current = Box::new(move || assignment.borrow().task.route_ports.clone());
        let ports = RoutePorts { current, needs_all: self.is_monitored(&task) };
        self.probes = Some(Probes::start(&self.shared.runtime, &task.spec, id, was_ready, ports));
        self.status.container = Some(running.status(id));
        self.status.ports.clone_from(&running.ports);
        self.status.nested_volumes.clone_from(&running.nested_volumes);
        self.judge_readiness(&task.spec, running.health, was_ready);
        let state = HeldState::Running { running, since };
        self.held = Some(Held { id, state });
    }

    /// Sets the task's readiness from its readiness probe or its health check, and from the ports of its routes.
    fn judge_readiness(&mut self, spec: &TaskSpec, health: Health, was_ready: bool) {
        let conclusion = self.probes.as_ref().map(Probes::conclusion).unwrap_or_default();
        let unready = conclusion.why_unready(spec, health, was_ready);
        self.status.awaits_port = unready.is_none() && conclusion.closed_port.is_some();
        let unready = unready.or(conclusion.closed_port);
        self.status.ready = unready.is_none();
        match unready {
            Some(reason) if reason.is_empty() => {}
            Some(reason) => {
                self.status.err = format!("not ready: {reason}");
                self.unready = Some(reason);
            }
            None => {
                self.forget_unreadiness();
                self.served_since.get_or_insert_with(Instant::now);
            }
        }
    }

    fn forget_unreadiness(&mut self) {
        self.status.awaits_port = false;
        if self.unready.take().is_some() {
            self.status.err.clear();
        }
    }

    /// Whether an update is watching the task, which it does until the task has served for the monitor window.
    fn is_monitored(&self, task: &Task) -> bool {
        task.monitor_ns
            .filter(|_| !self.is_past_window)
            .map(Duration::from_nanos)
            .is_some_and(|window| self.served_since.is_none_or(|since| since.elapsed() < window))
    }

    /// Waits for the running container's end, a change of its health, a probe's conclusion, a new assignment.
    async fn follow(&mut self, task: &Task) -> Result<bool, RuntimeError> {
        let (Some(Held { id, state: HeldState::Running { running, .. } }), Some(probes)) =
            (&mut self.held, &mut self.probes)
        else {
            return Ok(self.assignment.changed().await.is_ok());
        };
        let id = *id;
        let shared = Arc::clone(&self.shared);
        // The liveness probe decides, or else the health check.
        let dead = match task.spec.liveness {
            Some(_) => probes.conclusion().dead.map(|why| format!("liveness probe failed: {why}")),
            None => (running.health == Health::Unhealthy).then(|| "unhealthy".to_owned()),
        };
        if let Some(reason) = dead {
            return self.give_up(task, id, reason).await;
        }
        let known = running.health;
        let change = tokio::select! {
            change = shared.leased(task, id, shared.runtime.changed(id, known)) => change?,
            () = probes.changed() => ContainerChange::Health(known),
            changed = self.assignment.changed() => return Ok(changed.is_ok()),
        };
        match change {
            ContainerChange::Exited(exit) => self.ended(task, exit),
            ContainerChange::Health(health) => {
                running.health = health;
                let was_ready = self.status.ready;
                self.judge_readiness(&task.spec, health, was_ready);
                if self.status.ready == was_ready {
                    self.publish();
                } else if was_ready && self.is_monitored(task) {
                    // Without probes, the health check has failed, and the next iteration stops the container.
                    if task.spec.probes().next().is_some() {
                        let why = self.unready.as_deref().unwrap_or_default();
                        let reason = format!("lost readiness during the update: {why}");
                        return self.give_up(task, id, reason).await;
                    }
                    self.publish();
                } else {
                    let message = match (was_ready, self.status.has_flapped()) {
                        (true, _) => TaskStatus::UNREADY,
                        (false, true) => TaskStatus::READY_AGAIN,
                        (false, false) => "started",
                    };
                    self.report(TaskState::Running, message, None);
                }
            }
        }
        Ok(true)
    }

    /// Stops the running container, which then counts as failed.
    async fn give_up(
        &mut self,
        task: &Task,
        id: ContainerId,
        reason: String,
    ) -> Result<bool, RuntimeError> {
        warn!(task_id = %self.id, quote = reason, "task is unhealthy; stopping it");
        self.status.ready = false;
        self.publish();
        let exit = self.shared.stop(task, id).await?;
        self.ended(task, Exit { reason, ..exit });
        Ok(true)
    }

    /// Handles an exit that the managers did not ask for.
    fn ended(&mut self, task: &Task, exit: Exit) {
        self.judge_exit(task, exit, false);
    }

    fn judge_exit(&mut self, task: &Task, mut exit: Exit, rebooted: bool) {
        let Some(Held { id, state: HeldState::Running { since, .. } }) = &self.held else {
            return;
        };
        let now = self.shared.clock.now();
        if exit.at == Timestamp::default() {
            exit.at = now;
        }
        // A new agent has no lease yet, so a missing lease alone does not show that fencing ended the container.
        let lost_lease = exit.interrupted && !self.has_lease(task);
        let excuse = match (exit.fenced, rebooted, lost_lease) {
            (true, _, _) | (false, false, true) => Some(FENCED),
            (false, true, _) => Some(REBOOTED),
            (false, false, false) => None,
        };
        if let Some(excuse) = excuse {
            excuse.clone_into(&mut exit.reason);
        }
        let end = End {
            success: exit.exit_code == 0 && exit.reason.is_empty(),
            ran_for: since.map_or(GOOD_RUN, |since| since.elapsed()),
            at: exit.at,
            monitored: self.is_monitored(task),
            excused: excuse.is_some(),
        };
        let verdict = self.history.judge(&task.spec.restart, &end);
        let wait = match verdict {
            Verdict::Restart(wait) => wait,
            Verdict::End(_) => Duration::ZERO,
        };
        let id = *id;
        self.note_exit(task, id, &exit, &end);
        self.held = Some(Held {
            id,
            state: HeldState::Exited { end, verdict, restart_at: Instant::now() + wait },
        });
        info!(task_id = %self.id, exit_code = exit.exit_code, ?verdict, "task container exited");
        self.publish();
    }

    fn note_exit(&mut self, task: &Task, id: ContainerId, exit: &Exit, end: &End) {
        self.probes = None;
        self.forget_unreadiness();
        self.status.ready = false;
        self.status.container = Some(exit.status(id));
        // A restarted daemon also finds exits that are recorded already, or that the managers asked for.
        let is_known = self.status.exits.last().is_some_and(|last| last.container_id == Some(id));
        if is_known || self.status.state.is_terminal() || task.desired > TaskState::Running {
            return;
        }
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

    async fn replace(&mut self) -> Result<bool, RuntimeError> {
        let Some(Held { id, state: HeldState::Exited { end, restart_at, .. } }) = &self.held else {
            return Ok(true);
        };
        let id = *id;
        let end = *end;
        let restart_at = *restart_at;
        if Instant::now() < restart_at {
            self.report(self.status.state, "waiting to restart", None);
            return Ok(self.pause(restart_at).await);
        }
        self.trim_previous(EXITS_KEPT_MAX - 1).await?;
        self.previous.push_back(id);
        self.held = None;
        self.history.restarted(&end);
        self.status.restarts = self.status.restarts.saturating_add(1);
        self.report(self.status.state, "restarting", None);
        Ok(true)
    }

    /// Stops the container because the managers want it stopped.
    async fn stop(&mut self, task: &Task) -> Result<(), RuntimeError> {
        let Some(id) = self.held.as_ref().map(|held| held.id) else {
            return Ok(());
        };
        self.status.ready = false;
        self.publish();
        self.probes = None;
        let exit = self.shared.stop(task, id).await?;
        self.status.container = Some(exit.status(id));
        let end =
            End { success: true, ran_for: GOOD_RUN, at: exit.at, monitored: false, excused: false };
        let verdict = self.history.judge(&task.spec.restart, &end);
        let restart_at = Instant::now();
        let state = HeldState::Exited { end, verdict, restart_at };
        self.held = Some(Held { id, state });
        Ok(())
    }

    async fn remove(&mut self) -> Result<(), RuntimeError> {
        let runtime = &self.shared.runtime;
        if let Some(held) = &self.held {
            runtime.remove(held.id).await?;
            self.held = None;
        }
        self.trim_previous(0).await
    }

    /// Removes the oldest of the earlier containers until `kept` are left.
    async fn trim_previous(&mut self, kept: usize) -> Result<(), RuntimeError> {
        while let Some(&oldest) = self.previous.front().filter(|_| self.previous.len() > kept) {
            self.shared.runtime.remove(oldest).await?;
            self.previous.pop_front();
        }
        Ok(())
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

    /// Handles a program that can't be started. The first start fails the task, and later ones follow the restart
    /// policy.
    fn start_failed(&mut self, task: &Task, exit_code: i32, reason: String) {
        if self.status.state < TaskState::Running {
            self.report(TaskState::Failed, "could not be started", Some(reason));
            return;
        }
        let Some(id) = self.held.as_ref().map(|held| held.id) else {
            self.report(TaskState::Failed, "could not be restarted", Some(reason));
            return;
        };
        let running = Running::unchecked(0);
        let since = Some(Instant::now());
        self.held = Some(Held { id, state: HeldState::Running { running, since } });
        let at = self.shared.clock.now();
        // The lease may have run out during the start.
        let exit =
            Exit { exit_code, oom_killed: false, interrupted: true, fenced: false, at, reason };
        self.ended(task, exit);
    }
}
