//! The settings that a user requests for a container in a network.

use serde::{Deserialize, Serialize};
use shoal_model::ContainerId;
use shoal_model::network::{AttachmentRequest, InvalidSysctl, endpoint_sysctls};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(crate) const DEFAULT_NETWORK: &str = "bridge";

/// One network of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkRequest {
    /// The network's name or id. For a local network, the engine replaces an id with the name.
    pub network: String,
    pub ipv4: Option<Ipv4Addr>,
    pub aliases: Vec<String>,
    /// The local network's id, set by the engine, or `None` for a cluster network. If no network
    /// has this id any more, the name is used.
    pub local_id: Option<String>,
    pub ipv6: Option<Ipv6Addr>,
    /// Addresses from earlier `inspect` output. They are used if they are free.
    pub preferred: Vec<IpAddr>,
    pub link_local: Vec<IpAddr>,
    pub mac: Option<Mac>,
    /// `NAME[:ALIAS]`: aliases that only this container sees.
    pub links: Vec<String>,
    pub driver_options: BTreeMap<String, String>,
    /// Of a container's networks, the one with the highest priority provides the default route.
    pub gateway_priority: i64,
}

/// A `--link` on the default bridge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    pub name: String,
    pub alias: String,
    /// The linked container's id, set by the engine. If that container has been removed, the name
    /// is used.
    pub id: Option<ContainerId>,
}

/// A hardware address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

impl NetworkRequest {
    /// Creates a request to join `network`, without any further settings.
    pub fn to(network: &str) -> Self {
        Self { network: network.to_owned(), ..Self::default() }
    }

    pub(crate) fn default_bridge() -> Self {
        Self { local_id: Some(String::new()), ..Self::to(DEFAULT_NETWORK) }
    }

    pub(crate) fn is_default_bridge(&self) -> bool {
        self.network == DEFAULT_NETWORK
    }

    /// Returns the attachment request to send to the managers, or `None` if the network is local.
    pub(crate) fn for_managers(&self) -> Option<AttachmentRequest> {
        self.local_id.is_none().then(|| AttachmentRequest {
            network: self.network.clone(),
            ipv4: self.ipv4,
            aliases: self.aliases.clone(),
        })
    }

    /// Returns each sysctl as a path below /proc/sys/net with its value. Fails on the first sysctl
    /// that does not belong to the interface.
    pub(crate) fn sysctls(&self, interface: &str) -> Result<Vec<(String, String)>, InvalidSysctl> {
        endpoint_sysctls(&self.driver_options, interface)
    }
}

impl Link {
    /// Parses `NAME`, `NAME:ALIAS`, or the form `/NAME:/PARENT/ALIAS` that `inspect` shows.
    pub fn parse(text: &str) -> Self {
        let (name, alias) = text.split_once(':').unwrap_or((text, text));
        let last = |path: &str| path.rsplit('/').next().unwrap_or_default().to_owned();
        Self { name: last(name), alias: last(alias), id: None }
    }
}

impl std::str::FromStr for Mac {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let bytes = text
            .split([':', '-'])
            .map(|pair| u8::from_str_radix(pair, 16).ok().filter(|_| pair.len() == 2));
        bytes
            .collect::<Option<Vec<u8>>>()
            .and_then(|bytes| bytes.try_into().ok())
            .map(Self)
            .ok_or(())
    }
}

impl std::fmt::Display for Mac {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0.map(|byte| format!("{byte:02x}")).join(":"))
    }
}
