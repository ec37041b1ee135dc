//! `shoal access …`

use super::FormatArgs;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum AccessCommand {
    /// Serve the API and the dashboard on every manager, to those who log in; or change the
    /// settings
    Open(OpenArgs),
    /// Close the port and end its connections; its settings and all logins are kept
    Close,
    /// Show the settings, and whether each manager listens
    Show(FormatArgs),
    /// Manage the providers of OpenID Connect through which people and CI jobs log in
    #[command(subcommand)]
    Provider(super::provider::ProviderCommand),
}

#[derive(Debug, Args)]
pub(crate) struct OpenArgs {
    /// TCP port on every manager (default: the last one, or 7443)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,
    /// Host name that leads to the managers; it gets a certificate that browsers trust
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Remove the name, so that a route may have it
    #[arg(long, conflicts_with = "name")]
    pub(crate) no_name: bool,
    /// Replace the root certificate that clients verify the port with; ends all logins and removes
    /// all tokens
    #[arg(long)]
    pub(crate) new_root: bool,
}
