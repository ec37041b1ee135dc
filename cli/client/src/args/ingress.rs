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
    /// Confirm the public addresses at which clients reach a node
    Address {
        /// Name or ID
        node: String,
        /// One IPv4 address, one IPv6 address, or both; they replace the current addresses
        #[arg(value_name = "ADDRESS", required_unless_present = "rm")]
        addresses: Vec<String>,
        /// Remove the node's confirmed addresses
        #[arg(long, conflicts_with = "addresses")]
        rm: bool,
    },
    /// Manage floating IPs, which move to an ingress node that is in service
    #[command(subcommand)]
    Floating(FloatingCommand),
    /// Manage DNS records that point the routes' host names at the nodes in service
    #[command(subcommand)]
    Dns(super::dns::DnsCommand),
    /// Take a node out of service until it has restarted, and wait until clients use other nodes
    Leave {
        /// Name or ID
        node: String,
        /// How long the node stays out of service if it does not restart
        #[arg(long = "for", value_name = "DURATION", value_parser = seconds, default_value = "1h")]
        seconds: u64,
    },
    /// Return a node to service after `ingress leave`, and wait until it serves
    Return {
        /// Name or ID
        node: String,
    },
    /// Change how long a node that leaves service waits for clients to switch to other nodes
    Update(UpdateArgs),
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub(crate) struct UpdateArgs {
    /// Maximum wait before a reboot, an upgrade or a removal (initially 2m)
    #[arg(long, value_name = "DURATION", value_parser = seconds, group = "setting")]
    pub(crate) leave_timeout: Option<u64>,
    /// Time that your load balancer needs to notice that a node has left or returned (initially 1m)
    #[arg(long, value_name = "DURATION", value_parser = seconds, group = "setting")]
    pub(crate) balancer_delay: Option<u64>,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum FloatingCommand {
    /// Add a floating IP or change how it moves, and wait until a node owns it
    Add(FloatingArgs),
    /// List the floating IPs, and the nodes that own them
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Remove floating IPs from the cluster and from their nodes
    #[command(visible_alias = "remove")]
    Rm {
        /// IPv4 or IPv6
        #[arg(value_name = "ADDRESS", required = true)]
        addresses: Vec<IpAddr>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct FloatingArgs {
    /// IPv4 or IPv6 address, without a prefix length. Without --hetzner or --hook, it is announced
    /// on the nodes' shared local network
    pub(crate) address: IpAddr,
    /// Network interface to announce it on (default: the one whose subnet contains the address)
    #[arg(long, value_name = "NAME", conflicts_with_all = ["hetzner", "hetzner_api", "hook", "hook_secret"])]
    pub(crate) interface: Option<String>,
    /// Manage it as a Hetzner Floating IP, with the Cloud API token in this secret
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["hook", "hook_secret"])]
    pub(crate) hetzner: Option<String>,
    /// Override the URL of Hetzner's API
    #[arg(long, value_name = "URL", requires = "hetzner", conflicts_with = "hook")]
    pub(crate) hetzner_api: Option<String>,
    /// Send a POST request to this URL to route the address to a node
    #[arg(long, value_name = "URL")]
    pub(crate) hook: Option<String>,
    /// The secret with the hook's Authorization header
    #[arg(long, value_name = "SECRET", requires = "hook")]
    pub(crate) hook_secret: Option<String>,
    /// Do not wait until a node owns the address
    #[arg(short, long)]
    pub(crate) detach: bool,
}
