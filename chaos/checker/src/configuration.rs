//! The cluster and the service that a search begins with.

use crate::container::{self, STOP_GRACE_S};
use shoal_guarantees::{Behavior, FailureAction, Mode, Order, Version};
use shoal_model::route::{RouteOptions, RouteSpec, RouteTls};
use shoal_model::spec::probe::Probe;
use shoal_model::spec::replica_group::Membership;
use shoal_model::spec::{self, Job, OnPartition, RestartCondition, UpdateConfig, UpdateOrder};
use shoal_model::{ServiceMode, ServiceSpec, testing};
use std::fmt;

/// The service's `--update-monitor`, in seconds.
pub(crate) const MONITOR_S: u64 = 4;

/// The service's `--update-deadline`, in seconds. It is longer than every other wait.
const UPDATE_DEADLINE_S: u64 = 90;

/// The service's `--restart-delay`, in seconds. Without it, each crash would double the wait.
const RESTART_DELAY_S: u64 = 1;

/// The `--update-delay` of a configuration that has one, in seconds.
const UPDATE_DELAY_S: u64 = 3;

const SECOND_NS: u64 = 1_000_000_000;

/// A cluster with one service, `web`. It is displayed as its name, such as `start-first/2/fenced`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Configuration {
    pub order: Order,
    pub mode: Mode,
    pub is_fenced: bool,
    pub has_volume: bool,
    pub workers: usize,
    pub parallelism: u64,
    pub has_delay: bool,
    pub failure_action: FailureAction,
    /// Whether the service has a readiness probe. A service with a volume always gets one, because
    /// Shoal does not wait for the port of its route.
    pub has_probe: bool,
    /// Whether the service has `--replica-group off` but is still checked against the guarantee for
    /// replica groups. This gives the checker's own tests a counterexample.
    pub is_ungrouped: bool,
}

impl Configuration {
    const PLAIN: Self = Self {
        order: Order::StopFirst,
        mode: Mode::Replicated(1),
        is_fenced: false,
        has_volume: false,
        workers: 2,
        parallelism: 1,
        has_delay: false,
        failure_action: FailureAction::Rollback,
        has_probe: false,
        is_ungrouped: false,
    };

    /// The configurations that are searched exhaustively, the smallest first. All have two workers.
    pub fn exhaustive() -> Vec<Self> {
        let mut all = vec![Self { mode: Mode::Job, ..Self::PLAIN }];
        for mode in [Mode::Replicated(1), Mode::Global, Mode::Replicated(2)] {
            for (is_fenced, has_volume) in
                [(false, false), (true, false), (false, true), (true, true)]
            {
                all.extend([Order::StartFirst, Order::StopFirst].map(|order| Self {
                    order,
                    mode,
                    is_fenced,
                    has_volume,
                    ..Self::PLAIN
                }));
            }
        }
        all
    }

    /// A replica group with a member on each of three workers, and one that has only two workers.
    pub fn groups() -> [Self; 2] {
        [3, 2].map(|workers| Self {
            mode: Mode::Replicated(3),
            has_volume: true,
            workers,
            ..Self::PLAIN
        })
    }

    /// The configuration that is displayed or listed as `name`.
    pub fn named(name: &str) -> Option<Self> {
        let mut it = Self { order: Order::StartFirst, ..Self::PLAIN };
        for part in name.split('/') {
            match part.split_once('=').unwrap_or((part, "")) {
                ("start-first", "") => it.order = Order::StartFirst,
                ("stop-first", "") => it.order = Order::StopFirst,
                ("global", "") => it.mode = Mode::Global,
                ("job", "") => it.mode = Mode::Job,
                ("fenced", "") => it.is_fenced = true,
                ("volume", "") => it.has_volume = true,
                ("delay", "") => it.has_delay = true,
                ("probe", "") => it.has_probe = true,
                ("ungrouped", "") => it.is_ungrouped = true,
                ("pause", "") => it.failure_action = FailureAction::Pause,
                ("workers", count) => {
                    it.workers = count.parse().ok().filter(|n| (1..10).contains(n))?
                }
                ("parallelism", count) => it.parallelism = count.parse().ok()?,
                (replicas, _) => it.mode = Mode::Replicated(replicas.parse().ok()?),
            }
        }
        (it.to_string() == name || it.listed_name() == name).then_some(it)
    }

    /// Whether fencing or a volume forces stop-first updates, regardless of the configured update
    /// order.
    pub(crate) const fn ignores_order(&self) -> bool {
        self.is_fenced || self.has_volume
    }

    /// Returns the configuration's name in the list of expected counterexamples. If the update
    /// order must make no difference, the name omits it, so that both orders are checked against
    /// the same rows.
    pub(crate) fn listed_name(&self) -> String {
        let name = self.to_string();
        let rest = name.split_once('/').filter(|_| self.ignores_order());
        rest.map_or(name.as_str(), |(_, rest)| rest).to_owned()
    }

    /// The most replicas that scaling may ask for.
    pub(crate) fn replicas_max(&self) -> u64 {
        self.workers as u64
    }

    const fn is_probed(&self) -> bool {
        self.has_probe || self.has_volume
    }

