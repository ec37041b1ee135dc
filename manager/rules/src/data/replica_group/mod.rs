//! Prevents planned work from breaking the quorum of a replicated database. See
//! docs/reference/replica-groups.md.
//!
//! The store says [which services form a group](shoal_store::State::replica_group).
//!
//! * `members` says which members are available, and whether one more may stop.
//! * `loss` describes a group, and what is left of it without a node.

mod loss;
mod members;

pub use loss::{colocated_majority, describe, losses, member_loss, peers_on};
pub use members::{Absence, Members, Unavailable};
pub(crate) use members::{Member, members_on};
