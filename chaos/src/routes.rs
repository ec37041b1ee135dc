//! Checks that ingress nodes have exactly the routes in the store, with only ready tasks as
//! backends.
//!
//! The checks derive the expected routes from the specs and the tasks, independently of the
//! manager's code for the network feed.

use crate::milestone::Milestone;
use crate::world::World;
use shoal_model::messages::netstate::{EndpointId, NetState};
use shoal_model::route::RouteKey;
use shoal_model::route::proxy::INGRESS_LABEL;
use shoal_model::{NodeRole, ServiceId, TaskId, TaskState};
use shoal_store::State;
use std::collections::BTreeSet;

/// Each route, with the service that it leads to.
type Routes<'a> = BTreeSet<(&'a RouteKey, ServiceId)>;

/// Checks the networks that a node has just applied against `state`, the store at the version that
/// they show.
pub(crate) fn check_applied(world: &World, number: u64, applied: &NetState, state: &State) {
    // A node that starts from its own disk has no routes until the leader sends them.
    if applied.proxy.own.is_none() {
        return;
    }
    let known = known_routes(applied);
    let stored = stored_routes(state);
    let version = applied.version;
    if known != stored {
        let rule = format!("at version {version} node{number} routes {known:?}, not {stored:?}");
        world.trace().violation(rule);
    }
    for id in backends(applied, &known) {
        world.reach(Milestone::RouteServed);
        let is_ready = state.task(id).is_some_and(|task| {
            task.desired == TaskState::Running
                && task.status.state == TaskState::Running
                && task.status.ready
        });
        if !is_ready {
            let rule =
                format!("at version {version} node{number} routes to {id}, which is not ready");
            world.trace().violation(rule);
        }
    }
}

/// The nodes whose routes are not the final ones. An ingress node has all routes, with the tasks
/// that really run, and any other node has none.
pub(crate) fn unwell(world: &World, state: &State) -> Vec<String> {
    let stored = stored_routes(state);
    let containers = world.machines().flat_map(|(_, machine)| machine.engine.containers());
    let running: BTreeSet<TaskId> = containers
        .filter(|one| one.is_running() && stored.iter().any(|(_, id)| *id == one.service_id))
        .map(|one| one.task_id)
        .collect();
    let mut unwell = Vec::new();
    for (number, machine) in world.machines() {
        let applied = machine.overlay.state();
        let known = known_routes(&applied);
        let is_ingress = world.wanted_role(number) == NodeRole::Manager
            || world.wanted_labels(number).contains_key(INGRESS_LABEL);
        let is_right = if is_ingress && !stored.is_empty() {
            applied.proxy.own.is_some() && known == stored && backends(&applied, &known) == running
        } else {
            applied.proxy.own.is_none() && known.is_empty()
        };
        if !is_right {
            let tasks = backends(&applied, &known);
            unwell.push(format!(
                "node{number} (ingress: {is_ingress}) routes {known:?} to {tasks:?}; the store has {stored:?}, and {running:?} run"
            ));
        }
    }
    unwell
}

fn stored_routes(state: &State) -> Routes<'_> {
    let services = state.services().filter(|service| !service.pending_delete);
    services
        .flat_map(|service| service.spec.routes.iter().map(|route| (&route.key, service.id)))
        .collect()
}

fn known_routes(applied: &NetState) -> Routes<'_> {
    let routes = applied.proxy.routes.values().flat_map(|service| &service.routes);
    routes.map(|(key, route)| (key, route.service_id)).collect()
}

/// The tasks to which the node would send the requests for these routes.
fn backends(applied: &NetState, routes: &Routes<'_>) -> BTreeSet<TaskId> {
    let is_routed = |service| routes.iter().any(|(_, id)| *id == service);
    let serving = applied.endpoints.values().filter(|endpoint| {
        endpoint.in_rotation && endpoint.service.is_some_and(|(service, _)| is_routed(service))
    });
    serving
        .filter_map(|endpoint| match endpoint.id {
            EndpointId::Task(id) => Some(id),
            EndpointId::Container(_) => None,
        })
        .collect()
}
