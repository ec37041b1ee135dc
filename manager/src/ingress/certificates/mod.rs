//! The leader gets and renews the certificates of routes. See `docs/reference/certificates.md`.
//!
//! Everything that protects a CA rate limit is in the store: the account, the order with its key,
//! the count of orders, and the time of the next attempt. The certificate that is served is only
//! ever replaced by a newer one.

mod authority;
mod controller;
mod dns;
mod objects;
mod order;
mod plan;
mod rotation;
mod settings;
mod web;
mod wildcard;

pub(crate) use controller::CertificateController;
pub(crate) use rotation::rotate;
pub(crate) use settings::{check_settings, issuers_write};
