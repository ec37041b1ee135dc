//! Routes. They are defined in service specs or by Traefik labels, and are looked up by host and
//! path.

use super::change::{Change, Entity};
use super::indexes::{Indexes, LazyTranslation};
use super::rules::invalid;
use super::state::State;
use shoal_model::route::traefik::{LabelRoute, TraefikSettings};
use shoal_model::route::{Host, PathPrefix, RouteKey, RouteSpec};
use shoal_model::secret::SecretKind;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::{ClusterSpec, Secret, Service, ServiceId, ServiceSpec};
use shoal_traefik::{Definitions, Input, MadeRoute, OwnRoute, Translation};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A route that is currently in effect.
#[derive(Debug, Clone, Copy)]
pub struct Route<'a> {
    pub service: &'a Service,
    pub spec: &'a RouteSpec,
    /// Whether the route was created from Traefik labels.
    pub from_labels: bool,
    /// The Traefik router that causes this route to reject every request.
    pub closed_by: Option<&'a LabelRoute>,
}

pub(crate) fn add(service: &Service, indexes: &mut Indexes) {
    for route in &service.spec.routes {
        indexes.routes.insert((route.key.clone(), service.id), Arc::new(route.clone()));
    }
    if let Some(source) = Definitions::of_service(service.id, &service.spec) {
        indexes.label_sources.insert(service.id, Arc::new(source));
    }
    if is_routed(service) {
        indexes.services_routed.insert(service.id);
        indexes.translation = LazyTranslation::default();
    }
}

pub(crate) fn remove(service: &Service, indexes: &mut Indexes) {
    for route in &service.spec.routes {
        indexes.routes.remove(&(route.key.clone(), service.id));
    }
    indexes.label_sources.remove(&service.id);
    if indexes.services_routed.remove(&service.id).is_some() {
        indexes.translation = LazyTranslation::default();
    }
}

fn is_routed(service: &Service) -> bool {
    !service.spec.routes.is_empty() || service.spec.has_traefik_labels()
}

/// Whether both versions have the same routes, and have the same effect on the Traefik labels of
/// other services.
pub(crate) fn is_indexed_alike(service: &Service, before: &Service) -> bool {
    let new = &service.spec;
    let old = &before.spec;
    service.pending_delete == before.pending_delete
        && new.name == old.name
        && new.routes == old.routes
        && new.labels == old.labels
        && new.task.container.labels == old.task.container.labels
        && new.task.node_network == old.task.node_network
}

pub(crate) fn has_same_settings(new: &ClusterSpec, old: &ClusterSpec) -> bool {
    new.traefik_labels == old.traefik_labels && new.traefik == old.traefik
}

