//! Services as they are stored.

pub mod automation;
pub(crate) mod go_template;
pub mod history;
pub mod template;

use crate::network::ServiceVip;
use crate::primitives::schedule::{RunState, Runs};
use crate::service::automation::Automation;
use crate::service::history::{History, Rollout, SpecVersion};
use crate::spec::lifecycle::Lifecycle;
use crate::spec::probe::ProbeKind;
use crate::spec::route_defaults::{self, Defaults, Rules};
use crate::spec::{OnPartition, PortConfig, UpdateConfig, UpdateOrder};
use crate::task::proof::ProofTimes;
use crate::{Meta, ServiceId, ServiceSpec, Task, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The state of a service's update.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum UpdateState {
    /// Tasks are being replaced.
    #[default]
    Updating,
    /// Stopped after a failure or by the user; waits for the user.
    Paused,
    /// Every slot runs the newest spec.
    Completed,
    /// The previous spec is being restored: the update failed, or the user asked for it.
    RollbackStarted,
    /// The rollback has itself failed, and waits for the user.
    RollbackPaused,
    /// Every slot runs the spec before the update.
    RollbackCompleted,
}

impl UpdateState {
    /// Returns the state's name in Docker's API.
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

    /// Whether the update waits for the user.
    pub const fn is_paused(self) -> bool {
        matches!(self, Self::Paused | Self::RollbackPaused)
    }

    /// Whether the spec from before an update is being restored, or has been.
    pub const fn is_rollback(self) -> bool {
        matches!(self, Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted)
    }
}

/// The progress of an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateStatus {
    pub state: UpdateState,
    /// When the update started, which is when the newest spec was submitted.
    pub started_at: Timestamp,
    pub completed_at: Option<Timestamp>,
    /// Why the update is in this state, in words for the user.
    pub message: String,
    /// The user has paused the update. A change that replaces no task does not resume it.
    pub held: bool,
    /// Whether the update was paused by the default deadline while a task with data was still
    /// starting. The update resumes once that task has left the starting phase.
    pub awaits_start: bool,
    /// The update is held at a canary until the user promotes or aborts it.
    pub canary: Option<Canary>,
    /// The request counts that caused the release to fail, or its canary to be promoted.
    #[serde(default, with = "crate::codec::Added::<9, 262>")]
    pub score: Option<crate::route::traffic_poll::Score>,
}

/// A canary release: a few tasks run the new spec alongside all tasks of the last completed
/// version, and receive only a share of the requests to the service's routes. See
/// docs/guides/canary.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canary {
    /// The share of requests, from 1 to 100.
    pub percent: u8,
    /// The [`Service::spec_version`] before the canary began. Tasks with a later spec version
    /// belong to the canary.
    pub stable_version: u64,
}

impl Canary {
    /// The maximum number of canary tasks. It is limited because an abort stops them all in one
    /// Raft entry.
    pub const TASKS_MAX: u64 = 500;

    /// How many canary tasks run in addition to `stable` tasks, so that no canary task has more
    /// load than a stable task had.
    pub fn task_count(self, stable: u64) -> u64 {
        stable.saturating_mul(self.percent.into()).div_ceil(100).min(Self::TASKS_MAX)
    }
}

impl UpdateStatus {
    /// The prefix of the message of an update that a failure has paused. It is stored, so it must
    /// never change.
    pub const PAUSED: &str = "update paused: ";
    /// The prefix of the message of an update that a failure has rolled back. It is stored, so it
    /// must never change.
    pub const ROLLED_BACK: &str = "update rolled back: ";

    /// The message without [`Self::PAUSED`].
    pub fn why_paused(&self) -> &str {
        self.message.trim_start_matches(Self::PAUSED)
    }

    /// The message without [`Self::ROLLED_BACK`].
    pub fn why_rolled_back(&self) -> &str {
        self.message.trim_start_matches(Self::ROLLED_BACK)
    }

    /// Returns the status of an update that has just begun.
    pub fn updating(started_at: Timestamp) -> Self {
        Self {
            state: UpdateState::Updating,
            started_at,
            completed_at: None,
            message: "update in progress".to_owned(),
            held: false,
            awaits_start: false,
            canary: None,
            score: None,
        }
    }

