//! When a service gets the [defaults of a route](shoal_model::spec::route_defaults), and what those
//! defaults require of its tasks.

use super::in_rotation;
use shoal_model::cluster::level;
use shoal_model::route::Host;
use shoal_model::route::proxy::MovedPort;
use shoal_model::service::history;
use shoal_model::spec::probe::Check;
use shoal_model::spec::route_defaults::Defaults;
use shoal_model::{Service, ServiceSpec, Task};
use shoal_store::State;
use std::collections::BTreeSet;

/// The defaults of a service that is deployed with `spec`.
pub(crate) fn of_deployment(state: &State, spec: &ServiceSpec) -> Defaults {
    if state.feature_level() < level::V0_2 {
        return Defaults::Swarm;
    }
    Defaults::BySpec { has_label_routes: !label_ports(state, spec).is_empty() }
}

/// Returns the task ports that the open routes from the Traefik labels in `spec` would forward to.
fn label_ports(state: &State, spec: &ServiceSpec) -> BTreeSet<u16> {
    let Some(settings) = state.traefik_settings().filter(|_| spec.has_traefik_labels()) else {
        return BTreeSet::new();
    };
    let translation = state.translation_with(settings, Some(spec));
    let open = translation.routes_of(state.id_for(spec)).filter(|route| route.closed_by.is_none());
    open.filter_map(|route| route.spec.task_port()).collect()
}

/// Returns the defaults of `stored` once it has `spec`. Scaling and rollbacks don't count as
/// deployments, so they leave a service from 0.1.0 with Swarm's defaults.
pub(crate) fn after_change(
    state: &State,
    stored: &Service,
    spec: &ServiceSpec,
    is_rollback: bool,
) -> Defaults {
    let only_scales = || {
        let scaled = history::restored(&stored.spec, spec);
        ServiceSpec { omitted: spec.omitted, ..scaled } == *spec
    };
    if stored.defaults == Defaults::Swarm && (is_rollback || only_scales()) {
        return Defaults::Swarm;
    }
    of_deployment(state, spec)
}

/// Returns the sorted ports on which a task of the service must accept connections to be ready.
pub fn route_ports(state: &State, service: &Service) -> Vec<u16> {
    if !service.awaits_route_ports() {
        return Vec::new();
    }
    let ports = state.routes_of(service.id).filter_map(|route| route.spec.task_port());
    BTreeSet::from_iter(ports).into_iter().collect()
}

/// Returns the [name for the HTTP probes](Task::probe_host) of the service's new tasks. A route to
/// the probe's port is preferred, because another port may belong to another server.
pub(crate) fn probe_host(state: &State, service: &Service) -> Option<Host> {
    let mut checks = service.spec.task.probes().filter_map(|(_, it)| Check::parse(&it.check));
    let port =
        checks.find_map(|it| if let Check::Http { port, .. } = it { Some(port) } else { None })?;
    let routes = state.routes_of(service.id).map(|route| route.spec);
    let named = routes.filter(|route| route.leads_to_tasks() && !route.key.host.is_wildcard());
    named.min_by_key(|route| route.port != port).map(|route| route.key.host.clone())
}

/// Returns the task's port that was replaced by another in `ports`, the service's current
/// [`route_ports`]. `None` unless exactly one port was removed and one was added, because otherwise
/// old and new ports can't be paired.
pub fn moved_port(task: &Task, ports: &[u16]) -> Option<MovedPort> {
    let only_in = |these: &[u16], others: &[u16]| {
        let mut own = these.iter().copied().filter(|port| !others.contains(port));
        own.next().filter(|_| own.next().is_none())
    };
    Some(MovedPort {
        old: only_in(&task.route_ports, ports)?,
        new: only_in(ports, &task.route_ports)?,
    })
}

/// Whether `spec` moves a route away from the port on which a task serves it. That needs a normal
/// rolling update: the new port may be wrong, so new tasks must show that it works while the old
/// ones keep serving.
pub(crate) fn moves_port(
    state: &State,
    stored: &Service,
    spec: &ServiceSpec,
    defaults: Defaults,
) -> bool {
    if !defaults.apply_to(spec) {
        return false;
    }
    let mut ports = label_ports(state, spec);
    ports.extend(spec.routes.iter().filter_map(|route| route.task_port()));
    let ports = Vec::from_iter(ports);
    let mut tasks = state.tasks_by_service(stored.id);
    tasks.any(|task| in_rotation(state, task) && moved_port(task, &ports).is_some())
}
