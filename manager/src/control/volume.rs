//! Volumes of the cluster.

use super::error::Failure;
use super::handler::{Call, Handler};
use super::node::orphan;
use crate::store::holds_node;
use shoal_model::command::{ObjectKey, StoreAction};
use shoal_model::control::request::{ListVolumes, RebindVolume, RemoveVolume};
use shoal_model::{NodeState, Task, TaskState, Volume};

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
        let Self { slot, name, node_is_off } = self;
        let Call { context, state, repeated, .. } = call;
        let service = state
            .service(slot.service_id)
            .ok_or_else(|| Failure::not_found("service", slot.service_id))?;
        let place = format!("{}.{}", service.spec.name, slot.slot);
        let Some(volume) = state.volumes_bound_to(slot).find(|bound| bound.name == name) else {
            if repeated {
                return Ok(());
            }
            return Err(Failure::precondition(format!(
                "slot `{place}` is not bound to a volume `{name}`: it can run on any eligible \
                 node"
            )));
        };
        let users: Vec<_> = state.tasks_by_slot(slot).filter(|it| uses(it, volume)).collect();
        let node = state.node_name(volume.node_id);
        let home = state.node(volume.node_id).map(|home| home.status.state);
        let mut actions = Vec::new();
        let mut given_up = Vec::new();
        if home == Some(NodeState::Ready) {
            if users.iter().any(|task| task.desired <= TaskState::Running) {
                return Err(Failure::precondition(format!(
                    "slot `{place}` is using volume `{name}` on node `{node}`: drain that node or \
                     update the service's constraints first, so that its task can move"
                )));
            }
        } else if node_is_off {
            given_up = users;
            let (now, reason) = (context.clock.now(), "its node was declared to be switched off");
            actions.extend(given_up.iter().flat_map(|task| orphan(task, now, reason)));
        } else if !users.is_empty() {
            return Err(Failure::precondition(format!(
                "node `{node}` does not answer, but `{place}` may still be running there and \
                 writing to volume `{name}`: make sure that the machine is switched off, then \
                 repeat this command with `--node-is-off`"
            )));
        }
        actions.push(StoreAction::UnbindVolume { volume_id: volume.id, slot });
        // A slot is placed where an unclaimed volume of its name is, so it would return if the record stayed.
        let is_given_up = |task: &Task| given_up.iter().any(|it| it.id == task.id);
        let mut on_node = state.tasks_by_node(volume.node_id);
        let is_used = on_node.any(|task| uses(task, volume) && !is_given_up(task));
        if volume.bound_slots.len() == 1 && !is_used {
            let key = ObjectKey::Volume(volume.id);
            actions.push(StoreAction::Remove { key, version: None });
        }
        context.propose(actions).await?;
        Ok(())
    }
}

/// Whether the task has the volume and is not known to have ended.
fn uses(task: &Task, volume: &Volume) -> bool {
    holds_node(task) && task.volumes.iter().any(|used| used.volume_id == volume.id)
}
