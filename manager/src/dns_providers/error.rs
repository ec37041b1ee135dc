//! Errors from calls to a provider.

use super::access::AccessError;
use std::time::Duration;

/// The error of a failed call. After any of these errors, a change may have been applied in part.
/// No message contains a token.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error(
        "no DNS provider is set up: run `shoal cert config` with `--dns-cloudflare`, \
         `--dns-hetzner` or `--dns-server`"
    )]
    NotSetUp,
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("`{name}` is not a valid DNS name")]
    Name { name: String },
    /// The provider doesn't host the name's zone, or the token may not see the zone.
    #[error("{provider} has no zone for `{name}`")]
    NoZone { provider: String, name: String },
    #[error("the aliases (CNAME) from `{name}` form a loop, or too long a chain")]
    AliasLoop { name: String },
    /// A connection failure, a timeout, a server error, or a busy object. The error is probably
    /// temporary.
    #[error("{provider} is not available: {cause}")]
    Unavailable { provider: String, cause: String },
    /// The provider's rate limit, or our own share of it, is used up.
    #[error("the rate limit of {provider} is reached")]
    Limited { provider: String, retry_after: Duration },
    /// The token or the key is wrong, or lacks a permission.
    #[error("{provider} denies access: {reason}")]
    Denied { provider: String, reason: String },
    /// The same request would be refused again. `code` is the API's own, such as `not_found` or
    /// `81058`.
    #[error("{provider} refuses: {reason}")]
    Refused { provider: String, code: String, reason: String },
    #[error("the response from {provider} is not in the expected format")]
    Malformed { provider: String },
}

impl ProviderError {
    /// Returns the minimum delay before the next call, at most an hour. It is zero unless a rate
    /// limit was reached.
    pub fn retry_after(&self) -> Duration {
        if let Self::Limited { retry_after, .. } = self { *retry_after } else { Duration::ZERO }
    }

    /// Whether the provider has refused with one of these codes.
    pub(super) fn has_code(&self, codes: &[&str]) -> bool {
        matches!(self, Self::Refused { code, .. } if codes.contains(&code.as_str()))
    }
}
