//! The overlay's options, requests, answers and errors.

use crate::InstanceTag;
use crate::apply::ApplyError;
use crate::dns::DnsOptions;
use crate::local::firewall::FirewallController;
use crate::mesh::{MeshError, WireGuardChoice};
use crate::netd::NetdError;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_model::network::Endpoint;
use shoal_model::{ClusterId, ContainerId, NetworkId, NodeId, Version};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::time::Duration;

/// How long `OverlayHandle::attach` waits for a state that has the container's networks and
/// addresses.
pub const ATTACH_WAIT: Duration = Duration::from_secs(5);

/// Settings for starting a node's overlay.
#[derive(Debug, Clone)]
pub struct OverlayOptions {
    /// The tag that marks this instance's kernel objects.
    pub instance: InstanceTag,
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
    /// Where keys are kept.
    pub data_root: PathBuf,
    /// The directory for sockets.
    pub run_root: PathBuf,
    /// The `shoal` binary, which is also run as `shoal netd`.
    pub exe: PathBuf,
    pub wireguard: WireGuardChoice,
    /// WireGuard's UDP port, or 0 for any free port.
    pub wireguard_port: u16,
    /// How many of the following ports may be tried if `wireguard_port` is in use.
    pub spare_ports: u16,
    /// The address that other nodes reach this one at.
    pub advertise: IpAddr,
    /// UDP ports of the daemons of the cluster, which no container may reach at any node's address.
    pub daemon_ports: BTreeSet<u16>,
    /// The controller that applies the host's firewall rules to published ports.
    pub firewall: Option<FirewallController>,
}

/// A container that is to be in overlay networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverlayAttach {
    pub container: ContainerId,
    pub name: String,
    /// The path of the container's network namespace.
    pub netns: PathBuf,
    /// The container's addresses, one endpoint per network. The first network that is not internal
    /// provides its default route.
    pub endpoints: Vec<Endpoint>,
    /// The numbers of the container's interfaces (0 is `eth0`), in the order of its endpoints. They
    /// don't change when networks are added or removed.
    pub interfaces: Vec<u16>,
    /// Whether an overlay carries the container's default route, rather than an interface of
    /// another kind.
    pub way_out: bool,
    pub dns: DnsOptions,
    /// The stack whose names take precedence in the container's lookups.
    pub stack: Option<String>,
    /// The MTU of the container's interfaces in bytes. `None` means the network's MTU, or the
    /// largest that the path allows.
    pub mtu: Option<u32>,
}

/// The result of `OverlayHandle::attach`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverlayAttached {
    /// The container's interfaces, in the order of its endpoints.
    pub interfaces: Vec<OverlayInterface>,
    /// The content of the container's `/etc/resolv.conf`.
    pub resolv_conf: String,
}

/// An interface of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverlayInterface {
    pub network_id: NetworkId,
    /// Name of the network.
    pub network: String,
    /// The interface's name inside the container, such as `eth0`.
    pub name: String,
    /// The name of the host's end of the veth pair.
    pub host_link: String,
    /// The hardware address of the container's end.
    pub mac: [u8; 6],
    pub ipv4: Ipv4Addr,
    pub ipv6: Option<Ipv6Addr>,
    /// The prefix length of the network's IPv4 subnet.
    pub prefix_len: u8,
    /// The prefix length of the network's IPv6 subnet, or 0 if it has none.
    pub ipv6_prefix_len: u8,
    pub gateway: Ipv4Addr,
    /// IPv6 router.
    pub gateway_ipv6: Option<Ipv6Addr>,
    /// MTU in bytes.
    pub mtu: u32,
}

/// Why an operation of the overlay failed.
#[derive(Debug, thiserror::Error)]
pub enum OverlayError {
    #[error("the overlay network is not available: {reason}")]
    Unavailable { reason: String },
    /// No network state that contains this network arrived in time.
    #[error("network `{network_id}` is not known on this node after {} s", waited.as_secs())]
    NoNetwork { network_id: NetworkId, waited: Duration },
    /// No network state in which this node has a lease for the address arrived in time.
    #[error("address {address} of network `{network_id}` is not leased to this node after {} s", waited.as_secs())]
    NoLease { network_id: NetworkId, address: IpNet, waited: Duration },
    /// The plan could not be applied to the kernel.
    #[error("failed to apply the overlay to the kernel")]
    Kernel(#[source] ApplyError),
    #[error("failed to set up the mesh")]
    Mesh(#[source] MeshError),
    /// A request to netd, the process that holds the resolvers and the userspace device, failed.
    #[error("failed to set up netd, the process for DNS and the WireGuard mesh")]
    Netd(#[source] NetdError),
    /// A state could not be applied. It will be tried again.
    #[error("network state version {version} is not applied: {reason}")]
    NotApplied {
        version: Version,
        /// The error, with its causes.
        reason: String,
    },
    /// The worker has stopped, because the daemon is shutting down.
    #[error("the overlay's worker was stopped")]
    Stopped,
}
