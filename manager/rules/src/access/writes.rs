//! The final check on a request: whatever its handler decided, it may write only objects in the
//! caller's stacks.

use super::sight::{Sight, needs_admin};
use super::volumes;
use crate::Failure;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::volume::DataSource;
use shoal_model::{RecordedStack, Volume};
use shoal_store::Entity;

/// Checks the actions of one entry against the state that they were computed from.
pub(super) fn admit(sight: Sight<'_>, actions: &[StoreAction]) -> Result<(), Failure> {
    actions.iter().try_for_each(|action| match action {
        // A host path belongs to no stack. A deployment records only the paths that its specs may
        // bind.
        StoreAction::Create(Object::HostPath(_)) | StoreAction::Update(Object::HostPath(_)) => {
            Ok(())
        }
        StoreAction::Create(object) => creation(sight, object),
        StoreAction::Update(object) => {
            change(sight, object.key())?;
            if let Object::Volume(volume) = object { volume_change(sight, volume) } else { Ok(()) }
        }
        StoreAction::Remove { key, .. } => change(sight, *key),
        StoreAction::SetDesired { task_id, .. } | StoreAction::GiveUp { task_id } => {
            change(sight, ObjectKey::Task(*task_id))
        }
        _ => Err(beyond_stacks()),
    })
}

fn creation(sight: Sight<'_>, object: &Object) -> Result<(), Failure> {
    let stack = match object {
        Object::Service(service) => RecordedStack::asked_by(&service.spec.labels),
        Object::Network(network) => RecordedStack::asked_by(&network.spec.labels),
        Object::Secret(secret) => RecordedStack::asked_by(&secret.spec.labels),
        Object::Task(task) => sight.service(task.service_id)?.stack(),
        Object::Stack(stack) => Some(stack.name.as_str()),
        Object::StackPart(part) => Some(part.stack.as_str()),
        Object::StackVariables(variables) => Some(variables.stack.as_str()),
        Object::Volume(volume) => return volume_change(sight, volume),
        _ => return Err(beyond_stacks()),
    };
    sight.require_deployer(stack)
}

fn change(sight: Sight<'_>, key: ObjectKey) -> Result<(), Failure> {
    match sight.state.get(key) {
        // Lease changes are allowed, because allocating a virtual IP may reclaim an unused block
        // from a node. Changes to unknown objects are left to the store, which rejects or ignores
        // them.
        Some(Entity::Lease(_)) | None => Ok(()),
        Some(stored) => sight.require_deployer(stored.stack()),
    }
}

/// Checks a write to a volume. A request about one volume also changes the other volumes in its
/// group, and a restore may create new volumes.
fn volume_change(sight: Sight<'_>, volume: &Volume) -> Result<(), Failure> {
    let stored = sight.state.volume(volume.id);
    let stack =
        stored.map_or_else(|| sight.state.stack_for_volume(volume), |stored| stored.stack());
    sight.require_deployer(stack)?;
    let stack = stack.ok_or_else(beyond_stacks)?;
    volumes::refuse_shared(sight, volume, stack)?;
    let running =
        stored.and_then(|stored| stored.status.operation.as_ref()).map(|before| before.id);
    let begun = volume.status.operation.as_ref().filter(|operation| Some(operation.id) != running);
    match begun.map(|operation| &operation.source) {
        Some(DataSource::Backup { choice, .. }) => volumes::check_restore(sight, stack, choice),
        Some(DataSource::Local(_)) => Err(beyond_stacks()),
        Some(DataSource::Holder | DataSource::Copy | DataSource::Empty) | None => Ok(()),
    }
}

fn beyond_stacks() -> Failure {
    needs_admin("the change affects objects outside your stacks")
}
