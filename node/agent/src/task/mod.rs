//! The loop that drives one task: it observes the task's state, takes the next step, and repeats.
//!
//! The steps themselves are in `start`, `follow` and `exit`. They perform the I/O, and
//! [`LocalTask`] decides what its results mean.

mod data;
mod exit;
mod follow;
mod start;

use crate::clock::AgentClock;
use crate::lease::{Grant, Lease};
use crate::local_task::{LocalTask, Now, Resumed};
use crate::probes::Probes;
use crate::reports::Reports;
use crate::runtime::{ContainerChange, Exit, Found, Health, RuntimeError, TaskRuntime};
use crate::step::{Action, Wanted};
use shoal_backoff::Backoff;
use shoal_model::cluster::Redacted;
use shoal_model::secret::TaskFiles;
use shoal_model::spec::OnPartition;
use shoal_model::{ContainerId, Task, TaskId, TaskState, TaskStatus};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use tracing::warn;

/// The back-off after runtime failures that may be transient.
const RUNTIME_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// How often a task retries a volume that is not available to it yet.
const WITHHELD_PERIOD: Duration = Duration::from_millis(250);

/// The maximum number of attempts to start a task. The task is then reported as failed, so that the
/// managers can try another node.
const ATTEMPTS_TO_START_MAX: u32 = 5;

/// The latest assignment from the managers.
#[derive(Debug, Clone)]
pub(crate) struct Assignment {
    pub(crate) task: Arc<Task>,
    /// Whether the managers have deleted the task's record.
    pub(crate) forgotten: bool,
    /// The registry credentials for the task's image.
    pub(crate) registry_auth: Option<Redacted<String>>,
    /// The task's secrets and configs, if this daemon has received them.
    pub(crate) files: Option<Arc<TaskFiles>>,
    /// No container of the task may start for now: see [`crate::standstill`].
    pub(crate) must_wait: bool,
}

