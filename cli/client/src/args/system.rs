//! `shoal system …`, `shoal context …`, and the flags before any command.

use crate::args::output::{FormatArgs, PruneArgs};
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Default, Args)]
pub(crate) struct GlobalFlags {
    /// Daemon to connect to: unix://PATH, tcp://HOST:PORT or ssh://USER@HOST (default: SHOAL_HOST)
    #[arg(short = 'H', long)]
    pub(crate) host: Option<String>,
    /// Context to use (default: DOCKER_CONTEXT, or that of `context use`)
    #[arg(short, long, conflicts_with = "host")]
    pub(crate) context: Option<String>,
    /// One of the x-targets in the current directory's Compose file, such as staging
    #[arg(long, value_name = "NAME")]
    pub(crate) target: Option<String>,
    /// Directory of the client's configuration (default: DOCKER_CONFIG, or ~/.docker)
    #[arg(long)]
    pub(crate) config: Option<PathBuf>,
    /// Print each request on standard error
    #[arg(short = 'D', long)]
    pub(crate) debug: bool,
    /// Log level of the client and its plugins; the client logs only at `debug`
    #[arg(short, long, value_parser = ["debug", "info", "warn", "error", "fatal"])]
    pub(crate) log_level: Option<String>,
    /// Use TLS, without checking the daemon's certificate
    #[arg(long)]
    pub(crate) tls: bool,
    /// Use TLS and check the daemon's certificate (default: DOCKER_TLS_VERIFY)
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) tlsverify: Option<bool>,
    /// CA certificate to trust (default: ca.pem in DOCKER_CERT_PATH)
    #[arg(long)]
    pub(crate) tlscacert: Option<PathBuf>,
    /// Client certificate (default: cert.pem in DOCKER_CERT_PATH)
    #[arg(long)]
    pub(crate) tlscert: Option<PathBuf>,
    /// Client key (default: key.pem in DOCKER_CERT_PATH)
    #[arg(long)]
    pub(crate) tlskey: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum SystemCommand {
    /// Show disk usage
    Df {
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
        /// List every object
        #[arg(short, long)]
        verbose: bool,
    },
    /// Remove stopped containers, and unused networks and images
    Prune {
        /// Also remove unused images that have tags
        #[arg(short, long)]
        all: bool,
        /// Remove unused anonymous volumes too
        #[arg(long)]
        volumes: bool,
        #[command(flatten)]
        args: PruneArgs,
    },
    /// Show and follow events: on a manager, those of the whole cluster
    Events(EventsArgs),
    /// Display system-wide information
    Info(FormatArgs),
    /// Connect standard input and output to the daemon; ssh:// hosts run this
    DialStdio,
}

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Filter output: KEY=VALUE
    #[arg(short, long = "filter")]
    pub(crate) filters: Vec<String>,
    /// Format output using a Go template or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Show events since a time (2026-01-02T13:23) or relative time (42m)
    #[arg(long)]
    pub(crate) since: Option<String>,
    /// Stop at a time or relative time
    #[arg(long)]
    pub(crate) until: Option<String>,
    /// Only events of this service, with its tasks and containers
    #[arg(long, value_name = "NAME")]
    pub(crate) service: Option<String>,
    /// Only events of this stack, with its services, tasks and containers
    #[arg(long, value_name = "NAME")]
    pub(crate) stack: Option<String>,
    /// Only events on or about this node
    #[arg(long)]
    pub(crate) node: Option<String>,
    /// Only changes and problems, without routine events of containers, tasks and scheduled runs
    #[arg(long)]
    pub(crate) important: bool,
    /// Only this daemon's events, as Docker's client shows them
    #[arg(long, conflicts_with_all = ["service", "stack", "node", "important"])]
    pub(crate) local: bool,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum ContextCommand {
    /// Create a context
    Create {
        /// Copy this context (default: the current one)
        #[arg(long, conflicts_with = "docker")]
        from: Option<String>,
        #[command(flatten)]
        context: ContextFlags,
    },
    /// Change a context
    Update(ContextFlags),
    /// Print the name of the current context
    Show,
    /// Set the current context; the context of `docker` is not changed
    Use {
        /// Name of the context
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// List contexts
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Display detailed information on contexts
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        /// Names (default: the current context)
        #[arg(value_name = "CONTEXT")]
        names: Vec<String>,
    },
    /// Remove contexts
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove a context even if it is in use
        #[arg(short, long)]
        force: bool,
        /// Names
        #[arg(required = true, value_name = "CONTEXT")]
        names: Vec<String>,
    },
    /// Write a context and its keys to a tar archive
    Export {
        /// Name of the context
        #[arg(value_name = "CONTEXT")]
        name: String,
        /// The archive, or `-` (default: CONTEXT.dockercontext)
        file: Option<String>,
    },
    /// Create a context from a tar archive
    Import {
        /// Name of the context
        #[arg(value_name = "CONTEXT")]
        name: String,
        /// The archive, or `-`
        file: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ContextFlags {
    /// Description of the context
    #[arg(long)]
    pub(crate) description: Option<String>,
    /// The daemon: host=ADDRESS[,ca=FILE,cert=FILE,key=FILE,skip-tls-verify=true]
    #[arg(long, value_delimiter = ',')]
    pub(crate) docker: Vec<String>,
    /// Name of the context
    #[arg(value_name = "CONTEXT")]
    pub(crate) name: String,
}

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Check only the machine that this command runs on, without contacting a daemon
    #[arg(long)]
    pub(crate) machine: bool,
    /// Write a file for a bug report, without secrets (default: shoal-report-DATE-TIME.txt)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["machine", "format"])]
    pub(crate) report: Option<Option<PathBuf>>,
    #[command(flatten)]
    pub(crate) format: FormatArgs,
}
