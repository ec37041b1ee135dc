//! `shoal alert …`

use super::expected::Expected;
use clap::{Args, Subcommand};
use shoal_wire::v1::alert::ReceiverType;
use shoal_wire::v1::status::Severity;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum AlertCommand {
    /// Send alerts to a URL: a webhook, Slack, Discord, ntfy, Alertmanager or a heartbeat
    Add(AddArgs),
    /// List the receivers, and whether alerts are being delivered to them
    #[command(visible_alias = "list")]
    Ls(TableArgs),
    /// Remove receivers
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "RECEIVER")]
        names: Vec<String>,
    },
    /// Send a test message from the leader; without names, to all receivers
    Test {
        #[arg(value_name = "RECEIVER")]
        names: Vec<String>,
    },
    /// Mute the alerts for some conditions for a limited time
    Silence(SilenceArgs),
    /// List the silences
    Silences(TableArgs),
    /// End silences early
    Unsilence {
        #[arg(required = true, value_name = "SILENCE")]
        ids: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// URL to send the alerts to; `-` reads it from standard input
    pub(crate) url: String,
    /// The receiver's name (default: its type)
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// webhook, slack, discord, ntfy, alertmanager or heartbeat (default: detected from the URL, or
    /// else webhook)
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) kind: Option<ReceiverType>,
    /// Name of this cluster in alerts (default: Shoal in titles, and a prefix of the cluster's ID
    /// in machine-readable fields)
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster: Option<String>,
    /// Minimum severity to send: notice, warning (default) or critical
    #[arg(long)]
    pub(crate) severity: Option<Severity>,
    /// How long a condition must persist, or stay resolved, before an alert is sent (default 30s)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) wait: Option<u64>,
    /// Interval between heartbeats (default 1m)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) interval: Option<u64>,
    /// Include log excerpts from tasks and other programs, which may contain passwords
    #[arg(long)]
    pub(crate) quotes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SilenceArgs {
    /// Name of a node, service, stack, volume or host; a trailing `*` matches any text
    #[arg(required_unless_present_any = ["kind", "all"])]
    pub(crate) subject: Option<String>,
    /// Only this kind of condition, such as node_down
    #[arg(long)]
    pub(crate) kind: Option<String>,
    /// Silence all conditions
    #[arg(long, conflicts_with_all = ["subject", "kind"])]
    pub(crate) all: bool,
    /// Duration of the silence
    #[arg(long = "for", value_name = "DURATION", value_parser = seconds, default_value = "2h")]
    pub(crate) seconds: u64,
    /// Reason for the silence, shown to other users
    #[arg(long, value_name = "TEXT")]
    pub(crate) comment: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct TableArgs {
    /// Format output using a Go template, `table TEMPLATE` or `json`
    #[arg(long)]
    pub(crate) format: Option<String>,
    /// Only display names or IDs
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

pub(super) fn seconds(text: &str) -> Result<u64, Expected> {
    let duration =
        shoal_model::primitives::time::parse_go_duration(text).filter(|it| it.subsec_nanos() == 0);
    duration.map(|it| it.as_secs()).ok_or(Expected("whole seconds, such as 90s or 2h"))
}
