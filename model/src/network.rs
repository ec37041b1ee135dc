//! Multi-host networks: users' specs and the managers' allocations.
//!
//! An overlay network is routed: every address is a /32 (and a /128) behind the host that has it.
//! Nodes lease blocks of IPv4 addresses; an IPv6 address follows from the IPv4 address of the same
//! endpoint (see [`Subnets::ipv6_of`]), so that one lease serves both families.

use crate::{ContainerId, Labels, Meta, NetworkId, NodeId};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The attachment option for interface sysctls, in the form `net.FAMILY.GROUP.IFNAME.KEY=VALUE,…`.
pub const ENDPOINT_SYSCTLS: &str = "com.docker.network.endpoint.sysctls";

/// The option of an attachment that names its interface.
pub const ENDPOINT_INTERFACE_NAME: &str = "com.docker.network.endpoint.ifname";

/// The error for an entry of [`ENDPOINT_SYSCTLS`] that is not a per-interface setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{entry}` is not a sysctl of the interface")]
pub struct InvalidSysctl {
    pub entry: String,
}

/// Each entry of [`ENDPOINT_SYSCTLS`] as a path below /proc/sys/net with its value.
///
/// # Errors
/// The first entry that is not a setting of the interface.
pub fn endpoint_sysctls(
    options: &Labels,
    interface: &str,
) -> Result<Vec<(String, String)>, InvalidSysctl> {
    let read = |entry: &str| {
        let (key, value) = entry.split_once('=')?;
        let parts: Vec<_> = key.split('.').collect();
        let ["net", family @ ("ipv4" | "ipv6" | "mpls"), group, "IFNAME" | "ifname", option] =
            parts[..]
        else {
            return None;
        };
        (!key.contains('/'))
            .then(|| (format!("{family}/{group}/{interface}/{option}"), value.to_owned()))
    };
    let entries = options.get(ENDPOINT_SYSCTLS).into_iter().flat_map(|all| all.split(','));
    entries
        .map(|entry| read(entry).ok_or_else(|| InvalidSysctl { entry: entry.to_owned() }))
        .collect()
}

/// Name of the built-in network that carries published ports.
pub const INGRESS_NETWORK: &str = "ingress";

/// Smallest MTU that a network may be given, in bytes: IPv6's minimum for a link (RFC 8200, section
/// 5).
pub const MTU_MIN: u32 = 1_280;

/// Largest MTU that a network may be given, in bytes.
pub const MTU_MAX: u32 = 65_000;

/// A network as declared by the user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// Unique in the cluster.
    pub name: String,
    /// Set by the user.
    pub labels: Labels,
    /// Standalone containers may be attached to the network.
    pub attachable: bool,
    /// Whether the network is isolated: no traffic leaves it, and none enters except through
    /// published ports.
    pub internal: bool,
    /// The built-in network of published ports.
    pub ingress: bool,
    /// Endpoints have IPv6 addresses too.
    pub ipv6: bool,
    /// The MTU of the containers' interfaces, in bytes. `None` selects the largest MTU that the
    /// path allows.
    pub mtu: Option<u32>,
    /// The address ranges that the user requests. If empty, they are allocated from the cluster's
    /// pools.
    pub ipam: Vec<IpamConfig>,
    /// Driver options as the user wrote them, for `network inspect`.
    pub options: Labels,
    /// Set if this is not an overlay network: each node creates its own network from this
    /// definition. The stored network then has a placeholder for its subnets.
    pub local: Option<LocalDefinition>,
}

/// The label on a node-local network that represents a cluster network. Its value is the cluster
/// network's id.
pub const CLUSTER_NETWORK_LABEL: &str = "com.docker.swarm.network.id";

/// The driver of a network that does not span hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LocalDriver {
    Bridge,
    Macvlan,
    Ipvlan,
}

