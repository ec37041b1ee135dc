//! Output flags that many commands share.

use clap::Args;

// How one object is shown.
#[derive(Debug, Args)]
pub(crate) struct FormatArgs {
    /// Format output using a Go template or `json`
    #[arg(short, long)]
    pub(crate) format: Option<String>,
}

// How a list is shown.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Format output using a Go template, `table TEMPLATE` or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Filter output: KEY=VALUE
    #[arg(short, long = "filter")]
    pub(crate) filters: Vec<String>,
    /// Only display IDs
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Do not truncate output
    #[arg(long)]
    pub(crate) no_trunc: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PruneArgs {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Only remove what matches: label=KEY[=VALUE], label!=KEY[=VALUE], until=TIME
    #[arg(long = "filter")]
    pub(crate) filters: Vec<String>,
}

// The flags of a `prune` that deletes no user data, and therefore also accepts `--yes`.
#[derive(Debug, Args)]
#[command(mut_args(accept_yes))]
pub(crate) struct SafePruneArgs {
    #[command(flatten)]
    pub(crate) prune: PruneArgs,
}

fn accept_yes(arg: clap::Arg) -> clap::Arg {
    if arg.get_id().as_str() == "force" {
        arg.visible_alias("yes").visible_short_alias('y')
    } else {
        arg
    }
}
