//! `shoal cert …`

use super::expected::Expected;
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
    /// Get a new certificate now, or try again without waiting
    Renew {
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<String>,
    },
    /// Replace keys that a removed manager may have kept
    Rotate {
        /// Do not wait until the sites have their new certificates
        #[arg(short, long)]
        detach: bool,
        /// account (its key at the ACME authority), sites (the keys of all certificates) or
        /// local-root
        #[arg(required = true, value_name = "KEYS")]
        kinds: Vec<KeyKind>,
    },
    /// Print the root that signs names below .localhost, .internal and .test
    Root,
    /// Change how certificates are ordered, and the provider of DNS; without options, show it
    Config(Box<ConfigArgs>),
}

#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct ConfigArgs {
    /// Start from the defaults instead of the current settings
    #[arg(long)]
    pub(crate) reset: bool,
    /// The directory of the ACME authority (default: Let's Encrypt)
    #[arg(long, value_name = "URL")]
    pub(crate) directory: Option<String>,
    /// Also trust these roots when connecting to the authority or the provider of DNS
    #[arg(long, value_name = "FILE")]
    pub(crate) directory_roots: Option<PathBuf>,
    /// The address at which the authority may reach you; empty for none
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) email: Option<String>,
    /// The authority's profile, such as shortlived; empty for its default
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Option<String>,
    /// External account binding: the key's id, and the secret that holds it
    #[arg(long, value_name = "ID:SECRET", value_parser = named_key)]
    pub(crate) binding: Option<NamedKey>,
    /// Tell the authority without first fetching the challenge from the leader
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) skip_check: Option<bool>,
    /// Your zones are at Cloudflare: the secret that holds the API token; empty for none
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["dns_hetzner", "dns_server", "dns_hook"])]
    pub(crate) dns_cloudflare: Option<String>,
    /// Your zones are at Hetzner: the secret that holds the Cloud API token; empty for none
    #[arg(long, value_name = "SECRET", conflicts_with_all = ["dns_server", "dns_hook"])]
    pub(crate) dns_hetzner: Option<String>,
    /// Another URL for Cloudflare's or Hetzner's API; empty for the provider's own
    #[arg(long, value_name = "URL")]
    pub(crate) dns_api: Option<String>,
    /// Your zones are on this DNS server, which takes updates (RFC 2136); empty for none
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(crate) dns_server: Option<String>,
    /// The TSIG key's name, and the secret that holds it
    #[arg(long, value_name = "NAME:SECRET", value_parser = named_key)]
    pub(crate) dns_key: Option<NamedKey>,
    /// hmac-sha256 (default), hmac-sha384 or hmac-sha512
    #[arg(long, value_name = "NAME")]
    pub(crate) dns_algorithm: Option<String>,
    /// Prove wildcards through a server that takes POST URL/present and URL/cleanup
    #[arg(long, value_name = "URL", conflicts_with_all = ["dns_server", "dns_key", "dns_algorithm"])]
    pub(crate) dns_hook: Option<String>,
    /// The secret with the hook's Authorization header; empty for none
    #[arg(long, value_name = "SECRET", conflicts_with = "dns_server")]
    pub(crate) dns_hook_secret: Option<String>,
    /// The time that a record needs to reach all DNS servers (default 60s)
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    pub(crate) dns_wait: Option<u64>,
    /// Prove all names through DNS, not only wildcards
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) dns_all: Option<bool>,
}

fn named_key(text: &str) -> Result<NamedKey, Expected> {
    let (id, secret) =
        text.rsplit_once(':').ok_or(Expected("the key's name, `:` and a secret's"))?;
    Ok(NamedKey { id: id.to_owned(), secret: secret.to_owned() })
}

fn seconds(text: &str) -> Result<u64, Expected> {
    let duration = shoal_model::time::parse_go_duration(text);
    duration.map(|it| it.as_secs()).ok_or(Expected("a duration such as 90s"))
}
