//! `shoal service run`

use clap::Args;
use shoal_wire::v1::one_off::VolumeAccess;

#[derive(Debug, Args)]
pub(crate) struct OneOffArgs {
    /// Forward standard input to the task (default; turn off with --interactive=false)
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true)]
    pub(crate) interactive: Option<bool>,
    /// Allocate a pseudo-terminal (default if input and output are a terminal)
    #[arg(short, long)]
    pub(crate) tty: bool,
    /// Do not allocate a pseudo-terminal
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
    /// Override the entrypoint ("" for none)
    #[arg(long)]
    pub(crate) entrypoint: Option<String>,
    /// Access to the service's volumes and writable bind mounts: exclusive (default; refused while
    /// another task writes to them), shared, read-only or none
    #[arg(long, value_name = "ACCESS")]
    pub(crate) volumes: Option<VolumeAccess>,
    /// Has no effect, because the task is always removed when it exits. Accepted for compatibility
    /// with Compose
    #[arg(long = "rm", hide = true)]
    _remove: bool,
    /// SERVICE, SERVICE.SLOT for the volumes of that replica, or SERVICE.NODE
    pub(crate) service: String,
    /// Command and arguments (required; `service run-now` runs a scheduled job with its own
    /// command)
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub(crate) command: Vec<String>,
}
