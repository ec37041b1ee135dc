//! `shoal access …`

use super::FormatArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum AccessCommand {
    /// Open the access port, which serves the API and the dashboard to logged-in users on every
    /// manager; or change its settings
    Open(OpenArgs),
    /// Close the port and its connections, but keep its settings and all logins
    Close,
    /// Show the settings, and whether each manager is listening
    Show(FormatArgs),
    /// Manage the OpenID Connect providers through which users and CI jobs log in
    #[command(subcommand)]
    Provider(super::provider::ProviderCommand),
}

#[derive(Debug, Args)]
pub(crate) struct OpenArgs {
    /// TCP port on every manager (default: the previous port, or 7443)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// Host name that resolves to the managers; it gets a certificate that browsers trust
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Remove the host name, so that a route can use it
    #[arg(long, conflicts_with = "name")]
    pub(crate) no_name: bool,
    /// Replace the root certificate that clients verify the port with; revokes all logins and
    /// removes all tokens
    #[arg(long)]
    pub(crate) new_root: bool,
}
