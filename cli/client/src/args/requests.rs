//! The flags of `requests`.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct RequestsArgs {
    /// Name or ID of a service (default: the current directory's stack, or else all services)
    pub(crate) service: Option<String>,
    /// Show the services of this stack
    #[arg(long, conflicts_with = "service")]
    pub(crate) stack: Option<String>,
    /// Show only the routes of this host, or this route
    #[arg(long, value_name = "HOST[/PATH]")]
    pub(crate) route: Option<String>,
    /// List each request whose path starts with this prefix
    #[arg(long)]
    pub(crate) path: Option<String>,
    /// Show only responses with this status, such as 502
    #[arg(long, value_parser = clap::value_parser!(u16).range(100..1_000))]
    pub(crate) status: Option<u16>,
    /// Show the request with this ID, as shown on an error page or in a task's log
    #[arg(long)]
    pub(crate) id: Option<String>,
    /// Start time: relative (24h) or absolute (2026-01-02T13:20) (default: a week ago)
    #[arg(long)]
    pub(crate) since: Option<String>,
    /// End time: relative or absolute (default: now)
    #[arg(long)]
    pub(crate) until: Option<String>,
    /// Print each request instead of the table
    #[arg(long, value_parser = ["json"])]
    pub(crate) format: Option<String>,
}
