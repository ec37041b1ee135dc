//! `shoal cert …`

use super::expected::Expected;
use super::heading;
use super::output::FormatArgs;
use clap::{Args, Subcommand};
use shoal_wire::v1::certificate::{KeyKind, NamedKey};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum CertCommand {
    /// List the certificates of routes
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using a Go template, `table TEMPLATE` or `json`
        #[arg(long)]
        format: Option<String>,
        /// Only display hosts
        #[arg(short, long)]
        quiet: bool,
    },
    /// Show certificates in detail
    Inspect {
        #[command(flatten)]
        format: FormatArgs,
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// Renew certificates now, or retry a failed order without waiting
    Renew {
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// Replace keys that a removed manager may have kept
    Rotate {
        /// Do not wait until the sites have their new certificates
        #[arg(short, long)]
        detach: bool,
        /// account (the ACME account key), sites (the keys of all certificates) or local-root
        #[arg(required = true, value_name = "KEYS")]
        kinds: Vec<KeyKind>,
    },
    /// Print the root certificate that signs names under .localhost, .internal and .test
    Root,
    /// Change the ACME settings and the DNS provider; without options, show them
    Config(Box<ConfigArgs>),
}

#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct ConfigArgs {
    /// Start from the defaults instead of the current settings
    #[arg(long)]
    pub(crate) reset: bool,
    /// Directory URL of the ACME CA (default: Let's Encrypt)
    #[arg(long, value_name = "URL")]
    pub(crate) directory: Option<String>,
    /// Also trust these root certificates when connecting to the CA or the DNS provider
    #[arg(long, value_name = "FILE")]
    pub(crate) directory_roots: Option<PathBuf>,
    /// Contact address for the CA; empty for none
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) email: Option<String>,
    /// The CA's certificate profile, such as shortlived; empty for its default
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Option<String>,
    /// External account binding: the key ID, and the secret that contains the key
    #[arg(long, value_name = "ID:SECRET", value_parser = named_key)]
    pub(crate) binding: Option<NamedKey>,
    /// Skip the leader's own test of the HTTP challenge before the CA validates it
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) skip_check: Option<bool>,
    /// Use Cloudflare DNS, with the API token in this secret; empty for none
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["dns_hetzner", "dns_server", "dns_hook"])]
    #[arg(help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_cloudflare: Option<String>,
    /// Use Hetzner DNS, with the Cloud API token in this secret; empty for none
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["dns_server", "dns_hook"])]
    #[arg(help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_hetzner: Option<String>,
    /// Override the URL of Cloudflare's or Hetzner's API; empty for the default
    #[arg(long, value_name = "URL", help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_api: Option<String>,
    /// Use this DNS server, which accepts dynamic updates (RFC 2136); empty for none
    #[arg(long, value_name = "HOST[:PORT]", help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_server: Option<String>,
    /// The TSIG key's name, and the secret that contains the key
    #[arg(long, value_name = "NAME:SECRET", value_parser = named_key)]
    #[arg(help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_key: Option<NamedKey>,
    /// TSIG algorithm: hmac-sha256 (default), hmac-sha384 or hmac-sha512
    #[arg(long, value_name = "NAME", help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_algorithm: Option<String>,
    /// Solve DNS challenges for wildcards through a server that accepts POST URL/present and
    /// URL/cleanup
    #[arg(long, value_name = "URL", conflicts_with_all = ["dns_server", "dns_key", "dns_algorithm"])]
    #[arg(help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_hook: Option<String>,
    /// The secret with the hook's Authorization header; empty for none
    #[arg(long, value_name = "SECRET", conflicts_with = "dns_server")]
    #[arg(help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_hook_secret: Option<String>,
    /// Time to wait for a record to propagate to all DNS servers (default 60s)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    #[arg(help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_wait: Option<u64>,
    /// Use DNS challenges for all names, not only for wildcards
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(help_heading = heading::DNS_PROVIDER)]
    pub(crate) dns_all: Option<bool>,
}

fn named_key(text: &str) -> Result<NamedKey, Expected> {
    let (id, secret) =
        text.rsplit_once(':').ok_or(Expected("the key's name, `:` and the name of a secret"))?;
    Ok(NamedKey { id: id.to_owned(), secret: secret.to_owned() })
}

fn seconds(text: &str) -> Result<u64, Expected> {
    let duration = shoal_model::primitives::time::parse_go_duration(text);
    duration.map(|it| it.as_secs()).ok_or(Expected("a duration such as 90s"))
}
