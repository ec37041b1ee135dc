//! The stored form of a local network, and the interpretation of its options.

use crate::config::driver::Driver;
use crate::config::network_options::BRIDGE_MTU_DEFAULT;
use crate::config::network_request::DEFAULT_NETWORK;
use crate::config::security::parse_bool;
use crate::error::{EngineError, Result};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_model::{Labels, Timestamp};
use shoal_overlay_net::local::{BridgeSpec, BridgeSubnet, GatewayMode, LinkKind};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub(super) const BRIDGE_NAME: &str = "com.docker.network.bridge.name";
pub(super) const ICC: &str = "com.docker.network.bridge.enable_icc";
pub(super) const MASQUERADE: &str = "com.docker.network.bridge.enable_ip_masquerade";
pub(super) const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";
pub(super) const MTU: &str = "com.docker.network.driver.mtu";
pub(super) const INTERFACE_PREFIX: &str = "com.docker.network.container_iface_prefix";
pub(super) const ENABLE_IPV4: &str = "com.docker.network.enable_ipv4";
pub(super) const ENABLE_IPV6: &str = "com.docker.network.enable_ipv6";
const INHIBIT_IPV4: &str = "com.docker.network.bridge.inhibit_ipv4";
const TRUSTED: &str = "com.docker.network.bridge.trusted_host_interfaces";
const MODE_IPV4: &str = "com.docker.network.bridge.gateway_mode_ipv4";
const MODE_IPV6: &str = "com.docker.network.bridge.gateway_mode_ipv6";
const SOURCE_IPV4: &str = "com.docker.network.host_ipv4";
const SOURCE_IPV6: &str = "com.docker.network.host_ipv6";
const PARENT: &str = "parent";
/// The names of the auxiliary addresses that set the containers' default gateway, for IPv4 and
/// IPv6.
pub(super) const ROUTERS: [&str; 2] = ["DefaultGatewayIPv4", "DefaultGatewayIPv6"];

// Each of these lists is in the order of the kernel's constants.
const MACVLAN_MODES: &[&str] = &["private", "vepa", "bridge", "passthru"];
const IPVLAN_MODES: &[&str] = &["l2", "l3", "l3s"];
const IPVLAN_FLAGS: &[&str] = &["bridge", "private", "vepa"];

/// A subnet of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    /// The subnet. In a request, an unspecified address means any subnet of that size.
    pub subnet: IpNet,
    /// The range within the subnet from which addresses are allocated.
    pub range: Option<IpNet>,
    pub gateway: Option<IpAddr>,
    /// Auxiliary addresses by name. They are never allocated to containers.
    pub auxiliary: BTreeMap<String, IpAddr>,
}

impl Pool {
    pub(super) fn of(subnet: IpNet) -> Self {
        Self { subnet, range: None, gateway: None, auxiliary: BTreeMap::new() }
    }

    pub(super) fn is_ipv6(&self) -> bool {
        self.subnet.addr().is_ipv6()
    }

    pub(super) fn router(&self) -> Option<IpAddr> {
        self.auxiliary.get(ROUTERS[usize::from(self.is_ipv6())]).copied().or(self.gateway)
    }

    /// Returns the addresses that are never allocated to containers. A subnet with only two
    /// addresses has neither a network nor a broadcast address.
    pub(super) fn reserved(&self) -> Vec<IpAddr> {
        let mut reserved: Vec<_> =
            self.gateway.iter().chain(self.auxiliary.values()).copied().collect();
        if self.subnet.prefix_len() + 1 < self.subnet.max_prefix_len() {
            reserved.push(self.subnet.network());
            reserved.extend(Some(self.subnet.broadcast()).filter(IpAddr::is_ipv4));
        }
        reserved
    }
}

