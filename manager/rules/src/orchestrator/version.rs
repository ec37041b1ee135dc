//! Which version of its service a task runs.

use crate::task::defaults::{moved_port, route_ports};
use crate::task::expansion::container_of;
use shoal_model::service::history::Rollout;
use shoal_model::service::{history, template};
use shoal_model::{Service, ServiceSpec, Task, TaskSpec, TaskState};
use shoal_store::State;

/// The task runs the service's current spec: it was made from that version, or from an equal one
/// before a rollback.
pub fn is_current(state: &State, service: &Service, task: &Task) -> bool {
    task.spec_version >= service.spec_version
        || (has_spec_of(state, service, task)
            && task.ports == service.ports
            && moved_port(task, &route_ports(state, service)).is_none()
            && (task.needs_network() || service.spec.routes.is_empty())
            && (task.on_partition == state.own_on_partition(service, task)
                || state.fails_over(task)))
}

/// Whether the task was created from the service's spec. The comparison expands the placeholders,
/// including the node's once the task is assigned.
fn has_spec_of(state: &State, service: &Service, task: &Task) -> bool {
    let wanted = &service.spec.task;
    let node_id = task.node_id.filter(|_| task.status.state >= TaskState::Assigned);
    let node = node_id.and_then(|id| state.node(id));
    let remade =
        container_of(state, service, task).and_then(|made| match made.as_ref().zip(node) {
            Some((container, node)) => Ok(template::for_node(container, node)?.or(made)),
            None => Ok(made),
        });
    let Ok(remade) = remade else { return false };
    match remade {
        None => *task.spec == *wanted,
        Some(container) => {
            task.spec.container == container
                && *task.spec == TaskSpec { container, ..wanted.clone() }
        }
    }
}

/// Whether the task was created from the service's spec, whatever values its node had at the time.
fn has_spec_on_any_node(service: &Service, task: &Task) -> bool {
    let Ok(Some(made)) = template::remade(service, task, None) else { return false };
    let container = task.spec.container.clone();
    template::matches_on_any_node(&made, &container)
        && *task.spec == TaskSpec { container, ..service.spec.task.clone() }
}

/// Returns the first of `candidates` from whose spec the task was created. An exact match is
/// preferred. Failing that, `.Node` placeholders may have any value, because the task's node may
/// have been removed or renamed since.
fn origin<T: Copy>(
    state: &State,
    service: &Service,
    task: &Task,
    mut candidates: impl Iterator<Item = T> + Clone,
    restored: impl Fn(T) -> ServiceSpec,
) -> Option<T> {
    let mut then = service.clone();
    let exact = candidates.clone().find(|it| {
        then.spec = restored(*it);
        has_spec_of(state, &then, task)
    });
    exact.or_else(|| {
        candidates.find(|it| {
            then.spec = restored(*it);
            has_spec_on_any_node(&then, task)
        })
    })
}

/// Returns a number that all tasks of one version share. The current version has the greatest
/// number.
pub(super) fn generation(state: &State, service: &Service, task: &Task) -> u64 {
    if is_current(state, service, task) { u64::MAX } else { task.spec_version }
}

/// Whether an update or a rollback is under way, and not paused.
pub(super) fn is_updating(service: &Service) -> bool {
    service.unfinished_update().is_some_and(|status| status.state.is_moving())
}

/// Whether a slot keeps its version until the update reaches it. This applies while the new version
/// is not known to work. It doesn't apply to a rollback, which returns to a version that is known
/// to work.
pub(super) fn keeps_versions(service: &Service) -> bool {
    service.unfinished_update().is_some_and(|status| !status.state.is_rollback())
}

/// Whether the version of an outdated task was rolled back, or was only a canary. `was_rolled_out`:
/// an update has given the task's slot that version.
pub(super) fn is_withdrawn(
    state: &State,
    service: &Service,
    task: &Task,
    was_rolled_out: bool,
) -> bool {
    let Some(good) = service.history.last_completed() else { return false };
    let versions = service.history.earlier.iter().rev();
    let own = origin(state, service, task, versions, |version| {
        history::restored(&version.spec, &service.spec)
    });
    own.is_some_and(|own| {
        own.rollout != Rollout::Completed
            && own.spec.task != good.spec.task
            && (own.rollout == Rollout::Failed || own.number < good.number || !was_rolled_out)
    })
}

/// The service as it was when `task` was made. `None` if that spec is no longer kept, or its
/// secrets or networks were removed.
pub(super) fn service_of(state: &State, service: &Service, task: &Task) -> Option<Service> {
    let kept = service.history.earlier.iter().rev().map(|version| &*version.spec);
    let specs = service.previous_spec.as_deref().into_iter().chain(kept);
    let restored = |spec: &ServiceSpec| history::restored(spec, &service.spec);
    let then = Service {
        spec: restored(origin(state, service, task, specs, restored)?),
        spec_version: task.spec_version,
        ports: task.ports.clone(),
        ..service.clone()
    };
    let overlays = then.spec.task.networks.iter().map(|it| it.network_id);
    let locals = then.spec.task.local_networks.iter().map(|it| it.network_id);
    let has_networks = overlays.chain(locals).all(|id| state.network(id).is_some());
    (has_networks && state.missing_secret(&then.spec).is_none()).then_some(then)
}
