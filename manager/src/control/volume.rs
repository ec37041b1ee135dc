//! Volumes of the cluster.

use super::error::Failure;
use super::handler::{Call, Handler};
use crate::store::{State, holds_node};
use shoal_model::command::{Object, ObjectKey, StoreAction};
use shoal_model::control::request::{ListVolumes, RebindVolume, RemoveVolume};
use shoal_model::volume::{SlotKey, claimed};
use shoal_model::{NodeId, NodeState, Service, TaskState, Volume, VolumeId, level};

impl Handler for ListVolumes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Volume>, Failure> {
        let Call { state, .. } = call;
        let volumes = state.volumes().map(|volume| Volume::clone(volume));
        Ok(volumes.collect())
    }
}

impl Handler for RemoveVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id } = self;
        let Call { context, state, repeated, .. } = call;
        let Some(volume) = state.volume(id) else {
            if repeated {
                return Ok(());
            }
            return Err(Failure::not_found("volume", id));
        };
        if let Some(task) = state.volume_user(volume) {
            return Err(Failure::precondition(format!(
                "volume `{}` is used by task `{}` of service `{}`: scale the service down or remove it first",
                volume.name,
                task.name(),
                task.service_name
            )));
        }
        let key = ObjectKey::Volume(id);
        let version = Some(volume.meta.version);
        context.propose(vec![StoreAction::Remove { key, version }]).await?;
        Ok(())
    }
}

impl Handler for RebindVolume {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { slot, name } = self;
        let Call { context, state, repeated, .. } = call;
        let service = state
            .service(slot.service_id)
            .ok_or_else(|| Failure::not_found("service", slot.service_id))?;
        let place = format!("{}.{}", service.spec.name, slot.slot);
        let volumes = awaited_volumes(state, service, slot, &name);
        if volumes.is_empty() && !repeated {
            return Err(Failure::precondition(format!(
                "slot `{place}` is not bound to a volume `{name}`: it can run on any eligible \
                 node"
            )));
        }
        for volume in &volumes {
            if uses_it_now(state, slot, volume.id, volume.node_id) {
                return Err(Failure::precondition(format!(
                    "slot `{place}` is using volume `{name}` on node `{}`: drain that node or update \
                     the service's constraints first, so that its task can move",
                    state.node_name(volume.node_id)
                )));
            }
        }
        let actions = volumes.iter().map(|volume| give_up(state, service, slot, volume));
        context.propose_chunks(actions.collect()).await
    }
}

/// The volume of that name that the slot is bound to, or else those of which it must use one.
pub(crate) fn awaited_volumes<'a>(
    state: &'a State,
    service: &Service,
    slot: SlotKey,
    name: &str,
) -> Vec<&'a Volume> {
    if let Some(bound) = state.volumes_bound_to(slot).find(|bound| bound.name == name) {
        return vec![bound];
    }
    let named: Vec<&Volume> =
        state.volumes().filter(|it| it.name == name).map(|it| &**it).collect();
    let waits = state.tasks_by_slot(slot).any(|task| {
        task.status.state < TaskState::Assigned && task.spec.named_volumes().any(|it| it == name)
    });
    let found = claimed(named.into_iter(), slot, &service.spec.name).filter(|_| waits);
    found.map(|(_, volumes)| volumes).unwrap_or_default()
}

/// The action after which the slot no longer goes to this volume.
pub(crate) fn give_up(
    state: &State,
    service: &Service,
    slot: SlotKey,
    volume: &Volume,
) -> StoreAction {
    let mut rest = volume.clone();
    let was_bound = rest.bound_slots.remove(&slot);
    rest.used_by.retain(|it| (&it.service, it.slot) != (&service.spec.name, slot.slot));
    let is_own = was_bound || rest.used_by != volume.used_by || volume.used_by.is_empty();
    let is_shared = !rest.bound_slots.is_empty()
        || rest.used_by.iter().any(|it| it.service == service.spec.name)
        || state.volume_user(volume).is_some();
    // Data that its owner has given up is out of date, so no other service should be sent to it.
    if is_own && !is_shared {
        let (key, version) = (ObjectKey::Volume(volume.id), Some(volume.meta.version));
        return StoreAction::Remove { key, version };
    }
    if was_bound && state.feature_level() < level::VOLUME_USERS {
        return StoreAction::UnbindVolume { volume_id: volume.id, slot };
    }
    rest.declined_by.retain(|id| state.service(*id).is_some());
    rest.declined_by.insert(service.id);
    StoreAction::Update(Object::Volume(Box::new(rest)))
}

/// A task of the slot that is wanted runs with the volume, on a node that answers.
fn uses_it_now(state: &State, slot: SlotKey, volume: VolumeId, home: NodeId) -> bool {
    let home_answers = state.node(home).is_some_and(|node| node.status.state == NodeState::Ready);
    home_answers
        && state.tasks_by_slot(slot).any(|task| {
            holds_node(task)
                && task.desired <= TaskState::Running
                && task.volumes.iter().any(|used| used.volume_id == volume)
        })
}
