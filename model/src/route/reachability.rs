//! The leader's checks of whether clients get through: to the ports of an ingress node, and from
//! there to a task.
//!
//! The results become conditions, and determine which nodes are [in service](crate::ingress).
//! Two-element arrays are in the order of [`crate::route::proxy::PROXY_PORTS`].

use crate::primitives::error::printable;
use crate::route::proxy::ProxyHealth;
use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::time::Duration;

/// The timeout for a node's connection attempt to another node's port. It allows for one lost
/// packet.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node waits for its own proxy to respond before it reports that the proxy is not
/// serving.
pub const PROXY_TIMEOUT: Duration = Duration::from_secs(3);
const DEADLINE: Duration = Duration::from_secs(4);
const OUTAGES_MAX: usize = 4_096;
const PROBLEM_CHARS_MAX: usize = 512;

/// Asks an ingress node about its proxy and its firewall.
#[derive(Debug)]
pub struct CheckIngress;

/// An ingress node's report on its own proxy and firewall.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressCheck {
    /// `None` if no proxy runs.
    pub proxy: Option<ProxyHealth>,
    /// Why the proxy is not working correctly. The text may include another program's output.
    pub problem: Option<String>,
    pub firewall: [PortAccess; 2],
}

/// Which clients a machine's own firewall allows to reach a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PortAccess {
    /// All clients are allowed, as far as the firewall rules could be read.
    Open,
    /// A rule for this port allows only specific clients.
    Restricted,
    /// The port is blocked, except for clients that the firewall allows on every port.
    Closed,
}

impl NodeQuery for CheckIngress {
    const METHOD: Method = Method::CheckIngress;
    type Request = ();
    type Frame = IngressCheck;
    type Answer = IngressCheck;

    fn deadline(&self) -> Duration {
        DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) {}

    fn check(&self, frame: IngressCheck) -> Result<IngressCheck, RpcError> {
        let IngressCheck { proxy, problem, firewall } = frame;
        let bounded = |health: ProxyHealth| {
            let ProxyHealth { mut outages, arrivals, is_balanced } = health;
            outages.truncate(OUTAGES_MAX);
            outages.shrink_to_fit();
            ProxyHealth { outages, arrivals, is_balanced }
        };
        let problem = problem.map(|text| printable(&text, PROBLEM_CHARS_MAX));
        Ok(IngressCheck { proxy: proxy.map(bounded), problem, firewall })
    }
}

/// Asks an ingress node whether its proxy is serving. The query is cheap enough to send every
/// second.
#[derive(Debug)]
pub struct CheckProxy;

/// The answer to [`CheckProxy`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyCheck {
    /// A proxy runs, and has answered its daemon within [`PROXY_TIMEOUT`].
    pub is_serving: bool,
    /// See [`crate::ingress::Member::is_balanced`].
    pub is_balanced: bool,
    /// The uptime of the node's daemon. The leader uses it to detect a reboot or an upgrade.
    pub daemon_uptime: Duration,
}

impl NodeQuery for CheckProxy {
    const METHOD: Method = Method::CheckProxy;
    type Request = ();
    type Frame = ProxyCheck;
    type Answer = ProxyCheck;

    fn deadline(&self) -> Duration {
        DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) {}

    fn check(&self, frame: ProxyCheck) -> Result<ProxyCheck, RpcError> {
        Ok(frame)
    }
}

/// Asks a node whether it can connect to the proxy's ports at this address. The node sends no data
/// over those connections.
#[derive(Debug)]
pub struct ConnectToIngress(pub IpAddr);

impl NodeQuery for ConnectToIngress {
    const METHOD: Method = Method::ConnectToIngress;
    type Request = IpAddr;
    type Frame = [bool; 2];
    type Answer = [bool; 2];

    fn deadline(&self) -> Duration {
        DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> IpAddr {
        self.0
    }

    fn check(&self, frame: [bool; 2]) -> Result<[bool; 2], RpcError> {
        Ok(frame)
    }
}
