//! The configuration that is sent to an ingress node's proxy, the proxy's counters, and the
//! cluster's proxy settings.

use crate::codec::Added;
use crate::primitives::quote::Quote;
use crate::primitives::redacted::Redacted;
use crate::route::{Host, RouteKey, RouteOptions};
use crate::{NodeId, ServiceId, TaskId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

pub use crate::route::ProxySettings;

/// A node's label: `true` makes it an ingress node, and `false` keeps a manager from being one.
pub const INGRESS_LABEL: &str = "shoal.ingress";

/// How often a node reads its proxy's counters.
pub const REPORT_PERIOD: std::time::Duration = std::time::Duration::from_secs(2);

/// The TCP ports of a proxy, for HTTP and for HTTPS.
pub const PROXY_PORTS: [u16; 2] = [80, 443];

/// The proxy runs as this user and group, `nobody`. The packet filter lets only this user reach the
/// ports of routes.
pub const PROXY_USER_ID: u32 = 65_534;

/// Upper bounds of the buckets of [`RouteCounters::durations`]. One additional bucket counts all
/// longer durations.
pub const DURATION_BOUNDS_MS: [u64; 11] =
    [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

/// A proxy's complete configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct IngressState {
    pub settings: ProxySettings,
    pub routes: BTreeMap<RouteKey, ProxyRoute>,
    /// The ready tasks of each service that a route forwards to or queries.
    pub services: BTreeMap<ServiceId, Backends>,
    pub certificates: BTreeMap<Host, SiteCertificate>,
    /// The key authorization for each token of an open HTTP-01 challenge (RFC 8555, section 8.3).
    pub challenges: BTreeMap<String, String>,
    /// The other nodes that may be dead. The proxy checks whether its connections to their tasks
    /// are still alive.
    #[serde(default, with = "Added::<9, 480>")]
    pub silent_nodes: BTreeMap<NodeId, Silence>,
    /// Whether the proxy signals external load balancers to send their clients to other nodes.
    /// Clients that still arrive are served as usual.
    #[serde(default, with = "Added::<9, 360>")]
    pub is_out_of_service: bool,
    /// The certificate for clients that send no server name (SNI) in their TLS hello, as load
    /// balancers do when they check an address.
    #[serde(default, with = "Added::<9, 361>")]
    pub nameless_certificate: Option<SiteCertificate>,
}

/// How strong the evidence is that an unreachable node is dead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Silence {
    /// Either the proxy's node or the managers can't reach the node.
    Suspected,
    /// The proxy's node can't reach the node, and the managers have taken all of that node's tasks
    /// out of rotation.
    Down,
}

/// A route, with its names resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyRoute {
    pub service_id: ServiceId,
    /// The service's name, used in the access log and the metrics.
    pub service_name: String,
    pub port: u16,
    pub options: RouteOptions,
    /// The lines of `htpasswd`, from the secret and from [`RouteOptions::users`]. `Some` always
    /// demands a login, even if it has no usable line.
    pub htpasswd: Option<Redacted<String>>,
    /// The service that [`RouteOptions::forward_auth`] names. While it is missing, the route
    /// answers 503.
    pub auth_service_id: Option<ServiceId>,
    /// `Some` while the service is scaled to zero. Requests then don't wait for a task, but get a
    /// 503 with this page, or with the proxy's own text if the page is empty.
    #[serde(default, with = "Added::<9, 282>")]
    pub stopped: Option<Vec<u8>>,
    /// The content of the config that [`RouteOptions::error_pages`] names. While that config is
    /// missing, error responses are passed on unchanged.
    #[serde(default, with = "Added::<9, 456>")]
    pub error_page: Option<Vec<u8>>,
}

/// The tasks to which the proxy can send a service's requests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Backends {
    pub tasks: Vec<Backend>,
    /// The share of requests for the [canary](Backend::is_canary) tasks, from 0 to 100.
    pub canary_percent: u8,
}

/// A task that is ready for requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub task_id: TaskId,
    pub addr: IpAddr,
    /// The task runs the canary version.
    pub is_canary: bool,
    /// The task's [`crate::Task::version`].
    #[serde(default, with = "Added::<9, 285>")]
    pub version: u64,
    #[serde(default, with = "Added::<9, 340>")]
    pub moved_port: Option<MovedPort>,
    /// The task's node. A 0.1.0 daemon does not send it.
    #[serde(default, with = "Added::<9, 481>")]
    pub node_id: Option<NodeId>,
    /// The task runs on the proxy's own node.
    #[serde(default, with = "Added::<9, 482>")]
    pub is_local: bool,
    /// Whether a release or a rollback is going to replace the task.
    #[serde(default, with = "Added::<10, 801>")]
    pub is_outdated: bool,
}

