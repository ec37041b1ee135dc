//! The ingress nodes, which receive traffic from outside the cluster. See
//! docs/reference/ingress.md.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const INGRESS: Endpoint<Ingress> = Endpoint::new(
    Method::Get,
    "/ingress",
    "Lists the ingress nodes, and shows which of them are in service and the related settings.",
);

pub const UPDATE: Endpoint<(), (), IngressUpdate> = Endpoint::new(
    Method::Post,
    "/ingress/update",
    "Changes how long a node that is leaving service waits for clients to move to other nodes.",
);

pub const SET_ADDRESSES: Endpoint<(), (), PublicAddresses> = Endpoint::new(
    Method::Put,
    "/ingress/nodes/{name}/addresses",
    "Confirms the public addresses of a node, and replaces its earlier ones.",
);

pub const LEAVE: Endpoint<Leaving, (), LeaveRequest> = Endpoint::new(
    Method::Post,
    "/ingress/nodes/{name}/leave",
    "Takes a node out of service until its daemon has restarted. Repeat the request while the \
     response says `waiting`.",
);

pub const RETURN: Endpoint =
    Endpoint::new(Method::Post, "/ingress/nodes/{name}/return", "Returns a node to service.");

pub const PUT_FLOATING: Endpoint<(), (), FloatingSpec> = Endpoint::new(
    Method::Put,
    "/ingress/floating/{name}",
    "Adds the floating IP in the path, or changes the driver that moves it. `GET /ingress` shows \
     when a node has it.",
);

pub const REMOVE_FLOATING: Endpoint = Endpoint::new(
    Method::Delete,
    "/ingress/floating/{name}",
    "Removes a floating IP. It is listed as `removing` until no node has it any more.",
);

words! {
    /// How the packets for a floating IP are directed to the node that owns it: by an announcement
    /// on a shared link, Hetzner's Cloud API, or the user's own hook.
    pub enum FloatingMover {
        Link = "link",
        Hetzner = "hetzner",
        Hook = "hook",
    }

    /// A floating IP is `pending` until it is assigned to a node, and `moving` until its packets
    /// arrive there.
    pub enum FloatingState {
        Pending = "pending",
        Moving = "moving",
        Held = "held",
        Removing = "removing",
    }

    /// The status of an ingress node. From best to worst: `serving`, `drained`, `recovering`,
    /// `blocked` and `leaving`. The nodes with the best status that any node has are in service. An
    /// `idle` node runs no proxy.
    pub enum IngressStanding {
        Idle = "idle",
        Serving = "serving",
        Drained = "drained",
        Recovering = "recovering",
        Blocked = "blocked",
        Leaving = "leaving",
        Failed = "failed",
    }

    /// Whether a node has finished leaving service. It may stop in any state except `waiting`.
    /// After `timed_out` it may still receive traffic. `last` means that no other node can take
    /// over its traffic.
    pub enum LeaveState {
        Left = "left",
        Waiting = "waiting",
        TimedOut = "timed_out",
        Last = "last",
    }
}

objects! {
    /// The cluster's ingress.
    pub struct Ingress {
        /// The ingress nodes, and any other nodes that have a confirmed address, by name.
        nodes: Vec<IngressNode>,
        floating: Vec<FloatingAddress>,
        /// The longest time that a reboot, an upgrade or a removal waits for clients to move to
        /// other nodes.
        leave_timeout_seconds: u64,
        /// The time that a load balancer needs to notice that a node has left or returned.
        balancer_delay_seconds: u64,
    }

    /// An ingress node.
    pub struct IngressNode {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        /// The public addresses that the operator has confirmed.
        addresses: Vec<String>,
        /// Whether traffic is sent to it.
        in_service: bool,
        standing: IngressStanding,
        /// Why it has that status, or what it waits for.
        reason: String,
        /// When the status last changed. It is known only while something tracks which nodes are in
        /// service.
        since: Option<String>,
        /// Whether a load balancer runs health checks against the node.
        balanced: bool,
        /// Set while it is drained or leaving.
        leaving: Option<Leaving>,
        /// The node is back after its last absence, and a load balancer has had time to notice.
        settled: bool,
    }

    /// A floating IP: an address that one ingress node owns at a time.
    pub struct FloatingAddress {
        address: String,
        mover: FloatingMover,
        /// The network interface, if the user has named one.
        interface: Option<String>,
        state: FloatingState,
        /// The name of the node that owns the IP.
        node: Option<String>,
        /// When that node was chosen.
        since: Option<String>,
        /// The nodes that could take it over now.
        standby: Vec<String>,
        /// Previous owners that have not yet confirmed that they released it.
        former: Vec<String>,
        problem: Option<String>,
    }

    /// How a floating IP is moved.
    pub struct FloatingSpec {
        mover: FloatingMover,
        /// For `link`: the network interface. The default is the one whose network contains the
        /// address.
        interface: Option<String>,
        /// For `hook`: its URL. For `hetzner`: another URL of the API.
        #[serde(rename = "URL")]
        url: Option<String>,
        /// The name of a secret. For `hetzner` it holds the token, and for `hook` the value of
        /// `Authorization`.
        secret: Option<String>,
    }

    /// The progress of a node that is leaving service.
    pub struct Leaving {
        state: LeaveState,
        /// What still sends traffic to it, as a phrase that follows "waiting for".
        awaited: Option<String>,
        /// The longest time that it may still have to wait.
        seconds_left: u64,
    }

    /// The settings to change. The others stay as they are.
    pub struct IngressUpdate {
        /// At most 3600. The default is 120.
        leave_timeout_seconds: Option<u64>,
        /// At most 3600. The default is 60.
        balancer_delay_seconds: Option<u64>,
    }

    /// The public addresses at which clients reach a node.
    pub struct PublicAddresses {
        /// At most one of IPv4 and one of IPv6. Without any, the node has no confirmed address.
        addresses: Vec<String>,
    }

    /// A request to take an ingress node out of service.
    pub struct LeaveRequest {
        /// Unless its daemon restarts, the node stays out of service for this long after it has
        /// left. The default is 300, and the maximum is a day.
        hold_seconds: Option<u64>,
    }
}