    /// The status of a rollback to the previous spec, with the reason in `message`.
    pub const fn rolling_back(started_at: Timestamp, message: String) -> Self {
        Self {
            state: UpdateState::RollbackStarted,
            started_at,
            completed_at: None,
            message,
            held: false,
            awaits_start: false,
            canary: None,
            score: None,
        }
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
    /// Incremented whenever [`ServiceSpec::task`] changes. A task created from an older value is
    /// out of date.
    pub spec_version: u64,
    /// Progress of the last update, if there was one.
    pub update_status: Option<UpdateStatus>,
    /// The service's virtual IPs, one per network of its tasks. It has none with `dnsrr`.
    pub vips: Vec<ServiceVip>,
    /// The published ports, with the numbers that were assigned.
    pub ports: Vec<PortConfig>,
    /// The service is being removed: its tasks are stopped first, and then the object is deleted.
    pub pending_delete: bool,
    pub rebalance: crate::spec::placement::Rebalance,
    /// When a job was last run again.
    pub rerun_at: Option<Timestamp>,
    pub automation: Automation,
    /// The service's version history. It is omitted when services are listed.
    pub history: History,
    /// The runs of a scheduled job. Lists of services leave them out.
    pub runs: Runs,
    /// Which defaults apply to settings that the spec leaves unset.
    #[serde(default, with = "crate::codec::Added::<9, 225>")]
    pub defaults: Defaults,
    /// Set by the store. Read it with [`Self::stack`].
    #[serde(default, with = "crate::codec::Added::<9, 630>")]
    pub stack: crate::RecordedStack,
    /// Whether the stack's last deployment determined that two tasks may write the service's
    /// volumes at once during an update.
    #[serde(default, with = "crate::codec::Added::<11, 167>")]
    pub may_share_volumes: bool,
}

impl Service {
    /// The stack that the service belongs to.
    pub fn stack(&self) -> Option<&str> {
        self.stack.name(&self.spec.labels)
    }

    /// The canary of the current spec, if there is one.
    pub fn canary(&self) -> Option<Canary> {
        self.update_status.as_ref()?.canary
    }

    /// Whether the task runs the canary version. Such a task gets requests only from the proxies.
    pub fn is_canary(&self, task: &Task) -> bool {
        self.canary().is_some_and(|canary| task.spec_version > canary.stable_version)
    }

    /// The spec of the stable tasks that run alongside a canary.
    pub fn stable_spec(&self) -> Option<ServiceSpec> {
        Some(history::restored(self.canary().and(self.last_good_spec())?, &self.spec))
    }

    /// Whether the service has a route and no data of its own, and so gets the
    /// [defaults](route_defaults) for routed services.
    pub fn has_route_defaults(&self) -> bool {
        self.defaults.apply_to(&self.spec)
    }

    /// Whether a failed update is rolled back unless the spec says otherwise. That is the case if
    /// the service has no data, and either has a route or belongs to a stack.
    pub fn rolls_back_by_default(&self) -> bool {
        self.has_route_defaults()
            || (self.stack().is_some() && self.defaults.may_roll_back(&self.spec))
    }

    /// Whether a task counts as ready only once it accepts connections on the ports of the
    /// service's routes.
    pub fn awaits_route_ports(&self) -> bool {
        self.has_route_defaults()
            || (self.spec.task.lifecycle == Lifecycle::Compose && self.spec.job.is_none())
    }

    /// The settings of an update, with the defaults filled in.
    pub fn update_config(&self) -> UpdateConfig {
        if self.has_route_defaults() {
            route_defaults::update(&self.spec)
        } else if self.rolls_back_by_default() {
            route_defaults::rolling_back(self.spec.update)
        } else {
            self.spec.update
        }
    }

    /// The settings of a rollback to this spec, with the defaults filled in.
    pub fn rollback_config(&self) -> UpdateConfig {
        match (self.spec.has_rollback, self.has_route_defaults()) {
            (false, _) => self.update_config(),
            (true, false) => self.spec.rollback,
            (true, true) => route_defaults::rollback(&self.spec),
        }
    }

    /// The connection draining timeout: how long a stopping task may take to finish its routes'
    /// requests. `others_serve` says whether another task takes new requests meanwhile.
    pub fn drain_timeout(&self, others_serve: bool) -> Duration {
        match self.spec.drain_timeout_ms {
            Some(ms) => Duration::from_millis(ms),
            None if others_serve && self.defaults != Defaults::Swarm => route_defaults::DRAIN,
            None => route_defaults::DRAIN_ALONE,
        }
    }

    /// Returns a summary of how the service is updated. `None` unless the service has a route or
    /// [rolls back by default](Self::rolls_back_by_default).
    pub fn rules(&self) -> Option<Rules> {
        let is_routed = self.defaults.is_routed(&self.spec) && self.spec.job.is_none();
        let millis = |others_serve| {
            let timeout = if is_routed { self.drain_timeout(others_serve) } else { Duration::ZERO };
            u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX)
        };
        let config = self.update_config();
        let starts_first = self.starts_first_by(&config);
        (is_routed || self.rolls_back_by_default()).then(|| Rules {
            order: if starts_first { UpdateOrder::StartFirst } else { UpdateOrder::StopFirst },
            failure_action: config.failure_action,
            awaits_ports: is_routed && self.awaits_route_ports(),
            drain_timeout_ms: millis(true),
            drain_timeout_alone_ms: millis(false),
        })
    }

