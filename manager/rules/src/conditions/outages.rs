//! The rule for a route that has no responding task.

use super::inputs::{About, Finding, Inputs, listed, listed_names};
use super::replicas::start_period;
use crate::ingress::lacks_path;
use crate::task::serves;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::monitoring::condition::{
    Cause, ConditionKind as Kind, Involved, Severity, Subject,
};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::route::RouteSpec;
use shoal_model::route::proxy::Outage;
use shoal_model::sentence;
use shoal_model::{Service, Task, TaskState};
use shoal_store::State;
use std::collections::BTreeSet;
use std::time::Duration;

/// A restart of a program, or a long request that keeps its only worker busy, is usually over
/// within this time.
const OUTAGE_GRACE: Duration = Duration::from_secs(15);
/// How long a program may run before it listens, in addition to its start period. [`OUTAGE_GRACE`]
/// starts after that.
const START_MAX: Duration = Duration::from_secs(45);

/// Reports a route for which no task responds. `is_reported` is true if another critical condition
/// already explains why no task is serving.
pub(super) fn unanswered(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    is_reported: bool,
) -> Option<Finding> {
    let state = inputs.state;
    let routes = state.routes_of(service.id).map(|route| route.spec);
    let mut routes = Vec::from_iter(routes.filter(|route| route.task_port().is_some()));
    // Once the condition has begun, only a response from a task resolves it. A new task or another
    // condition does not.
    let has_begun = state.condition(Kind::RouteUnanswered, Subject::Service(service.id)).is_some();
    if routes.is_empty()
        || service.spec.is_scaled_to_zero()
        || service.spec.job.is_some()
        || (is_reported && !has_begun)
    {
        return None;
    }
    let tasks = state.tasks_by_service(service.id).map(|task| &**task);
    let (serving, others): (Vec<_>, Vec<_>) = tasks
        .filter(|task| task.desired <= TaskState::Running)
        .partition(|task| serves(state, task));
    let may_start =
        |tasks: &[&Task]| !has_begun && tasks.iter().any(|task| is_starting(inputs, task));
    let about_service = |command: &'static str| {
        sentence!("shoal {command} {argument}", command, argument = about.argument())
    };
    let (why, command, cause) = if serving.is_empty() {
        if may_start(&others) {
            return None;
        }
        (
            sentence!("no task of service `{about}` is ready", about),
            about_service("svc explain"),
            None,
        )
    } else {
        let standings = inputs.memory.ingress.values();
        let outages = standings
            .flat_map(|standing| &standing.outages)
            .filter(|outage| outage.service_id == service.id);
        let outages =
            Vec::from_iter(outages.filter(|outage| outage.has_answered || !may_start(&serving)));
        routes.retain(|route| outages.iter().any(|outage| outage.port == route.port));
        let port = routes.first()?.port;
        let outage = outages.iter().find(|outage| outage.port == port)?;
        match nodes_without_path(inputs, outage) {
            Some(nodes) => (
                sentence!(
                    "there is no path through the mesh from {nodes} to service `{about}`",
                    nodes,
                    about
                ),
                Sentence::public("shoal net check"),
                Some(Cause::MeshPathBroken),
            ),
            None => (words(outage, about), about_service("svc logs --tail 50"), None),
        }
    };
    let reason = sentence!(
        "no task responds for {routes}: {why}",
        routes = Sentence::owned(named(&routes), service.stack()),
        why
    );
    let finding = about.warning(Kind::RouteUnanswered, &reason, &command).caused_by(cause);
    let finding = finding.involving(routes.iter().map(|route| Involved::RoutesToPort(route.port)));
    Some(finding.graded(Severity::Critical, true).after(OUTAGE_GRACE))
}

/// Reports a route whose settings prevent any request from reaching its tasks. A running deployment
/// may still create the missing service.
pub(super) fn blocked(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let state = inputs.state;
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    if service.spec.is_scaled_to_zero() || stack.is_some_and(|it| it.current.state.is_running()) {
        return None;
    }
    let mut open = state.routes_of(service.id).map(|route| route.spec).filter(|it| !it.is_closed());
    let (route, why) = open.find_map(|route| Some((route, obstacle(state, service, route)?)))?;
    let command = sentence!("shoal svc explain {argument}", argument = about.argument());
    let finding = about.warning(Kind::RouteUnanswered, &Sentence::unmarked(why), &command);
    let finding = finding.involving([Involved::Route(route.key.clone())]);
    Some(finding.graded(Severity::Critical, true).after(OUTAGE_GRACE))
}

/// Returns why the proxies can't reach the route's service, or its forward auth service.
pub fn obstacle(state: &State, service: &Service, route: &RouteSpec) -> Option<String> {
    let without_address = |service: &Service| {
        let name = &service.spec.name;
        let spec = &service.spec;
        (spec.task.networks.is_empty() && !spec.needs_ingress_network()).then(|| {
            format!(
                "service `{name}` is not attached to an overlay network: add one with \
                 `--network-add`"
            )
        })
    };
    let of_auth = || {
        let name = &route.options.forward_auth.as_ref()?.service;
        let stack = route.options.labels.auth_stack.as_ref();
        let in_stack =
            stack.or(service.spec.labels.get(STACK_LABEL)).map(|stack| format!("{stack}_{name}"));
        match in_stack.iter().chain([name]).find_map(|it| state.service_by_name(it)) {
            Some(asked) => without_address(asked),
            None => Some(format!("`forward-auth` names service `{name}`, which does not exist")),
        }
    };
    let own = without_address(service).filter(|_| route.leads_to_tasks());
    own.or_else(of_auth).map(|why| format!("route `{}` answers 503: {why}", route.key))
}

/// Returns the names of the nodes that report this outage, or `None` unless a broken network path
/// explains the outage on each of them.
fn nodes_without_path(inputs: &Inputs<'_>, outage: &Outage) -> Option<Sentence> {
    let is_same =
        |other: &&Outage| (other.service_id, other.port) == (outage.service_id, outage.port);
    let mut names = Vec::new();
    for (node_id, standing) in &inputs.memory.ingress {
        let Some(own) = standing.outages.iter().find(is_same) else { continue };
        if !lacks_path(inputs.state, &inputs.memory.suspects, *node_id, own) {
            return None;
        }
        names.push(Sentence::public(inputs.state.node_name(*node_id)));
    }
    Some(listed_names(names))
}

/// Whether the task's program may still need time before it listens. The steps before the program
/// runs, such as a pull, have no time limit here, because `replicas_missing` covers those.
fn is_starting(inputs: &Inputs<'_>, task: &Task) -> bool {
    let age = inputs.now.since(task.advanced_at.unwrap_or(task.meta.created_at));
    task.status.state < TaskState::Running
        || (task.status.state == TaskState::Running
            && age < START_MAX.saturating_add(start_period(task)))
}

fn words(outage: &Outage, service: &About) -> Sentence {
    let port = outage.port;
    if outage.is_refused {
        sentence!(
            "service `{service}` does not listen on port {port}, or only on 127.0.0.1",
            service,
            port
        )
    } else {
        sentence!("service `{service}` hangs, or can't be reached at port {port}", service, port)
    }
}

fn named(routes: &[&RouteSpec]) -> String {
    let names = BTreeSet::from_iter(routes.iter().map(|route| format!("`{}`", route.key)));
    format!("{} {}", if names.len() == 1 { "route" } else { "routes" }, listed(names))
}