impl Assignment {
    fn wanted(&self) -> Wanted {
        Wanted::of(&self.task, self.forgotten)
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
    fn now(&self) -> Now {
        Now { instant: Instant::now(), wall: self.clock.now() }
    }

    /// Whether the task is not fenced, or the node's lease is alive.
    fn has_lease(&self, task: &Task) -> bool {
        Grant::lets_run(self.lease.grant(), task, self.clock.boottime_ns())
    }

    /// Awaits `wait`, and meanwhile keeps renewing the fencing deadline of the container, if it has
    /// one. This is needed even while the container is stopping, because it must get its whole
    /// grace period.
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

pub(crate) struct Driver {
    shared: Arc<Shared>,
    id: TaskId,
    assignment: watch::Receiver<Assignment>,
    renewals: watch::Receiver<Option<Grant>>,
    local: LocalTask,
    /// The task's container may have a fencing deadline. A volume's failover adds and removes that
    /// deadline while the task runs.
    may_be_fenced: bool,
    /// The probes of the running container.
    probes: Option<Probes>,
    /// The earliest time at which the last out-of-memory kill may be added to the status.
    next_kill_report: Instant,
    /// The earliest time at which the task's healthy time may be reported, after the daemon was
    /// stalled.
    no_proof_before: Instant,
    /// The number of containers created for this task so far.
    made: u32,
    failures: u32,
}

impl Driver {
    /// Creates a driver that resumes from `status`, with the existing containers that were found.
    /// Also returns the old containers that must be removed.
    pub(crate) fn new(
        shared: Arc<Shared>,
        assignment: watch::Receiver<Assignment>,
        status: TaskStatus,
        found: Vec<Found>,
    ) -> (Self, Vec<ContainerId>) {
        let task = Arc::clone(&assignment.borrow().task);
        // Count the containers created so far: one for each restart, plus the first container.
        let made = status.restarts.saturating_add(u32::from(!found.is_empty()));
        let may_be_fenced = !found.is_empty() && !task.volumes.is_empty();
        let Resumed { task: local, probing, stale } =
            LocalTask::resume(&task, status, found, shared.has_lease(&task), shared.now());
        let mut driver = Self {
            renewals: shared.lease.subscribe(),
            next_kill_report: Instant::now(),
            no_proof_before: Instant::now(),
            shared,
            id: task.id,
            assignment,
            local,
            may_be_fenced,
            probes: None,
            made,
            failures: 0,
        };
        if let Some(probing) = probing {
            driver.watch_running(&task, probing);
        }
        driver.publish();
        (driver, stale)
    }

    /// Runs until the task is forgotten. Before the loop ends, it calls `may_forget` to confirm
    /// that the task was not assigned again.
    pub(crate) async fn run(mut self, may_forget: impl Fn(TaskId) -> bool) {
        loop {
            let assignment = self.assignment.borrow_and_update().clone();
            // Mark earlier lease renewals as seen, so that only a later renewal ends a wait for the
            // lease.
            self.renewals.mark_unchanged();
            let task = &assignment.task;
            let may_start = self.shared.has_lease(task) && !assignment.must_wait;
            let action =
                self.local.next_action(task, assignment.wanted(), may_start, self.shared.now());
            self.publish();
            let is_over = action == Action::Forget
                || (action == Action::Wait && self.local.status.state.is_terminal());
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

    /// Performs one action. Returns false if the agent is shutting down.
    async fn act(&mut self, action: Action, assignment: &Assignment) -> Result<bool, RuntimeError> {
        let task = &assignment.task;
        if task.on_partition == OnPartition::Stop {
            // After a partition, the new assignment can arrive before the lease is renewed.
            // Applying the old deadline would kill the container, so fencing begins only after the
            // renewal.
            if action == Action::Follow && !self.may_be_fenced && !self.shared.has_lease(task) {
                return Ok(self.await_lease().await);
            }
            self.may_be_fenced = true;
        } else if let Some(id) = self.local.container().filter(|_| self.may_be_fenced) {
            // If removing the deadline fails, the flag stays set so that the next step retries.
            self.may_be_fenced = self.shared.runtime.unfence(id).await.is_err();
        }
        if !task.spec.container.secrets.is_empty() && !self.put_files(action, assignment).await? {
            self.report(self.local.status.state, TaskStatus::AWAITING_FILES, None);
            return Ok(self.assignment.changed().await.is_ok());
        }
        match action {
            Action::Wait => return Ok(self.assignment.changed().await.is_ok()),
            Action::AwaitLease => return Ok(self.await_lease().await),
            Action::Report(state) => self.enter(state),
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
        let container = self.local.container();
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
                // A failure here must not stop the agent from monitoring the container, or from
                // renewing its fencing deadline.
                if let Err(err) = self.shared.leased(task, id, put).await {
                    warn!(task_id = %self.id, %err, "failed to deliver a new secret or config to \
                         the task");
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

    fn enter(&mut self, state: TaskState) {
        self.local.enter(state, self.shared.now());
        self.publish();
    }

    fn report(&mut self, state: TaskState, message: &str, err: Option<String>) {
        self.local.report(state, message, err, self.shared.now());
        self.publish();
    }

    fn publish(&self) {
        let current = self.shared.reports.get(self.id);
        if current.as_ref() != Some(&self.local.status) {
            self.shared.reports.set(self.id, self.local.status.clone());
            self.shared.dirty.notify_one();
        }
    }

    async fn failed(&mut self, action: Action, task: &Task, err: RuntimeError) {
        if let RuntimeError::Withheld { reason } = &err {
            if self.local.status.message != *reason {
                self.report(self.local.status.state, reason, Some(reason.clone()));
            }
            self.pause(Instant::now() + WITHHELD_PERIOD).await;
            return;
        }
        warn!(task_id = %self.id, ?action, quote = %err, "a step of the task failed");
        let bringing_up = matches!(action, Action::Prepare | Action::Create | Action::Start);
        self.failures = self.failures.saturating_add(1);
        let reason = err.to_string();
        if let RuntimeError::Unkillable { .. } = err {
            (self.local.status.is_unkillable, self.local.status.ready) = (true, false);
        }
        match err {
            RuntimeError::Rejected { .. } if bringing_up => {
                let first = self.local.status.state < TaskState::Running;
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
            | RuntimeError::Unkillable { .. }
            | RuntimeError::Unavailable { .. } => {
                (self.local.status.err, self.local.unready) = (reason, None);
                self.publish();
                let delay = RUNTIME_BACKOFF.pause_after(self.failures);
                // A new assignment ends the back-off early, because it may make the failed step
                // unnecessary.
                self.pause(Instant::now() + delay).await;
            }
        }
    }
}
