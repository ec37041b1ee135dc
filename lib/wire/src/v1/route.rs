//! The routes of the cluster, with their certificates and their traffic.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::words;
use crate::docker::route::Route;
use crate::docker::settings::ClusterSettings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const ROUTES: Endpoint<Vec<RouteStatus>, RoutesQuery> =
    Endpoint::new(Method::Get, "/routes", "Lists the routes, by host and path.");

pub const PLAN_LABEL_ROUTES: Endpoint<LabelPlan, (), ClusterSettings> = Endpoint::new(
    Method::Post,
    "/routes/traefik/plan",
    "Lists the routes that Traefik's labels would open or keep closed under these cluster \
     settings. Nothing is changed.",
);

/// The routes that Traefik's labels would produce.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LabelPlan {
    pub routes: Vec<LabelRoute>,
    /// Warnings to read before accepting the routes.
    pub warnings: Vec<String>,
}

/// The route that results from one alternative in a Traefik router's rule.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LabelRoute {
    /// `HOST[/PATH]`. The host is `*` if the rule names no host that is valid for a route.
    pub name: String,
    /// The service whose labels define the router, or the config.
    pub source: String,
    pub router: String,
    pub open: bool,
    /// The target and the access control of an open route, or why it is closed.
    pub detail: String,
}

/// Chooses the routes of a list.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct RoutesQuery {
    /// Only the routes of this host. They come with their `Backends`.
    pub host: Option<String>,
}

/// A route that is in force.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RouteStatus {
    /// `HOST[/PATH]`.
    pub name: String,
    pub spec: Route,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    pub service_name: String,
    /// Traefik's labels made the route.
    pub from_labels: bool,
    /// The route rejects every request, because a Traefik router in those labels keeps these
    /// requests from reaching `ServiceName`.
    #[serde(default)]
    pub closed: bool,
    /// The number of basic authentication users that those labels define.
    pub label_users: u64,
    /// Null for a route without TLS.
    pub certificate: Option<RouteCertificate>,
    /// The number of tasks that get requests.
    pub ready_tasks: u64,
    pub backends: Vec<RouteBackend>,
    /// The requests that the proxies have answered.
    pub requests: u64,
    /// The number of those requests that got a 5xx status.
    pub errors: u64,
    /// The rate of the last few seconds, rounded up.
    pub requests_per_second: u64,
    /// The problems that keep the route from working, as sentences.
    pub problems: Vec<String>,
    #[serde(default)]
    pub state: RouteState,
}

words! {
    /// The state of a route, as its clients see it. An `impaired` route serves, but has a problem.
    /// A `failing` one fails most of its requests, and one that is `down` has no proxy or no task
    /// that answers. The service of a `stopped` one is scaled to zero.
    pub enum RouteState {
        Unknown = "unknown",
        Serving = "serving",
        Impaired = "impaired",
        NoCertificate = "no_certificate",
        Failing = "failing",
        Down = "down",
        Stopped = "stopped",
        Closed = "closed",
    }
}

/// The certificate of a route's host.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RouteCertificate {
    /// `valid`, `renewing`, `pending`, `failing` or `expired`.
    pub state: String,
    pub issuer: Option<String>,
    pub expires_at: Option<String>,
}

/// A task that gets the requests of a route. Its numbers cover all routes of its service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RouteBackend {
    #[serde(rename = "TaskID")]
    pub task_id: String,
    pub name: String,
    pub node_name: String,
    pub requests: u64,
    /// Responses with a status of 5xx, and requests that the task did not answer.
    pub errors: u64,
}
