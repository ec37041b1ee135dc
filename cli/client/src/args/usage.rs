//! The flags of `usage`, `route traffic`, `node df` and `node prune`.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct UsageArgs {
    /// Show this node (`self` for the current one) and what ran on it; with other filters, query
    /// only this node
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Show the services of this stack
    #[arg(long, group = "subject")]
    pub(crate) stack: Option<String>,
    /// Show the replicas of this service
    #[arg(long, group = "subject")]
    pub(crate) service: Option<String>,
    /// Show the task with this ID
    #[arg(long, group = "subject")]
    pub(crate) task: Option<String>,
    /// Show this container of the current node, or of `--node`
    #[arg(long, group = "subject")]
    pub(crate) container: Option<String>,
    #[command(flatten)]
    pub(crate) history: SpanArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TrafficArgs {
    /// Show only the routes of this host, or those at and below this path
    #[arg(value_name = "HOST[/PATH]")]
    pub(crate) route: Option<String>,
    /// Show only the routes of this service
    #[arg(long)]
    pub(crate) service: Option<String>,
    #[command(flatten)]
    pub(crate) history: SpanArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SpanArgs {
    /// Start time: relative (24h) or absolute (2026-01-02T13:20)
    #[arg(long, default_value = "1h")]
    pub(crate) since: String,
    /// End time: relative or absolute (default: now)
    #[arg(long)]
    pub(crate) until: Option<String>,
    /// Print all numbers instead of the table
    #[arg(long, value_parser = ["json"])]
    pub(crate) format: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct DfArgs {
    /// List the largest images, containers, logs and volumes
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// Format output using a Go template, `table TEMPLATE` or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Names or IDs (`self` for the current node; default: all nodes)
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct NodePruneArgs {
    /// Also remove unused images that have tags
    #[arg(short, long)]
    pub(crate) all: bool,
    /// Also remove stopped containers that belong to no task
    #[arg(long)]
    pub(crate) containers: bool,
    /// Also remove this unused volume with its data
    #[arg(long = "volume", value_name = "NAME")]
    pub(crate) volumes: Vec<String>,
    /// Do not prompt for confirmation; only for images and the build cache
    #[arg(short, long, conflicts_with_all = ["containers", "volumes"])]
    pub(crate) yes: bool,
    /// Do not prompt for confirmation, even if --containers or --volume deletes data
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Names or IDs (`self` for the current node)
    #[arg(required = true, value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
}
