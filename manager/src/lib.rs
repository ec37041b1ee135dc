//! The manager role: Raft, the replicated store, control loops, dispatcher, certificate authority.
#![forbid(unsafe_code)]

mod alerts;
pub mod allocator;
pub mod automation;
pub mod ca_server;
mod certificates;
pub mod claims;
pub mod conditions;
pub mod consensus;
pub mod context;
pub mod control;
mod deployment;
pub mod dispatcher;
mod expansion;
mod images;
mod issuer;
pub mod loops;
pub mod manager;
pub mod netfeed;
mod progress;
pub mod raft;
pub mod role_manager;
mod single_use;
pub mod store;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod volumes;

pub use manager::{Manager, ManagerHandle, ManagerOptions, Start};
