//! Which ingress nodes are in service, and when one of them may be taken out of service.
//!
//! Every mechanism that sends clients to nodes reads `State::ingress_nodes`, and follows
//! [`Entrance::in_service_among`]. Each has a clause in two functions: `members::is_followed`, so
//! that the leader checks the proxies while the mechanism is configured, and `leaving::awaited`, so
//! that a departing node waits for it.
//!
//! * `members` decides which nodes run a proxy, and what those proxies report to a load balancer.
//! * `standings` turns the results of proxy checks into a status for each node, and damps flapping.
//! * `paths` finds the nodes whose proxies can't reach their tasks.
//! * `leaving` reports a departing node's progress.
//! * `floating` chooses the owner of each floating IP, and `floating_settings` adds, removes and
//!   shows them.
//! * `changes` checks and applies what users ask for.

pub mod access_bypass;
mod changes;
pub mod dns_lookups;
pub mod dns_records;
pub mod floating;
mod floating_settings;
mod leaving;
mod members;
mod paths;
pub mod ports;
mod standings;
#[cfg(test)]
mod tests;
pub mod traefik_labels;

pub use changes::{change, depart};
pub use floating_settings::{floating_views, forget_holders, own_addresses};
pub(crate) use leaving::sole_way_in;
pub use leaving::{is_settled, progress};
pub use members::{
    assumed, is_followed, is_ingress_node, is_out_of_service, runs_proxy, unchecked,
};
pub use paths::{is_cut_off, lacks_path};
pub use standings::{Evidence, ProxyOutcome, settle, watched};

use shoal_model::Version;
use shoal_model::ingress::Entrance;
use shoal_model::store::command::{Object, StoreAction};
use shoal_store::State;

/// Returns a modifiable copy of the stored ingress object, or a new object if there is none.
pub fn current(state: &State) -> Entrance {
    state.ingress_nodes().map(|stored| Entrance::clone(stored)).unwrap_or_default()
}

/// The action that stores a changed copy of [`current`]. `None` if nothing has changed.
pub fn write(state: &State, ingress_nodes: Entrance) -> Option<StoreAction> {
    let is_same = match state.ingress_nodes() {
        Some(stored) => **stored == ingress_nodes,
        None => ingress_nodes == Entrance::default(),
    };
    let is_new = ingress_nodes.meta.version == Version(0);
    let object = Object::Entrance(Box::new(ingress_nodes));
    let write = if is_new { StoreAction::Create(object) } else { StoreAction::Update(object) };
    (!is_same).then_some(write)
}