/// A network that is local to this node. It is immutable.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    /// 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub created: Timestamp,
    pub driver: Driver,
    pub pools: Vec<Pool>,
    pub internal: bool,
    /// This flag is only reported, because every local network accepts standalone containers.
    pub attachable: bool,
    /// Whether the network is only a configuration that other networks use through `config_from`.
    pub config_only: bool,
    pub config_from: String,
    pub options: Labels,
    /// These options are only reported, because the address allocator supports no options.
    pub ipam_options: Labels,
    pub labels: Labels,
}

impl Network {
    /// Returns whether this is one of the predefined networks `bridge`, `host` and `none`.
    pub fn is_predefined(&self) -> bool {
        matches!(self.name.as_str(), DEFAULT_NETWORK | "host" | "none")
    }

    /// Whether the network has a pool for IPv6, or for IPv4 if `ipv6` is false.
    pub fn has_family(&self, ipv6: bool) -> bool {
        self.pools.iter().any(|pool| pool.is_ipv6() == ipv6)
    }

    pub(super) fn option(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    pub(super) fn switch(&self, key: &str) -> Option<bool> {
        parse_bool(&self.option(key)?.to_lowercase())
    }

    pub(super) fn address(&self, key: &str) -> Option<IpAddr> {
        self.option(key)?.parse().ok()
    }

    pub(super) fn mtu(&self) -> Option<u32> {
        self.option(MTU)?.parse().ok().filter(|mtu| *mtu != 0)
    }

    pub(super) fn mode(&self, ipv6: bool) -> GatewayMode {
        match self.option(if ipv6 { MODE_IPV6 } else { MODE_IPV4 }) {
            Some("nat-unprotected") => GatewayMode::Unprotected,
            Some("routed") => GatewayMode::Routed,
            Some("isolated") => GatewayMode::Isolated,
            _ => GatewayMode::Nat,
        }
    }

    /// Whether the host has an IPv6 address in this network, or an IPv4 address if `ipv6` is false.
    pub(super) fn has_host(&self, ipv6: bool) -> bool {
        self.driver == Driver::Bridge
            && self.mode(ipv6) != GatewayMode::Isolated
            && (ipv6 || self.switch(INHIBIT_IPV4) != Some(true))
    }

    /// Whether no route leads out of the network.
    pub(super) fn is_closed(&self) -> bool {
        self.internal || (self.driver != Driver::Bridge && self.option(PARENT).is_none())
    }

    /// The name of the host's interface that containers attach to: the bridge, or the parent of a
    /// macvlan or ipvlan network.
    pub(super) fn link(&self) -> Option<String> {
        let (key, prefix) = match self.driver {
            Driver::Bridge => (BRIDGE_NAME, "br"),
            Driver::Macvlan => (PARENT, "dm"),
            Driver::Ipvlan => (PARENT, "di"),
            Driver::Overlay | Driver::Host | Driver::Null => return None,
        };
        Some(self.option(key).map_or_else(|| format!("{prefix}-{:.12}", self.id), str::to_owned))
    }

    pub(super) fn link_kind(&self, checked: bool) -> LinkKind {
        let place = |key, words: &[&str]| {
            (0u16..)
                .zip(words)
                .find(|(_, word)| self.option(key) == Some(word))
                .map(|(place, _)| place)
        };
        match self.driver {
            Driver::Macvlan => {
                LinkKind::Macvlan { mode: 1 << place("macvlan_mode", MACVLAN_MODES).unwrap_or(2) }
            }
            Driver::Ipvlan => LinkKind::Ipvlan {
                mode: place("ipvlan_mode", IPVLAN_MODES).unwrap_or(0),
                flags: place("ipvlan_flag", IPVLAN_FLAGS).unwrap_or(0),
            },
            _ => LinkKind::Veth { checked },
        }
    }

    /// The network's bridge. A macvlan or ipvlan network that names no parent interface gets a
    /// bridge without subnets as its parent.
    pub(super) fn bridge(&self) -> Option<BridgeSpec> {
        let real = self.driver == Driver::Bridge;
        let subnets = self.pools.iter().filter(|_| real).map(|pool| BridgeSubnet {
            net: pool.subnet,
            address: pool.gateway.filter(|_| self.has_host(pool.is_ipv6())),
            mode: self.mode(pool.is_ipv6()),
            source: self.address(if pool.is_ipv6() { SOURCE_IPV6 } else { SOURCE_IPV4 }),
        });
        Some(BridgeSpec {
            name: self.link().filter(|_| real || self.option(PARENT).is_none())?,
            subnets: subnets.collect(),
            mtu: self.mtu().unwrap_or(BRIDGE_MTU_DEFAULT),
            internal: self.is_closed(),
            apart: real && self.switch(ICC) == Some(false),
            masquerade: self.switch(MASQUERADE) != Some(false),
            trusted: self
                .option(TRUSTED)
                .into_iter()
                .flat_map(|links| links.split(':'))
                .map(str::to_owned)
                .collect(),
            movable: self.is_predefined(),
        })
    }

    /// Rejects invalid option values. Returns the options that the driver does not recognise.
    pub(super) fn check_options(&self) -> Result<Vec<&str>> {
        let mut unknown = Vec::new();
        for (key, value) in self.options.iter().filter(|(_, value)| !value.is_empty()) {
            let one_of = |words: &[&str]| {
                (words.contains(&value.as_str()), format!("one of {}", words.join(", ")))
            };
            let name = |valid| (valid, "an interface name of at most 15 characters".into());
            let (valid, expected) = match (self.driver, key.as_str()) {
                (_, ENABLE_IPV4 | ENABLE_IPV6)
                | (Driver::Bridge, ICC | MASQUERADE | INHIBIT_IPV4) => {
                    (self.switch(key).is_some(), "true or false".into())
                }
                (_, MTU) => (
                    matches!(value.parse::<u16>(), Ok(0 | 68..)),
                    "a number from 68 to 65535".into(),
                ),
                (_, INTERFACE_PREFIX) => name(is_link_name(&format!("{value}00"))),
                (Driver::Bridge, BRIDGE_NAME) | (Driver::Macvlan | Driver::Ipvlan, PARENT) => {
                    name(is_link_name(value))
                }
                (Driver::Bridge, TRUSTED) => name(value.split(':').all(is_link_name)),
                (Driver::Bridge, HOST_BINDING) => {
                    (self.address(key).is_some(), "an address".into())
                }
                (Driver::Bridge, SOURCE_IPV4) => {
                    (value.parse::<Ipv4Addr>().is_ok(), "an IPv4 address".into())
                }
                (Driver::Bridge, SOURCE_IPV6) => {
                    (value.parse::<Ipv6Addr>().is_ok(), "an IPv6 address".into())
                }
                (Driver::Bridge, MODE_IPV4 | MODE_IPV6) if value == "isolated" => {
                    (self.internal, "another mode, or `--internal`".into())
                }
                (Driver::Bridge, MODE_IPV4 | MODE_IPV6) => {
                    one_of(&["nat", "nat-unprotected", "routed", "isolated"])
                }
                (Driver::Macvlan, "macvlan_mode") => one_of(MACVLAN_MODES),
                (Driver::Ipvlan, "ipvlan_mode") => one_of(IPVLAN_MODES),
                (Driver::Ipvlan, "ipvlan_flag") => one_of(IPVLAN_FLAGS),
                _ => {
                    unknown.push(key.as_str());
                    continue;
                }
            };
            if !valid {
                return Err(EngineError::invalid(
                    format!("option `{key}` of network `{}`", self.name),
                    format!("`{value}`: expected {expected}"),
                ));
            }
        }
        Ok(unknown)
    }
}

/// Whether `name` is an interface name that the kernel takes unchanged, and that is safe in a path
/// below /proc/sys.
pub(super) fn is_link_name(name: &str) -> bool {
    (1..=15).contains(&name.len())
        && !matches!(name, "." | ".." | "all" | "default" | "lo")
        && name.bytes().all(|byte| byte.is_ascii_graphic() && !b"/:%*".contains(&byte))
}
