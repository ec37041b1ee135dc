//! `shoal audit …`

use clap::{Args, Subcommand};
use shoal_wire::v1::audit::{AuditKind, AuditOutcome};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct AuditArgs {
    #[command(subcommand)]
    pub(crate) command: Option<AuditCommand>,
    /// Only records of this user or token, or of this subject at an OpenID Connect provider
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Only records about this stack and its objects
    #[arg(long, value_name = "NAME")]
    pub(crate) stack: Option<String>,
    /// Only records about this object; a service includes its tasks
    #[arg(long, value_name = "NAME")]
    pub(crate) object: Option<String>,
    /// Only actions that contain this text, such as `remove`
    #[arg(long, value_name = "TEXT")]
    pub(crate) action: Option<String>,
    /// Only this kind of action: write, read, login, terminal, copy, tunnel, secret or log
    #[arg(long)]
    pub(crate) kind: Option<AuditKind>,
    /// Only this outcome: ok, failed, refused, begun or unknown
    #[arg(long)]
    pub(crate) outcome: Option<AuditOutcome>,
    /// Only records since a time (2026-01-02T13:23) or relative time (42m)
    #[arg(long)]
    pub(crate) since: Option<String>,
    /// Only records until a time or relative time
    #[arg(long)]
    pub(crate) until: Option<String>,
    /// Number of newest records to show (default: 100, or all with --since)
    #[arg(short = 'n', long, value_name = "COUNT")]
    pub(crate) tail: Option<usize>,
    /// Keep printing new records as they arrive
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Format each record using a Go template or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AuditCommand {
    /// Show whether audit logging is on, which records the managers keep, and how far they have
    /// forwarded them
    Status {
        /// Format output using a Go template or `json`
        #[arg(long)]
        format: Option<String>,
    },
    /// Turn on audit logging, even in a cluster without users
    Start,
    /// Turn off audit logging, except for changes to the audit log itself and to who may log in
    Stop,
    /// Forward all records to a syslog server or a URL
    Send {
        /// https://… or http://…; for syslog tcp+tls://HOST:PORT, tcp://…, udp://… or unix://PATH;
        /// `-` reads standard input
        url: String,
        /// The receiver's name (default: http or syslog)
        #[arg(long)]
        name: Option<String>,
    },
    /// Stop forwarding records to receivers
    Unsend {
        #[arg(required = true, value_name = "RECEIVER")]
        names: Vec<String>,
    },
}
