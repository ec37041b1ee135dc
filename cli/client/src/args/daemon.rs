//! `shoal daemon`, and the processes that it starts.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use std::path::PathBuf;

// The binary adds the daemon's flags, and reads them.
#[derive(Debug)]
pub(crate) struct DaemonArgs(pub(crate) ArgMatches);

impl Args for DaemonArgs {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl FromArgMatches for DaemonArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|args| *self = args)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ShimArgs {
    /// The container's bundle
    #[arg(long)]
    pub(crate) bundle: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct NetdArgs {
    /// Directory of the control socket
    #[arg(long)]
    pub(crate) run_root: PathBuf,
    /// Log level: error, warn, info, debug, trace; also per module, as in `info,shoal_agent=debug`
    #[arg(long, default_value = "info")]
    pub(crate) log: String,
}
