//! Takes an expired preview apart: first its services, then their data, networks and secrets, and
//! last its record.
//!
//! Whatever something outside of the preview uses stays, as after `stack rm`. So does all data that
//! the preview has not made, and what an operation has set aside for the user.

use super::preview::{has_made, may_name, outsiders};
use super::volumes::changes::update;
use super::{network, secret, service};
use shoal_model::command::StoreAction;
use shoal_model::object::StoreObject;
use shoal_model::stack::Stack;
use shoal_model::volume::status::FormerData;
use shoal_model::volume::{Fate, VolumePolicy};
use shoal_model::{Network, Volume};
use shoal_store::State;

/// The next writes for a preview whose removal has begun. There are none while it waits for tasks
/// or nodes.
pub fn next_steps(state: &State, stack: &Stack) -> Vec<StoreAction> {
    let name = Some(stack.name.as_str());
    let services: Vec<_> = state.services().filter(|service| service.stack() == name).collect();
    if !services.is_empty() {
        let staying = services.into_iter().filter(|service| !service.pending_delete);
        return staying.map(|stored| service::removal(stored)).collect();
    }
    let volumes: Vec<_> = state.volumes().filter(|volume| goes(state, stack, volume)).collect();
    if !volumes.is_empty() {
        return volumes.into_iter().filter_map(|volume| volume_step(state, volume)).collect();
    }
    let mut actions = Vec::new();
    for own in state.networks().filter(|own| own.stack() == name && is_unused(state, own)) {
        actions.extend(network::idle_leases(state, own));
        actions.push(removal(&**own));
    }
    let secrets = state.secrets().filter(|own| own.stack() == name);
    let unused = secrets.filter(|own| secret::check_unused(state, own).is_ok());
    actions.extend(unused.map(|own| removal(&**own)));
    if actions.is_empty() {
        actions.extend(state.variables_of(&stack.name).map(removal));
        actions.push(removal(stack));
    }
    actions
}

fn removal(object: &impl StoreObject) -> StoreAction {
    StoreAction::Remove { key: object.key(), version: Some(object.meta().version) }
}

fn is_unused(state: &State, network: &Network) -> bool {
    !network.spec.ingress
        && state.services_in(network.id).next().is_none()
        && state.endpoints_in(network.id, network.subnets.ipv4).next().is_none()
}

/// Whether the volume goes with the preview. A service outside of it that has ever used the data
/// keeps it.
fn goes(state: &State, stack: &Stack, volume: &Volume) -> bool {
    let is_wanted_outside = || {
        let start = format!("{}_", stack.name);
        let mut names =
            outsiders(state, &stack.name).flat_map(|other| other.spec.task.named_volumes());
        state.volume_user(volume).is_some()
            || volume.used_by.iter().any(|slot| !slot.service.starts_with(&start))
            || names.any(|name| may_name(name, &volume.name))
    };
    let status = &volume.status;
    has_made(stack, volume)
        && (status.is_discarded || !(status.has_foreign_data || is_wanted_outside()))
}

fn volume_step(state: &State, stored: &Volume) -> Option<StoreAction> {
    let status = &stored.status;
    if status.is_discarded {
        let is_done = status.former.iter().all(|former| former.fate == Fate::Keep)
            && state.unsettled_node(stored).is_none();
        return is_done.then(|| removal(stored));
    }
    let is_busy = status.operation.as_ref().is_some_and(|work| state.node(work.target).is_some());
    // After a recovery, the disk may have newer data than the record knows.
    let is_doubted = status.doubt.is_some() && state.node(stored.node_id).is_some();
    if is_busy || is_doubted {
        return None;
    }
    let mut volume = stored.clone();
    (volume.policy, volume.declared) = (VolumePolicy::default(), VolumePolicy::default());
    let status = &mut volume.status;
    status.former.push(FormerData {
        node_id: stored.node_id,
        epoch: stored.epoch,
        fate: Fate::Discard,
        aside_as: None,
        replaced_at: None,
        copy_snapshot: None,
    });
    // What a move has left behind is only a copy of the present data.
    let moved = status.former.iter_mut().filter(|former| former.fate == Fate::KeepUntilRun);
    moved.for_each(|former| former.fate = Fate::Discard);
    status.copies.clear();
    (status.operation, status.problem, status.is_failover_armed) = (None, None, false);
    // No task gets a volume that awaits its data.
    (status.is_discarded, status.awaits_data) = (true, true);
    Some(update(volume))
}
