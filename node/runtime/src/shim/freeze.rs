//! Freezes a container temporarily. The shim ends the freeze automatically: at its time limit, when
//! its client disconnects, and before any signal is sent to the container.
//!
//! Nothing here waits for the kernel, so a process that is slow to freeze delays neither the time
//! limit nor fencing.

use super::state::{Freeze, Shim};
use crate::proto::{Phase, RefusalKind, Response};
use std::time::{Duration, Instant};

/// The interval between checks of whether all processes have frozen.
const SETTLE_PAUSE: Duration = Duration::from_millis(1);

impl Shim {
    pub(super) fn begin_freeze(&mut self, id: u64, limit_ms: u64) {
        let Some(until) = Instant::now().checked_add(Duration::from_millis(limit_ms)) else {
            return self.refuse(id, RefusalKind::Invalid, "the freeze timeout is too long");
        };
        let refusal = if !matches!(self.phase, Phase::Running | Phase::Paused) {
            "the container is not running"
        } else if self.fenced {
            "the container was fenced"
        } else if self.freeze.is_some() {
            "the container is already frozen"
        } else {
            self.freeze = Some(Freeze { connection: id, until, is_settled: false });
            return;
        };
        self.refuse(id, RefusalKind::WrongState, refusal);
    }

    pub(super) fn end_freeze(&mut self, id: u64) {
        if self.freeze.as_ref().is_some_and(|freeze| freeze.connection == id && freeze.is_settled) {
            self.thaw();
            self.answer(id, &Response::Done);
        } else {
            self.refuse(id, RefusalKind::WrongState, "the container is not frozen");
        }
    }

    /// Ends a freeze early, if there is one, and tells its client why.
    pub(super) fn break_freeze(&mut self, reason: &str) {
        if let Some(freeze) = self.thaw() {
            self.refuse(freeze.connection, RefusalKind::WrongState, reason);
        }
    }

    pub(super) fn thaw(&mut self) -> Option<Freeze> {
        let freeze = self.freeze.take()?;
        if self.phase != Phase::Paused {
            // This fails only if the group is gone or has no freezer, and then nothing is frozen.
            drop(self.cgroup.try_freeze(false));
        }
        Some(freeze)
    }

    /// How long the loop may sleep before [`Self::advance_freeze`] has work.
    pub(super) fn freeze_wait(&self) -> Option<Duration> {
        match &self.freeze {
            Some(Freeze { is_settled: false, .. }) => Some(SETTLE_PAUSE),
            Some(freeze) => Some(freeze.until.saturating_duration_since(Instant::now())),
            None => (!self.waiting_execs.is_empty()).then_some(Duration::ZERO),
        }
    }

    /// Runs after every round of the loop.
    pub(super) fn advance_freeze(&mut self) {
        if self.freeze.as_ref().is_some_and(|freeze| Instant::now() >= freeze.until) {
            self.break_freeze("the freeze timeout has expired");
        }
        match &mut self.freeze {
            None => {
                for (id, request) in std::mem::take(&mut self.waiting_execs) {
                    self.start_exec(id, &request);
                }
            }
            Some(Freeze { is_settled: true, .. }) => {}
            Some(freeze) => {
                let id = freeze.connection;
                match self.cgroup.try_freeze(true) {
                    Ok(false) => {}
                    Ok(true) => {
                        freeze.is_settled = true;
                        self.answer(id, &Response::Done);
                    }
                    Err(error) => {
                        self.thaw();
                        self.answer(id, &Response::Refused(error.into()));
                    }
                }
            }
        }
    }
}
