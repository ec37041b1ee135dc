//! The failed and very slow requests of the last week, each with its reason.

use super::endpoint::{Endpoint, Method};
use super::event::SilentNode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /shoal/v1/requests`
pub const FAILED_REQUESTS: Endpoint<FailedRequests, RequestsQuery> = Endpoint::new(
    Method::Get,
    "/requests",
    "Reads the failed and very slow requests of the last week, by path and with their reasons.",
);

/// Which requests are wanted. A time is in RFC 3339, in seconds since 1970, or a span before now
/// such as `24h`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RequestsQuery {
    /// The name of a stack.
    pub stack: Option<String>,
    /// The name or the id of a service.
    pub service: Option<String>,
    /// `HOST` for all routes of a host, or `HOST/PATH` for one route.
    pub route: Option<String>,
    /// Only paths that begin with this text. It finds only requests whose paths the caller may see.
    pub path: Option<String>,
    /// Only responses with this status.
    pub status: Option<u16>,
    /// The id of one request.
    pub id: Option<String>,
    /// Leave out requests before this time. The default is all that are kept.
    pub since: Option<String>,
    /// Leave out requests after this time.
    pub until: Option<String>,
    /// How many requests each group lists: at least 1, and 5 by default.
    pub examples: Option<usize>,
}

/// The failed requests that are stored on all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct FailedRequests {
    /// In the order of their kinds, and then newest first.
    pub groups: Vec<RequestGroup>,
    /// The number of additional requests that were counted, but for whose paths no example was
    /// stored.
    pub left_out: u64,
    /// The nodes whose requests are missing.
    pub silent_nodes: Vec<SilentNode>,
}

/// The requests for one path that got the same status for the same reason.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct RequestGroup {
    pub kind: FailureKind,
    /// `HOST[/PATH]`.
    pub route: String,
    /// The service's name.
    pub service: String,
    pub method: String,
    /// The path, with `*` for each part that looks like an id. It is null if the caller may not see
    /// paths, or the route keeps none.
    pub path: Option<String>,
    /// It is null if the client left before the response.
    pub status: Option<u16>,
    /// Such as `the task was killed for lack of memory`. The wording may change between versions.
    pub reason: String,
    /// The number of requests, including those of a burst that were counted but not stored.
    pub count: u64,
    /// When the oldest request began.
    pub first: String,
    /// The newest requests, newest first. There is at least one.
    pub requests: Vec<FailedRequest>,
}

/// `failed` is a 5xx status or an incomplete response, `slow` a successful but late response, and
/// `refused` a 4xx status.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    #[default]
    Failed,
    Slow,
    Refused,
}

/// One request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct FailedRequest {
    /// The request id, which was passed to the task and shown on the error page.
    #[serde(rename = "ID")]
    pub id: String,
    /// When it began, by the clock of its ingress node.
    pub time: String,
    /// The whole path, without the query and control characters. It is null if the group's path is
    /// null.
    pub path: Option<String>,
    pub duration_ms: u64,
    /// The number of the task's version, as `stack history` and `svc history` show it.
    pub release: Option<u64>,
    /// The task's name, such as `shop_web.2`, if it is still known.
    pub task: Option<String>,
    /// The task that received the request, or whose exit left the service without any task.
    #[serde(rename = "TaskID")]
    pub task_id: Option<String>,
    /// The name of the ingress node.
    pub node: String,
    /// The time span of the service's log around the request. It is null if the service was
    /// removed.
    pub log: Option<LogSpan>,
}

/// The values of `since` and `until` with which `GET /services/{name}/logs` shows the lines around
/// a request. Pass its `TaskID` as `task`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LogSpan {
    pub since: String,
    pub until: String,
}
