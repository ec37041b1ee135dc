//! `shoal ingress …`

use super::alert::{TableArgs, seconds};
use super::output::FormatArgs;
use clap::{ArgGroup, Args, Subcommand};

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
    /// The time that your load balancer needs to notice that a node has left or returned (at first 1m)
    #[arg(long, value_name = "DURATION", value_parser = seconds, group = "setting")]
    pub(crate) balancer_delay: Option<u64>,
}
