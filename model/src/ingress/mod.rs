//! The ingress of a cluster: the ingress nodes that clients should go to. See
//! `docs/reference/ingress.md`.
//!
//! The leader checks the proxies and stores a [`IngressNodeState`] for each ingress node. DNS
//! records, floating IPs and the path for load balancers all follow [`Entrance::in_service_among`].

pub mod certificate;
pub mod dns_name;
pub mod dns_record;
pub mod floating_ip;

use crate::ingress::dns_name::{RecordChange, RecordSettings};
use crate::ingress::floating_ip::{FloatingAddress, FloatingView, Mover};
use crate::{Meta, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// The path at which a proxy tells a load balancer whether its node is in service.
pub const READY_PATH: &str = "/.well-known/shoal/ready";

/// The upper limit for the durations in [`IngressNodesSettings`].
pub const WAIT_MAX: Duration = Duration::from_secs(3_600);

/// The longest time for which one request keeps a node out of service.
pub const HOLD_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The default time for which a node stays out of service after it is allowed to leave. A restart
/// of its daemon ends this time early.
pub const HOLD_DEFAULT: Duration = Duration::from_secs(300);

/// The single object with the ingress settings and the status of each ingress node. It does not
/// exist in a cluster that has never used these features.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Entrance {
    pub meta: Meta,
    pub settings: IngressNodesSettings,
    /// The public addresses that the operator has confirmed: at most one per IP family for each
    /// node. No two nodes share an address.
    pub addresses: BTreeMap<NodeId, BTreeSet<IpAddr>>,
    /// The nodes that run a proxy. Empty while there is no route, and also while nothing (such as
    /// DNS records or a floating IP) depends on which nodes are in service.
    pub members: BTreeMap<NodeId, Member>,
    /// The nodes that were requested to go out of service.
    pub departures: BTreeMap<NodeId, Departure>,
    pub floating: BTreeMap<IpAddr, FloatingAddress>,
    /// The addresses that user-managed DNS records may point to. An entry is kept after its node is
    /// removed.
    #[serde(default, with = "crate::codec::Added::<10, 820>")]
    pub known: BTreeMap<IpAddr, KnownAddress>,
}

/// The node that currently has an address, or that had it last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownAddress {
    pub node_id: NodeId,
    pub node_name: String,
    /// Whether the address has ever belonged to an ingress node.
    pub had_proxy: bool,
    /// When the address was first seen.
    pub since: Timestamp,
}

/// The user's ingress settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "EntranceSettings")]
pub struct IngressNodesSettings {
    /// The longest time that a reboot, an upgrade or a removal waits for clients to move to other
    /// nodes.
    pub leave_timeout: Duration,
    /// The time that a load balancer needs to notice that the response at [`READY_PATH`] has
    /// changed.
    pub balancer_delay: Duration,
    pub records: RecordSettings,
}

impl Default for IngressNodesSettings {
    fn default() -> Self {
        Self {
            leave_timeout: Duration::from_secs(120),
            balancer_delay: Duration::from_secs(60),
            records: RecordSettings::default(),
        }
    }
}

/// The leader's observations about a node that runs a proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub standing: IngressNodeState,
    /// When the status last changed, or the node last entered or left [`Entrance::in_service`].
    pub since: Timestamp,
    /// The reason why the node is in the state [`IngressNodeState::Failed`].
    pub fault: Option<Fault>,
    /// When [`IngressNodeState::Recovering`] ends.
    pub steady_at: Timestamp,
    /// How often the node has failed in quick succession. Each failure doubles its recovery period.
    pub failures: u32,
    /// When the last of the failures that `failures` counts began.
    pub failed_at: Timestamp,
    /// Whether other machines, such as load balancers, keep polling the node's proxy at
    /// [`READY_PATH`].
    pub is_balanced: bool,
}

/// How suitable a node is for serving clients, best first. The nodes with the best status present
/// are the ones in service, so a node that should be avoided still serves while there is no better
/// one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "NodeStanding")]
pub enum IngressNodeState {
    Serving,
    /// The node's proxy is serving, but the node's availability is `drain`.
    Drained,
    /// The node's proxy is serving again after a failure, but its recovery period has not ended.
    Recovering,
    /// The node's proxy is serving, but a firewall seems to block clients.
    Blocked,
    /// The node's proxy is serving, but is about to stop.
    Leaving,
    /// The node has failed, and is never put in service in this state.
    Failed,
}

/// The reason why a node can't serve clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    NodeDown,
    /// The leader can reach neither the node's daemon nor its proxy's ports.
    Unreachable,
    /// The node's daemon responds, and reports that the proxy is not serving.
    ProxyDown,
}

