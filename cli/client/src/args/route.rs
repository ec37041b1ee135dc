//! `shoal route …`

use super::output::{FormatArgs, ListArgs};
use super::usage::TrafficArgs;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum RouteCommand {
    /// List the routes with their certificates and traffic (filters: host, service)
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show routes in detail, with their tasks
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        /// Print the information in a human-friendly format
        #[arg(long, conflicts_with = "format")]
        pretty: bool,
        #[arg(required = true, value_name = "HOST[/PATH]")]
        names: Vec<String>,
    },
    /// Show the requests, errors and latency of each route and version, for up to a day
    Traffic(TrafficArgs),
}
