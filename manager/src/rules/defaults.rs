//! When a service takes on the [defaults of a route](shoal_model::route_defaults), and what they ask of its tasks.

use crate::store::State;
use shoal_model::route_defaults::Defaults;
use shoal_model::{Service, ServiceSpec, history, level};
use std::collections::BTreeSet;

/// The defaults of a service that is deployed with `spec`.
pub(crate) fn of_deployment(state: &State, spec: &ServiceSpec) -> Defaults {
    if state.feature_level() < level::V0_2 {
        return Defaults::Swarm;
    }
    let settings = state.traefik_settings().filter(|_| spec.has_traefik_labels());
    let has_label_routes = settings.is_some_and(|settings| {
        let translation = state.translation_with(settings, Some(spec));
        let mut routes = translation.routes_of(state.id_for(spec));
        routes.any(|route| route.closed_by.is_none() && route.spec.task_port().is_some())
    });
    Defaults::BySpec { has_label_routes }
}

/// The defaults of `stored` once it has `spec`. Scaling and a rollback are no deployment, so a service of 0.1.0 keeps
/// Swarm's through them.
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

/// The ports at which a task of the service must take connections to be ready, sorted.
pub(crate) fn route_ports(state: &State, service: &Service) -> Vec<u16> {
    if !service.has_route_defaults() {
        return Vec::new();
    }
    let ports = state.routes_of(service.id).filter_map(|route| route.spec.task_port());
    BTreeSet::from_iter(ports).into_iter().collect()
}