/// A request to keep a node out of service. It ends when the node's daemon restarts, or at `until`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    pub since: Timestamp,
    pub until: Timestamp,
}

impl Entrance {
    /// The nodes that clients should go to. See [`Self::in_service_among`].
    pub fn in_service(&self) -> BTreeSet<NodeId> {
        self.in_service_among(|_| true)
    }

    /// The nodes that clients should go to, if only the `eligible` ones can be used, such as those
    /// with a confirmed IPv6 address.
    ///
    /// An empty set means that no eligible node is serving, or that the leader does not know yet.
    /// An empty set must never be published: anything derived from the set is then left unchanged.
    pub fn in_service_among(&self, eligible: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        let usable = || {
            let members = self.members.iter();
            members.filter(|(id, member)| {
                member.standing != IngressNodeState::Failed && eligible(**id)
            })
        };
        // Among leaving nodes, prefer the one that began to leave last. The others may have been
        // switched off already.
        let rank = |member: &Member| {
            let began_to_leave =
                (member.standing == IngressNodeState::Leaving).then_some(member.since);
            (member.standing, Reverse(began_to_leave))
        };
        let best = usable().map(|(_, member)| rank(member)).min();
        usable().filter(|(_, member)| Some(rank(member)) == best).map(|(id, _)| *id).collect()
    }

    /// The confirmed public addresses of a node, IPv4 first.
    pub fn addresses_of(&self, node_id: NodeId) -> impl Iterator<Item = IpAddr> {
        self.addresses.get(&node_id).into_iter().flatten().copied()
    }
}

/// A user's change to the [`Entrance`]. Each change specifies only the fields that it modifies, so
/// two changes never undo each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "EntranceChange")]
pub enum IngressNodesChange {
    /// Replaces the confirmed addresses of a node.
    Addresses {
        node_id: NodeId,
        addresses: BTreeSet<IpAddr>,
    },
    /// Sets the given fields of the [`IngressNodesSettings`], and leaves the others unchanged.
    Times {
        leave_timeout: Option<Duration>,
        balancer_delay: Option<Duration>,
    },
    /// Ends the [`Departure`] of a node, if it has one.
    Return(NodeId),
    /// Adds a floating IP, or changes the mechanism (`Mover`) that routes it to its owner.
    PutFloating {
        address: IpAddr,
        mover: Mover,
    },
    RemoveFloating(IpAddr),
    Records(RecordChange),
}

/// The thing that a leaving ingress node is waiting for, because it may still send clients to the
/// node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Awaited {
    /// The leader has not checked the other nodes yet.
    Checks,
    /// DNS records point to the node, or resolvers may still have such records cached.
    Records,
    FloatingAddress,
    LoadBalancer,
}

impl std::fmt::Display for Awaited {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Checks => "the leader to check the ingress nodes",
            Self::Records => "its DNS records to be removed and to expire",
            Self::FloatingAddress => "the floating IP to move",
            Self::LoadBalancer => "the load balancer to notice",
        })
    }
}

/// A node's progress in leaving service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaveProgress {
    /// No new clients are sent to the node.
    Left,
    /// The node may leave after `time_left` at the latest.
    Waiting { awaited: Awaited, time_left: Duration },
    /// [`IngressNodesSettings::leave_timeout`] has passed. The node may leave, although clients may
    /// still connect to it.
    TimedOut(Awaited),
    /// No other node can take over the clients, so the node may leave immediately.
    Last,
}

impl LeaveProgress {
    /// Whether the node's proxy may stop now.
    pub const fn may_go(self) -> bool {
        !matches!(self, Self::Waiting { .. })
    }
}

/// The ingress, as users see it. Only its quoted error texts may contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "EntranceView")]
pub struct IngressNodesView {
    pub settings: IngressNodesSettings,
    /// The ingress nodes and any other nodes with a confirmed public address, sorted by name.
    pub nodes: Vec<IngressNodeView>,
    pub floating: Vec<FloatingView>,
}

/// One node of an [`IngressNodesView`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressNodeView {
    pub id: NodeId,
    pub name: String,
    pub addresses: BTreeSet<IpAddr>,
    /// The node's proxy status. `None` if the node runs no proxy.
    pub member: Option<Member>,
    pub is_in_service: bool,
    /// The node's progress in leaving service. Set while the node is drained or leaving.
    pub progress: Option<LeaveProgress>,
    pub departure: Option<Departure>,
    /// Whether the node is back in service and a load balancer has had time to notice, so that the
    /// next node may leave.
    pub is_settled: bool,
}