/// Checks that no other spec has any of the service's routes, and that the routes' secrets exist.
///
/// Labels are ignored here, because their interpretation may change between releases, and all
/// managers must reject the same entries.
pub(crate) fn check(state: &State, service: &Service) -> Result<(), Rejection> {
    for route in service.spec.routes.iter().filter(|_| !service.pending_delete) {
        let holder = state.own_route(&route.key);
        if let Some(holder) = holder.filter(|holder| holder.service.id != service.id) {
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
    /// Whether the cluster creates routes from Traefik labels.
    pub fn reads_traefik_labels(&self) -> bool {
        self.traefik_settings().is_some()
    }

    /// The Traefik settings, or `None` if the cluster does not read Traefik labels.
    pub fn traefik_settings(&self) -> Option<&TraefikSettings> {
        let spec = &self.cluster()?.spec;
        spec.traefik_labels.then_some(&spec.traefik)
    }

    /// Whether the cluster reads this config as a Traefik configuration file.
    pub fn is_traefik_file(&self, secret: &Secret) -> bool {
        secret.spec.kind == SecretKind::Config
            && self
                .traefik_settings()
                .is_some_and(|found| found.configs.contains(&secret.spec.name))
    }

    /// The routes translated from Traefik labels. Empty unless the cluster reads those labels.
    pub fn translation(&self) -> &Translation {
        self.indexes.translation.0.get_or_init(|| {
            let settings = self.traefik_settings();
            settings.map(|settings| self.translation_with(settings, None)).unwrap_or_default()
        })
    }

    /// The translation that would result from these settings, with the `changed` spec replacing its
    /// service's current spec.
    pub fn translation_with(
        &self,
        settings: &TraefikSettings,
        changed: Option<&ServiceSpec>,
    ) -> Translation {
        let changed = changed.map(|spec| (self.id_for(spec), spec));
        let is_kept = |id: ServiceId| changed.is_none_or(|(other, _)| other != id);
        // Validation ensures that these configs exist and can be parsed. Their routers may block
        // paths, so if one is unusable, no label route is served at all.
        let files = settings.configs.iter().map(|name| {
            let config = self.secret_by_name(SecretKind::Config, name)?;
            Definitions::of_file(name, &config.spec.labels, &config.newest.data.0).ok()
        });
        let Some(mut fresh) = files.collect::<Option<Vec<_>>>() else {
            return Translation::default();
        };
        fresh.extend(changed.and_then(|(id, spec)| Definitions::of_service(id, spec)));
        let stored = self.indexes.label_sources.iter().filter(|(id, _)| is_kept(**id));
        let sources = stored.map(|(_, source)| &**source).chain(&fresh).collect();

        let routed = self.services_routed().filter(|service| is_kept(service.id));
        let specs = routed.map(|service| (service.id, &service.spec)).chain(changed);
        let own_routes = specs.flat_map(|(service_id, owner)| {
            owner.routes.iter().map(move |spec| OwnRoute {
                service_id,
                service_name: &owner.name,
                spec,
            })
        });
        shoal_traefik::translate(&Input { settings, sources, own_routes: own_routes.collect() })
    }

    /// Returns the id of the service with the spec's name. If there is no such service, returns an
    /// unused id.
    pub fn id_for(&self, spec: &ServiceSpec) -> ServiceId {
        self.service_by_name(&spec.name).map_or(ServiceId::MAX, |service| service.id)
    }

    /// The services with routes or with labels for Traefik, unless they are being removed.
    pub fn services_routed(&self) -> impl Iterator<Item = &Service> {
        self.indexes.services_routed.iter().filter_map(|id| Some(&**self.service(*id)?))
    }

    /// Whether the change may have altered the label translation for any of
    /// [`Self::services_routed`].
    pub fn concerns_labels(&self, change: &Change) -> bool {
        let is_input = |entity: &Entity| match entity {
            Entity::Service(service) => self.reads_traefik_labels() && is_routed(service),
            Entity::Secret(secret) => self.is_traefik_file(secret),
            _ => false,
        };
        match (&change.before, &change.after) {
            (Some(Entity::Cluster(old)), Some(Entity::Cluster(new))) => {
                !has_same_settings(&new.spec, &old.spec)
            }
            (Some(Entity::Service(old)), Some(Entity::Service(new)))
                if is_indexed_alike(new, old) =>
            {
                false
            }
            (before, after) => before.iter().chain(after).any(is_input),
        }
    }

    /// Returns all routes that serve requests: first those defined in service specs, then those
    /// from Traefik labels.
    pub fn routes(&self) -> impl Iterator<Item = Route<'_>> {
        self.routes_and_closed().filter(|route| route.closed_by.is_none())
    }

    /// Like [`Self::routes`], but includes closed routes, which reject every request.
    pub fn routes_and_closed(&self) -> impl Iterator<Item = Route<'_>> {
        let labelled = self.translation().routes.values().filter_map(|made| self.labelled(made));
        self.own_routes().chain(labelled)
    }

    /// The routes defined in service specs, as opposed to Traefik labels.
    pub fn own_routes(&self) -> impl Iterator<Item = Route<'_>> {
        self.indexes.routes.iter().filter_map(|((_, id), spec)| self.own(*id, spec))
    }

    /// Returns the route with exactly this key, even if it is closed (rejects every request).
    pub fn route(&self, key: &RouteKey) -> Option<Route<'_>> {
        self.own_route(key).or_else(|| self.labelled(self.translation().routes.get(key)?))
    }

    /// Returns the route with exactly this host and path, among the routes defined in service
    /// specs.
    pub fn own_route(&self, key: &RouteKey) -> Option<Route<'_>> {
        let mut found = self.indexes.routes.range((key.clone(), ServiceId::MIN)..);
        let ((_, id), spec) = found.next().filter(|((found, _), _)| found == key)?;
        self.own(*id, spec)
    }

    /// The routes of a host, including closed routes, which reject every request.
    pub fn routes_of_host<'a>(&'a self, host: &'a Host) -> impl Iterator<Item = Route<'a>> {
        let first = RouteKey::new(host.clone(), PathPrefix::default());
        let own = self.indexes.routes.range((first.clone(), ServiceId::MIN)..);
        let own = own.take_while(move |((key, _), _)| key.host == *host);
        let made = self.translation().routes.range(first..);
        let made = made.take_while(move |(key, _)| key.host == *host);
        own.filter_map(|((_, id), spec)| self.own(*id, spec))
            .chain(made.filter_map(|(_, made)| self.labelled(made)))
    }

    /// The routes that lead to a service: those of its spec, and those of Traefik's labels.
    pub fn routes_of(&self, id: ServiceId) -> impl Iterator<Item = Route<'_>> {
        self.routes_and_closed_of(id).filter(|route| route.closed_by.is_none())
    }

    /// Like [`Self::routes_of`], but includes the closed routes, which block requests to the
    /// service.
    pub fn routes_and_closed_of(&self, id: ServiceId) -> impl Iterator<Item = Route<'_>> {
        let live = self.service(id).filter(|service| !service.pending_delete);
        let own = live.into_iter().flat_map(|service| &service.spec.routes);
        let labelled = self.translation().routes_of(id).filter_map(|made| self.labelled(made));
        own.filter_map(move |spec| self.own(id, spec)).chain(labelled)
    }

    /// The closed routers of a service, and other services' closed routers that block part of its
    /// routes.
    pub fn closed_label_routes(&self, id: ServiceId) -> BTreeSet<&LabelRoute> {
        let translation = self.translation();
        let own = translation.reports_of(id).filter(|report| !report.state.is_open());
        own.chain(translation.routes_of(id).filter_map(|made| made.closed_by.as_ref())).collect()
    }

    /// Returns the secret that lists the users who may access a route.
    pub fn route_secret(&self, route: &RouteSpec) -> Option<&Secret> {
        self.secret_by_name(SecretKind::Secret, route.basic_auth.as_deref()?)
    }

    /// Returns the config named `name`, which contains a page that a route serves.
    pub fn route_page(&self, name: &str) -> Option<&Secret> {
        self.secret_by_name(SecretKind::Config, name)
    }

    /// Returns the routes in service specs that use this secret for their user list, or this config
    /// for a page.
    pub fn route_secret_users<'a>(&'a self, secret: &'a Secret) -> impl Iterator<Item = Route<'a>> {
        self.own_routes().filter(move |route| self.route_uses(route.spec, secret))
    }

    /// Whether the route refers to this secret or config.
    pub fn route_uses(&self, route: &RouteSpec, secret: &Secret) -> bool {
        let pages = route.options.page_configs().filter_map(|name| self.route_page(name));
        pages.chain(self.route_secret(route)).any(|used| used.id == secret.id)
    }

    fn own<'a>(&'a self, id: ServiceId, spec: &'a RouteSpec) -> Option<Route<'a>> {
        Some(Route { service: self.service(id)?, spec, from_labels: false, closed_by: None })
    }

    fn labelled<'a>(&'a self, made: &'a MadeRoute) -> Option<Route<'a>> {
        let service = self.service(made.service_id)?;
        Some(Route {
            service,
            spec: &made.spec,
            from_labels: true,
            closed_by: made.closed_by.as_ref(),
        })
    }
}
