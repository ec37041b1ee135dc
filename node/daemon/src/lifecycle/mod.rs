//! The node's cluster membership. Start reading at `state`, then `transitions`.
//!
//! Sockets, containers, clocks and random numbers come from a [`crate::Machine`], so the simulation
//! runs this code unchanged.

mod address;
mod autolock;
mod certificate;
mod clones;
mod context;
mod control_port;
mod error;
mod files;
mod handle;
mod ingress_nodes;
mod keys;
mod leaving;
mod member;
mod record;
mod recovery;
mod regroup;
mod relocation;
mod role;
mod state;
mod transitions;
mod whereabouts;

pub(crate) use address::{local_address, parse as parse_address};
pub use certificate::join_token;
pub use handle::Lifecycle;
pub(crate) use record::NodeRecord;
pub(crate) use record::agent_directory;
