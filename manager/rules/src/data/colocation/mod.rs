//! Services that share a node, because they mount the same data or their stack runs on one node.
//! See docs/reference/placement.md.
//!
//! Neither groups nor their chosen nodes are stored. Both are derived from the specs, the volumes
//! and the tasks, so they can't be out of date after a move, a failover or a restore.
//!
//! * `group` finds the groups of a stack.
//! * `capacity` says whether a whole group fits on a node.
//! * `node` finds the node of a group, and the tasks that have to follow it there.
//! * `review` refuses a change after which a group could not run.

mod capacity;
mod group;
mod node;
mod review;

pub use capacity::{Needs, NoSpace};
pub(crate) use group::linking_volumes;
pub use group::{Group, Groups, Member};
pub use node::tie_of;
pub use review::check_service;
pub(crate) use review::check_stack;
