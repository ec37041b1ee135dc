//! Sends alerts to receivers when conditions are raised and resolved. See
//! `docs/reference/alerts.md`.
//!
//! A message is stored before it is sent, and removed once the receiver has accepted it, so any
//! leader can retry it with the same id. A manager without a leader does the same for the lost
//! quorum alert, using a file instead of Raft. Nothing else ever waits for a receiver, and no error
//! or log line contains the path of a receiver's URL.

mod cluster;
mod digest;
mod forms;
mod notifier;
mod outbox;
mod quorum;
mod send;
mod sightings;
#[cfg(test)]
mod tests;

pub(crate) use cluster::ClusterAlerts;
pub(crate) use quorum::{FILE_NAME, QuorumAlerts};
pub(crate) use send::send;
pub use send::{SendError, post_signed};
