//! `shoal ingress dns …`

use super::alert::{TableArgs, seconds};
use super::output::FormatArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum DnsCommand {
    /// List the names of the routes with their records
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Show the names and the settings in detail
    Inspect(FormatArgs),
    /// Keep the records from now on, at the provider that `shoal cert config` has set
    Enable(SettingsArgs),
    /// Stop keeping the records; they stay as they are
    Disable,
    /// Change the settings of the records
    #[command(arg_required_else_help = true)]
    Update(SettingsArgs),
    /// Replace the A, AAAA and CNAME records of names with the cluster's
    Adopt {
        /// Names of routes
        #[arg(value_name = "NAME", required_unless_present = "all")]
        names: Vec<String>,
        /// Every name that is listed as taken
        #[arg(long, conflicts_with = "names")]
        all: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// How long resolvers keep a record (at first 60s)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) ttl: Option<u64>,
    /// How long a name keeps its records after its last route (at first 1h)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) keep: Option<u64>,
    /// Name the floating addresses, if there are any, in place of the nodes' own (at first true)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) floating: Option<bool>,
    /// Leave this name and its records to you; *.DOMAIN also stands for the names that it covers
    #[arg(long, value_name = "NAME")]
    pub(crate) ignore_add: Vec<String>,
    /// Stop ignoring this name
    #[arg(long, value_name = "NAME")]
    pub(crate) ignore_rm: Vec<String>,
}
