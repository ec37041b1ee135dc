//! Which ingress nodes are in service, and when one of them may go.
//!
//! Whatever sends visitors to nodes reads `State::entrance`, and follows
//! [`Entrance::in_service_among`]. It has a clause in two functions: `members::is_followed`, so
//! that the leader checks the proxies while it is set up, and `leaving::awaited`, so that a node
//! waits for it.
//!
//! * `members` says which nodes run a proxy, and what those tell a load balancer.
//! * `standings` turns the checks of proxies into standings, and damps a node that flaps.
//! * `paths` finds the nodes whose proxies have lost their way to tasks.
//! * `leaving` says how far a node has come with leaving.
//! * `floating` chooses the holder of each floating address, and `floating_settings` adds, removes
//!   and shows them.
//! * `changes` checks and applies what users ask for.

mod changes;
pub mod floating;
mod floating_settings;
mod leaving;
mod members;
mod paths;
mod standings;
#[cfg(test)]
mod tests;

pub use changes::{change, depart};
pub use floating_settings::{floating_views, forget_holders, own_addresses};
pub(crate) use leaving::sole_way_in;
pub use leaving::{is_settled, progress};
pub use members::{
    assumed, is_followed, is_ingress_node, is_out_of_service, runs_proxy, unchecked,
};
pub use paths::{is_cut_off, lacks_path};
pub use standings::{Evidence, ProxyVerdict, settle, watched};

use shoal_model::Version;
use shoal_model::command::{Object, StoreAction};
use shoal_model::entrance::Entrance;
use shoal_store::State;

/// A copy of the stored entrance to change, or a new one.
pub fn current(state: &State) -> Entrance {
    state.entrance().map(|stored| Entrance::clone(stored)).unwrap_or_default()
}

/// The action that stores a changed copy of [`current`]. `None` if nothing has changed.
pub fn write(state: &State, entrance: Entrance) -> Option<StoreAction> {
    let is_same = match state.entrance() {
        Some(stored) => **stored == entrance,
        None => entrance == Entrance::default(),
    };
    let is_new = entrance.meta.version == Version(0);
    let object = Object::Entrance(Box::new(entrance));
    let write = if is_new { StoreAction::Create(object) } else { StoreAction::Update(object) };
    (!is_same).then_some(write)
}
