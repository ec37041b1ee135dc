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

/// How long after its start a release is evaluated by its requests. Later failures more likely have
/// another cause.
const EVALUATED_FOR: Duration = Duration::from_secs(3_600);

/// The maximum number of tasks of a version whose requests are counted.
const TASKS_MAX: usize = 200;

/// Identifies one canary or update of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Release {
    pub(super) spec_version: u64,
    pub(super) started_at: Timestamp,
    pub is_canary: bool,
}

/// The decisions that release analysis may currently make about a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rules {
    pub(super) promote_after: Option<Duration>,
}

/// The serving tasks, and the canary's traffic share. Counts from before and after a change to
/// either are not comparable.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineup {
    pub(super) tasks: Versions<BTreeSet<TaskId>>,
    pub(super) percent: u8,
}

/// The result of analysing a release's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnalysisResult {
    /// No problem was found. An update continues, and a canary keeps running.
    NoObjection,
    /// The old tasks of an update must stay for a little longer.
    Pending,
    /// An update must take no step, even while only one version serves, until it is known whether
    /// the new version refuses what the old one accepts.
    Probing,
    /// An update continues although its new version has failed most requests, because too few
    /// clients were affected.
    Unconfirmed(Score),
    /// The release must be rolled back.
    Failed(Score),
    /// The canary is to be promoted.
    Proven(Score),
}

/// The result for each release that is being analysed.
pub type ReleaseResults = BTreeMap<ServiceId, (Release, AnalysisResult)>;

impl Release {
    /// Returns the service's canary, or its update if the update may be rolled back. Also `None`
    /// while any proxy could be too old to support traffic polls.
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

    /// Returns `None` if the release is not, or no longer, evaluated by its requests.
    pub fn rules(self, service: &Service, now: Timestamp) -> Option<Rules> {
        let promote_after = service.spec.promote_after_ms.filter(|_| self.is_canary);
        let promote_after = promote_after.map(Duration::from_millis);
        // Allow twice the wait for a promotion, because a new leader restarts that wait.
        let limit =
            EVALUATED_FOR.saturating_add(promote_after.unwrap_or_default().saturating_mul(2));
        let decides = !service.spec.ignores_requests && now.since(self.started_at) < limit;
        decides.then_some(Rules { promote_after })
    }
}

/// Returns the warning for an update that has continued with [`AnalysisResult::Unconfirmed`].
pub fn unconfirmed_failures(service: &Service) -> Option<String> {
    let status = service.update_status.as_ref()?;
    let goes_on = matches!(status.state, UpdateState::Updating | UpdateState::Completed);
    let score = status.score.filter(|score| goes_on && is_clearly_worse(score.users, false))?;
    let name = &service.spec.name;
    Some(format!(
        "service `{name}`: {score}. It was not rolled back, because too few requests have failed, \
         or the failures were limited to one client, one path or one ingress node. To roll back, \
         run `shoal svc rollback {name}`"
    ))
}

impl AnalysisResult {
    /// Whether the update may still have to return to its old tasks.
    pub(crate) const fn keeps_old_tasks(self) -> bool {
        matches!(self, Self::Pending | Self::Probing | Self::Failed(_))
    }

    /// Returns the request counts that made the release fail.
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
            // With start-first, let the new version start without waiting for the probe, because
            // the old version can still be probed afterwards.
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
                // This task belongs to an earlier version of the canary, and is being replaced.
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
