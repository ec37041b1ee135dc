//! The replicated store: objects in persistent maps, changed only by applying Raft entries.
//!
//! [`State`] is pure: no I/O, no clock, no randomness, no hash order. A clone costs O(1) and is a consistent view.
//! [`Store`] shares the newest state with the rest of the manager and notifies watchers of changes. Nothing in here
//! ever panics on the content of an entry: bad input is a [`Rejection`](shoal_model::command::Rejection), the same on
//! every manager.

mod addresses;
mod apply;
mod assign;
pub mod bounds;
pub mod change;
mod fit;
pub mod handle;
mod images;
mod indexes;
pub mod invariants;
mod kinds;
mod networks;
mod nodes;
mod ownership;
mod placement;
mod port;
mod removals;
mod repositories;
mod routes;
mod rules;
pub mod snapshot;
mod spec_versions;
mod state;
mod stretches;
mod table;
mod tasks;
#[cfg(test)]
mod tests;
mod transaction;
mod volumes;
mod writers;

pub use change::{Change, ChangeKind, Entity};
pub(crate) use fit::{
    Misfit, check_affinities, check_fit, check_properties, check_relation, check_room, is_followed,
    last_node, predecessor,
};
pub use handle::{Batch, ChangeBatch, Store, WatchItem, Watcher};
pub use indexes::NodeUsage;
pub use invariants::{Violation, check_invariants};
pub use networks::{clash, is_reserved, share_address};
pub(crate) use nodes::{key_holder, name_holder, role_now};
pub(crate) use removals::Subject;
pub use repositories::RepositoryError;
pub use routes::Route;
pub use state::State;
pub(crate) use tasks::{accepts_report, slot_of};
pub use tasks::{forwards_desired, holds_node};
