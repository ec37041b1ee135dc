//! `shoal secret …` and `shoal config …`

use super::output::{FormatArgs, ListArgs};
use clap::{Args, Subcommand};
use shoal_model::secret::OnChange;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum SecretCommand {
    /// Create a secret or config from a file or standard input
    Create {
        /// Set a label: KEY=VALUE
        #[arg(short, long = "label")]
        labels: Vec<String>,
        /// Not supported, because Shoal has no secret plugins
        #[arg(short, long)]
        driver: Option<String>,
        /// Treat the data as a template, and render it for each task
        #[arg(long, value_parser = ["golang"])]
        template_driver: Option<String>,
        /// How tasks get a new version: restart (default), signal=NAME or none
        #[arg(long)]
        on_change: Option<OnChange>,
        name: String,
        /// The file with the data, or - for standard input
        file: PathBuf,
    },
    /// Store a new version, and roll it out to the services that use it
    Update(UpdateArgs),
    /// List secrets or configs
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on secrets or configs
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        /// Print the information in a human-friendly format
        #[arg(long, conflicts_with = "format")]
        pretty: bool,
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Remove secrets or configs that no service uses
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove it even if the rollback of an unfinished update or deployment needs it
        #[arg(short, long)]
        force: bool,
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// Add or change a label: KEY=VALUE
    #[arg(long)]
    pub(crate) label_add: Vec<String>,
    /// Remove a label by its key
    #[arg(long)]
    pub(crate) label_rm: Vec<String>,
    /// How tasks get this and later versions: restart, signal=NAME or none
    #[arg(long)]
    pub(crate) on_change: Option<OnChange>,
    pub(crate) name: String,
    /// The file with the new data, or - for standard input
    #[arg(required_unless_present_any = ["label_add", "label_rm", "on_change"])]
    pub(crate) file: Option<PathBuf>,
}
