//! The desired state, as plain data.

use crate::Transport;
use ipnet::IpNet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The daemon's settings that apply to all bridges.
#[derive(Debug, Clone, Default)]
pub struct HostPolicy {
    /// The daemon's data root. Once that directory no longer exists, other daemons may remove this
    /// daemon's bridges.
    pub home: PathBuf,
    /// Whether to leave the host's forwarding setting unchanged.
    pub leave_forwarding: bool,
    /// Whether to skip both isolation and masquerading for IPv4.
    pub unfiltered_ipv4: bool,
    pub unfiltered_ipv6: bool,
    /// Whether published ports are also reachable at the containers' own addresses.
    pub direct_routing: bool,
    /// The firewall mark and mask of packets that are allowed to enter any bridge.
    pub accept_mark: Option<(u32, u32)>,
    /// Whether to let the traffic of containers and of other nodes through the host's firewall.
    pub manage_firewall: bool,
    /// Whether published ports are reachable regardless of the firewall's input rules.
    pub open_published_ports: bool,
}

/// How a subnet is reached from beyond its bridge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GatewayMode {
    /// The subnet is reached through published ports of the host.
    Nat,
    /// The subnet is reached through published ports of the host, and also at every port of the
    /// containers' addresses.
    Unprotected,
    /// The subnet is reached at the published ports of the containers' addresses, without NAT.
    Routed,
    /// The subnet can't be reached at all, not even from the host.
    Isolated,
}

/// A subnet of a bridge.
#[derive(Debug, Clone)]
pub struct BridgeSubnet {
    pub net: IpNet,
    /// The host's address in this subnet.
    pub address: Option<IpAddr>,
    pub mode: GatewayMode,
    /// The source address of outbound packets, instead of the address of the outgoing link.
    pub source: Option<IpAddr>,
}

/// A bridge. If something other than this daemon created it, it is used but never removed.
#[derive(Debug, Clone, Default)]
pub struct BridgeSpec {
    pub name: String,
    pub subnets: Vec<BridgeSubnet>,
    /// The bridge's MTU in bytes.
    pub mtu: u32,
    /// Whether the bridge has no route out of the machine.
    pub internal: bool,
    /// Whether the bridge's containers are isolated from each other.
    pub apart: bool,
    /// Whether containers' traffic that leaves the bridge is masqueraded behind the host's address.
    pub masquerade: bool,
    /// The links from which published ports are reachable at the containers' own addresses.
    pub trusted: Vec<String>,
    /// Whether the bridge's daemon can choose another subnet. Other daemons may then remove the
    /// bridge while it is empty and its daemon is down.
    pub movable: bool,
}

/// The kind of a container's interface. Modes and flags are the kernel's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkKind {
    /// A veth pair attached to a bridge. If `checked` is false, source addresses are not checked,
    /// so the container may send from any address.
    Veth {
        checked: bool,
    },
    Macvlan {
        mode: u32,
    },
    Ipvlan {
        mode: u16,
        flags: u16,
    },
}

/// An interface of a container.
#[derive(Debug, Clone)]
pub struct AttachSpec {
    pub kind: LinkKind,
    /// The bridge, or the parent link.
    pub parent: String,
    /// The name of the link on the host, from [`crate::InstanceTag::veth_name`].
    pub host_link: String,
    /// The interface's name inside the container, such as `eth0`.
    pub interface: String,
    /// The hardware address, or `None` to use that of the parent link.
    pub mac: Option<[u8; 6]>,
    pub addresses: Vec<IpNet>,
    /// The MTU in bytes, or `None` to use that of the parent link.
    pub mtu: Option<u32>,
    /// The sysctls to set, as paths below /proc/sys/net with their values.
    pub sysctls: Vec<(String, String)>,
    /// Announce the new hardware address, since neighbours may have cached another one.
    pub announce: bool,
}

/// The MAC address for an IPv4 address: `02:42:` and its four bytes, as in Docker. An interface
/// with only that IPv4 address and this MAC address needs no [`Sender`].
pub const fn mac_of(address: Ipv4Addr) -> [u8; 6] {
    let [a, b, c, d] = address.octets();
    [0x02, 0x42, a, b, c, d]
}

/// A published port: a host port that is forwarded to a container's port in the same address
/// family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortPublish {
    pub transport: Transport,
    /// The host's address and port. An unspecified address means all addresses.
    pub host: SocketAddr,
    pub target: SocketAddr,
}

/// The addresses that a link may send from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sender {
    pub host_link: String,
    pub mac: [u8; 6],
    pub addresses: Vec<IpAddr>,
}

/// One container's part of the packet filter.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerRules {
    pub ports: Vec<PortPublish>,
    /// The published ports at the container's own addresses, for clients that may route to them.
    pub open: Vec<(Transport, SocketAddr)>,
    pub senders: Vec<Sender>,
    /// The connections that are allowed although the bridge isolates its containers. Each entry has
    /// this container's address, and the protocol, address and port of a neighbour.
    pub links: Vec<(Ipv4Addr, Transport, SocketAddr)>,
    /// The container's addresses, if it must not reach the cloud's metadata service while that
    /// service is blocked.
    pub without_metadata: Vec<IpAddr>,
}
