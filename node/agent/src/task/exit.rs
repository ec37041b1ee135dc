//! Replaces, stops and removes a task's containers.

use super::Driver;
use crate::runtime::{Exit, RuntimeError};
use shoal_model::Task;
use shoal_model::task::EXITS_KEPT_MAX;

impl Driver {
    /// Handles an exit that the managers did not ask for.
    pub(super) fn ended(&mut self, task: &Task, exit: Exit) {
        self.probes = None;
        self.local.exited(task, exit, self.shared.has_lease(task), self.shared.now());
        self.publish();
    }

    pub(super) async fn replace(&mut self) -> Result<bool, RuntimeError> {
        if let Some(restart_at) = self.local.wait_for_restart(self.shared.now()) {
            self.publish();
            return Ok(self.pause(restart_at).await);
        }
        self.trim_previous(EXITS_KEPT_MAX - 1).await?;
        self.local.restart(self.shared.now());
        self.publish();
        Ok(true)
    }

    /// Stops the container because the managers want it stopped.
    pub(super) async fn stop(&mut self, task: &Task) -> Result<(), RuntimeError> {
        let Some(id) = self.local.container() else {
            return Ok(());
        };
        self.local.stopping();
        self.publish();
        self.probes = None;
        let began = self.shared.now().instant;
        let exit = self.shared.stop(task, id).await?;
        let now = self.shared.now();
        self.local.stopped(task, &exit, now);
        self.local.note_kill(task, &exit, now.instant - began);
        Ok(())
    }

    pub(super) async fn remove(&mut self) -> Result<(), RuntimeError> {
        let runtime = &self.shared.runtime;
        if let Some(held) = &self.local.held {
            runtime.remove(held.id).await?;
            self.local.held = None;
        }
        self.trim_previous(0).await
    }

    /// Removes the task's previous containers, oldest first, until only `kept` remain.
    async fn trim_previous(&mut self, kept: usize) -> Result<(), RuntimeError> {
        while let Some(&oldest) =
            self.local.previous.front().filter(|_| self.local.previous.len() > kept)
        {
            self.shared.runtime.remove(oldest).await?;
            self.local.previous.pop_front();
        }
        Ok(())
    }
}
