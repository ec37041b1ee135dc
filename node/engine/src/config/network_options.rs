//! The daemon's network settings. Each has the meaning of dockerd's flag of the same name.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The default MTU of a bridge, which is Ethernet's MTU.
pub const BRIDGE_MTU_DEFAULT: u32 = 1500;

/// A block of addresses that is cut into subnets for new networks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressPool {
    pub base: IpNet,
    /// Prefix length of each subnet.
    pub size: u8,
}

/// Settings of the local networks. The engine checks at startup that they are consistent with each
/// other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkOptions {
    /// An existing bridge to use as the default one, or `none` for no default bridge.
    pub bridge: Option<String>,
    /// The default bridge's own address, with its prefix.
    pub bip: Option<Ipv4Net>,
    pub bip6: Option<Ipv6Net>,
    /// The range within the default bridge's subnet from which container addresses are allocated.
    pub fixed_cidr: Option<Ipv4Net>,
    pub fixed_cidr_v6: Option<Ipv6Net>,
    /// The default bridge has IPv6.
    pub ipv6: bool,
    /// The router of containers on the default bridge, if it is not the bridge itself.
    pub default_gateway: Option<Ipv4Addr>,
    pub default_gateway_v6: Option<Ipv6Addr>,
    /// The pools that subnets are taken from. If there are none, Docker's are used, starting at
    /// 172.17.0.0/16.
    pub address_pools: Vec<AddressPool>,
    /// Options of new networks, by driver.
    pub default_network_opts: BTreeMap<String, BTreeMap<String, String>>,
    /// The default bridge's MTU.
    pub mtu: u32,
    pub dns: Vec<IpAddr>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// The addresses that `host-gateway` resolves to. Empty: the default bridge's addresses.
    pub host_gateway_ips: Vec<IpAddr>,
    /// Containers on the default bridge reach each other without a link.
    pub icc: bool,
    /// The host address on which the default bridge publishes ports that specify no address.
    pub ip: IpAddr,
    /// Enable IP forwarding on the host.
    pub ip_forward: bool,
    /// Masquerade outbound traffic from the default bridge.
    pub ip_masq: bool,
    /// Filter and masquerade IPv4.
    pub iptables: bool,
    /// Filter and masquerade IPv6.
    pub ip6tables: bool,
    /// Other machines may reach published ports at the containers' own addresses.
    pub allow_direct_routing: bool,
    /// The firewall mark and its mask. Packets that match them may enter every bridge.
    pub bridge_accept_fwmark: Option<(u32, u32)>,
    /// Whether the host's IPv6 addresses also serve the published ports of containers that have
    /// only IPv4.
    pub userland_proxy: bool,
    /// Let the traffic of containers and of other nodes through the host's firewall.
    pub manage_firewall: bool,
    /// Published ports are reachable regardless of the input rules of the host's firewall.
    pub open_published_ports: bool,
    /// Name the default bridge `docker0`, unless another program uses that interface.
    pub prefer_docker0: bool,
}

impl Default for NetworkOptions {
    fn default() -> Self {
        Self {
            bridge: None,
            bip: None,
            bip6: None,
            fixed_cidr: None,
            fixed_cidr_v6: None,
            ipv6: false,
            default_gateway: None,
            default_gateway_v6: None,
            address_pools: Vec::new(),
            default_network_opts: BTreeMap::new(),
            mtu: BRIDGE_MTU_DEFAULT,
            dns: Vec::new(),
            dns_search: Vec::new(),
            dns_options: Vec::new(),
            host_gateway_ips: Vec::new(),
            icc: true,
            ip: Ipv4Addr::UNSPECIFIED.into(),
            ip_forward: true,
            ip_masq: true,
            iptables: true,
            ip6tables: true,
            allow_direct_routing: false,
            bridge_accept_fwmark: None,
            userland_proxy: true,
            manage_firewall: true,
            open_published_ports: false,
            prefer_docker0: false,
        }
    }
}
