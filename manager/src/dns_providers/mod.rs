//! The providers of the user's DNS zones (RFC 2136, Cloudflare, Hetzner), and the client of
//! Hetzner's Cloud API.
//!
//! A cluster has one provider of DNS, which `shoal cert config` sets: [`dns_provider`] reads it. It
//! serves both the records of the routes' names and DNS-01. All calls here wait for another server,
//! so a loop makes them in a job:
//!
//! ```text
//! let dns = context.providers.dns(&state, &context.clock)?;
//! let zone = dns.zone_of("shop.example.com").await?;
//! let found = dns.list(&zone, "shop.example.com").await?;
//! dns.change(&zone, "shop.example.com", Edit { add: &new, remove: &old }).await?;
//! ```
//!
//! * Names are in lower case, without the last dot. `*.example.com` is a name like any other.
//! * Every call has a timeout, and is safe to retry. Nothing here retries: the caller does, after
//!   waiting at least [`ProviderError::retry_after`]. Until then, every call with that token fails
//!   without sending a request.
//! * A token is sent only to the API's own URL. No redirect is followed, and no error contains a
//!   token. An error does quote the provider, so its text belongs in a condition's `quote`.
//!
//! The tests' stand-ins for both APIs are in `tests/it/ingress/provider_api.py`, and
//! `providers.sh` there starts them.

mod access;
mod api;
mod cloudflare;
mod dns;
mod error;
mod hetzner;
mod limit;
mod message;
mod resolver;
mod rfc2136;
mod zone;

pub use access::{AccessError, check_access, dns_provider};
pub(crate) use access::{is_plain_url, roots, secret_key, secret_text};
pub use dns::{Dns, Providers, ttl_min};
pub use error::ProviderError;
pub use hetzner::Hetzner;
pub(crate) use limit::retry_after_seconds;
pub(crate) use resolver::addresses_in_dns;
pub use zone::{Edit, Zone};
