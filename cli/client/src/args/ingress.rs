//! `shoal ingress …`

use super::alert::{TableArgs, seconds};
use super::output::FormatArgs;
use clap::{ArgGroup, Args, Subcommand};
use std::net::IpAddr;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum IngressCommand {
    /// List the ingress nodes, and show which of them are in service
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Show the ingress nodes and the settings in detail
    Inspect(FormatArgs),
    /// Confirm the public addresses at which visitors reach a node
    Address {
        /// Name or ID
        node: String,
        /// One IPv4 address, one IPv6 address, or both; they replace the earlier ones
        #[arg(value_name = "ADDRESS", required_unless_present = "rm")]
        addresses: Vec<String>,
        /// Forget the node's addresses
        #[arg(long, conflicts_with = "addresses")]
        rm: bool,
    },
    /// Manage addresses that move to a node in service
    #[command(subcommand)]
    Floating(FloatingCommand),
    /// Keep the DNS records of the routes' names in line with the nodes in service
    #[command(subcommand)]
    Dns(super::dns::DnsCommand),
    /// Take a node out of service until it has restarted, and wait until visitors go elsewhere
    Leave {
        /// Name or ID
        node: String,
        /// Without a restart, it stays out for this long
        #[arg(long = "for", value_name = "DURATION", value_parser = seconds, default_value = "1h")]
        seconds: u64,
    },
    /// Let a node that has left serve again, and wait until it does
    Return {
        /// Name or ID
        node: String,
    },
    /// Change how long a node that leaves waits for its visitors
    Update(UpdateArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub(crate) struct UpdateArgs {
    /// The longest wait before a reboot, an upgrade or a removal (at first 2m)
    #[arg(long, value_name = "DURATION", value_parser = seconds, group = "setting")]
    pub(crate) leave_timeout: Option<u64>,
    /// The time that your load balancer needs to notice that a node has left or returned (at first
    /// 1m)
    #[arg(long, value_name = "DURATION", value_parser = seconds, group = "setting")]
    pub(crate) balancer_delay: Option<u64>,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum FloatingCommand {
    /// Add a floating address or change how it moves, and wait until a node holds it
    Add(FloatingArgs),
    /// List the floating addresses, and the nodes that hold them
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Remove floating addresses from the cluster, and from their nodes
    #[command(visible_alias = "remove")]
    Rm {
        /// IPv4 or IPv6
        #[arg(value_name = "ADDRESS", required = true)]
        addresses: Vec<IpAddr>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct FloatingArgs {
    /// IPv4 or IPv6, without a prefix length. Without --hetzner or --hook, it is announced on the
    /// nodes' shared link
    pub(crate) address: IpAddr,
    /// The network interface of that link (default: the one whose network contains the address)
    #[arg(long, value_name = "NAME", conflicts_with_all = ["hetzner", "hetzner_api", "hook", "hook_secret"])]
    pub(crate) interface: Option<String>,
    /// It is a Floating IP at Hetzner: the secret that holds the Cloud API token
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["hook", "hook_secret"])]
    pub(crate) hetzner: Option<String>,
    /// Another URL for Hetzner's API
    #[arg(long, value_name = "URL", requires = "hetzner", conflicts_with = "hook")]
    pub(crate) hetzner_api: Option<String>,
    /// Post to this URL to have the address routed to a node
    #[arg(long, value_name = "URL")]
    pub(crate) hook: Option<String>,
    /// The secret that holds the hook's header Authorization
    #[arg(long, value_name = "SECRET", requires = "hook")]
    pub(crate) hook_secret: Option<String>,
    /// Do not wait for a node to hold it
    #[arg(short, long)]
    pub(crate) detach: bool,
}
