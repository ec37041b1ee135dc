//! Routes. They are written in services, and found by host and path.

use super::indexes::{Indexes, RouteOrigin};
use super::rules::invalid;
use super::state::State;
use shoal_model::command::{ObjectKey, Rejection};
use shoal_model::route::{Host, PathPrefix, RouteKey, RouteSpec};
use shoal_model::secret::SecretKind;
use shoal_model::{Secret, Service, ServiceId, traefik};
use std::sync::Arc;

/// A route that is in force.
#[derive(Debug, Clone, Copy)]
pub struct Route<'a> {
    pub service: &'a Service,
    pub spec: &'a RouteSpec,
    /// Traefik's labels made it.
    pub from_labels: bool,
}

pub(super) fn add(service: &Service, indexes: &mut Indexes) {
    let own = service.spec.routes.iter().map(|it| (RouteOrigin::Spec, Arc::new(it.clone())));
    let labelled = traefik::routes(&service.spec).routes.into_iter();
    let claims: Vec<_> =
        own.chain(labelled.map(|it| (RouteOrigin::Labels, Arc::new(it)))).collect();
    for (origin, route) in &claims {
        indexes.routes.insert((route.key.clone(), *origin, service.id), Arc::clone(route));
    }
    if !claims.is_empty() {
        indexes.routes_by_service.insert(service.id, claims.into());
    }
}

pub(super) fn remove(id: ServiceId, indexes: &mut Indexes) {
    let Some(claims) = indexes.routes_by_service.remove(&id) else { return };
    for (origin, route) in claims.iter() {
        indexes.routes.remove(&(route.key.clone(), *origin, id));
    }
}

/// No other spec has one of the service's routes, and their secrets exist.
///
/// Labels play no part here: how they are read may change with a release, and all managers must reject the same entries.
pub(super) fn check(state: &State, service: &Service) -> Result<(), Rejection> {
    for route in service.spec.routes.iter().filter(|_| !service.pending_delete) {
        let holder = state.route(&route.key).filter(|it| !it.from_labels);
        if let Some(holder) = holder.filter(|it| it.service.id != service.id) {
            return Err(Rejection::NameTaken {
                kind: "route of service".to_owned(),
                name: route.key.to_string(),
                holder: holder.service.spec.name.clone(),
            });
        }
        if route.basic_auth.is_some() && state.route_secret(route).is_none() {
            return Err(invalid(ObjectKey::Service(service.id), "a route's secret does not exist"));
        }
    }
    Ok(())
}

impl State {
    /// Whether Traefik's labels make routes.
    pub fn reads_traefik_labels(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.spec.traefik_labels)
    }

    /// All routes, by host and path.
    pub fn routes(&self) -> impl Iterator<Item = Route<'_>> {
        let first = self.indexes.routes.get_min().map(|((key, ..), _)| key.clone());
        first.into_iter().flat_map(move |key| self.routes_from(key))
    }

    /// The route with exactly this host and path.
    pub fn route(&self, key: &RouteKey) -> Option<Route<'_>> {
        let (claim, spec) = self
            .indexes
            .routes
            .range((key.clone(), RouteOrigin::Spec, ServiceId::MIN)..)
            .next()
            .filter(|(claim, _)| claim.0 == *key)?;
        self.in_force(claim.1, claim.2, spec)
    }

    /// The services that claim a route, whether they have it or not.
    pub(crate) fn route_claimants<'a>(
        &'a self,
        key: &'a RouteKey,
    ) -> impl Iterator<Item = ServiceId> {
        let claims = self.indexes.routes.range((key.clone(), RouteOrigin::Spec, ServiceId::MIN)..);
        claims.take_while(move |(claim, _)| claim.0 == *key).map(|(claim, _)| claim.2)
    }

    /// The routes of a host, by path.
    pub fn routes_of_host<'a>(&'a self, host: &'a Host) -> impl Iterator<Item = Route<'a>> {
        let first = RouteKey { host: host.clone(), path: PathPrefix::default() };
        self.routes_from(first).take_while(move |route| route.spec.key.host == *host)
    }

    /// The routes that lead to a service: those of its spec, and those of its labels that nobody else has.
    pub fn routes_of(&self, id: ServiceId) -> impl Iterator<Item = Route<'_>> {
        let claims = self.indexes.routes_by_service.get(&id).into_iter().flat_map(|it| it.iter());
        claims.filter_map(move |(origin, spec)| {
            let from_labels = *origin == RouteOrigin::Labels;
            self.route(&spec.key).filter(|it| it.service.id == id && it.from_labels == from_labels)
        })
    }

    /// The secret with the users of a route.
    pub fn route_secret(&self, route: &RouteSpec) -> Option<&Secret> {
        self.secret_by_name(SecretKind::Secret, route.basic_auth.as_deref()?)
    }

    /// The routes of specs whose users are in the secret.
    pub(crate) fn route_secret_users<'a>(
        &'a self,
        secret: &'a Secret,
    ) -> impl Iterator<Item = Route<'a>> {
        let is_user = move |route: &Route<'_>| {
            !route.from_labels && self.route_secret(route.spec).is_some_and(|it| it.id == secret.id)
        };
        self.routes().filter(is_user)
    }

    fn routes_from(&self, first: RouteKey) -> impl Iterator<Item = Route<'_>> {
        let mut last = None;
        let claims = self.indexes.routes.range((first, RouteOrigin::Spec, ServiceId::MIN)..);
        claims.filter_map(move |((key, origin, id), spec)| {
            let is_first = last.replace(key) != Some(key);
            self.in_force(*origin, *id, spec).filter(|_| is_first)
        })
    }

    fn in_force<'a>(
        &'a self,
        origin: RouteOrigin,
        id: ServiceId,
        spec: &'a RouteSpec,
    ) -> Option<Route<'a>> {
        let from_labels = origin == RouteOrigin::Labels;
        let service: &Service = self.service(id)?;
        (!from_labels || self.reads_traefik_labels()).then_some(Route {
            service,
            spec,
            from_labels,
        })
    }
}
