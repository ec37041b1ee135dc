//! `shoal env …`

use super::stack::HERE;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct EnvArgs {
    /// Name of the stack (default: that of this folder)
    #[arg(short = 'p', long, alias = "project-name", global = true, default_value = HERE, hide_default_value = true)]
    pub(crate) stack: String,
    #[command(subcommand)]
    pub(crate) command: Option<EnvCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum EnvCommand {
    /// List the stored variables
    #[command(visible_alias = "list")]
    Ls {
        /// Show the values too, apart from those that only secrets use
        #[arg(long)]
        show_values: bool,
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
    },
    /// Store variables for the next deployment
    Set {
        /// Only in this env_file of the stack (default: wherever it has the name, or else in .env)
        #[arg(long)]
        file: Option<String>,
        /// Without a value, it is asked for, or read from standard input
        #[arg(required = true, value_name = "NAME[=VALUE]")]
        variables: Vec<String>,
    },
    /// Review the values that deployers have set, so that they may get an admin's rights
    Accept,
    /// Remove stored variables
    #[command(visible_aliases = ["remove", "unset"])]
    Rm {
        /// Only from this env_file of the stack
        #[arg(long)]
        file: Option<String>,
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}
