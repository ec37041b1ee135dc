//! Routes as users see them.

use super::handler::{Call, Handler};
use crate::netfeed::{Traffic, is_ingress_node};
use shoal_model::control::request::ListRoutes;
use shoal_model::control::{RouteBackend, RouteState, RouteView};
use shoal_model::monitoring::condition::{Condition, ConditionKind, Severity, Subject};
use shoal_model::route::proxy::TaskCounters;
use shoal_model::route::{RouteSpec, RouteTls};
use shoal_model::{NodeState, Service, ServiceId, Task, TaskState, Timestamp};
use shoal_rules::conditions::obstacle;
use shoal_rules::ingress::dns_lookups::{Advice, advise};
use shoal_rules::task::serves;
use shoal_rules::{Failure, access};
use shoal_store::{Route, State};
use std::collections::{BTreeMap, BTreeSet};

impl Handler for ListRoutes {
    async fn handle(self, call: Call<'_>) -> Result<Vec<RouteView>, Failure> {
        let state = call.state;
        let traffic = call.context.netfeeds.traffic();
        let mut stale_records = Vec::new();
        if state.condition(ConditionKind::DnsRecordStale, Subject::Cluster).is_some() {
            stale_records = advise(state, &call.context.lookups.borrow());
            stale_records.retain(Advice::loses_clients);
        }
        let mut viewer = Viewer {
            stale_records,
            state,
            is_admin: call.access.is_admin(),
            now: call.context.clock.now(),
            node_problems: node_problems(state, &traffic),
            has_ingress: state.nodes().any(|node| is_ingress_node(node) && !node.is_down()),
            traffic,
            ready: BTreeMap::new(),
        };
        let mut views: Vec<_> = match &self.host {
            Some(host) => state.routes_of_host(host).map(|it| viewer.detailed(it)).collect(),
            None => state.routes_and_closed().map(|it| viewer.listed(it)).collect(),
        };
        views.sort_by(|one, other| one.spec.key.cmp(&other.spec.key));
        Ok(views)
    }
}

struct Viewer<'a> {
    state: &'a State,
    is_admin: bool,
    now: Timestamp,
    traffic: Traffic,
    node_problems: Vec<String>,
    stale_records: Vec<Advice>,
    /// Some ingress node is up.
    has_ingress: bool,
    /// The ready tasks of each service are counted once, however many routes it has.
    ready: BTreeMap<ServiceId, u64>,
}

impl Viewer<'_> {
    fn listed(&mut self, Route { service, spec, from_labels, closed_by }: Route<'_>) -> RouteView {
        let state = self.state;
        let name = &service.spec.name;
        let count = || ready_tasks(state, service.id).count() as u64;
        let ready_tasks = *self.ready.entry(service.id).or_insert_with(count);
        let certificate = state
            .certificate_by_name(spec.key.host.as_str())
            .filter(|_| spec.options.tls == RouteTls::Required);
        let mut certificate = certificate.map(|certificate| certificate.without_keys());
        if !self.is_admin {
            certificate = certificate.map(access::certificate);
        }
        let mut problems = self.node_problems.clone();
        problems.extend(certificate.as_ref().and_then(|certificate| certificate.problem(self.now)));
        let host = spec.key.host.as_str();
        problems.extend(shoal_rules::ingress::dns_records::problem(state, host));
        let stale = self.stale_records.iter().find(|it| it.names.iter().any(|name| name == host));
        problems.extend(stale.map(|advice| advice.text_about(&format!("`{host}`"))));
        problems.extend(closed_by.map(ToString::to_string));
        if service.spec.is_scaled_to_zero() && leads_to_tasks(spec) {
            problems.push(format!("service `{name}` is scaled to zero, so its routes return 503"));
        } else if ready_tasks == 0 && leads_to_tasks(spec) {
            problems.push(format!(
                "service `{name}` has no ready task: see `shoal svc explain {name}`"
            ));
        }
        let obstacle = obstacle(state, service, spec);
        let conditions = Vec::from_iter(
            conditions(state, service.id).filter(|found| concerns(state, found, service, spec)),
        );
        let issued = certificate.as_ref().and_then(|certificate| certificate.issued.as_ref());
        let findings = Findings {
            is_cut_off: !self.has_ingress
                || obstacle.is_some()
                || stale.is_some_and(Advice::loses_all_clients)
                || (ready_tasks == 0 && leads_to_tasks(spec)),
            has_certificate: issued.is_some_and(|issued| issued.not_after >= self.now),
            has_problems: !problems.is_empty(),
            conditions: &conditions,
        };
        let route_state = findings.state(service, spec);
        problems.extend(obstacle);
        problems.extend(conditions.iter().map(|condition| condition.reason().to_owned()));
        // An obstacle also becomes a condition with the same text, so remove the duplicates.
        problems.dedup();
        let traffic = self.traffic.routes.get(&spec.key).copied().unwrap_or_default();
        if let Some(issued) =
            certificate.as_mut().and_then(|certificate| certificate.issued.as_mut())
        {
            issued.chain_der.clear();
        }
        RouteView {
            spec: spec.clone(),
            service_id: service.id,
            service_name: name.clone(),
            from_labels,
            certificate,
            ready_tasks,
            backends: Vec::new(),
            counters: TaskCounters { requests: traffic.requests, errors: traffic.errors },
            per_second: traffic.per_second,
            problems,
            state: route_state,
        }
    }

    fn detailed(&mut self, route: Route<'_>) -> RouteView {
        let state = self.state;
        let service = route.service;
        let backends = ready_tasks(state, service.id).map(|task| {
            let node_name = task.node_id.map(|id| state.node_name(id)).unwrap_or_default();
            let place = if task.slot == 0 { node_name.clone() } else { task.slot.to_string() };
            RouteBackend {
                task_id: task.id,
                name: format!("{}.{place}", service.spec.name),
                node_name,
                counters: self.traffic.tasks.get(&task.id).copied().unwrap_or_default(),
            }
        });
        let backends = backends.collect();
        RouteView { backends, ..self.listed(route) }
    }
}

