//! Allocation errors.

use ipnet::{IpNet, Ipv4Net};
use shoal_model::NetworkId;
use shoal_model::rpc::ErrorCode;
use std::net::Ipv4Addr;

/// Why an allocation failed, in words that the user can act on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AllocationError {
    /// A field of the request has a value that can't be satisfied.
    #[error("`{field}`: {problem}")]
    Invalid {
        /// The field as Docker's API names it.
        field: String,
        /// A description of the value, why it is invalid, and what would be valid.
        problem: String,
    },
    /// The subnet overlaps addresses that are in use.
    #[error("subnet {subnet} overlaps {other} of {holder}: choose another, or leave it out")]
    Overlap {
        /// The requested subnet.
        subnet: IpNet,
        /// The subnet that it overlaps.
        other: IpNet,
        /// The owner of the overlapped subnet: a network, a node or the mesh.
        holder: String,
    },
    /// No subnet is left in the pools.
    #[error(
        "the address pools of the cluster ({pools}) have no free /{prefix_len} subnet: \
         {networks} networks exist; remove one, pass `--subnet`, or add a pool"
    )]
    NoSubnet {
        pools: String,
        /// The prefix length of each subnet.
        prefix_len: u8,
        /// The number of existing networks.
        networks: usize,
    },
    /// No IPv6 subnet is left under the cluster's prefix.
    #[error(
        "the IPv6 prefix of the cluster ({prefix}) has no free subnet: specify one with \
         `--subnet`"
    )]
    NoIpv6Subnet { prefix: IpNet },
    /// There is no such network.
    #[error("network `{0}` does not exist")]
    NoNetwork(NetworkId),
    /// The ingress network does not exist yet.
    #[error(
        "there is no ingress network: it is created once the first node has its WireGuard key; if \
         it was removed, recreate it with `network create --ingress`"
    )]
    NoIngress,
    /// Every address is in use.
    #[error(
        "network `{network}` ({range}): all {usable} addresses are in use or reserved: \
         {endpoints} by tasks and containers on {nodes} nodes, {vips} as virtual IPs of \
         services, {resting} in leases of nodes that have left; remove some, or create a larger \
         network"
    )]
    Exhausted {
        network: String,
        /// The range that addresses are allocated from.
        range: Ipv4Net,
        /// Assignable addresses in the range.
        usable: u64,
        /// The number of addresses that tasks and containers hold.
        endpoints: u64,
        /// The number of nodes that have leases.
        nodes: usize,
        vips: u64,
        /// The number of addresses in leases of nodes that were removed.
        resting: u64,
    },
    /// The requested address is in use.
    #[error(
        "address {address} of network `{network}` is in use by {holder}: choose another, or leave it out"
    )]
    AddressTaken { network: String, address: Ipv4Addr, holder: String },
    /// The requested address is not assignable.
    #[error("address {address} can't be allocated in network `{network}`: {problem}")]
    BadAddress { network: String, address: Ipv4Addr, problem: String },
    /// Addresses must first be moved between nodes. The same request will succeed once the changes
    /// so far are in the store.
    #[error("addresses of network `{network}` are moving between nodes: try again")]
    Moving { network: String },
    /// Another service publishes the port.
    #[error(
        "`EndpointSpec.Ports`: port {port}/{protocol} is published by service `{holder}`{how}: choose another, or \
         publish on other addresses (`addr=`)"
    )]
    PortTaken {
        port: u16,
        protocol: &'static str,
        /// The service that has the port already.
        holder: String,
        /// How that service publishes the port.
        how: &'static str,
    },
    /// No port is left for automatic assignment.
    #[error(
        "`EndpointSpec.Ports`: all ports from {first} to {last} are published: choose a port \
         with `published=`"
    )]
    NoPort {
        /// The first port of the range.
        first: u16,
        last: u16,
    },
    /// Every address of the mesh is in use.
    #[error("all addresses of the mesh ({pool}) are in use by {nodes} nodes")]
    NoMeshAddress {
        pool: Ipv4Net,
        /// The number of nodes that have an address in the mesh.
        nodes: usize,
    },
}

impl AllocationError {
    /// Returns the error code that the caller gets.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Invalid { .. } | Self::BadAddress { .. } => ErrorCode::InvalidArgument,
            Self::NoNetwork(_) => ErrorCode::NotFound,
            Self::Overlap { .. } | Self::AddressTaken { .. } | Self::PortTaken { .. } => {
                ErrorCode::AlreadyExists
            }
            Self::NoSubnet { .. }
            | Self::NoIpv6Subnet { .. }
            | Self::Exhausted { .. }
            | Self::NoPort { .. }
            | Self::NoMeshAddress { .. } => ErrorCode::ResourceExhausted,
            Self::NoIngress | Self::Moving { .. } => ErrorCode::Unavailable,
        }
    }

    pub(super) fn invalid(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Invalid { field: field.into(), problem: problem.into() }
    }
}
