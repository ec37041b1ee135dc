//! `shoal ingress dns …`

use super::alert::{TableArgs, seconds};
use super::output::FormatArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum DnsCommand {
    /// List the routes' host names with their DNS records
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Show the host names and the settings in detail
    Inspect(FormatArgs),
    /// Manage the DNS records automatically, at the provider set with `shoal cert config`
    Enable(SettingsArgs),
    /// Stop managing the DNS records; existing records are left unchanged
    Disable,
    /// Change the settings of the records
    #[command(arg_required_else_help = true)]
    Update(SettingsArgs),
    /// Replace the existing A, AAAA and CNAME records of host names with the cluster's records
    Adopt {
        /// Host names of routes
        #[arg(value_name = "NAME", required_unless_present = "all")]
        names: Vec<String>,
        /// Adopt every host name that is listed as taken
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// How long resolvers may cache a record (initially 60s)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) ttl: Option<u64>,
    /// How long a host name's records are kept after its last route is removed (initially 1h)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) keep: Option<u64>,
    /// Point the records at the floating IPs, if there are any, instead of the nodes' own addresses
    /// (initially true)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) floating: Option<bool>,
    /// Do not manage the records of this name; *.DOMAIN also matches the names that it covers
    #[arg(long, value_name = "NAME")]
    pub(crate) ignore_add: Vec<String>,
    /// Stop ignoring this name
    #[arg(long, value_name = "NAME")]
    pub(crate) ignore_rm: Vec<String>,
}