/// The diagnostic results for one route.
struct Findings<'a> {
    /// No request can reach a task.
    is_cut_off: bool,
    has_certificate: bool,
    has_problems: bool,
    conditions: &'a [&'a Condition],
}

impl Findings<'_> {
    fn state(&self, service: &Service, route: &RouteSpec) -> RouteState {
        let is_critical = |kind: ConditionKind| {
            self.conditions.iter().any(|it| it.kind == kind && it.severity == Severity::Critical)
        };
        if route.is_closed() {
            RouteState::Closed
        } else if service.spec.is_scaled_to_zero() && leads_to_tasks(route) {
            RouteState::Stopped
        } else if self.is_cut_off
            || is_critical(ConditionKind::RouteUnanswered)
            || is_critical(ConditionKind::RoutePortsClosed)
        {
            RouteState::Down
        } else if is_critical(ConditionKind::RouteFailing) {
            RouteState::Failing
        } else if route.options.tls == RouteTls::Required && !self.has_certificate {
            RouteState::NoCertificate
        } else if self.has_problems || !self.conditions.is_empty() {
            RouteState::Impaired
        } else {
            RouteState::Serving
        }
    }
}

fn ready_tasks(state: &State, id: ServiceId) -> impl Iterator<Item = &Task> {
    let tasks = state.tasks_by_service(id).map(|task| &**task);
    tasks.filter(move |task| task.desired == TaskState::Running && serves(state, task))
}

/// Lists the problems that keep a service's routes from working, except those of its tasks and
/// certificates.
pub(super) fn explain(state: &State, service: &Service, traffic: &Traffic) -> Vec<String> {
    let routes: Vec<_> = state.routes_of(service.id).collect();
    let missing: BTreeSet<_> =
        routes.iter().filter_map(|route| obstacle(state, service, route.spec)).collect();
    let mut lines = Vec::from_iter(missing);
    if !routes.is_empty() {
        lines.extend(node_problems(state, traffic));
        let this_command = format!("shoal svc explain {}", service.spec.name);
        for found in conditions(state, service.id) {
            if !lines.iter().any(|line| line == found.reason()) {
                lines.push(found.reason().to_owned());
            }
            if found.command != this_command {
                lines.push(format!("  to fix: find the cause with `{}`", found.command));
            }
        }
    }
    lines.extend(shoal_rules::ingress::traefik_labels::explain(state, service.id));
    lines
}

/// Returns the conditions that report failed or missing responses to the service's clients.
fn conditions(state: &State, id: ServiceId) -> impl Iterator<Item = &Condition> {
    let found = [
        state.condition(ConditionKind::RouteUnanswered, Subject::Service(id)),
        state.condition(ConditionKind::RouteFailing, Subject::Service(id)),
        state.condition(ConditionKind::RoutePortsClosed, Subject::Cluster),
    ];
    let grave =
        found.into_iter().flatten().filter(|condition| condition.severity > Severity::Notice);
    grave.map(|condition| &**condition)
}

/// Whether one of the service's [`conditions`] is about `route`. A service has at most one
/// condition of each kind, which covers all its routes.
fn concerns(state: &State, condition: &Condition, service: &Service, route: &RouteSpec) -> bool {
    if condition.subject == Subject::Cluster {
        return true;
    }
    let routes = state.routes_of(service.id).map(|other| other.spec);
    leads_to_tasks(route) && condition.involves_route(route, routes)
}

fn leads_to_tasks(route: &RouteSpec) -> bool {
    route.port != 0 && route.options.redirect.is_none()
}

/// Lists the problems that keep ingress nodes from serving any route.
fn node_problems(state: &State, traffic: &Traffic) -> Vec<String> {
    let mut nodes = state.nodes().filter(|node| is_ingress_node(node)).peekable();
    if nodes.peek().is_none() {
        let fix = "shoal node update --label-add shoal.ingress=true NODE";
        return vec![format!("no node is an ingress node: choose one with `{fix}`")];
    }
    let problems = nodes.filter_map(|node| {
        let why = match node.status.state {
            NodeState::Down => "it is down",
            _ => traffic.problems.get(&node.id)?.as_str(),
        };
        Some(format!("ingress node `{}` is not serving traffic: {why}", node.display_name()))
    });
    problems.collect()
}
