//! `shoal service run`

use clap::Args;
use shoal_wire::v1::one_off::VolumeAccess;

#[derive(Debug, Args)]
pub(crate) struct OneOffArgs {
    /// Pass standard input on (default; --interactive=false to keep it)
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub(crate) interactive: Option<bool>,
    /// Allocate a pseudo-terminal (default if input and output are a terminal)
    #[arg(short, long)]
    pub(crate) tty: bool,
    /// Allocate no pseudo-terminal
    #[arg(short = 'T', long, conflicts_with = "tty")]
    pub(crate) no_tty: bool,
    /// Set an environment variable
    #[arg(short, long)]
    pub(crate) env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long)]
    pub(crate) env_file: Vec<String>,
    /// User to run as: NAME|UID[:GROUP|GID]
    #[arg(short, long)]
    pub(crate) user: Option<String>,
    /// Working directory
    #[arg(short, long)]
    pub(crate) workdir: Option<String>,
    /// Replace the entrypoint that the command is given to ("" for none)
    #[arg(long)]
    pub(crate) entrypoint: Option<String>,
    /// Use of the service's volumes and writable binds: exclusive (default: refused while another
    /// task writes them), shared, read-only or none
    #[arg(long, value_name = "ACCESS")]
    pub(crate) volumes: Option<VolumeAccess>,
    /// Remove the task when it ends. That always happens, but users of Compose are used to saying
    /// it
    #[arg(long = "rm", hide = true)]
    _remove: bool,
    /// SERVICE, SERVICE.SLOT for the volumes of that replica, or SERVICE.NODE
    pub(crate) service: String,
    /// Command and arguments (required; `service run-now` runs a scheduled job with its own
    /// command)
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) command: Vec<String>,
}