impl LocalDriver {
    /// The driver's name in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Macvlan => "macvlan",
            Self::Ipvlan => "ipvlan",
        }
    }
}

/// The settings from which each node creates its own local instance of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalDefinition {
    pub driver: LocalDriver,
    /// The name of the network on each node that supplies the subnets and options. If empty, this
    /// definition supplies them.
    pub config_from: String,
    /// The address pools, each with its reserved addresses by name.
    pub pools: Vec<(IpamConfig, BTreeMap<String, IpAddr>)>,
    pub options: Labels,
    pub internal: bool,
    /// Whether the network has IPv6. `None`: `options` decides.
    pub ipv6: Option<bool>,
}

/// A network with a [`LocalDefinition`] that the tasks of a service are in. Networks never change,
/// so tasks carry a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalAttachment {
    pub network_id: NetworkId,
    pub name: String,
    pub definition: LocalDefinition,
    /// Additional names of the tasks in this network.
    pub aliases: Vec<String>,
    /// Docker's `DriverOpts`.
    pub options: Labels,
}

/// An address range that a user requests for a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IpamConfig {
    pub subnet: IpNet,
    /// The subnet's gateway. With `None`, it is the first address.
    pub gateway: Option<IpAddr>,
    /// The range from which addresses are allocated; `None` means the whole subnet.
    pub ip_range: Option<IpNet>,
}

/// The subnets that were allocated to a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnets {
    pub ipv4: Ipv4Net,
    /// The address that containers see as their router. It is not assigned to any host, but every
    /// host answers for it.
    pub gateway: Ipv4Addr,
    /// The part of `ipv4` from which leases and virtual IPs are allocated.
    pub range: Ipv4Net,
    /// The IPv6 subnet, which has at least as many host bits as the IPv4 subnet.
    pub ipv6: Option<Ipv6Net>,
    /// The router of the IPv6 subnet.
    pub gateway_ipv6: Option<Ipv6Addr>,
}

impl Subnets {
    /// Whether the address is in one of the subnets.
    pub fn contains(&self, address: IpAddr) -> bool {
        match address {
            IpAddr::V4(address) => self.ipv4.contains(&address),
            IpAddr::V6(address) => self.ipv6.is_some_and(|subnet| subnet.contains(&address)),
        }
    }

    /// The IPv6 address of the endpoint that has `ipv4`, at the same offset within the subnet.
    pub fn ipv6_of(&self, ipv4: Ipv4Addr) -> Option<Ipv6Addr> {
        let subnet = self.ipv6?;
        let place = ipv4.to_bits().wrapping_sub(self.ipv4.network().to_bits());
        Some(Ipv6Addr::from_bits(subnet.network().to_bits() | u128::from(place)))
    }

    /// The IPv6 block that belongs to an IPv4 block of the network.
    pub fn ipv6_block(&self, block: Ipv4Net) -> Option<Ipv6Net> {
        let first = self.ipv6_of(block.network())?;
        Ipv6Net::new(first, 96 + block.prefix_len()).ok()
    }
}

/// A multi-host network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    pub id: NetworkId,
    pub meta: Meta,
    pub spec: NetworkSpec,
    /// The allocated subnets.
    pub subnets: Subnets,
    /// Set by the store. Read it with [`Self::stack`].
    #[serde(default, with = "crate::codec::Added::<9, 632>")]
    pub stack: crate::RecordedStack,
    /// The virtual IPs of the last removed services, oldest first, at most [`FREED_VIPS_MAX`]. Set
    /// by the store. Clients may have cached them, so they are reused last.
    #[serde(default, with = "crate::codec::Added::<11, 157>")]
    pub freed_vips: Vec<Ipv4Addr>,
}

/// Maximum length of [`Network::freed_vips`].
pub const FREED_VIPS_MAX: usize = 256;

impl Network {
    /// The stack that the network belongs to.
    pub fn stack(&self) -> Option<&str> {
        self.stack.name(&self.spec.labels)
    }
}

