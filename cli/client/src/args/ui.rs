//! `shoal ui`

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct UiArgs {
    /// Let the page look, and change nothing; the daemon enforces it
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Port to listen on, at 127.0.0.1 (default: a free one)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..))]
    pub(crate) port: Option<u16>,
    /// Only print the link, and start no browser
    #[arg(long)]
    pub(crate) no_open: bool,
    /// Serve nothing; print a link that logs one browser in as you, on the cluster's access port
    #[arg(long, conflicts_with_all = ["read_only", "port", "no_open"])]
    pub(crate) link: bool,
}
