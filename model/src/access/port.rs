//! The access port, on which the managers serve the API and the dashboard to authenticated users.
//!
//! See `docs/reference/access-port.md`.

pub use crate::cluster::AccessPort;

use crate::NodeId;
use crate::primitives::error::printable;
use crate::route::Host;
use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::cmp::Reverse;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The TCP port that is opened unless the admin chooses another.
pub const DEFAULT_PORT: u16 = 7443;

/// The TLS server name that Shoal's client requests, whichever address it connects to. It does not
/// resolve in DNS.
pub const SERVER_NAME: &str = "access.shoal.invalid";

/// How long a manager that is [asked](CheckAccessPort) about its port waits for its listener to
/// match the stored settings.
pub const SETTLE_TIME_MAX: Duration = Duration::from_secs(5);

const TEXT_CHARS_MAX: usize = 512;
const FIREWALL_LINES_MAX: usize = 4;

/// The information that a client needs to connect to the access port. It contains no secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PortView {
    pub is_open: bool,
    pub number: u16,
    pub name: Option<Host>,
    /// DER of [`AccessPort::root`]. It is empty until the port is first opened.
    pub root_der: Vec<u8>,
    /// The managers, sorted by name.
    pub managers: Vec<PortManager>,
}

/// A manager and the addresses at which clients reach its access port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortManager {
    pub node_id: NodeId,
    pub name: String,
    /// The public addresses that an admin has confirmed, followed by the address at which the other
    /// managers reach this manager.
    pub addresses: Vec<IpAddr>,
    /// Whether its node has a session with the leader.
    pub is_up: bool,
}

impl PortView {
    /// SHA-256 of the root's DER, by which a client recognises the cluster.
    pub fn pin(&self) -> [u8; 32] {
        Sha256::digest(&self.root_der).into()
    }

    /// Every `HOST:PORT` at which the port is reachable: the DNS name first, and then the managers'
    /// addresses.
    pub fn authorities(&self) -> Vec<String> {
        let named = self.name.iter().map(|name| format!("{name}:{}", self.number));
        let addresses = self.managers.iter().flat_map(|manager| &manager.addresses);
        named.chain(addresses.map(|ip| SocketAddr::new(*ip, self.number).to_string())).collect()
    }

    /// Returns the `HOST:PORT` to put into a link or a token that the manager `own` issues now.
    /// `None` while the port is closed.
    ///
    /// If the port has no DNS name, the host is a manager that is up, preferably one with a public
    /// address. Among those `own` is preferred, because the leader takes a while to notice that
    /// another manager has died.
    pub fn way_in(&self, own: Option<NodeId>) -> Option<String> {
        if self.name.is_some() || !self.is_open {
            return self.first_authority();
        }
        let best = self.managers.iter().min_by_key(|manager| {
            let is_own = Some(manager.node_id) == own;
            Reverse((manager.is_up || is_own, manager.addresses.len() > 1, is_own))
        })?;
        Some(SocketAddr::new(*best.addresses.first()?, self.number).to_string())
    }

    /// The origin to which a provider redirects a browser. It is registered at the provider, so
    /// unlike [`Self::way_in`] it does not depend on the managers' health. `None` while the port is
    /// closed.
    pub fn origin(&self) -> Option<String> {
        Some(origin_of(&self.first_authority()?))
    }

    fn first_authority(&self) -> Option<String> {
        self.authorities().into_iter().next().filter(|_| self.is_open)
    }
}

/// The origin of the page that is served at `HOST:PORT`.
pub fn origin_of(authority: &str) -> String {
    format!("https://{}", authority.strip_suffix(":443").unwrap_or(authority))
}

/// Asks a manager whether it is listening on the access port. The manager first waits up to
/// [`SETTLE_TIME_MAX`] for its listener to match the expected state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckAccessPort {
    /// The port number and the [pin](PortView::pin) of its root certificate. `None` if the port
    /// should be closed.
    pub expected: Option<(u16, [u8; 32])>,
}

/// The answer to [`CheckAccessPort`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PortCheck {
    /// The port on which the manager listens, and the pin of the root certificate that it presents
    /// there.
    pub listening: Option<(u16, [u8; 32])>,
    /// Why the manager is not listening although the port is open.
    pub problem: Option<String>,
    /// Instructions for opening the port, if the machine's own firewall blocks it.
    pub firewall: Vec<String>,
}

impl NodeQuery for CheckAccessPort {
    const METHOD: Method = Method::CheckAccessPort;
    type Request = Self;
    type Frame = PortCheck;
    type Answer = PortCheck;

    fn deadline(&self) -> Duration {
        SETTLE_TIME_MAX * 2
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self {
        *self
    }

    fn check(&self, frame: PortCheck) -> Result<PortCheck, RpcError> {
        let PortCheck { listening, problem, firewall } = frame;
        let shown = |text: &String| printable(text, TEXT_CHARS_MAX);
        let firewall = firewall.iter().take(FIREWALL_LINES_MAX).map(shown).collect();
        Ok(PortCheck { listening, problem: problem.as_ref().map(shown), firewall })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manager(id: u128, addresses: &[&str], is_up: bool) -> PortManager {
        let addresses = addresses.iter().map(|text| text.parse().unwrap()).collect();
        PortManager { node_id: NodeId::from_bits(id), name: String::new(), addresses, is_up }
    }

    #[test]
    fn links_lead_to_a_manager_that_is_up_and_redirects_stay() {
        let view = |is_first_up| {
            let managers = vec![
                manager(1, &["192.0.2.1", "10.0.0.1"], is_first_up),
                manager(2, &["10.0.0.2"], true),
                manager(3, &["10.0.0.3"], true),
            ];
            PortView { is_open: true, number: 7443, managers, ..PortView::default() }
        };
        let own = Some(NodeId::from_bits(3));
        assert_eq!(view(true).way_in(own).unwrap(), "192.0.2.1:7443");
        assert_eq!(view(false).way_in(own).unwrap(), "10.0.0.3:7443");
        assert_eq!(view(false).way_in(None).unwrap(), "10.0.0.2:7443");
        assert_eq!(view(false).origin(), view(true).origin());
        let named = PortView { name: "a.example.com".parse().ok(), ..view(false) };
        assert_eq!(named.way_in(own).unwrap(), "a.example.com:7443");
        assert_eq!(PortView { is_open: false, ..view(true) }.way_in(own), None);
    }

    #[test]
    fn the_origin_is_the_name_or_else_the_first_address() {
        let managers = vec![manager(1, &["2001:db8::1"], true)];
        let view = PortView { is_open: true, number: 7443, managers, ..PortView::default() };
        assert_eq!(view.origin().unwrap(), "https://[2001:db8::1]:7443");
        let named = PortView { name: "a.example.com".parse().ok(), number: 443, ..view };
        assert_eq!(named.origin().unwrap(), "https://a.example.com");
        assert_eq!(PortView { is_open: false, ..named }.origin(), None);
    }
}
