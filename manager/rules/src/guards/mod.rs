//! The refusals that `force` overrides, and the warnings that come with a change.
//!
//! They are pure functions of the store, so every client shows the same ones. No client has rules
//! of its own.

mod labels;
pub mod node_loss;
pub mod nodes;
pub mod replacement;
pub mod secrets;
pub mod services;
mod spelling;
mod stacks;
mod volumes;

use crate::ingress::dns_lookups::Lookups;
use shoal_model::Timestamp;
use shoal_model::control::{PlannedChange, Review};
use shoal_store::State;

/// Checks a change. A nonexistent object causes no objection here, since the change itself reports
/// that error.
pub fn review(
    state: &State,
    lookups: &Lookups,
    change: &PlannedChange,
    force: bool,
    now: Timestamp,
) -> Review {
    let mut review = match change {
        PlannedChange::Drain(id) => nodes::drain(state, *id, now),
        PlannedChange::RemoveNode(id) => Review::warn(nodes::removal_warnings(state, lookups, *id)),
        PlannedChange::RemoveMachine { id, purge } => {
            let refusal = nodes::machine_refusal(state, *id, *purge)
                .or_else(|| nodes::records_refusal(state, lookups, *id));
            Review { refusal, ..Review::default() }
        }
        PlannedChange::TraefikLabels(settings) => labels::review(state, settings),
        PlannedChange::Stack { services, names } => {
            Review::warn(stacks::warnings(state, services, names))
        }
        PlannedChange::VolumePolicy { id, policy } => {
            Review::warn(volumes::warnings(state, *id, policy))
        }
    };
    if force {
        review.refusal = None;
    }
    review
}
