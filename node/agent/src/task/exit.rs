//! The end of a container: what an exit means, and how the container is replaced, stopped and
//! removed.

use super::{Driver, Held, HeldState};
use crate::repair::{End, ExitResponse, GOOD_RUN, wait_after_filling};
use crate::runs::{cause, describe};
use crate::runtime::{Exit, RuntimeError};
use shoal_model::task::{EXITS_KEPT_MAX, ExitRecord, FILLED_DISK};
use shoal_model::{ContainerId, Task, TaskState, Timestamp};
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// The reason of an exit that fencing caused.
const FENCED: &str = "stopped because this node lost contact with the managers";

/// The reason of an exit that happened because the machine or its daemon shut down.
const REBOOTED: &str = "interrupted by a restart of its node";

impl Driver {
    /// Handles an exit that the managers did not ask for.
    pub(super) fn ended(&mut self, task: &Task, exit: Exit) {
        self.judge_exit(task, exit, false);
    }

    pub(super) fn judge_exit(&mut self, task: &Task, mut exit: Exit, rebooted: bool) {
        let Some(Held { id, state: HeldState::Running { since, .. } }) = &self.held else {
            return;
        };
        let now = self.shared.clock.now();
        if exit.at == Timestamp::default() {
            exit.at = now;
        }
        // A new agent has no lease yet, so a missing lease alone does not show that fencing ended
        // the container.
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
        let verdict = if task.terms.may_complete && end.success && !exit.interrupted {
            ExitResponse::End(TaskState::Complete)
        } else {
            self.history.judge(&task.spec.restart, &end)
        };
        let wait = match verdict {
            ExitResponse::Restart(wait) if exit.reason == FILLED_DISK && end.ran_for < GOOD_RUN => {
                let earlier = self.status.exits.iter().filter(|it| it.reason == FILLED_DISK);
                wait.max(wait_after_filling(earlier.count()))
            }
            ExitResponse::Restart(wait) => wait,
            ExitResponse::End(_) => Duration::ZERO,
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
        // A restarted daemon also finds exits that are recorded already, or that the managers asked
        // for.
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

    pub(super) async fn replace(&mut self) -> Result<bool, RuntimeError> {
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
    pub(super) async fn stop(&mut self, task: &Task) -> Result<(), RuntimeError> {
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

    pub(super) async fn remove(&mut self) -> Result<(), RuntimeError> {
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
}
