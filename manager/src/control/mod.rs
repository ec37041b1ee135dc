//! The control API: validates user requests, writes them through Raft, reads linearizably.
//!
//! The rest of the manager uses [`ControlApi`]. A request is executed by the leader; any other manager passes it on,
//! once, and waits out a change of leaders for at most [`forward::LEADER_WAIT_MAX`]. A request's changes are computed
//! from a consistent view, and the store rejects them if that view is outdated. Nothing is locked.

mod alert;
mod answer;
pub(crate) mod canary;
mod certificate;
mod cluster;
mod cluster_backup;
pub(crate) mod crashes;
pub(crate) mod detours;
mod error;
mod execute;
mod explain;
mod feeds;
mod find;
pub mod forward;
mod handler;
pub(crate) mod labels;
pub(crate) mod network;
mod node;
mod node_plan;
mod plan;
mod propose;
pub(crate) mod quorum;
mod rebalance;
mod route;
pub(crate) mod secret;
mod server;
pub(crate) mod service;
mod stack;
mod steer;
mod task;
#[cfg(test)]
mod tests;
pub mod validate;
pub(crate) mod volume;
pub(crate) mod volume_adoption;
pub(crate) mod volume_data;
mod volume_restore;
mod watch;

pub use answer::Answer;
pub(crate) use error::{Effect, Failure, rpc_error};
pub use forward::ControlApi;
pub(crate) use node::orphan;
pub(crate) use quorum::loss as quorum_loss;
