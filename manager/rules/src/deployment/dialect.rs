//! The compatibility mode ([`Dialect`]) of a stack. It changes only when a file specifies it,
//! because the same file produces different specs in the other mode.

use super::project_paths;
use crate::Failure;
use shoal_model::cluster::level;
use shoal_model::control::request::DeployStack;
use shoal_model::spec::lifecycle::Lifecycle;
use shoal_model::spec::placement::Together;
use shoal_model::stack::Dialect;
use shoal_model::volume::Protection;
use shoal_model::{Service, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns the compatibility mode to use if the stack's file specifies none. A stack that has
/// services but no versions was deployed by Docker's client.
pub fn of_stack(state: &State, name: &str) -> Dialect {
    if let Some(stack) = state.stack_by_name(name) {
        return stack.dialect;
    }
    let is_new = state.live_services().all(|service| service.stack() != Some(name));
    if is_new && state.feature_level() >= level::V0_3 { Dialect::Compose } else { Dialect::Swarm }
}

/// Whether the stack has services, and none of them requires the whole stack to run on one node.
pub fn is_spread(state: &State, name: &str) -> bool {
    let mut services = state.services_of_stack(name);
    services.retain(|service| !service.pending_delete);
    !services.is_empty() && services.iter().all(|it| it.spec.together != Together::Stack)
}

/// Returns the volumes that the stack's services declare as writable by several tasks.
pub fn many_writers(state: &State, name: &str) -> Vec<String> {
    let live = state.services_of_stack(name).into_iter().filter(|it| !it.pending_delete);
    let declared = live.flat_map(|service| &service.spec.volumes);
    let open = declared.filter(|(_, policy)| policy.off.contains(&Protection::OneWriter));
    BTreeSet::from_iter(open.map(|(volume, _)| volume)).into_iter().cloned().collect()
}

/// The stack's compatibility mode once the version is committed.
///
/// # Errors
/// The version would take the stack back to Swarm's defaults.
pub(crate) fn after(state: &State, request: &DeployStack) -> Result<Dialect, Failure> {
    let before = state.stack_by_name(&request.name).map(|stack| stack.dialect);
    if before == Some(Dialect::Compose) && request.dialect == Dialect::Swarm {
        return Err(Failure::precondition(format!(
            "stack `{}` uses Compose's defaults, and with Swarm's defaults its services could \
             start without their data: remove `x-dialect` from the file, or upgrade this client",
            request.name
        )));
    }
    Ok(request.dialect)
}

/// Refuses a spec from `docker stack deploy` if the stack has uploaded bind mounts or data
/// directories, or has binds with placement rules that keep a task with its data. Docker's client
/// would turn the former into binds of paths that the nodes don't have, and drop the rules of the
/// latter. It updates the services one by one and stops at the first error, so services without
/// such a path are refused too.
pub(crate) fn check_update(
    state: &State,
    stored: &Service,
    spec: &ServiceSpec,
) -> Result<(), Failure> {
    let needs_dialect = |spec: &ServiceSpec| {
        project_paths::has_any(&spec.task.container) || spec.task.host_binds().any(|it| it.pins())
    };
    let is_of_swarm = stored.spec.task.lifecycle == Lifecycle::Compose
        && spec.task.lifecycle == Lifecycle::Swarm
        && !needs_dialect(spec);
    let Some(stack) = stored.stack().filter(|_| is_of_swarm) else { return Ok(()) };
    let mut live = state.services_of_stack(stack).into_iter().filter(|it| !it.pending_delete);
    live.find(|it| needs_dialect(&it.spec)).map_or(Ok(()), |service| {
        Err(Failure::precondition(format!(
            "stack `{stack}` uses Compose's defaults; with the defaults of `docker stack deploy`, \
             service `{}` could start without the files and data of its bind mounts: use `shoal \
             stack deploy`, which accepts the same arguments",
            service.spec.name
        )))
    })
}
