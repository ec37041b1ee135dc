//! The result of translating the labels of a cluster.

use shoal_model::ServiceId;
use shoal_model::route::traefik::LabelRoute;
use shoal_model::route::{RouteKey, RouteSpec};
use std::collections::{BTreeMap, BTreeSet};

/// The routes that the labels make, and what users are told about them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Translation {
    /// The open routes, and the closed ones that keep requests from another route. None has the
    /// host and the path of an own route.
    pub routes: BTreeMap<RouteKey, MadeRoute>,
    /// The keys of those routes for each service.
    pub keys: BTreeMap<ServiceId, Vec<RouteKey>>,
    /// What has become of the routers of each service. Those of files are under `None`.
    pub reports: BTreeMap<Option<ServiceId>, BTreeSet<LabelRoute>>,
    /// For each service, a sentence on each label that has no effect.
    pub notes: BTreeMap<ServiceId, BTreeSet<String>>,
    pub conflicts: BTreeSet<Conflict>,
}

/// One route that the labels make.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MadeRoute {
    /// The service that it leads to. For a closed route, the one that would otherwise get its
    /// requests.
    pub service_id: ServiceId,
    pub spec: RouteSpec,
    /// For a closed route, the router that closes it.
    pub closed_by: Option<LabelRoute>,
}

/// The labels of a service claim something that a service has already.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Conflict {
    /// The name of the service with the labels.
    pub claimant: String,
    /// The name of the service that already has what is claimed.
    pub holder: String,
    pub over: Contested,
}

/// What a [`Conflict`] is about.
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
    /// What has become of every router.
    pub fn all_reports(&self) -> impl Iterator<Item = &LabelRoute> {
        self.reports.values().flatten()
    }

    /// What has become of the routers of one service.
    pub fn reports_of(&self, id: ServiceId) -> impl Iterator<Item = &LabelRoute> {
        self.reports.get(&Some(id)).into_iter().flatten()
    }

    /// The routes of one service, closed ones too.
    pub fn routes_of(&self, id: ServiceId) -> impl Iterator<Item = &MadeRoute> {
        self.keys.get(&id).into_iter().flatten().filter_map(|key| self.routes.get(key))
    }
}
