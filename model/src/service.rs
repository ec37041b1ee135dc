//! Services as they are stored.

use crate::codec::Added;
use crate::network::ServiceVip;
use crate::spec::{PortConfig, UpdateConfig, UpdateOrder};
use crate::{Meta, ServiceId, ServiceSpec, Timestamp};
use serde::{Deserialize, Serialize};

/// Where the update of a service stands.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum UpdateState {
    /// Tasks are being replaced.
    #[default]
    Updating,
    /// Stopped after a failure; waits for the user.
    Paused,
    /// Every slot runs the newest spec.
    Completed,
    /// The previous spec is being restored: the update failed, or the user asked for it.
    RollbackStarted,
    /// A rollback that failed itself; waits for the user.
    RollbackPaused,
    /// Every slot runs the spec before the update.
    RollbackCompleted,
}

impl UpdateState {
    /// The word in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Paused => "paused",
            Self::Completed => "completed",
            Self::RollbackStarted => "rollback_started",
            Self::RollbackPaused => "rollback_paused",
            Self::RollbackCompleted => "rollback_completed",
        }
    }

    /// Tasks are being replaced.
    pub const fn is_moving(self) -> bool {
        matches!(self, Self::Updating | Self::RollbackStarted)
    }

    /// It failed, and waits for the user.
    pub const fn is_paused(self) -> bool {
        matches!(self, Self::Paused | Self::RollbackPaused)
    }

    /// It restores the spec before an update, or has done so.
    pub const fn is_rollback(self) -> bool {
        matches!(self, Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted)
    }
}

/// The progress of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    /// When the newest spec arrived.
    pub started_at: Timestamp,
    pub completed_at: Option<Timestamp>,
    /// Why, in words for the user.
    pub message: String,
}

impl UpdateStatus {
    /// An update that begins.
    pub fn updating(started_at: Timestamp) -> Self {
        Self {
            state: UpdateState::Updating,
            started_at,
            completed_at: None,
            message: "update in progress".to_owned(),
        }
    }

    /// A return to the spec before, for the reason in `message`.
    pub const fn rolling_back(started_at: Timestamp, message: String) -> Self {
        Self { state: UpdateState::RollbackStarted, started_at, completed_at: None, message }
    }
}

/// A service: the user's spec and the managers' state for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    pub id: ServiceId,
    pub meta: Meta,
    pub spec: ServiceSpec,
    /// The spec before the last update, for `rollback`.
    pub previous_spec: Option<Box<ServiceSpec>>,
    /// Counts the changes of [`ServiceSpec::task`]; a task made from an older count is out of date.
    pub spec_version: u64,
    /// Progress of the last update, if there was one.
    pub update_status: Option<UpdateStatus>,
    /// Its virtual addresses, one per network of its tasks; none with `dnsrr`.
    pub vips: Vec<ServiceVip>,
    /// Its published ports, with the numbers that were chosen.
    pub ports: Vec<PortConfig>,
    /// Being removed: tasks are stopped first, then the object goes.
    pub pending_delete: bool,
    /// When a job was last run again.
    #[serde(default, with = "Added::<3, 26>")]
    pub rerun_at: Option<Timestamp>,
}

impl Service {
    /// The settings of the update or rollback in progress.
    pub fn rollout(&self) -> &UpdateConfig {
        let rolls_back = self.update_status.as_ref().is_some_and(|it| it.state.is_rollback());
        if rolls_back && self.spec.has_rollback { &self.spec.rollback } else { &self.spec.update }
    }

    /// A new task starts beside the old one. A named volume rules that out.
    pub fn starts_first(&self) -> bool {
        self.rollout().order == UpdateOrder::StartFirst
            && self.spec.task.named_volumes().next().is_none()
    }

    /// Its spec, and the one that a rollback would restore.
    pub fn specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        std::iter::once(&self.spec).chain(self.previous_spec.as_deref())
    }
}
