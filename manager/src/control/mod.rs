//! The control API: validates user requests, writes them through Raft, reads linearizably.
//!
//! The rest of the manager uses [`ControlApi`]. The leader executes each request. Any other manager
//! forwards it, at most once, and waits at most [`forward::LEADER_WAIT_MAX`] during a leader
//! change. A request's changes are computed from a consistent view, and the store rejects them if
//! that view is outdated. Nothing is locked.
//!
//! Handlers look objects up, wait, ask other servers and propose. Whether the state allows a
//! request is decided in [`shoal_rules::requests`]; `tests/tidy` checks that.

mod alert;
mod allowance;
mod answer;
mod audit;
mod builds;
mod certificate;
mod cluster;
mod cluster_backup;
mod execute;
mod explain;
mod feeds;
mod find;
pub mod forward;
mod guards;
mod handler;
mod host_path;
mod identity;
mod images;
mod ingress_nodes;
mod labels;
mod login_provider;
mod logins;
mod network;
mod node;
mod node_plan;
mod plan;
mod port;
mod rebalance;
mod records;
mod route;
mod secret;
mod server;
mod service;
mod stack;
mod steer;
mod task;
#[cfg(test)]
mod tests;
mod variables;
mod volume;
mod volume_adoption;
mod volume_data;
mod volume_restore;
mod watch;

pub use answer::Answer;
pub use find::identify;
pub use forward::ControlApi;
