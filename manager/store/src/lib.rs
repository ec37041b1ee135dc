//! The replicated store: objects in persistent maps, changed only by applying Raft entries.
//!
//! * [`State`] has a `table` for each kind of object, and `indexes` over them. A clone costs O(1)
//!   and is a consistent view.
//! * `apply` turns an entry into [`Change`]s within one `transaction`. `rules` has the checks that
//!   all objects share, and each kind has its own in `kinds`. docs/explanations/raft-and-store.md
//!   says how to add a kind.
//! * `assign`, `fit` and `writers` check again that a task fits the node that was chosen for it.
//! * [`Store`] shares the newest state with the rest of the manager. Watchers get its changes
//!   through a bounded queue.
//! * [`snapshot`] writes and reads a whole state, and [`invariants`] checks one.
//! * [`consensus`] declares how entries are proposed. The crate `shoal-raft` implements that.
//! * The other modules answer questions about one topic each, such as `routes` or `ownership`.
//!
//! # Invariants
//!
//! * Applying an entry does no I/O, reads no clock, draws no random number and does not depend on
//!   the order of a hash map. The crate's `clippy.toml` bans clocks and such maps.
//! * Nothing panics on the content of an entry. Bad input is a
//!   [`Rejection`](shoal_model::store::command::Rejection), which is the same on every manager.
//! * An entry takes effect as a whole, or not at all.
//! * The primary node of a volume changes only together with a new epoch, and only while no task
//!   can write to it. A volume that has one writer gets no second one.
#![forbid(unsafe_code)]

mod addresses;
mod apply;
mod assign;
pub mod bounds;
pub mod change;
pub mod consensus;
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
mod replica_groups;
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
pub use fit::{
    Misfit, check_affinities, check_fit, check_paths, check_properties, check_relation,
    check_space, is_followed, last_node, predecessor,
};
pub use handle::{Batch, ChangeBatch, Store, WatchItem, Watcher};
pub use indexes::NodeUsage;
pub use invariants::{Violation, check_invariants};
pub use networks::{address_owner, clash, inherits_addresses, is_reserved, share_address};
pub use nodes::{cut_off_from_its_data, key_holder, name_holder, role_now, substitute_suffix};
pub use removals::Subject;
pub use replica_groups::ReplicaGroup;
pub use repositories::RepositoryError;
pub use routes::Route;
pub use state::State;
pub use tasks::{accepts_report, forwards_desired, holds_node, slot_of};
