//! `shoal access provider …`

use super::alert::TableArgs;
use clap::{Args, Subcommand};
use shoal_wire::v1::provider::ProviderType;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ProviderCommand {
    /// Trust a provider of OpenID Connect; nobody can log in through it before `user add`
    Add(AddArgs),
    /// List the providers
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Remove providers
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "PROVIDER")]
        names: Vec<String>,
        /// Also remove their users, and end all that those have open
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
    /// The URL that its tokens name as their issuer (default for github and gitlab: that of
    /// github.com or gitlab.com)
    #[arg(long, value_name = "URL")]
    pub(crate) issuer: Option<String>,
    /// The id under which the cluster is registered at a provider for people
    #[arg(long, value_name = "ID")]
    pub(crate) client_id: Option<String>,
    /// A file with the secret of that client; `-` reads it from standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) client_secret_file: Option<PathBuf>,
    /// A scope that logins ask for besides openid, such as groups (default: email)
    #[arg(long = "scope", value_name = "SCOPE")]
    pub(crate) scopes: Vec<String>,
    /// A PEM file with the authority of its certificate, if the managers do not trust that already
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Give an existing provider these settings, such as a new secret, and keep its users
    #[arg(long)]
    pub(crate) replace: bool,
}
