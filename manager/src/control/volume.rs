//! Volumes of the cluster.

use super::error::Failure;
use super::handler::{Call, Handler};
use super::node::orphan;
use crate::store::{State, holds_node};
use shoal_model::command::{Object, ObjectKey, StoreAction};
use shoal_model::control::request::{ListVolumes, RebindVolume, RemoveVolume};
use shoal_model::volume::{SlotKey, claimed};
use shoal_model::{NodeState, Service, Task, TaskState, Timestamp, Volume};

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
        let Call { context, state, repeated, .. } = call;
        let RebindVolume { slot, name, .. } = &self;
        let service = state
            .service(slot.service_id)
            .ok_or_else(|| Failure::not_found("service", slot.service_id))?;
        let actions = rebinding(state, service, &self, context.clock.now())?;
        if actions.is_empty() && !repeated {
            return Err(Failure::precondition(format!(
                "slot `{}.{}` is not bound to a volume `{name}`: it can run on any eligible node",
                service.spec.name, slot.slot
            )));
        }
        context.propose_chunks(actions).await
    }
}

/// The actions that carry out the request; none if the slot waits for no volume of that name.
pub(crate) fn rebinding(
    state: &State,
    service: &Service,
    request: &RebindVolume,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let (slot, name) = (request.slot, &request.name);
    let place = format!("{}.{}", service.spec.name, slot.slot);
    // The task of a removed service may be this slot's predecessor, and may still be running just as well.
    let is_predecessor = |task: &&Task| {
        (task.service_id, task.slot) == (slot.service_id, slot.slot)
            || state.service(task.service_id).is_some_and(|it| it.pending_delete)
    };
    let mut actions = Vec::new();
    for volume in awaited_volumes(state, service, slot, name) {
        let users = state.tasks_by_node(volume.node_id).filter(|task| uses(task, volume));
        let (own, others): (Vec<&Task>, Vec<&Task>) =
            users.map(|it| &**it).partition(is_predecessor);
        let node = state.node_name(volume.node_id);
        let answers =
            state.node(volume.node_id).is_some_and(|it| it.status.state == NodeState::Ready);
        if answers {
            if own.iter().any(|task| task.desired <= TaskState::Running) {
                return Err(Failure::precondition(format!(
                    "slot `{place}` is using volume `{name}` on node `{node}`: drain that node or \
                     update the service's constraints first, so that its task can move"
                )));
            }
        } else if request.node_is_off {
            let reason = "its node was declared to be switched off";
            actions.extend(own.iter().flat_map(|task| orphan(task, now, reason)));
        } else if let Some(task) = own.first() {
            return Err(Failure::precondition(format!(
                "node `{node}` does not answer, but `{}` may still be running there and \
                 writing to volume `{name}`: make sure that the machine is switched off, then \
                 repeat this command with `--node-is-off`",
                task.name()
            )));
        }
        let is_used = !others.is_empty() || (answers && !own.is_empty());
        actions.push(give_up(state, service, slot, volume, is_used));
    }
    Ok(actions)
}

/// The volume of that name that the slot is bound to, or else those of which it must use one.
fn awaited_volumes<'a>(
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

/// The action after which the slot no longer goes to this volume. `is_used`: a task still has it open.
fn give_up(
    state: &State,
    service: &Service,
    slot: SlotKey,
    volume: &Volume,
    is_used: bool,
) -> StoreAction {
    let mut rest = volume.clone();
    let was_bound = rest.bound_slots.remove(&slot);
    rest.used_by.retain(|it| (&it.service, it.slot) != (&service.spec.name, slot.slot));
    let is_own = was_bound || rest.used_by != volume.used_by || volume.used_by.is_empty();
    let is_live =
        |slot: &SlotKey| state.service(slot.service_id).is_some_and(|it| !it.pending_delete);
    let is_shared = rest.bound_slots.iter().any(is_live)
        || rest.used_by.iter().any(|it| it.service == service.spec.name)
        || is_used;
    // Data that its owner has given up is out of date, so no other service should be sent to it.
    if is_own && !is_shared {
        let (key, version) = (ObjectKey::Volume(volume.id), Some(volume.meta.version));
        return StoreAction::Remove { key, version };
    }
    rest.declined_by.retain(|id| state.service(*id).is_some());
    rest.declined_by.insert(service.id);
    StoreAction::Update(Object::Volume(Box::new(rest)))
}

/// Whether the task has the volume and is not known to have ended.
fn uses(task: &Task, volume: &Volume) -> bool {
    holds_node(task) && task.volumes.iter().any(|used| used.volume_id == volume.id)
}
