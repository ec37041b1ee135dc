//! Monitors a running container, and decides whether its task is in rotation.

use super::Driver;
use crate::local_task::{Held, HeldState};
use crate::probes::{Probes, Probing};
use crate::route_ports::RoutePorts;
use crate::runtime::{ContainerChange, Exit, Health, RuntimeError};
use shoal_model::task::ExitRecord;
use shoal_model::{ContainerId, Task};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

/// The least time between two reports of out-of-memory kills that a task has survived.
const KILL_REPORT_PAUSE_MIN: Duration = Duration::from_secs(10);

/// A timer that fires more than this late shows that the daemon was stalled. A container's exit
/// event may then still be undelivered, so the daemon waits this long before it reports the task's
/// healthy time.
const STALL_MAX: Duration = Duration::from_millis(500);

impl Driver {
    /// Starts probing the running container, and records its volumes.
    pub(super) fn watch_running(&mut self, task: &Task, probing: Probing) {
        let Some(Held { id, state: HeldState::Running { running, .. } }) = self.local.held.clone()
        else {
            return;
        };
        let assignment = self.assignment.clone();
        let current = Box::new(move || assignment.borrow().task.route_ports.clone());
        let ports = RoutePorts { current, needs_all: probing.is_monitored };
        self.probes =
            Some(Probes::start(&self.shared.runtime, task, (id, &running), probing, ports));
        self.note_anonymous_volumes(task, &running);
    }

    /// Waits until the running container exits, its health changes, a probe reaches a new
    /// conclusion, or a new assignment arrives.
    pub(super) async fn follow(&mut self, task: &Task) -> Result<bool, RuntimeError> {
        let grace_left = self.local.grace_left(task, self.shared.now());
        let next_search = self.next_search();
        let next_proof = self.local.next_proof(task).map(|at| at.max(self.no_proof_before));
        let (Some(Held { id, state: HeldState::Running { running, .. } }), Some(probes)) =
            (&self.local.held, &mut self.probes)
        else {
            return Ok(self.assignment.changed().await.is_ok());
        };
        let id = *id;
        let shared = Arc::clone(&self.shared);
        let is_unhealthy = running.health == Health::Unhealthy;
        let is_spared = is_unhealthy && !grace_left.is_zero();
        // The liveness probe decides whether the container is dead. Without a liveness probe, the
        // health check decides.
        let dead = match task.spec.liveness {
            Some(_) => probes.conclusion().dead.map(|why| format!("{}{why}", ExitRecord::NOT_LIVE)),
            None => (is_unhealthy && !is_spared).then(|| ExitRecord::UNHEALTHY.to_owned()),
        };
        if let Some(reason) = dead {
            return self.give_up(task, id, reason).await;
        }
        let (known, kill) = (running.health, self.local.last_kill);
        let change = tokio::select! {
            change = shared.leased(task, id, shared.runtime.changed(id, known, kill)) => change?,
            () = sleep_until(self.next_kill_report), if kill != self.local.status.memory_kill => {
                self.report_kill(task);
                return Ok(true);
            }
            () = sleep_until(next_proof.unwrap_or(self.no_proof_before)), if next_proof.is_some() => {
                if next_proof.is_some_and(|due| due.elapsed() > STALL_MAX) {
                    self.no_proof_before = Instant::now() + STALL_MAX;
                } else {
                    self.local.prove(task, shared.now());
                }
                return Ok(true);
            }
            () = probes.changed() => ContainerChange::Health(known),
            () = sleep(grace_left), if is_spared => return Ok(true),
            () = sleep(next_search.unwrap_or_default()), if next_search.is_some() => {
                self.search_for_data(task).await;
                return Ok(true);
            }
            changed = self.assignment.changed() => return Ok(changed.is_ok()),
        };
        match change {
            ContainerChange::Exited(exit) => self.ended(task, exit),
            ContainerChange::Killed(kill) => self.local.last_kill = Some(kill),
            ContainerChange::Health(health) => {
                let conclusion = self.probes.as_ref().map(Probes::conclusion).unwrap_or_default();
                match self.local.checked(task, health, &conclusion, shared.now()) {
                    Some(reason) => return self.give_up(task, id, reason).await,
                    None => self.publish(),
                }
            }
        }
        Ok(true)
    }

    /// Reports the last out-of-memory kill. Below feature level 11, each new status restarts an
    /// update's monitor window. So the pause before the next report is made longer than that
    /// window.
    fn report_kill(&mut self, task: &Task) {
        let window = Duration::from_nanos(task.monitor_ns.unwrap_or(0));
        self.next_kill_report = Instant::now() + KILL_REPORT_PAUSE_MIN + window * 2;
        self.local.status.memory_kill = self.local.last_kill;
        self.publish();
    }

    /// Stops the running container, which then counts as failed.
    async fn give_up(
        &mut self,
        task: &Task,
        id: ContainerId,
        reason: String,
    ) -> Result<bool, RuntimeError> {
        warn!(task_id = %self.id, quote = reason, "task is unhealthy; stopping it");
        self.local.stopping();
        self.publish();
        let exit = self.shared.stop(task, id).await?;
        self.ended(task, Exit { reason, ..exit });
        Ok(true)
    }
}
