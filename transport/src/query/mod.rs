//! Asks nodes a [`NodeQuery`](shoal_model::query::NodeQuery). This is the only way from a manager
//! to a bulk port with a question, both for the manager's loops and for the API.
//!
//! * [`Nodes`] sends the question, keeps its deadline, and lets it check the answer.
//! * [`Directory`] says where a node is and whether it is down. The manager implements it from its
//!   own copy of the store, so a question needs no quorum.
//! * [`OwnNode`] answers the questions to this node without the network, also outside of a cluster.
//! * [`CallShare`] bounds the calls that are open for one user.

mod call;
mod nodes;
mod shares;
#[cfg(test)]
mod tests;

pub use call::{Call, answer, checked_error};
pub use nodes::{Directory, Location, Nodes, OtherNodes, OwnNode};
pub use shares::{CallShare, CallShares};