/// The blocks of a network's addresses that one node may use. One object per (network, node); it
/// exists as long as the node has an endpoint in the network, and a while longer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressLease {
    pub network_id: NetworkId,
    pub node_id: NodeId,
    pub meta: Meta,
    /// Disjoint blocks; a single address is a /32.
    pub blocks: BTreeSet<Ipv4Net>,
}

/// The addresses of a task or a container in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub network_id: NetworkId,
    /// The IPv4 address, which lies in a block leased by the endpoint's node.
    pub ipv4: Ipv4Addr,
    /// The IPv6 address, if the network has IPv6.
    pub ipv6: Option<Ipv6Addr>,
    /// Additional DNS names of the endpoint in this network.
    pub aliases: Vec<String>,
}

/// A network that tasks of a service are attached to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NetworkAttachment {
    pub network_id: NetworkId,
    /// Additional names of the service in this network.
    pub aliases: Vec<String>,
}

/// The virtual IP of a service in one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceVip {
    pub network_id: NetworkId,
    pub ipv4: Ipv4Addr,
    /// The IPv6 address, if the network has IPv6.
    pub ipv6: Option<Ipv6Addr>,
}

/// A standalone container in one or more attachable networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub container_id: ContainerId,
    pub meta: Meta,
    /// The node that the container is on.
    pub node_id: NodeId,
    /// The container's name, which the DNS of its networks resolves.
    pub name: String,
    /// The container's addresses, one per network.
    pub endpoints: Vec<Endpoint>,
}

/// A container's request to join an attachable network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachmentRequest {
    /// Name or id of the network.
    pub network: String,
    /// The requested static address. If `None`, any free address is assigned.
    pub ipv4: Option<Ipv4Addr>,
    pub aliases: Vec<String>,
}

/// A node's WireGuard settings, as it reports them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireGuardDescription {
    /// Curve25519 public key in use.
    pub public_key: [u8; 32],
    /// The key that will be in use once every node knows it.
    pub next_key: Option<[u8; 32]>,
    /// The UDP port on which WireGuard listens.
    pub port: u16,
    /// `kernel` or `userspace`.
    pub backend: WireGuardBackend,
}

/// The WireGuard implementation that a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WireGuardBackend {
    /// The kernel's device.
    Kernel,
    /// The device in `shoal netd`.
    Userspace,
}

impl WireGuardBackend {
    /// The backend's name on the command line and in tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Kernel => "kernel",
            Self::Userspace => "userspace",
        }
    }
}

/// The addresses of a node within the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MeshAddress {
    /// The IPv4 address. Its host part serves as the node's number in packet marks and MAC
    /// addresses.
    pub ipv4: Ipv4Addr,
    pub ipv6: Ipv6Addr,
}

/// Maximum length of an alias, which is a DNS name.
pub const ALIAS_CHARS_MAX: usize = 253;

/// Whether the resolvers can answer for `name`.
pub fn is_alias(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    name.bytes().all(is_plain) && (1..=ALIAS_CHARS_MAX).contains(&name.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_address_has_the_place_of_its_ipv4_address() {
        let subnets = Subnets {
            ipv4: "10.0.5.0/24".parse().unwrap(),
            gateway: "10.0.5.1".parse().unwrap(),
            range: "10.0.5.0/24".parse().unwrap(),
            ipv6: Some("fd00:1:2:3::/64".parse().unwrap()),
            gateway_ipv6: Some("fd00:1:2:3::1".parse().unwrap()),
        };
        let address = subnets.ipv6_of("10.0.5.18".parse().unwrap());
        assert_eq!(address, Some("fd00:1:2:3::12".parse().unwrap()));
        let block = subnets.ipv6_block("10.0.5.16/28".parse().unwrap());
        assert_eq!(block, Some("fd00:1:2:3::10/124".parse().unwrap()));
    }
}