    /// Returns the user-visible number of the version that [`Self::spec_version`] refers to. During
    /// a canary, the stable tasks are planned from a copy of the service with the earlier
    /// `spec_version`. For that copy, this returns the number of the last completed version.
    pub fn version_of_new_tasks(&self) -> u64 {
        let is_stable_side =
            self.canary().is_some_and(|canary| self.spec_version <= canary.stable_version);
        let stable = self.history.last_completed().filter(|_| is_stable_side);
        stable.map_or(self.history.shown_number(), SpecVersion::shown_number)
    }

    /// The status of the update or rollback that is in progress or paused.
    pub fn unfinished_update(&self) -> Option<&UpdateStatus> {
        self.update_status.as_ref().filter(|it| it.state.is_moving() || it.state.is_paused())
    }

    /// Returns the settings that currently govern task replacement, with the defaults filled in:
    /// the rollback settings during an unfinished rollback, and the update settings otherwise.
    pub fn rollout(&self) -> UpdateConfig {
        let rolls_back = self.unfinished_update().is_some_and(|it| it.state.is_rollback());
        if rolls_back { self.rollback_config() } else { self.update_config() }
    }

    /// How long a new task must serve before the update counts it as successful.
    pub fn proof_times(&self) -> ProofTimes {
        ProofTimes { min_healthy_ns: self.rollout().min_healthy_ns(), window_ns: self.window_ns() }
    }

    /// The monitor window of a new task. The default window is extended until it is long enough for
    /// the readiness probe to fail.
    pub fn window_ns(&self) -> u64 {
        const SPARE_NS: u64 = 1_000_000_000;
        const GROWN_MAX_NS: u64 = 3_600_000_000_000;
        let window = self.rollout().window_ns();
        let is_default = window == UpdateConfig::default().window_ns();
        let Some(probe) = self.spec.task.readiness.as_ref().filter(|_| is_default) else {
            return window;
        };
        let schedule = probe.schedule(ProbeKind::Readiness);
        let round = schedule.interval.saturating_add(schedule.timeout).as_nanos();
        let needed = u64::try_from(round).unwrap_or(u64::MAX).saturating_mul(schedule.retries);
        needed.saturating_add(SPARE_NS).min(GROWN_MAX_NS).max(window)
    }

    /// Whether a new task starts before the old one stops.
    ///
    /// It never does with `--on-partition stop`, which guarantees that a slot never runs twice. Nor
    /// does it with a named volume, with two exceptions: a read-only volume of a service that uses
    /// [the defaults for routed services](Self::has_route_defaults), and, during an update only, a
    /// volume that is declared for several writers.
    pub fn starts_first(&self) -> bool {
        self.starts_first_by(&self.rollout())
            && (!self.shares_written_volumes() || self.unfinished_update().is_some())
    }

    /// Whether the old and the new task of an update may write its volumes at the same time.
    pub fn shares_written_volumes(&self) -> bool {
        let is_for_sharing = |name: &str| self.spec.declares_many_writers(name);
        self.may_share_volumes && self.spec.task.written_volumes().all(is_for_sharing)
    }

    fn starts_first_by(&self, config: &UpdateConfig) -> bool {
        config.order == UpdateOrder::StartFirst
            && (self.spec.task.named_volumes().next().is_none()
                || self.has_route_defaults()
                || self.shares_written_volumes())
            && self.spec.effective_on_partition() == OnPartition::Keep
    }

    /// Whether the service is a scheduled job between two runs.
    pub fn is_idle(&self) -> bool {
        self.spec.schedule.is_some() && self.runs.find(RunState::Running).is_none()
    }

    /// Returns the retained versions of the service's spec, oldest first. The last is the current
    /// version.
    pub fn versions(&self) -> impl Iterator<Item = SpecVersion> {
        self.history.earlier.iter().cloned().chain([self.current_version()])
    }

    /// Returns the version with this user-visible number. If several history entries have the
    /// number, as after a rollback, the newest is returned.
    pub fn version_shown_as(&self, number: u64) -> Option<SpecVersion> {
        self.versions().filter(|version| version.shown_number() == number).last()
    }

