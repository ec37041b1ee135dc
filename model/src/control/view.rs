//! Stored objects together with what the leader derives from them.

use crate::codec::Added;
use crate::ingress::certificate::Certificate;
use crate::messages::netstate::NetEndpoint;
use crate::network::{AddressLease, MeshAddress, Network, ServiceVip, WireGuardDescription};
use crate::route::RouteSpec;
use crate::route::proxy::TaskCounters;
use crate::task::Refusal;
use crate::{Node, NodeId, Service, ServiceId, TaskId, Version};
use serde::{Deserialize, Serialize};

/// A network with its members. In list responses, the members are left empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkView {
    pub network: Network,
    /// The address blocks that each node has leased.
    pub leases: Vec<AddressLease>,
    /// The services in the network, with their virtual IPs.
    pub services: Vec<(ServiceId, String, Option<ServiceVip>)>,
    /// The tasks and containers in the network.
    pub endpoints: Vec<NetEndpoint>,
}

/// The leader's view of one node's networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeNetworkView {
    pub node_id: NodeId,
    pub name: String,
    /// The node's addresses in the mesh.
    pub mesh: Option<MeshAddress>,
    /// The WireGuard settings that the node reported.
    pub wireguard: Option<WireGuardDescription>,
    /// The version of the network state that the node applied last. `None` if the node has no
    /// stream of network updates open.
    pub applied: Option<Version>,
    /// The version of the network state that the node should have applied.
    pub wanted: Version,
}

/// A node with the details that only the leader has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    pub node: Node,
    pub leader: bool,
    /// Whether the leader is receiving Raft messages from the node.
    pub reachable: bool,
    /// The cluster's feature level, to compare with the node's.
    pub cluster_level: u32,
}

/// A service with the numbers that `service ls` shows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceView {
    pub service: Service,
    /// The number of tasks that run.
    pub running_tasks: u64,
    /// The number of tasks that should run.
    pub desired_tasks: u64,
    /// Tasks of a job's last run that have completed.
    pub completed_tasks: u64,
    /// Tasks that keep crashing. Between two crashes they also count as running.
    pub crash_looping_tasks: u64,
}

/// The reasons for a service's current state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Explanation {
    /// One line about the service, followed by the state of an unfinished update.
    pub summary: String,
    /// One entry per task that is not in its desired state, or has crashed recently.
    pub tasks: Vec<TaskExplanation>,
}

/// The reasons for a task's current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskExplanation {
    pub task_id: TaskId,
    /// The task's name, such as `web.3`.
    pub name: String,
    /// The task's state in one word, such as `pending` or `restarting`.
    pub state: String,
    /// The cause of the wait or failure.
    pub reason: String,
    /// A remedy for the user.
    pub fix: String,
    /// For a task without a node, why each node was rejected.
    pub nodes: Vec<NodeRefusal>,
    /// Whether the task serves again, and is listed only for its earlier crashes.
    pub recovered: bool,
}

/// Why one node can't take a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRefusal {
    pub node_id: NodeId,
    pub node_name: String,
    pub refusals: Vec<Refusal>,
}

/// A route with its certificate, its tasks and its traffic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteView {
    pub spec: RouteSpec,
    pub service_id: ServiceId,
    pub service_name: String,
    /// Whether the route comes from Traefik labels.
    pub from_labels: bool,
    /// The route's certificate, without its keys and its chain.
    pub certificate: Option<Certificate>,
    /// The number of tasks that get requests.
    pub ready_tasks: u64,
    /// The tasks that get the route's requests. Lists of routes leave them out.
    pub backends: Vec<RouteBackend>,
    /// The request counters summed over all proxies. Each proxy counts from its own start.
    pub counters: TaskCounters,
    /// The recent request rate, per second.
    pub per_second: u64,
    /// User-facing descriptions of what prevents the route from working.
    pub problems: Vec<String>,
    #[serde(default, with = "Added::<9, 861>")]
    pub state: RouteState,
}

/// The state of a route, as its clients experience it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RouteState {
    /// The leader runs an older version that does not report route states.
    #[default]
    Unknown,
    Serving,
    /// The route serves requests, but has a problem that some clients may notice.
    Impaired,
    /// Browsers refuse to connect, because the route's certificate is missing or has expired.
    NoCertificate,
    /// Most requests fail.
    Failing,
    /// No proxy or no task answers.
    Down,
    /// The route's service is scaled to zero.
    Stopped,
    /// A router defined by Traefik labels blocks all requests to the service.
    Closed,
}

/// A task that gets the requests of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteBackend {
    pub task_id: TaskId,
    /// The task's name, such as `web.3`.
    pub name: String,
    pub node_name: String,
    /// The task's request counts, summed over all routes of its service.
    pub counters: TaskCounters,
}
