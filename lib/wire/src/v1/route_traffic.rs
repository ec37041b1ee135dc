//! The last day of the requests, errors and latency of each route and version.

use super::endpoint::{Endpoint, Method};
use super::usage_history::UsageGap;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /shoal/v1/routes/traffic`
pub const ROUTE_TRAFFIC: Endpoint<RouteTraffic, TrafficQuery> = Endpoint::new(
    Method::Get,
    "/routes/traffic",
    "Reads the requests, errors and latency of each route and version, for up to a day.",
);

/// Selects the requests by route, service and time span. Routes and services that were removed can
/// still be selected by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TrafficQuery {
    /// `HOST` for all routes of a host, or `HOST/PATH` for those at and below that path.
    pub route: Option<String>,
    /// The name of a service.
    pub service: Option<String>,
    /// The length of the time span: 1 to 86,400, and 3,600 by default.
    pub seconds: Option<u32>,
    /// The end of the time span in seconds since 1970, and now by default. It lies in the last
    /// step.
    pub until: Option<u64>,
    /// The most steps into which the span is divided: 1 to 720, and 120 by default.
    pub points: Option<u32>,
}

/// The request statistics of all ingress nodes together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RouteTraffic {
    /// The end of each step in seconds since 1970, oldest first.
    pub times: Vec<u64>,
    pub step_seconds: u32,
    /// Sorted by route, service and version.
    pub series: Vec<TrafficSeries>,
    /// There were more than 100 series, and the quietest are missing or incomplete. Ask for one
    /// route or service.
    pub truncated: bool,
    /// The unreachable nodes, whose data is missing.
    pub silent_nodes: Vec<UsageGap>,
}

/// The requests of one route that went to one version. Each list has one entry for each of `Times`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TrafficSeries {
    /// `HOST[/PATH]`.
    pub route: String,
    pub service: String,
    /// The version in the service's history that the tasks were made from, or 0 if that was not
    /// recorded. It is null for requests that went to no task, such as redirects and refused
    /// logins.
    pub version: Option<u64>,
    pub total: TrafficTotal,
    /// A histogram of the request durations over the whole time span, shortest first. Unlike
    /// percentiles, histograms can be added up across several series.
    #[serde(default)]
    pub durations: Vec<DurationBucket>,
    pub requests: Vec<u64>,
    /// Responses with a status of 5xx.
    pub errors: Vec<u64>,
    /// An estimate of the requests whose client left after more than 2.5 s without an answer.
    #[serde(default)]
    pub unanswered: Vec<u64>,
    /// The 95th percentile for each step, defined as in `Total`. It is null for a step without
    /// requests.
    pub p95_ms: Vec<Option<u64>>,
}

/// One bucket of a histogram. Empty buckets are left out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct DurationBucket {
    /// The upper bound of the bucket, or the longest request duration if that is less.
    pub max_ms: u64,
    pub requests: u64,
}

/// The requests of the whole time span. A request's time ends with its response headers, or when
/// its client leaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TrafficTotal {
    pub requests: u64,
    /// Responses with a status of 4xx.
    pub client_errors: u64,
    /// Responses with a status of 5xx.
    pub errors: u64,
    /// Requests whose client left before the response.
    pub abandoned: u64,
    /// The mean time in microseconds.
    pub mean_us: u64,
    /// The median request duration in milliseconds, given as the upper bound of a histogram bucket.
    pub p50_ms: u64,
    /// The 95th percentile of the request duration in milliseconds.
    pub p95_ms: u64,
    /// The 99th percentile of the request duration in milliseconds.
    pub p99_ms: u64,
}
