//! The update defaults for settings that a service's spec leaves out. See
//! docs/reference/updates.md.
//!
//! A service with a route and no data of its own updates start-first, waits for its routes' ports
//! to accept connections, and rolls back on failure. In a stack, any other service without data
//! rolls back too. Everything else is as in Swarm. These defaults are never written into a spec, so
//! they change when a route or data is added or removed.

use crate::spec::{FailureAction, PublishMode, ServiceSpec, UpdateConfig, UpdateOrder};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The default connection draining timeout when another task is serving.
pub const DRAIN: Duration = Duration::from_secs(30);

/// The default connection draining timeout when no other task is serving. It is short, because new
/// requests wait at the proxies for all of that time.
pub const DRAIN_ALONE: Duration = Duration::from_secs(4);

/// Which defaults a service has. The leader sets this with each deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Defaults {
    /// Swarm's defaults, regardless of the spec, because the service was last deployed below
    /// feature level 9.
    #[default]
    Swarm,
    /// The defaults depend on the routes and the data of the spec.
    BySpec {
        /// Traefik labels gave the service a route to its tasks when it was last changed. This
        /// can't be determined from the spec alone.
        has_label_routes: bool,
    },
}

impl Defaults {
    /// Whether a route leads to the tasks of `spec`.
    pub fn is_routed(self, spec: &ServiceSpec) -> bool {
        self == Self::BySpec { has_label_routes: true }
            || spec.routes.iter().any(|route| route.task_port().is_some())
    }

    /// Whether `spec` gets the defaults for routed services.
    pub fn apply_to(self, spec: &ServiceSpec) -> bool {
        self.may_roll_back(spec)
            && self.is_routed(spec)
            && spec.endpoint.ports.iter().all(|port| port.mode != PublishMode::Host)
    }

    /// Whether it is safe to roll back from `spec` automatically. That is unsafe for a job, which
    /// would run again. It is also unsafe for a service with data, because the old version may be
    /// unable to read what the new version wrote.
    pub fn may_roll_back(self, spec: &ServiceSpec) -> bool {
        self != Self::Swarm && spec.job.is_none() && !spec.task.leaves_data_to_next_version()
    }
}

/// Returns the update settings for `spec`, with the defaults for routed services filled in.
pub(crate) fn update(spec: &ServiceSpec) -> UpdateConfig {
    rolling_back(ordered(spec.update, UpdateOrder::StartFirst))
}

/// The same settings with rollback as the failure action, unless they explicitly set another one.
pub(crate) fn rolling_back(config: UpdateConfig) -> UpdateConfig {
    let failure_action = config.stated_failure_action().unwrap_or(FailureAction::Rollback);
    UpdateConfig { failure_action, ..config }
}

/// Returns the rollback settings for `spec`, with the defaults for routed services filled in. If
/// the rollback settings specify no order, the update order is used.
pub(crate) fn rollback(spec: &ServiceSpec) -> UpdateConfig {
    ordered(spec.rollback, update(spec).order)
}

/// Fills in the `default` order if `config` states none. With start-first, the old task stays for
/// the whole monitor window, so a new task that fails in that window causes no downtime.
fn ordered(config: UpdateConfig, default: UpdateOrder) -> UpdateConfig {
    let order = config.stated_order().unwrap_or(default);
    let monitor_ns = match order {
        UpdateOrder::StartFirst => config.window_ns(),
        UpdateOrder::StopFirst => config.monitor_ns,
    };
    UpdateConfig { order, monitor_ns, ..config }
}

/// How a service is updated, for plans and for `svc inspect`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    pub order: UpdateOrder,
    pub failure_action: FailureAction,
    /// Whether a task counts as ready only once it accepts connections on the routes' ports.
    pub awaits_ports: bool,
    /// The drain timeout while another task serves.
    pub drain_timeout_ms: u64,
    /// The drain timeout while no other task serves.
    pub drain_timeout_alone_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::RouteSpec;
    use crate::spec::{Mount, MountKind, PortConfig};
    use FailureAction::{Pause, Rollback};
    use UpdateOrder::{StartFirst, StopFirst};

    const DEPLOYED: Defaults = Defaults::BySpec { has_label_routes: false };

    fn site() -> ServiceSpec {
        let routes = vec![RouteSpec::new("shop.test".parse().unwrap(), 80)];
        ServiceSpec { routes, ..ServiceSpec::default() }
    }

    fn with_volume(name: &str, read_only: bool) -> ServiceSpec {
        let kind = MountKind::Volume {
            name: name.to_owned(),
            driver: String::new(),
            options: Default::default(),
            labels: Default::default(),
            no_copy: false,
        };
        let target = "/data".to_owned();
        let mut spec = site();
        spec.task.container.mounts =
            vec![Mount { kind, target, read_only, options: Default::default() }];
        spec
    }

    #[test]
    fn only_a_deployed_service_with_a_route_and_no_data_gets_the_defaults() {
        let unrouted = ServiceSpec::default();
        let mut on_host = site();
        on_host.endpoint.ports.push(PortConfig { mode: PublishMode::Host, ..Default::default() });
        let mut redirected = site();
        redirected.routes[0].options.redirect = Some("www.shop.test".parse().unwrap());
        for (spec, applies) in [
            (site(), true),
            (with_volume("data", true), true),
            (with_volume("", false), true),
            (with_volume("data", false), false),
            (on_host, false),
            (redirected, false),
            (unrouted.clone(), false),
        ] {
            assert_eq!(DEPLOYED.apply_to(&spec), applies, "{spec:?}");
            assert!(!Defaults::Swarm.apply_to(&spec));
        }
        assert!(Defaults::BySpec { has_label_routes: true }.apply_to(&unrouted));
    }

    #[test]
    fn what_a_spec_says_wins() {
        let chosen = |spec: &ServiceSpec| {
            let config = update(spec);
            (
                config.order,
                config.failure_action,
                rollback(spec).order,
                rollback(spec).failure_action,
            )
        };
        let mut spec = site();
        assert_eq!(chosen(&spec), (StartFirst, Rollback, StartFirst, Pause));
        spec.update.states_stop_first = true;
        assert_eq!(chosen(&spec), (StopFirst, Rollback, StopFirst, Pause));
        spec.update.states_pause = true;
        assert_eq!(chosen(&spec), (StopFirst, Pause, StopFirst, Pause));
    }
}
