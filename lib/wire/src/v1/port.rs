//! The access port, on which people and CI jobs log in. See docs/reference/access-port.md.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const SHOW: Endpoint<AccessPort> = Endpoint::new(
    Method::Get,
    "/access",
    "Shows the settings of the access port, and its addresses.",
);

pub const CHECK: Endpoint<PortReport> = Endpoint::new(
    Method::Get,
    "/access/listeners",
    "Checks whether each manager listens on the access port, and whether its firewall blocks the \
     port.",
);

pub const OPEN: Endpoint<PortReport, (), OpenPort> = Endpoint::new(
    Method::Post,
    "/access/open",
    "Opens the access port or changes its settings, and waits until each manager listens or has failed to.",
);

pub const CLOSE: Endpoint<PortReport> = Endpoint::new(
    Method::Post,
    "/access/close",
    "Closes the access port, and ends all its connections. Its settings and all logins are kept.",
);

words! {
    /// The state of the access port on one manager. It is `failing` if the manager does not match
    /// the settings, and `unknown` if the manager does not respond.
    pub enum ListenerState {
        Listening = "listening",
        Closed = "closed",
        Failing = "failing",
        Unknown = "unknown",
    }
}

objects! {
    /// The access port.
    pub struct AccessPort {
        open: bool,
        /// The TCP port on every manager.
        port: u16,
        /// The host name that browsers use.
        name: Option<String>,
        /// The dashboard's address, while the port is open.
        #[serde(rename = "URL")]
        url: Option<String>,
        /// Each address of the port as `HOST:PORT`: the name first, and then the addresses of the
        /// managers.
        addresses: Vec<String>,
        /// The root certificate that clients verify the port with, in PEM. It is empty until the
        /// port is first opened.
        root: String,
        /// The SHA-256 of that root, in hexadecimal.
        fingerprint: String,
    }

    /// The settings, and their state on each manager.
    pub struct PortReport {
        settings: AccessPort,
        listeners: Vec<PortListener>,
        /// The problems that keep browsers from trusting the port.
        warnings: Vec<String>,
    }

    /// The state of the access port on one manager.
    pub struct PortListener {
        node: String,
        /// Each as `IP:PORT`.
        addresses: Vec<String>,
        state: ListenerState,
        /// Why it is `failing` or `unknown`.
        error: Option<String>,
        /// How to open the port in that machine's firewall, if it is closed there.
        firewall: Vec<String>,
    }

    /// The settings to change. The others stay as they are.
    pub struct OpenPort {
        /// The default is 7443.
        port: Option<u16>,
        /// The host name that browsers use. An empty string removes it.
        name: Option<String>,
        /// Replaces the root, ends all logins and removes all tokens. Only a caller without a
        /// login, as on a manager's socket, may set it.
        new_root: Option<bool>,
    }
}
