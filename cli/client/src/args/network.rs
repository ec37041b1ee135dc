//! `shoal network …` and `shoal net …`

use super::heading;
use crate::args::output::{FormatArgs, ListArgs, SafePruneArgs};
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum NetworkCommand {
    /// Create a network
    Create(Box<CreateArgs>),
    /// List networks
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more networks
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        /// Include services and their tasks
        #[arg(short, long)]
        verbose: bool,
        /// Names or IDs
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
    },
    /// Remove networks
    #[command(visible_alias = "remove")]
    Rm {
        /// Do not fail if a network does not exist
        #[arg(short, long)]
        force: bool,
        /// Names or IDs
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
    },
    /// Connect a container, running or not, to a network
    Connect(Box<ConnectArgs>),
    /// Disconnect a container from a network
    Disconnect {
        /// Disconnect even if no manager is reachable
        #[arg(short, long)]
        force: bool,
        /// Name or ID
        #[arg(value_name = "NETWORK")]
        network: String,
        /// Name or ID
        #[arg(value_name = "CONTAINER")]
        container: String,
    },
    /// Remove all unused networks
    Prune(SafePruneArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ConnectArgs {
    /// Add a network-scoped alias for the container
    #[arg(long = "alias", value_delimiter = ',', value_name = "NAME")]
    #[arg(help_heading = heading::NETWORK)]
    pub(crate) aliases: Vec<String>,
    #[command(flatten)]
    pub(crate) endpoint: EndpointFlags,
    /// Set a driver option of the interface: KEY=VALUE
    #[arg(long, value_delimiter = ',', help_heading = heading::NETWORK)]
    pub(crate) driver_opt: Vec<String>,
    /// Gateway priority; the network with the highest priority provides the default route
    #[arg(long, allow_hyphen_values = true, help_heading = heading::NETWORK)]
    pub(crate) gw_priority: Option<i64>,
    /// Name or ID
    #[arg(value_name = "NETWORK")]
    pub(crate) network: String,
    /// Name or ID
    #[arg(value_name = "CONTAINER")]
    pub(crate) container: String,
}

#[derive(Debug, Default, Args)]
pub(crate) struct CreateArgs {
    /// Network driver: bridge, macvlan, ipvlan, or overlay for a network across the cluster
    #[arg(short, long, default_value = "bridge")]
    pub(crate) driver: String,
    /// Allow standalone containers to attach (`run --network`)
    #[arg(long)]
    pub(crate) attachable: bool,
    /// Block outbound access from the network
    #[arg(long)]
    pub(crate) internal: bool,
    /// Enable IPv4 (default: true)
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) ipv4: Option<bool>,
    /// Enable IPv6
    #[arg(short = '6', long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) ipv6: Option<bool>,
    /// Subnet in CIDR format, e.g. 10.5.0.0/24 (default: from the address pools)
    #[arg(long = "subnet", value_delimiter = ',', value_name = "SUBNET")]
    pub(crate) subnets: Vec<String>,
    /// Gateway of a subnet (default: its first address)
    #[arg(long = "gateway", value_delimiter = ',', value_name = "ADDRESS")]
    pub(crate) gateways: Vec<String>,
    /// Allocate addresses from a sub-range of a subnet (e.g. 10.5.0.128/25)
    #[arg(long = "ip-range", value_delimiter = ',', value_name = "RANGE")]
    pub(crate) ip_ranges: Vec<String>,
    /// Reserve an address, so that no container gets it: NAME=ADDRESS
    #[arg(long)]
    pub(crate) aux_address: Vec<String>,
    /// Address management driver
    #[arg(long, default_value = "default")]
    pub(crate) ipam_driver: String,
    /// Set an option of the address management driver
    #[arg(long)]
    pub(crate) ipam_opt: Vec<String>,
    /// Scope of the network: local or swarm
    #[arg(long)]
    pub(crate) scope: Option<String>,
    /// Create the network of the routing mesh
    #[arg(long)]
    pub(crate) ingress: bool,
    /// Create only a configuration for other networks
    #[arg(long)]
    pub(crate) config_only: bool,
    /// Take the configuration from this network
    #[arg(long)]
    pub(crate) config_from: Option<String>,
    /// Set a label
    #[arg(long = "label")]
    pub(crate) labels: Vec<String>,
    /// Set a driver-specific option (e.g. mtu=1400)
    #[arg(short, long = "opt")]
    pub(crate) opts: Vec<String>,
    /// Network name
    #[arg(value_name = "NETWORK")]
    pub(crate) name: String,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum NetCommand {
    /// Check connectivity between all nodes; fails if any path is unhealthy
    Check {
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Rotate the WireGuard keys of all nodes, or of one, without dropping connections
    RotateKeys {
        /// Name or ID
        node: Option<String>,
    },
}

// A container in one network: the first of `run`, or that of `network connect`.
#[derive(Debug, Default, Args)]
pub(crate) struct EndpointFlags {
    /// IPv4 address (default: any free one)
    #[arg(long, value_name = "ADDRESS", help_heading = heading::NETWORK)]
    pub(crate) ip: Option<String>,
    /// IPv6 address
    #[arg(long, value_name = "ADDRESS", help_heading = heading::NETWORK)]
    pub(crate) ip6: Option<String>,
    /// Add a link-local address
    #[arg(long, value_delimiter = ',', value_name = "ADDRESS", help_heading = heading::NETWORK)]
    pub(crate) link_local_ip: Vec<String>,
    /// Link to another container: NAME[:ALIAS]
    #[arg(long, help_heading = heading::NETWORK)]
    pub(crate) link: Vec<String>,
}
