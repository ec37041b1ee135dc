//! The steps that bring a task up: its image, its container, and the start of its program.

use super::Driver;
use crate::local_task::{Held, HeldState};
use crate::runtime::{Exit, Health, Running, RuntimeError};
use crate::step::Wanted;
use shoal_model::spec::OnPartition;
use shoal_model::{Task, TaskState};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a replacement task without a probe or health check stays out of rotation while it
/// listens on no port. For a program that never listens, each batch of an update is delayed by this
/// time.
const LISTEN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The shortest time between two reports of a pull's progress. Each is a write to the store, so the
/// time grows during a long pull, up to `PULL_REPORT_PERIOD_MAX`.
const PULL_REPORT_PERIOD_MIN: Duration = Duration::from_secs(1);
const PULL_REPORT_PERIOD_MAX: Duration = Duration::from_secs(10);

impl Driver {
    pub(super) async fn prepare(&mut self, task: &Arc<Task>) -> Result<bool, RuntimeError> {
        self.enter(TaskState::Preparing);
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
                    self.local.status.pulled_bytes += pulled_bytes.saturating_sub(before);
                    self.publish();
                }
                result = &mut prepared => {
                    result?;
                    self.enter(TaskState::Ready);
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

    pub(super) async fn create(&mut self, task: &Task) -> Result<(), RuntimeError> {
        self.enter(TaskState::Starting);
        let _permit = self.shared.starts.acquire().await;
        let deadline = (task.on_partition == OnPartition::Stop)
            .then(|| self.shared.lease.deadline())
            .flatten();
        let mut task = task.clone();
        // Once the task has run, its volumes contain data, so they must exist and must not be
        // recreated. A volume may be missing after a reboot, if its disk is not mounted.
        let has_run = self.local.status.state == TaskState::Running;
        task.volumes.iter_mut().for_each(|volume| volume.must_exist |= has_run);
        // An earlier task that is about to restart its container still needs its anonymous volumes,
        // so they are not inherited until that task has ended.
        let reports = &self.shared.reports;
        task.terms
            .inherits_from
            .take_if(|old| reports.get(*old).is_some_and(|it| !it.state.is_terminal()));
        let id = self.shared.runtime.create(&task, self.made, deadline).await?;
        self.made = self.made.saturating_add(1);
        self.local.created(id);
        Ok(())
    }

    pub(super) async fn start(&mut self, task: &Task) -> Result<(), RuntimeError> {
        let Some(id) = self.local.container() else {
            return Ok(());
        };
        if task.one_off.is_some() {
            // The client of a one-off task needs the container's id to start it, so the status gets
            // the id now.
            self.local.status.container = Some(Running::unchecked(0).status(id));
        }
        let permit = self.shared.starts.acquire().await;
        if task.on_partition == OnPartition::Stop {
            // The deadline that the container was created with may have passed during its creation
            // or the wait for this permit. So renew the deadline before starting the container.
            match self.shared.lease.deadline() {
                Some(deadline) if self.shared.has_lease(task) => {
                    self.shared.runtime.renew(id, deadline).await?;
                }
                // There is no valid lease, so don't start the container. The next iteration of the
                // task's loop waits for a lease.
                Some(_) | None => return Ok(()),
            }
        }
        let running = self.shared.runtime.start(id).await?;
        drop(permit);
        let is_probed = task.spec.readiness.is_some() || !task.route_ports.is_empty();
        let is_unchecked = running.health == Health::Unchecked && !is_probed;
        if is_unchecked && task.needs_network() && self.local.has_clients(task, self.shared.now()) {
            // Other nodes learn of a task faster than most programs open their port, so wait
            // briefly for the program to listen before reporting it as running.
            let listening =
                crate::listening::wait(&*self.shared.runtime, &running, LISTEN_WAIT_MAX);
            self.shared.leased(task, id, listening).await;
        }
        // Reload the task, because the ports of its routes may have changed while the container was
        // starting.
        let task = Arc::clone(&self.assignment.borrow().task);
        let probing = self.local.started(&task, id, running, self.shared.now());
        self.watch_running(&task, probing);
        self.publish();
        Ok(())
    }

    /// Handles a program that can't be started. If this was the task's first start, the task fails.
    /// Later starts follow the restart policy.
    pub(super) fn start_failed(&mut self, task: &Task, exit_code: i32, reason: String) {
        if self.local.status.state < TaskState::Running {
            self.report(TaskState::Failed, "could not be started", Some(reason));
            return;
        }
        let Some(id) = self.local.container() else {
            self.report(TaskState::Failed, "could not be restarted", Some(reason));
            return;
        };
        let running = Running::unchecked(0);
        let since = Some(Instant::now());
        self.local.held = Some(Held { id, state: HeldState::Running { running, since } });
        let at = self.shared.clock.now();
        // The lease may have run out during the start, so the exit is marked as interrupted.
        let exit = Exit {
            exit_code,
            oom_killed: false,
            memory_kill: None,
            interrupted: true,
            fenced: false,
            at,
            reason,
        };
        self.ended(task, exit);
    }
}