    /// The name of the volume in the spec.
    const fn volume(&self) -> &'static str {
        if matches!(self.mode, Mode::Global) { "data" } else { "data-{{.Task.Slot}}" }
    }

    /// The spec of the first version.
    pub(crate) fn spec(&self) -> ServiceSpec {
        let volumes = Vec::from_iter(self.has_volume.then(|| (self.volume(), "/data")));
        let mut spec = testing::mounting("web", &volumes);
        let container = &mut spec.task.container;
        container.image = container::image(Version { number: 1, behavior: Behavior::Good });
        container.stop_grace_period_ns = Some(STOP_GRACE_S * SECOND_NS);
        if self.is_ungrouped {
            spec.replica_group = Membership::Off;
        }
        spec.on_partition = self.is_fenced.then_some(OnPartition::Stop);
        spec.mode = match self.mode {
            Mode::Replicated(replicas) => ServiceMode::Replicated { replicas },
            Mode::Global => ServiceMode::Global,
            Mode::Job => {
                spec.task.restart.condition = RestartCondition::None;
                let mode = ServiceMode::Replicated { replicas: 1 };
                return ServiceSpec { mode, job: Some(Job { max_concurrent: 1 }), ..spec };
            }
        };
        spec.task.restart.delay_ns = Some(RESTART_DELAY_S * SECOND_NS);
        let probe = || Probe { check: "tcp:80".to_owned(), ..Probe::default() };
        spec.task.readiness = self.is_probed().then(probe);
        spec.routes.push(RouteSpec {
            key: "web.test".parse().expect("the host name is valid"),
            port: 80,
            options: RouteOptions { tls: RouteTls::Off, ..RouteOptions::default() },
            basic_auth: None,
        });
        spec.update = self.update_config(self.failure_action);
        (spec.has_rollback, spec.rollback) = (true, self.update_config(FailureAction::Pause));
        spec.update_deadline_ms = Some(UPDATE_DEADLINE_S * 1_000);
        spec
    }

    fn update_config(&self, failure_action: FailureAction) -> UpdateConfig {
        let pauses = failure_action == FailureAction::Pause;
        let stops_first = self.order == Order::StopFirst;
        UpdateConfig {
            parallelism: self.parallelism,
            delay_ns: u64::from(self.has_delay) * UPDATE_DELAY_S * SECOND_NS,
            failure_action: if pauses {
                spec::FailureAction::Pause
            } else {
                spec::FailureAction::Rollback
            },
            monitor_ns: MONITOR_S * SECOND_NS,
            max_failure_permille: 0,
            order: if stops_first { UpdateOrder::StopFirst } else { UpdateOrder::StartFirst },
            states_stop_first: stops_first,
            states_pause: pauses,
        }
    }

    /// The flags of `shoal svc create` that make [`Self::spec`].
    pub(crate) fn flags(&self) -> String {
        let mut flags = match self.mode {
            Mode::Replicated(replicas) => format!("--replicas {replicas}"),
            Mode::Global => "--mode global".to_owned(),
            Mode::Job => return "--mode replicated-job --restart-condition none".to_owned(),
        };
        flags += &format!(" --route web.test:80,tls=off --stop-grace-period {STOP_GRACE_S}s");
        flags +=
            &format!(" --restart-delay {RESTART_DELAY_S}s --update-deadline {UPDATE_DEADLINE_S}s");
        let action = if self.failure_action == FailureAction::Pause { "pause" } else { "rollback" };
        flags += &format!(" --update-failure-action {action}");
        for kind in ["update", "rollback"] {
            flags +=
                &format!(" --{kind}-order {} --{kind}-monitor {MONITOR_S}s", self.order_name());
            if self.parallelism != 1 {
                flags += &format!(" --{kind}-parallelism {}", self.parallelism);
            }
            if self.has_delay {
                flags += &format!(" --{kind}-delay {UPDATE_DELAY_S}s");
            }
        }
        if self.is_fenced {
            flags += " --on-partition stop";
        }
        if self.has_volume {
            flags += &format!(" --mount 'source={},target=/data'", self.volume());
        }
        if self.is_ungrouped {
            flags += " --replica-group off";
        }
        if self.is_probed() {
            flags += " --readiness tcp:80";
        }
        flags
    }

    const fn order_name(&self) -> &'static str {
        match self.order {
            Order::StopFirst => "stop-first",
            Order::StartFirst => "start-first",
        }
    }
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = match self.mode {
            Mode::Replicated(replicas) => vec![self.order_name().to_owned(), replicas.to_string()],
            Mode::Global => vec![self.order_name().to_owned(), "global".to_owned()],
            Mode::Job => vec!["job".to_owned()],
        };
        let features = [
            (self.is_fenced, "fenced".to_owned()),
            (self.has_volume, "volume".to_owned()),
            (self.has_probe, "probe".to_owned()),
            (self.is_ungrouped, "ungrouped".to_owned()),
            (self.has_delay, "delay".to_owned()),
            (self.failure_action == FailureAction::Pause, "pause".to_owned()),
            (self.parallelism != 1, format!("parallelism={}", self.parallelism)),
            (self.workers != 2, format!("workers={}", self.workers)),
        ];
        parts.extend(features.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)));
        f.pad(&parts.join("/"))
    }
}
