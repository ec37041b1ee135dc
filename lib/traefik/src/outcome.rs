//! The result of translating the labels of a cluster.

use shoal_model::ServiceId;
use shoal_model::route::traefik::LabelRoute;
use shoal_model::route::{RouteKey, RouteSpec};
use std::collections::{BTreeMap, BTreeSet};

/// The routes generated from labels, and the reports on them that users see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Translation {
    /// The open routes, and the closed routes that stop requests from reaching another route. None
    /// has the same host and path as a route from a service spec.
    pub routes: BTreeMap<RouteKey, MadeRoute>,
    /// The keys in `routes`, grouped by service.
    pub keys: BTreeMap<ServiceId, Vec<RouteKey>>,
    /// The outcome of each service's routers. Routers defined in files are under `None`.
    pub reports: BTreeMap<Option<ServiceId>, BTreeSet<LabelRoute>>,
    /// For each service, one message per label that has no effect.
    pub notes: BTreeMap<ServiceId, BTreeSet<String>>,
    pub conflicts: BTreeSet<Conflict>,
}

/// A route generated from labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MadeRoute {
    /// The route's target service. For a closed route, the service that would otherwise receive its
    /// requests.
    pub service_id: ServiceId,
    pub spec: RouteSpec,
    /// For a closed route, the router that closes it.
    pub closed_by: Option<LabelRoute>,
}

/// A service's labels claim a route or a router name that is already in use by a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Conflict {
    /// The name of the service with the labels.
    pub claimant: String,
    /// The name of the service that already owns the route or router name.
    pub holder: String,
    pub over: Contested,
}

/// The route or router name that two services both claim in a [`Conflict`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contested {
    /// The owner's spec has this route, and keeps it.
    OwnRoute(RouteKey),
    /// Routers of the claimant and of the owner have this route with the same priority.
    Route(RouteKey),
    /// The claimant and the owner both have a router of this name.
    RouterName(String),
}

impl Translation {
    /// Returns the outcome of every router.
    pub fn all_reports(&self) -> impl Iterator<Item = &LabelRoute> {
        self.reports.values().flatten()
    }

    /// Returns the outcomes of one service's routers.
    pub fn reports_of(&self, id: ServiceId) -> impl Iterator<Item = &LabelRoute> {
        self.reports.get(&Some(id)).into_iter().flatten()
    }

    /// The routes of one service, closed ones too.
    pub fn routes_of(&self, id: ServiceId) -> impl Iterator<Item = &MadeRoute> {
        self.keys.get(&id).into_iter().flatten().filter_map(|key| self.routes.get(key))
    }
}
