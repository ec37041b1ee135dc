//! Sends nodes a [`NodeQuery`](shoal_model::rpc::query::NodeQuery). Every query from a manager to a
//! bulk port goes through this module, from the manager's loops as well as from the API.
//!
//! * [`Nodes`] sends the query, enforces its deadline, and has the query validate the response.
//! * [`Directory`] says where a node is and whether it is down. The manager implements it from its
//!   own copy of the store, so a query needs no quorum.
//! * [`OwnNode`] serves queries to this node without using the network, even outside a cluster.
//! * [`CallShare`] bounds the calls that are open for one user.

mod call;
mod nodes;
mod shares;
#[cfg(test)]
mod tests;

pub use call::{Call, answer, checked_error};
pub use nodes::{Directory, Location, Nodes, OtherNodes, OwnNode};
pub use shares::{CallShare, CallShares};
