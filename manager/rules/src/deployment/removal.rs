//! Removes a stack: first its services, then a preview's data, then its networks and secrets,
//! and last its record.
//!
//! Anything that is used outside the stack is kept. So are retained volumes, and all data that was
//! not created by a preview.

use crate::data::volumes::changes::update;
use crate::service::{self, network, secret};
use crate::task::is_on_down_node;
use crate::task::stop_order;
use crate::validate::preview::{has_made, may_name, outsiders};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::stack::Stack;
use shoal_model::store::command::StoreAction;
use shoal_model::store::object::StoreObject;
use shoal_model::volume::status::FormerData;
use shoal_model::volume::{Fate, VolumePolicy};
use shoal_model::{Labels, Network, Service, Volume};
use shoal_store::State;

/// The next writes for a stack whose removal has begun. There are none while it waits for tasks or
/// nodes.
pub fn next_steps(state: &State, stack: &Stack) -> Vec<StoreAction> {
    let is_preview = stack.expiry.is_some();
    // An admin can exclude an object from `stack rm` by changing its label.
    let is_own = |recorded: Option<&str>, labels: &Labels| {
        recorded == Some(&stack.name)
            && (is_preview || labels.get(STACK_LABEL) == Some(&stack.name))
    };
    let mut services = state.services_of_stack(&stack.name);
    services.retain(|service| is_own(service.stack(), &service.spec.labels));
    // A preview's data can be deleted only once no task can be using it.
    if services.iter().any(|service| is_preview || !waits_for_down_node(state, service)) {
        let due = stop_order::due(state, stack, &services);
        return due.into_iter().map(service::removal).collect();
    }
    let volumes = state.volumes().filter(|volume| is_preview && goes(state, stack, volume));
    let volumes: Vec<_> = volumes.collect();
    if !volumes.is_empty() {
        return volumes.into_iter().filter_map(|volume| volume_step(state, volume)).collect();
    }
    let mut actions = Vec::new();
    let networks = state.networks().filter(|own| is_own(own.stack(), &own.spec.labels));
    for own in networks.filter(|own| is_unused(state, own)) {
        actions.extend(network::idle_leases(state, own));
        actions.push(removal(&**own));
    }
    let secrets = state.secrets().filter(|own| is_own(own.stack(), &own.spec.labels));
    let unused = secrets.filter(|own| secret::check_unused(state, own).is_ok());
    actions.extend(unused.map(|own| removal(&**own)));
    if actions.is_empty() {
        actions.extend(state.variables_of(&stack.name).map(removal));
        actions.push(removal(stack));
    }
    actions
}

/// Whether a removed service remains only because a node that is down has tasks of it.
fn waits_for_down_node(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_by_service(service.id).chain(state.one_offs_of(service.id));
    stop_order::has_stopped(state, service) && tasks.any(|task| is_on_down_node(state, task))
}

fn removal(object: &impl StoreObject) -> StoreAction {
    StoreAction::Remove { key: object.key(), version: Some(object.meta().version) }
}

fn is_unused(state: &State, network: &Network) -> bool {
    !network.spec.ingress
        && state.services_in(network.id).next().is_none()
        && state.endpoints_in(network.id, network.subnets.ipv4).next().is_none()
}

/// Whether the volume is deleted with the preview. It is kept if a service outside the preview has
/// ever used its data.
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
    // Don't delete a volume whose record is unconfirmed after a cluster recovery, because the disk
    // may have newer data than the record shows.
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
        retained_as: None,
        replaced_at: None,
        copy_snapshot: None,
    });
    // Also discard the data that a move left on the former node, since it is only a copy of the
    // current data.
    let moved = status.former.iter_mut().filter(|former| former.fate == Fate::KeepUntilRun);
    moved.for_each(|former| former.fate = Fate::Discard);
    status.copies.clear();
    (status.operation, status.problem, status.is_failover_armed) = (None, None, false);
    // Marking a volume as awaiting data prevents any task from mounting it.
    (status.is_discarded, status.awaits_data) = (true, true);
    Some(update(volume))
}
