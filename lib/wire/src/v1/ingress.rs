//! The ingress nodes that visitors are sent to. See docs/reference/ingress.md.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const INGRESS: Endpoint<Ingress> = Endpoint::new(
    Method::Get,
    "/ingress",
    "Lists the ingress nodes, says which of them are in service, and shows the settings for that.",
);

pub const UPDATE: Endpoint<(), (), IngressUpdate> = Endpoint::new(
    Method::Post,
    "/ingress/update",
    "Changes how long a node that leaves waits for its visitors to go elsewhere.",
);

pub const SET_ADDRESSES: Endpoint<(), (), PublicAddresses> = Endpoint::new(
    Method::Put,
    "/ingress/nodes/{name}/addresses",
    "Confirms the addresses at which visitors reach a node, in place of its earlier ones.",
);

pub const LEAVE: Endpoint<Leaving, (), LeaveRequest> = Endpoint::new(
    Method::Post,
    "/ingress/nodes/{name}/leave",
    "Takes a node out of service until its daemon has restarted. Repeat the request while the answer says `waiting`.",
);

pub const RETURN: Endpoint = Endpoint::new(
    Method::Post,
    "/ingress/nodes/{name}/return",
    "Lets a node that was taken out of service serve again.",
);

pub const PUT_FLOATING: Endpoint<(), (), FloatingSpec> = Endpoint::new(
    Method::Put,
    "/ingress/floating/{name}",
    "Adds the floating address that the path names, or changes what moves it. `GET /ingress` shows when a node holds it.",
);

pub const REMOVE_FLOATING: Endpoint = Endpoint::new(
    Method::Delete,
    "/ingress/floating/{name}",
    "Removes a floating address. It is listed as `removing` until no node has it any more.",
);

words! {
    /// What makes the packets of a floating address arrive at its holder: an announcement on a
    /// shared link, Hetzner's Cloud API, or the user's own hook.
    pub enum FloatingMover {
        Link = "link",
        Hetzner = "hetzner",
        Hook = "hook",
    }

    /// A floating address is `pending` until it has a holder, and `moving` until its packets arrive
    /// there.
    pub enum FloatingState {
        Pending = "pending",
        Moving = "moving",
        Held = "held",
        Removing = "removing",
    }

    /// How fit a node is for visitors. Of `serving`, `drained`, `recovering`, `blocked` and
    /// `leaving`, the nodes with the first that any node has are in service. An `idle` node runs no
    /// proxy.
    pub enum IngressStanding {
        Idle = "idle",
        Serving = "serving",
        Drained = "drained",
        Recovering = "recovering",
        Blocked = "blocked",
        Leaving = "leaving",
        Failed = "failed",
    }

    /// A node may stop unless it is `waiting`. After `timed_out` visitors may still come, and the
    /// `last` node has nobody to hand them to.
    pub enum LeaveState {
        Left = "left",
        Waiting = "waiting",
        TimedOut = "timed_out",
        Last = "last",
    }
}

objects! {
    /// The entrance of the cluster.
    pub struct Ingress {
        /// The ingress nodes, and the others that have a confirmed address, by name.
        nodes: Vec<IngressNode>,
        floating: Vec<FloatingAddress>,
        /// The longest time that a reboot, an upgrade or a removal waits for visitors to move to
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
        /// Whether visitors are sent to it.
        in_service: bool,
        standing: IngressStanding,
        /// Why it has that standing, or what it waits for.
        reason: String,
        /// When that last changed. It is known only while something follows the nodes in service.
        since: Option<String>,
        /// Whether a load balancer checks it.
        balanced: bool,
        /// Set while it is drained or leaving.
        leaving: Option<Leaving>,
        /// It has returned from its last absence, and a load balancer has had the time to notice.
        settled: bool,
    }

    /// An address that is on one ingress node at a time.
    pub struct FloatingAddress {
        address: String,
        mover: FloatingMover,
        /// The network interface, if the user has named one.
        interface: Option<String>,
        state: FloatingState,
        /// The name of the node that holds it.
        node: Option<String>,
        /// When that node was chosen.
        since: Option<String>,
        /// The nodes that could take it over now.
        standby: Vec<String>,
        /// Earlier holders that have not yet said that they gave it up.
        former: Vec<String>,
        problem: Option<String>,
    }

    /// What moves a floating address.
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

    /// How far a node has come with leaving.
    pub struct Leaving {
        state: LeaveState,
        /// What still sends visitors to it, in words that follow "waiting for".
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

    /// The addresses at which visitors reach a node.
    pub struct PublicAddresses {
        /// At most one of IPv4 and one of IPv6. Without any, the node has no confirmed address.
        addresses: Vec<String>,
    }

    /// How a node is to leave.
    pub struct LeaveRequest {
        /// Unless its daemon restarts, the node stays out of service for this long after it has
        /// left. The default is 300, and the bound a day.
        hold_seconds: Option<u64>,
    }
}
