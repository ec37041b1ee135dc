//! `shoal env …`

use super::stack::HERE;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct EnvArgs {
    /// Name of the stack (default: the current directory's stack)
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
        /// Also show the values, except for those that only secrets use
        #[arg(long)]
        show_values: bool,
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
    },
    /// Store variables for the next deployment
    Set {
        /// Set them only in this env_file of the stack (default: in every file that has the
        /// variable, or else in .env)
        #[arg(long)]
        file: Option<String>,
        /// If the value is omitted, it is prompted for or read from standard input
        #[arg(required = true, value_name = "NAME[=VALUE]")]
        variables: Vec<String>,
    },
    /// Review and accept the values that deployers have set, so that they count as set by an admin
    Accept,
    /// Remove stored variables
    #[command(visible_aliases = ["remove", "unset"])]
    Rm {
        /// Remove them only from this env_file of the stack
        #[arg(long)]
        file: Option<String>,
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}
