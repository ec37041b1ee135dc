//! Storage settings and records that are shared by several object types: volumes, service specs,
//! nodes and the cluster.
//!
//! This module depends on none of those object types. [`crate::volume`] re-exports the items that
//! concern volumes.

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