/// A release has changed a route's port, and a task of the previous version still listens on the
/// old port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedPort {
    /// The old port, on which the task still accepts requests.
    pub old: u16,
    /// The new port, which the route specifies.
    pub new: u16,
}

/// A certificate of a site, in PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteCertificate {
    /// The site's own certificate comes first.
    pub chain: String,
    pub key: Redacted<String>,
}

/// A proxy's counters since it started. Routes and tasks that have left its configuration are
/// omitted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProxyCounters {
    pub routes: BTreeMap<RouteKey, RouteCounters>,
    pub tasks: BTreeMap<TaskId, TaskCounters>,
    #[serde(default, with = "Added::<9, 286>")]
    pub health: ProxyHealth,
    #[serde(default, with = "Added::<10, 782>")]
    pub failing_paths: FailingPaths,
}

/// The maximum number of paths of a route that a proxy reports as failing.
pub const FAILING_PATHS_MAX: usize = 8;
/// The maximum number of bytes of [`FailingPath::name`].
pub const PATH_NAME_BYTES_MAX: usize = 160;

/// The failing paths, by route. Routes without failing paths are omitted.
pub type FailingPaths = BTreeMap<RouteKey, Vec<FailingPath>>;

/// An HTTP method and [path pattern](crate::route::path_pattern) whose requests succeeded at a
/// proxy earlier, but are failing. The counts start at the first of these failures.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FailingPath {
    /// The hash that identifies the failing path. It is the same on all nodes.
    pub hash: u32,
    /// The method and path pattern, such as `POST /order/*`. Empty if the route hides its paths.
    pub name: Quote,
    /// The [`Backend::version`] that fails.
    pub version: u64,
    /// Whether only earlier versions had served the path when it first failed.
    pub is_since_release: bool,
    /// The first failure was a [refusal](crate::route::traffic_poll::Refusal).
    pub is_refused: bool,
    pub failed: u64,
    pub served: u64,
    /// A bit set of the clients that have had a failure. Each client sets one bit, chosen by its
    /// hash.
    pub clients: u64,
    /// The time from the first failure to the last.
    pub lasted_ms: u64,
    /// Whether one of the failed `clients` had been served successfully on this path before.
    #[serde(default, with = "Added::<10, 980>")]
    pub has_known_client: bool,
}

/// A proxy's health: whether clients can reach the proxy, and whether the proxy can reach tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProxyHealth {
    pub outages: Vec<Outage>,
    /// For each of [`PROXY_PORTS`], the number of connections from other machines on which the
    /// client has sent data.
    pub arrivals: [u64; 2],
    /// See [`crate::ingress::Member::is_balanced`].
    #[serde(default, with = "Added::<9, 362>")]
    pub is_balanced: bool,
}

/// An outage of a service: it has ready tasks, but none of them responds on a port that its routes
/// forward to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub service_id: ServiceId,
    pub port: u16,
    /// Every task refuses connections. If false, some tasks are unreachable, or accept a connection
    /// and never respond.
    pub is_refused: bool,
    /// One of the service's ready tasks has answered before, so the tasks are not just slow to
    /// start.
    pub has_answered: bool,
}

/// The requests of one route.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RouteCounters {
    /// Response counts by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// A histogram of the time until the response headers arrived, in the buckets of
    /// [`DURATION_BOUNDS_MS`]. The counts are not cumulative.
    pub durations: [u64; DURATION_BOUNDS_MS.len() + 1],
    pub duration_sum_us: u64,
    /// The number of requests whose client disconnected after waiting a long time for a response.
    #[serde(default, with = "Added::<9, 500>")]
    pub given_up: u64,
}

/// The requests that were sent to one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskCounters {
    pub requests: u64,
    /// The number of 5xx responses, plus the requests to which the task did not respond.
    pub errors: u64,
}

/// An ingress node's report to the leader about its proxy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProxyReport {
    /// Why the proxy is not serving requests, if it is not.
    pub problem: Option<String>,
    /// The routes that have had requests.
    pub routes: BTreeMap<RouteKey, TaskCounters>,
    pub tasks: BTreeMap<TaskId, TaskCounters>,
    #[serde(default, with = "Added::<10, 783>")]
    pub failing_paths: FailingPaths,
}
