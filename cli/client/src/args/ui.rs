//! `shoal ui`

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct UiArgs {
    /// Make the dashboard read-only; the daemon enforces this
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Port to listen on, at 127.0.0.1 (default: a free one)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) port: Option<u16>,
    /// Only print the link, without opening a browser
    #[arg(long)]
    pub(crate) no_open: bool,
    /// Instead of serving the dashboard, print a link that logs one browser in as you at the
    /// cluster's access port
    #[arg(long, conflicts_with_all = ["read_only", "port", "no_open"])]
    pub(crate) link: bool,
}
