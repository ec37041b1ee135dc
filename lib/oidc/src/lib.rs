//! The client side of OpenID Connect: reads a provider's keys, runs the login flows, and verifies
//! tokens. See docs/reference/single-sign-on.md.
//!
//! # Modules
//!
//! * `token` verifies a signed token against its provider's `keys`, without any I/O. `crypto` lets
//!   jsonwebtoken verify signatures with ring.
//! * `web` sends the requests to a provider, and `discovery` reads its addresses and keys.
//!   `issuers` keeps those for a while.
//! * `flows` implements interactive logins, in a browser and by the device flow. `flow` is the
//!   secret that ties the steps of one login together.
//!
//! # What it never does
//!
//! This crate does not decide who a token logs in as. The leader does that, from the claims.
//!
//! # Invariants
//!
//! * A token can't choose the algorithm, or supply a key or an address. It can only name one of its
//!   provider's keys.
//! * Only a CI job presents its own token. A person's token is fetched directly from the provider.
//! * A login in progress keeps no state here, so any manager can finish it.
//! * Requests to a provider use HTTPS and follow no redirect. Their rate, their number, their time
//!   and the size of their answers are bounded.
#![forbid(unsafe_code)]

mod crypto;
mod discovery;
mod error;
mod flow;
mod flows;
mod issuers;
mod keys;
mod token;
mod web;

pub use error::{LoginError, ProviderError, TokenError};
pub use flow::Flow;
pub use flows::{BrowserReturn, DeviceAnswer, DeviceLogin};
pub use issuers::{Abilities, Issuer, Issuers, probe};
pub use keys::KeySet;
pub use token::{Expected, Recipient, claimed_issuer, verify};
