//! The client's side of OpenID Connect: it reads a provider's keys, plays the flows of a login, and
//! checks tokens. See docs/reference/single-sign-on.md.
//!
//! # Modules
//!
//! * `token` checks a signed token against the `keys` of its provider, without any I/O. `crypto`
//!   gives jsonwebtoken the signatures of ring.
//! * `web` sends the requests to a provider, and `discovery` reads its addresses and keys.
//!   `issuers` keeps those for a while.
//! * `flows` has the logins of people, in a browser and on a device. `flow` is the secret that ties
//!   the steps of one together.
//!
//! # What it never does
//!
//! This crate does not decide who a token logs in as. The leader does that, from the claims.
//!
//! # Invariants
//!
//! * A token chooses neither the algorithm, nor the key, nor an address. It can only name one of
//!   its provider's keys.
//! * Only a job brings its own token. That of a person comes straight from the provider.
//! * A login that has begun takes no memory here, so any manager can finish it.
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
