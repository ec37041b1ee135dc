//! What the proxy of an ingress node is sent, what it counts, and the cluster's settings for it.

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

/// Upper bounds of the buckets of [`RouteCounters::durations`]. One more bucket holds the rest.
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
    /// Load balancers are told to send their clients to other nodes. Clients that still arrive are
    /// served as usual.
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
    /// For the access log and the metrics.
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
    /// The config that [`RouteOptions::error_pages`] names. While it is missing, responses stay as
    /// they are.
    #[serde(default, with = "Added::<9, 456>")]
    pub error_page: Option<Vec<u8>>,
}

/// Where the requests of a service can go.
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
    /// A release or a rollback is to replace the task.
    #[serde(default, with = "Added::<10, 801>")]
    pub is_outdated: bool,
}

/// A release has changed a route's port, and a task of the previous version still listens on the
/// old port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedPort {
    /// The port at which the task takes the requests.
    pub old: u16,
    /// The port that the route names now.
    pub new: u16,
}

/// A certificate of a site, in PEM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteCertificate {
    /// The site's own certificate comes first.
    pub chain: String,
    pub key: Redacted<String>,
}

/// What a proxy has counted since it started. Routes and tasks that it no longer has are left out.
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

/// The failing paths of each route that has some.
pub type FailingPaths = BTreeMap<RouteKey, Vec<FailingPath>>;

/// A method and [pattern of paths](crate::route::path_pattern) that a proxy has seen working, and
/// that now fails. The counts start at the first of these failures.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FailingPath {
    /// The hash that identifies the failing path. It is the same on all nodes.
    pub hash: u32,
    /// Such as `POST /order/*`. It is empty if the route hides its paths.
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
    /// One of the `clients` had been served on this path before.
    #[serde(default, with = "Added::<10, 980>")]
    pub has_known_client: bool,
}

/// Whether clients reach a proxy, and whether it reaches tasks.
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

/// A service has ready tasks, and none of them answers at a port that its routes lead to.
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
    /// Answers by the first digit of their status, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// Responses by the time until their head arrived, in the buckets of [`DURATION_BOUNDS_MS`].
    /// The counts are not cumulative.
    pub durations: [u64; DURATION_BOUNDS_MS.len() + 1],
    pub duration_sum_us: u64,
    /// Requests without an answer, whose clients have left after a long wait.
    #[serde(default, with = "Added::<9, 500>")]
    pub given_up: u64,
}

/// The requests that were sent to one task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskCounters {
    pub requests: u64,
    /// Answers with a status of 5xx, and requests that the task did not answer.
    pub errors: u64,
}

/// What an ingress node tells the leader about its proxy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProxyReport {
    /// Why the proxy does not serve.
    pub problem: Option<String>,
    /// The routes that have had requests.
    pub routes: BTreeMap<RouteKey, TaskCounters>,
    pub tasks: BTreeMap<TaskId, TaskCounters>,
    #[serde(default, with = "Added::<10, 783>")]
    pub failing_paths: FailingPaths,
}
