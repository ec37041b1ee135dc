//! The settings and records about stored data that several objects hold: a volume, a service's
//! spec, a node and the cluster.
//!
//! They know none of those objects. [`crate::volume`] re-exports those about volumes.

pub mod catalog;
pub mod checks;
pub mod found;
pub mod history;
pub mod host_path;
pub(crate) mod listed;
pub mod policy;
pub mod restore_test;
pub mod sqlite;
pub mod status;
pub(crate) mod support;
pub mod uploaded_mount;