    /// Replaces the spec and returns the old spec. If `failed` is true, the history marks the old
    /// spec as failed.
    ///
    /// Returning to an earlier image counts as rolling back the current image, whichever command
    /// made the change.
    pub fn set_spec(&mut self, spec: ServiceSpec, failed: bool, now: Timestamp) -> ServiceSpec {
        let versions = self.history.earlier.iter().map(|version| &*version.spec);
        let mut earlier = versions.chain(self.previous_spec.as_deref());
        if earlier.any(|it| it.task.container.image == spec.task.container.image) {
            self.automation.note_rollback(&self.spec, &spec);
        }
        self.automation.scaling.take_if(|_| spec.autoscaled_replicas().is_none());
        self.automation.following.take_if(|_| spec.follow_image_s.is_none());
        if history::restored(&self.spec, &spec) != spec {
            let version = self.current_version();
            let rollout = if failed { Rollout::Failed } else { version.rollout };
            self.history.push(SpecVersion { rollout, ..version }, now);
        }
        std::mem::replace(&mut self.spec, spec)
    }

    fn current_version(&self) -> SpecVersion {
        SpecVersion {
            number: self.history.replaced + 1,
            number_in_stack: self.history.number_in_stack,
            created_at: self.history.changed_at.unwrap_or(self.meta.created_at),
            author: self.history.author.clone(),
            rollout: match &self.update_status {
                Some(status) if status.state.is_moving() => Rollout::Unfinished,
                Some(status) if status.state.is_paused() => Rollout::Paused,
                Some(_) | None => Rollout::Completed,
            },
            spec: Arc::new(ServiceSpec { registry_auth: None, ..self.spec.clone() }),
        }
    }

    /// The last spec that reached every task, while an update is unfinished.
    fn last_good_spec(&self) -> Option<&ServiceSpec> {
        self.unfinished_update().and(self.history.last_completed()).map(|version| &*version.spec)
    }

    /// Returns the spec that a failed update rolls back to. That is the previous spec or, if the
    /// service was changed again during the update, the last spec that reached every task.
    pub fn fallback_spec(&self) -> Option<ServiceSpec> {
        let previous = self.previous_spec.as_deref();
        match self.last_good_spec() {
            Some(good)
                if previous
                    .is_none_or(|previous| history::restored(good, previous) != *previous) =>
            {
                Some(history::restored(good, &self.spec))
            }
            Some(_) | None => previous.cloned(),
        }
    }

    /// Whether the last change of the spec made no version: it changed only the number of replicas
    /// or the registry credentials.
    pub fn was_scaled_last(&self) -> bool {
        let previous = self.previous_spec.as_deref();
        previous.is_some_and(|previous| history::restored(previous, &self.spec) == self.spec)
    }

    /// The spec that a user's rollback returns to. For Shoal's clients, which set `is_strict`, that
    /// is the previous version with the current replica count. For Docker's clients, a rollback
    /// undoes the last change.
    pub fn rollback_spec(&self, is_strict: bool) -> Option<ServiceSpec> {
        let previous = self.previous_spec.as_deref()?;
        Some(if !is_strict {
            previous.clone()
        } else if self.was_scaled_last() {
            history::restored(&self.history.earlier.last()?.spec, &self.spec)
        } else {
            let registry_auth = previous.registry_auth.clone();
            ServiceSpec { registry_auth, ..history::restored(previous, &self.spec) }
        })
    }

    /// The login with which a task of any version of the service pulls `image`.
    pub fn login_for(&self, image: &str) -> Option<crate::primitives::redacted::Redacted<String>> {
        crate::spec::registry_login::for_image(image, self.specs())
    }

    /// Returns the current spec, and the specs that a rollback or an abort would restore.
    pub fn specs(&self) -> impl Iterator<Item = &ServiceSpec> {
        std::iter::once(&self.spec)
            .chain(self.previous_spec.as_deref())
            .chain(self.last_good_spec())
    }
}

#[cfg(test)]
mod tests {
    use crate::spec::probe::Probe;
    use crate::{ServiceId, ServiceSpec, testing};

    #[test]
    fn only_the_default_monitor_window_grows_with_the_readiness_probe() {
        const SECOND_NS: u64 = 1_000_000_000;
        for (monitor_s, retries, window_s) in [
            (0, None, 5),
            (0, Some(2), 9),
            (5, Some(3), 13),
            (2, Some(3), 2),
            (0, Some(u64::MAX), 3_600),
        ] {
            let mut spec = ServiceSpec::default();
            spec.update.monitor_ns = monitor_s * SECOND_NS;
            spec.task.readiness = retries.map(|retries| Probe { retries, ..Probe::default() });
            let service = testing::service(ServiceId::from_bits(1), spec);
            assert_eq!(service.window_ns(), window_s * SECOND_NS, "{monitor_s} {retries:?}");
        }
    }
}
