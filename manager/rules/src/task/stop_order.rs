//! The order in which the services of a stack stop: the reverse of `depends_on`.
//!
//! A service is removed only once its dependants have stopped, because its name and its virtual IP
//! end with its removal.

use crate::task::is_on_down_node;
use shoal_model::Service;
use shoal_model::stack::{Stack, StackService};
use shoal_store::{State, holds_node};
use std::collections::BTreeSet;

/// The maximum number of names in a task's `depends_on`.
const DEPENDENCIES_MAX: usize = 32;

/// Returns the services that `service` depends on, directly or indirectly.
pub(crate) fn dependencies(state: &State, service: &Service) -> Vec<String> {
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    let all = stack.map(|stack| needed_by(state, stack, &|name| name == service.spec.name));
    all.into_iter().flatten().take(DEPENDENCIES_MAX).map(str::to_owned).collect()
}

/// Whether any service of the stack has to wait for another one.
pub(crate) fn matters(state: &State, stack: &Stack) -> bool {
    let services = state.services_of_stack(&stack.name);
    let needed = still_needed(state, stack, &services);
    services.iter().any(|it| !it.pending_delete && needed.contains(it.spec.name.as_str()))
}

/// Returns the services that can be removed now, out of `services`, which are all due for removal.
pub(crate) fn due<'a>(state: &State, stack: &Stack, services: &[&'a Service]) -> Vec<&'a Service> {
    let needed = still_needed(state, stack, services);
    let is_due = |it: &&Service| !it.pending_delete && !needed.contains(it.spec.name.as_str());
    services.iter().copied().filter(is_due).collect()
}

/// Whether the service is removed, and its tasks have ended. A node that is down can't report that,
/// so its tasks don't count.
pub(crate) fn has_stopped(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_by_service(service.id).chain(state.one_offs_of(service.id));
    service.pending_delete && tasks.all(|task| !holds_node(task) || is_on_down_node(state, task))
}

fn still_needed<'a>(state: &'a State, stack: &Stack, services: &[&Service]) -> BTreeSet<&'a str> {
    let running = services.iter().filter(|service| !has_stopped(state, service));
    let running: BTreeSet<_> = running.map(|service| service.spec.name.as_str()).collect();
    needed_by(state, stack, &|name| running.contains(name))
}

/// The direct and indirect dependencies of the chosen services, in the stack's current version.
fn needed_by<'a>(
    state: &'a State,
    stack: &Stack,
    is_chosen: &dyn Fn(&str) -> bool,
) -> BTreeSet<&'a str> {
    let parts = state.parts_of(stack.current.deployment_id);
    let declared: Vec<&StackService> = parts.filter_map(|part| part.item.service()).collect();
    let mut needed = BTreeSet::new();
    // A version lists each service after its dependencies, so one pass finds them all.
    for service in declared.into_iter().rev() {
        let name = service.spec.name.as_str();
        if is_chosen(name) || needed.contains(name) {
            needed.extend(service.dependencies.iter().map(|it| it.service.as_str()));
        }
    }
    needed
}
