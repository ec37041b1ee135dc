//! `shoal access provider …`

use super::alert::TableArgs;
use clap::{Args, Subcommand};
use shoal_wire::v1::provider::ProviderType;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ProviderCommand {
    /// Add an OpenID Connect provider; nobody can log in through it until you run `user add`
    Add(AddArgs),
    /// List the providers
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Remove providers
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "PROVIDER")]
        names: Vec<String>,
        /// Also remove the providers' users, and close their open connections
        #[arg(short, long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    pub(crate) name: String,
    /// people, or for CI jobs: github, gitlab or ci (any other system)
    #[arg(long = "type", value_name = "TYPE", default_value = "people")]
    pub(crate) kind: ProviderType,
    /// The issuer URL in the provider's tokens (default for github and gitlab: that of github.com
    /// or gitlab.com)
    #[arg(long, value_name = "URL")]
    pub(crate) issuer: Option<String>,
    /// The cluster's client ID at the provider; for the type people
    #[arg(long, value_name = "ID")]
    pub(crate) client_id: Option<String>,
    /// A file with the client secret; `-` reads it from standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) client_secret_file: Option<PathBuf>,
    /// A scope to request in addition to openid, such as groups (default: email)
    #[arg(long = "scope", value_name = "SCOPE")]
    pub(crate) scopes: Vec<String>,
    /// A PEM file with the CA of the provider's certificate, if the managers do not already trust
    /// it
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Replace the settings of an existing provider, such as its client secret, and keep its users
    #[arg(long)]
    pub(crate) replace: bool,
}
