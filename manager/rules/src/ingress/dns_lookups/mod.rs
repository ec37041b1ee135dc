//! Checks where the host names of routes resolve to, if the user manages their DNS records. The
//! manager's `ingress::lookups` queries the resolver, and these functions evaluate the responses.
//!
//! Only an address that a node has, or has had, is ever checked. Any other may belong to a CDN, a
//! load balancer or a NAT, and a name without an answer is not checked at all.
//!
//! * `answers` says which names are looked up, and keeps what was found.
//! * `owners` says whose an address is, and remembers that beyond the node's removal.
//! * `advice` says which records to change. Conditions and all commands take their words from it.

mod advice;
mod answers;
mod owners;
#[cfg(test)]
mod tests;

pub use advice::{Advice, advise, advise_without};
pub use answers::{Lookups, names, question};
pub use owners::{Fate, Owner, remember, suspects};
