//! Which releases are analysed, by which rules, and the possible results.

use super::statistics::is_clearly_worse;
use crate::task::in_rotation;
use shoal_model::cluster::level;
use shoal_model::route::traffic_poll::{Score, Versions};
use shoal_model::service::UpdateState;
use shoal_model::spec::FailureAction;
use shoal_model::{Service, ServiceId, TaskId, Timestamp};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Requests decide for this long after a release has begun. Later failures more likely have another
/// cause.
const EVALUATED_FOR: Duration = Duration::from_secs(3_600);

/// The maximum number of tasks of a version whose requests are counted.
const TASKS_MAX: usize = 200;

/// Tells one canary or update of a service from the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    pub(super) spec_version: u64,
    pub(super) started_at: Timestamp,
    pub is_canary: bool,
}

/// What the requests of a release may decide now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    pub(super) promote_after: Option<Duration>,
}

/// The tasks that serve, and the canary's share. Numbers from before a change of these don't
/// compare with later ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineup {
    pub(super) tasks: Versions<BTreeSet<TaskId>>,
    pub(super) percent: u8,
}

/// What the requests say about a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnalysisResult {
    /// Nothing speaks against the release. An update goes on, and a canary stays.
    NoObjection,
    /// The old tasks of an update must stay for a little longer.
    Pending,
    /// An update must take no step, even while only one version serves, until it is known whether
    /// the new version refuses what the old one accepts.
    Probing,
    /// An update continues although its new version has failed most requests, because too few
    /// clients were affected.
    Unconfirmed(Score),
    /// The release is to be taken back.
    Failed(Score),
    /// The canary is to be promoted.
    Proven(Score),
}

/// The result for each release that is being analysed.
pub type ReleaseResults = BTreeMap<ServiceId, (Release, AnalysisResult)>;

impl Release {
    /// The service's canary, or its update if that may roll back. `None` also while a proxy could
    /// be too old for a traffic poll.
    pub fn of(state: &State, service: &Service) -> Option<Self> {
        let status = service.update_status.as_ref()?;
        let is_canary = status.canary.is_some();
        let may_roll_back = status.state == UpdateState::Updating
            && service.rollout().failure_action == FailureAction::Rollback
            && !service.spec.ignores_requests;
        let is_polled = (is_canary || may_roll_back)
            && state.feature_level() >= level::V0_2
            && state.routes_of(service.id).any(|route| route.spec.leads_to_tasks());
        let spec_version = service.spec_version;
        is_polled.then_some(Self { spec_version, started_at: status.started_at, is_canary })
    }

    /// `None` if requests decide nothing, or no longer.
    pub fn rules(self, service: &Service, now: Timestamp) -> Option<Rules> {
        let promote_after = service.spec.promote_after_ms.filter(|_| self.is_canary);
        let promote_after = promote_after.map(Duration::from_millis);
        // A new leader begins the wait for a promotion again.
        let limit =
            EVALUATED_FOR.saturating_add(promote_after.unwrap_or_default().saturating_mul(2));
        let decides = !service.spec.ignores_requests && now.since(self.started_at) < limit;
        decides.then_some(Rules { promote_after })
    }
}

/// The warning about an update that has gone on with [`AnalysisResult::Unconfirmed`].
pub fn unconfirmed_failures(service: &Service) -> Option<String> {
    let status = service.update_status.as_ref()?;
    let goes_on = matches!(status.state, UpdateState::Updating | UpdateState::Completed);
    let score = status.score.filter(|score| goes_on && is_clearly_worse(score.users, false))?;
    let name = &service.spec.name;
    Some(format!(
        "service `{name}`: {score}. It was not rolled back, because too few requests have failed, or \
         only those of one client, one path or one ingress node. To go back, run `shoal svc rollback {name}`"
    ))
}

impl AnalysisResult {
    /// Whether the update may still have to return to its old tasks.
    pub(crate) const fn keeps_old_tasks(self) -> bool {
        matches!(self, Self::Pending | Self::Probing | Self::Failed(_))
    }

    /// The numbers that have failed the release.
    pub(crate) const fn failure(self) -> Option<Score> {
        match self {
            Self::Failed(score) => Some(score),
            Self::NoObjection
            | Self::Pending
            | Self::Probing
            | Self::Unconfirmed(_)
            | Self::Proven(_) => None,
        }
    }

    /// The result that the orchestrator follows. An update that has not been analysed yet must wait
    /// for its first analysis.
    pub fn on(state: &State, service: &Service, now: Timestamp, all: &ReleaseResults) -> Self {
        let release = Release::of(state, service);
        let Some(release) = release.filter(|release| release.rules(service, now).is_some()) else {
            return Self::NoObjection;
        };
        let known = all.get(&service.id).filter(|(evaluated, _)| *evaluated == release);
        match known.map_or(Self::Pending, |(_, outcome)| *outcome) {
            Self::Pending if release.is_canary || !Lineup::of(state, service).has_both() => {
                Self::NoObjection
            }
            // The old version can still be asked when the new one has started.
            Self::Probing
                if service.starts_first() && Lineup::of(state, service).tasks.new.is_empty() =>
            {
                Self::NoObjection
            }
            Self::Proven(_) if service.spec.promote_after_ms.is_none() => Self::NoObjection,
            outcome => outcome,
        }
    }
}

impl Lineup {
    /// Sorts the service's tasks that get requests by their versions.
    pub fn of(state: &State, service: &Service) -> Self {
        let mut tasks = Versions::<BTreeSet<TaskId>>::default();
        for task in state.tasks_by_service(service.id).filter(|task| in_rotation(state, task)) {
            let version = match task.spec_version >= service.spec_version {
                true => &mut tasks.new,
                // A canary that was corrected is being replaced.
                false if service.is_canary(task) => continue,
                false => &mut tasks.old,
            };
            if version.len() < TASKS_MAX {
                version.insert(task.id);
            }
        }
        Self { tasks, percent: service.canary().map_or(0, |canary| canary.percent) }
    }

    /// Whether no task serves.
    pub fn is_empty(&self) -> bool {
        self.tasks.old.is_empty() && self.tasks.new.is_empty()
    }

    pub(super) fn has_both(&self) -> bool {
        !self.tasks.old.is_empty() && !self.tasks.new.is_empty()
    }
}
