//! The state of a container, as its actor knows it. Every other form of it is derived from this
//! one.
//!
//! ```text
//! Created ──► Running ◄──► Paused        Created, Exited ──► Removing ──► (gone)
//!              │  ▲                                            ▲  │
//!              ▼  │                                            │  ▼
//!        Exited, Restarting                                    Dead
//! ```
//!
//! There is no state for a start in progress, because the actor handles no other message until a
//! start has finished.

use super::health::ProbeSite;
use super::record::Phase;
use crate::info::ContainerStatus;
use actix::SpawnHandle;
use shoal_runtime::ShimHandle;

/// The lifecycle state of a container.
pub(super) enum State {
    /// The container has never run.
    Created,
    Running(Run),
    /// The container's processes are frozen.
    Paused(Run),
    /// The container waits for an automatic start. Cancelling the timer cancels that start.
    Restarting(SpawnHandle),
    Exited,
    /// The container's directory is being deleted.
    Removing,
    /// A removal has failed. The only possible operation is another removal.
    Dead,
}

/// One run of a container, from its start until its first process ends.
pub(super) struct Run {
    pub(super) shim: ShimHandle,
    /// The run's number, starting at 1. It lets the actor ignore a probe result that belongs to an
    /// earlier run.
    pub(super) number: u64,
    /// Whether an earlier engine started this run.
    pub(super) adopted: bool,
    pub(super) stop: StopRequest,
    /// The task that runs the health check.
    pub(super) prober: Option<tokio::task::AbortHandle>,
    /// The task that monitors the run's memory.
    pub(super) memory_watch: Option<tokio::task::AbortHandle>,
    /// Cached at the first probe, so that the container can't break its probes by corrupting its
    /// `/etc/passwd`.
    pub(super) probe_site: Option<ProbeSite>,
}

/// Whether a user has requested that a run stop. A request never replaces a variant that comes
/// later in this enum, because `restart` escalates to a plain kill when the grace period is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StopRequest {
    /// Nobody has asked for a stop, so the restart policy and `--rm` decide what follows.
    None,
    /// A stop was requested, so the restart policy does not apply.
    Stop,
    /// The user will start the container again, so neither the restart policy nor `--rm` applies.
    Restart,
}

impl Run {
    pub(super) fn new(shim: ShimHandle, number: u64, adopted: bool) -> Self {
        Self {
            shim,
            number,
            adopted,
            stop: StopRequest::None,
            prober: None,
            memory_watch: None,
            probe_site: None,
        }
    }
}

impl State {
    /// Returns the state of a container that is not running and has no pending start.
    pub(super) const fn stopped(has_run: bool) -> Self {
        if has_run { Self::Exited } else { Self::Created }
    }

    pub(super) const fn running(run: Run, paused: bool) -> Self {
        if paused { Self::Paused(run) } else { Self::Running(run) }
    }

    pub(super) const fn run(&self) -> Option<&Run> {
        let (Self::Running(run) | Self::Paused(run)) = self else { return None };
        Some(run)
    }

    pub(super) const fn run_mut(&mut self) -> Option<&mut Run> {
        let (Self::Running(run) | Self::Paused(run)) = self else { return None };
        Some(run)
    }

    /// Moves a container that has a run to `Exited`, and returns the run. Any other state stays as
    /// it is.
    pub(super) fn end_run(&mut self) -> Option<Run> {
        match std::mem::replace(self, Self::Exited) {
            Self::Running(run) | Self::Paused(run) => Some(run),
            other => {
                *self = other;
                None
            }
        }
    }

    /// The state as clients see it.
    pub(super) const fn status(&self) -> ContainerStatus {
        match self {
            Self::Created => ContainerStatus::Created,
            Self::Running(_) => ContainerStatus::Running,
            Self::Paused(_) => ContainerStatus::Paused,
            Self::Restarting(_) => ContainerStatus::Restarting,
            Self::Exited => ContainerStatus::Exited,
            Self::Removing => ContainerStatus::Removing,
            Self::Dead => ContainerStatus::Dead,
        }
    }

    /// Returns the phase to store on disk for the next engine. Restart timers and removals in
    /// progress are not persisted.
    pub(super) const fn phase(&self, has_run: bool) -> Phase {
        match self {
            Self::Running(_) => Phase::Running,
            Self::Paused(_) => Phase::Paused,
            _ if has_run => Phase::Exited,
            _ => Phase::Created,
        }
    }
}
