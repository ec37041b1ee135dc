//! Checks where the host names of routes resolve to, if the user manages their DNS records. The
//! manager's `ingress::lookups` queries the resolver, and these functions evaluate the responses.
//!
//! Only addresses that a node has, or once had, are checked. Any other address may belong to a CDN,
//! a load balancer or a NAT. A name that does not resolve is not checked at all.
//!
//! * `answers` says which names are looked up, and keeps what was found.
//! * `owners` tracks which node an address belongs to, even after the node's removal.
//! * `advice` decides which records to change. Conditions and all commands use its wording.

mod advice;
mod answers;
mod owners;
#[cfg(test)]
mod tests;

pub use advice::{Advice, advise, advise_without};
pub use answers::{Lookups, names, question};
pub use owners::{Fate, Owner, remember, suspects};
