//! Floating IPs: their stored state, and the leader's instructions to nodes. See
//! `docs/reference/ingress.md`.

use crate::ingress::certificate::ApiAccess;
use crate::primitives::error::printable;
use crate::primitives::quote::Quote;
use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use crate::{NodeId, Timestamp, Version};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// The maximum number of floating IPs in a cluster.
pub const FLOATING_ADDRESSES_MAX: usize = 8;

/// How often the leader resends its instructions to a node while nothing changes.
pub const ORDER_PERIOD: Duration = Duration::from_secs(1);

/// How long a node that hands a floating IP over to another node waits for its open connections to
/// end. A client that connects meanwhile retries after one second, and again after three.
pub const HAND_OVER_WAIT_MAX: Duration = Duration::from_secs(2);

const ORDER_DEADLINE: Duration = Duration::from_secs(4);
const FAILURE_CHARS_MAX: usize = 300;

/// A floating IP: an address that is assigned to one ingress node at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingAddress {
    pub mover: Mover,
    /// Whether the user has removed the floating IP. The record is kept until every node has
    /// released the address.
    pub is_removed: bool,
    /// The node that the leader has chosen to own the address.
    pub holder: Option<NodeId>,
    /// When the leader chose `holder`.
    pub since: Timestamp,
    /// The owner (`holder`) has the address, and its provider, if any, sends the packets there.
    pub is_settled: bool,
    /// Earlier owners that may still have the address.
    pub former: BTreeSet<NodeId>,
    /// The ingress nodes that reported, when last asked, that they could take the address.
    pub able: BTreeSet<NodeId>,
    pub problem: Option<FloatingProblem>,
}

impl FloatingAddress {
    /// Creates a floating IP that is not assigned to any node yet.
    pub fn new(mover: Mover) -> Self {
        Self {
            mover,
            is_removed: false,
            holder: None,
            since: Timestamp::default(),
            is_settled: false,
            former: BTreeSet::new(),
            able: BTreeSet::new(),
            problem: None,
        }
    }
}

/// The mechanism that routes a floating IP's packets to its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mover {
    /// The owner announces the address on a link. Without an `interface`, the link is the one whose
    /// network contains the address.
    Link { interface: Option<String> },
    /// The leader assigns the address through Hetzner's Cloud API.
    Hetzner(ApiAccess),
    /// The leader sends a POST request to `url`, whose path may be confidential. The secret named
    /// `secret` contains the value of the `Authorization` header.
    Hook { url: String, secret: Option<String> },
}

impl Mover {
    /// Returns the kind of interface on which a node configures the address.
    pub fn place(&self) -> AddressBinding {
        match self {
            Self::Link { interface } => AddressBinding::Link { interface: interface.clone() },
            Self::Hetzner(_) | Self::Hook { .. } => AddressBinding::Loopback,
        }
    }

    /// Whether the leader moves the address by calling a provider.
    pub const fn is_provider(&self) -> bool {
        !matches!(self, Self::Link { .. })
    }

    /// The name of the secret that this mechanism needs, if any.
    pub fn secret(&self) -> Option<&str> {
        match self {
            Self::Link { .. } => None,
            Self::Hetzner(access) => Some(&access.secret),
            Self::Hook { secret, .. } => secret.as_deref(),
        }
    }
}

/// A problem with a floating IP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FloatingProblem {
    /// No serving ingress node can take over the address.
    NoNode,
    Obstacle {
        node_id: NodeId,
        obstacle: Obstacle,
    },
    /// The last call to the provider has failed.
    Provider(Quote),
}

/// Why a node can't take or keep a floating IP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// Another machine on the link answers for the floating IP.
    Rival(Mac),
    /// The floating IP is already configured as one of the machine's own addresses.
    Configured,
    NoLink,
    LinkDown,
    /// The kernel rejected the operation with this error message.
    Failed(Quote),
}

impl Obstacle {
    /// Whether another machine answers for the address. That does not prevent the owner from
    /// keeping the address.
    pub const fn is_rival(&self) -> bool {
        matches!(self, Self::Rival(_))
    }
}

/// An Ethernet address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}

/// A node's complete instructions about floating IPs. The node releases any address that is not
/// listed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FloatingOrders {
    /// The version of the store that the orders were derived from.
    pub version: Version,
    pub addresses: BTreeMap<IpAddr, AddressOrder>,
}

/// The leader's instruction to a node for one floating IP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressOrder {
    pub place: AddressBinding,
    pub role: Role,
}

/// The interface on which a node configures a floating IP.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AddressBinding {
    /// The node configures and announces the address on a link that it shares with the other
    /// ingress nodes.
    Link { interface: Option<String> },
    /// On `lo`, for packets that a provider routes to the machine.
    Loopback,
}

/// A node's role for one floating IP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Like [`Self::StandBy`], but the node also probes the link for another machine with the
    /// address.
    Probe,
    /// The node does not have the address, and reports whether it could hold it.
    StandBy,
    Hold {
        /// An earlier owner may still have the address.
        is_contested: bool,
    },
    /// The node stops accepting new connections, and responds to the leader once the open ones have
    /// ended.
    HandOver,
    /// The node keeps the address until the provider has moved it.
    Keep,
}

impl Role {
    /// Whether a node with this role has the address.
    pub const fn has_address(self) -> bool {
        match self {
            Self::Probe | Self::StandBy => false,
            Self::Hold { .. } | Self::HandOver | Self::Keep => true,
        }
    }
}

/// A node's response to its instructions: for each address, the obstacle, if any.
pub type FloatingReport = BTreeMap<IpAddr, Option<Obstacle>>;

/// Sends a node its floating IP instructions. Used only from feature level 9 on.
#[derive(Debug)]
pub struct HoldAddresses(pub FloatingOrders);

impl NodeQuery for HoldAddresses {
    const METHOD: Method = Method::HoldAddresses;
    type Request = FloatingOrders;
    type Frame = FloatingReport;
    type Answer = FloatingReport;

    fn deadline(&self) -> Duration {
        ORDER_DEADLINE
    }

    /// A node that was cut off must release its address as soon as it can be reached, so
    /// instructions are also sent to nodes that are marked down.
    fn asks_down_node(&self) -> bool {
        true
    }

    fn request(&self) -> FloatingOrders {
        self.0.clone()
    }

    fn check(&self, mut frame: FloatingReport) -> Result<FloatingReport, RpcError> {
        frame.retain(|address, _| self.0.addresses.contains_key(address));
        for obstacle in frame.values_mut() {
            if let Some(Obstacle::Failed(words)) = obstacle {
                *words = Quote::new(printable(words.reveal(), FAILURE_CHARS_MAX));
            }
        }
        Ok(frame)
    }
}

/// The kind of a [`Mover`], without its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoverKind {
    Link,
    Hetzner,
    Hook,
}

/// A floating IP, as users see it. Nodes are given by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FloatingView {
    pub address: IpAddr,
    pub mover: MoverKind,
    pub interface: Option<String>,
    pub is_removed: bool,
    pub holder: Option<String>,
    pub since: Timestamp,
    pub is_settled: bool,
    pub former: Vec<String>,
    /// The other nodes that are in service and could take over the address.
    pub standby: Vec<String>,
    /// Shoal's own description of the problem, without any external error text.
    pub problem: Option<String>,
    /// The provider's or node's own error text for `problem`.
    pub quote: Quote,
}
