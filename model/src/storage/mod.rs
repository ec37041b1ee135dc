//! The settings and records about stored data that several objects hold: a volume, a service's
//! spec, a node and the cluster.
//!
//! They know none of those objects. Other crates find them in [`crate::volume`].

pub mod checks;
pub mod found;
pub mod history;
pub mod ledger;
pub(crate) mod listed;
pub mod policy;
pub mod rehearsal;
pub mod status;
pub(crate) mod support;
