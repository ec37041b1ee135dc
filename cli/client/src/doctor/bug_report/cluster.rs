//! Selects the information about the cluster and its objects that goes into the bug report. Does no
//! I/O.

use super::text::Line;
use shoal_wire::docker::network::Network;
use shoal_wire::docker::node::{Node, NodeState};
use shoal_wire::docker::service::{PortConfig, Service, ServiceMode};
use shoal_wire::docker::task::{Task, TaskState};
use shoal_wire::v1::event::{Event, EventLine};
use shoal_wire::v1::route::{RouteState, RouteStatus};
use shoal_wire::v1::stack::StackSummary;
use shoal_wire::v1::status::{Condition, Count, Status};
use shoal_wire::v1::volume::Volume;
use shoal_wire::v1::word;
use std::cmp::Reverse;
use std::collections::HashMap;

/// The attributes of the managers' events that the report includes. The excluded ones include
/// commit messages.
const CLUSTER_ATTRIBUTES: &[&str] = &[
    "name",
    "kind",
    "severity",
    "exitCode",
    "version",
    "replicas.old",
    "replicas.new",
    "updatestate.new",
];

/// The names of nodes and services, by id.
pub(super) struct Names<'a>(HashMap<&'a str, &'a str>);

impl<'a> Names<'a> {
    pub(super) fn new(nodes: &'a [Node], services: &'a [Service]) -> Self {
        let nodes = nodes.iter().map(|node| (node.id.as_str(), node.description.hostname.as_str()));
        let services = services.iter().map(|it| (it.id.as_str(), it.spec.name.as_str()));
        Self(nodes.chain(services).collect())
    }

    fn of(&self, id: &str) -> String {
        self.0.get(id).copied().unwrap_or(id).to_owned()
    }
}

/// Returns one line for each object, sorted by `rank`. Callers rank objects with problems first.
fn ranked<T, Priority: Ord>(
    all: &[T],
    rank: impl Fn(&T) -> Priority,
    line: impl Fn(&T) -> Line,
) -> Vec<Line> {
    let mut all = Vec::from_iter(all);
    all.sort_by_cached_key(|object| rank(object));
    all.into_iter().map(line).collect()
}

pub(super) fn status(status: &Status) -> Vec<Line> {
    let count = |count: &Count| format!("{}/{}", count.ready, count.total);
    let summary = Line::new(status.scope)
        .with("answered-by", &status.node)
        .with_all("leader", &status.leader)
        .with("nodes", count(&status.nodes))
        .with("managers", count(&status.managers))
        .with("replicas", count(&status.replicas))
        .flag("stale", status.stale);
    // The reason is safe to include: the daemon puts anything that may contain a password into the
    // log excerpt instead.
    let condition = |it: &Condition| {
        Line::new(it.severity)
            .with("kind", &it.kind)
            .with("since", &it.since)
            .with("reason", &it.reason)
    };
    [summary].into_iter().chain(status.conditions.iter().map(condition)).collect()
}

pub(super) fn nodes(all: &[Node]) -> Vec<Line> {
    let line = |node: &Node| {
        let manager = node.manager_status.as_ref();
        Line::new(&node.description.hostname)
            .with("id", &node.id)
            .with("state", node.status.state)
            .with_all("role", node.spec.role)
            .with_all("availability", node.spec.availability)
            .with_all("reachability", manager.map(|it| it.reachability))
            .flag("leader", manager.is_some_and(|it| it.leader))
            .with("address", &node.status.addr)
            .with("version", &node.description.engine.engine_version)
            .with("architecture", &node.description.platform.architecture)
            .with("nano-cpus", node.description.resources.nano_cpus)
            .with("memory-bytes", node.description.resources.memory_bytes)
            .with_all("short-of", node.disk_shortage)
            .with_all("missing-programs", &node.missing_programs)
    };
    let rank = |it: &Node| (it.status.state == NodeState::Ready, it.description.hostname.clone());
    ranked(all, rank, line)
}

pub(super) fn services(all: &[Service]) -> Vec<Line> {
    let rank = |service: &Service| {
        let counts = service.service_status.as_ref();
        (counts.is_none_or(|it| it.running_tasks >= it.desired_tasks), service.spec.name.clone())
    };
    ranked(all, rank, service)
}

fn service(service: &Service) -> Line {
    let template = &service.spec.task_template;
    let container = &template.container_spec;
    let counts = service.service_status.as_ref();
    let rules = service.shoal.update_rules.as_ref();
    let limits = template.resources.as_ref().map(|resources| resources.limits.memory_bytes);
    Line::new(&service.spec.name)
        .with("mode", mode(&service.spec.mode))
        .with_all("running", counts.map(|it| format!("{}/{}", it.running_tasks, it.desired_tasks)))
        .flag("crash-loop", service.shoal.crash_looping_tasks > 0)
        .with("image", &container.image)
        .with("changed", &service.updated_at)
        .with_all("update", service.update_status.as_ref().map(|update| update.state))
        .with_all("update-order", rules.map(|rules| rules.order))
        .with_all("last-run", service.shoal.last_run.as_ref().map(|run| run.state))
        .with_all("ports", service.endpoint.ports.iter().map(PortConfig::key))
        .with_all("mounts", container.mounts.iter().filter_map(|mount| mount.kind))
        .with_all("memory-limit-bytes", limits.filter(|bytes| *bytes > 0))
        .with("networks", template.networks.len())
        .with("constraints", template.placement.as_ref().map_or(0, |it| it.constraints.len()))
}

const fn mode(mode: &ServiceMode) -> &'static str {
    if mode.is_job() {
        "job"
    } else if mode.global.is_some() {
        "global"
    } else {
        "replicated"
    }
}

pub(super) fn tasks(all: &[Task], names: &Names<'_>) -> Vec<Line> {
    let line = |task: &Task| {
        let exits = task.shoal.exits.iter().map(|exit| exit.exit_code);
        let container = task.status.container_status.as_ref();
        Line::new(names.of(&task.service_id))
            .with_all("slot", task.slot)
            .with("id", &task.id)
            .with("node", names.of(&task.node_id))
            .with("state", task.status.state)
            .with("desired", task.desired_state)
            .flag("ready", task.shoal.ready)
            .with("since", &task.status.timestamp)
            .with("restarts", task.shoal.restarts)
            .with_all("exit-code", container.map(|it| it.exit_code).filter(|code| *code != 0))
            .with_all("earlier-exit-codes", exits)
            .flag("has-error", !task.status.err.is_empty())
    };
    let rank = |task: &Task| {
        let has_ended = matches!(task.status.state, TaskState::Complete | TaskState::Shutdown);
        (has_ended, task.shoal.ready, Reverse(task.status.timestamp.clone()))
    };
    ranked(all, rank, line)
}

pub(super) fn stacks(all: &[StackSummary]) -> Vec<Line> {
    let line = |stack: &StackSummary| {
        Line::new(&stack.name)
            .with("version", stack.current.version)
            .with("state", stack.current.state)
            .with("deployed", &stack.current.created_at)
            .with_all("canary-percent", stack.canary.as_ref().map(|canary| canary.percent))
            .with_all("expires", &stack.expires_at)
            .flag("rolled-back", stack.current.rolled_back)
            .flag("removing", stack.removing)
    };
    all.iter().map(line).collect()
}

pub(super) fn volumes(all: &[Volume]) -> Vec<Line> {
    let line = |volume: &Volume| {
        let copies = volume.copies.iter();
        let copies =
            copies.map(|it| format!("{}@{}", it.node, it.as_of.as_deref().unwrap_or("never")));
        let troubled = volume.copies.iter().filter(|it| it.problem.is_some());
        let operation = volume.operation.as_ref();
        let operation = operation.map(|it| format!("{}/{}", word(&it.kind), word(&it.step)));
        let last = volume.last_operation.as_ref();
        Line::new(&volume.name)
            .with("node", &volume.node)
            .with_all("node-state", volume.node_state.as_ref().map(word))
            .with("epoch", volume.epoch)
            .with("driver", &volume.driver)
            .with("layout", word(&volume.layout))
            .with_all("bytes", volume.size_bytes)
            .with_all("copies", copies)
            .with_all("copies-with-problem", troubled.map(|it| &it.node))
            .flag("has-backups", volume.policy.backup.is_some())
            .with_all("last-backup", volume.last_backup.as_ref().map(|it| &it.at))
            .with_all("failed-backup", volume.failed_backup.as_ref().map(|it| &it.at))
            .with_all("last-restore-test", volume.last_rehearsal.as_ref().map(|it| &it.at))
            .with_all("failed-restore-test", volume.failed_rehearsal.as_ref().map(|it| &it.at))
            .with_all("operation", operation)
            .with_all("last-operation", last.map(|it| format!("{}@{}", word(&it.kind), it.at)))
            .flag("last-operation-failed", last.is_some_and(|it| it.error.is_some()))
            .flag("shared", volume.shared)
            .flag("awaits-data", volume.awaits_data)
            .flag("in-doubt", volume.in_doubt)
            .flag("failover-armed", volume.failover_armed)
            .flag("has-problem", volume.problem.is_some())
    };
    ranked(all, |volume| (volume.problem.is_none(), volume.failed_backup.is_none()), line)
}

pub(super) fn routes(all: &[RouteStatus]) -> Vec<Line> {
    let line = |route: &RouteStatus| {
        let certificate = route.certificate.as_ref();
        Line::new(&route.name)
            .with("state", route.state)
            .with("service", &route.service_name)
            .with("port", route.spec.port)
            .with("ready-tasks", route.ready_tasks)
            .with("requests", route.requests)
            .with("errors", route.errors)
            .with("problems", route.problems.len())
            .with_all("certificate", certificate.map(|it| &it.state))
            .with_all("expires", certificate.and_then(|it| it.expires_at.as_ref()))
            .flag("from-labels", route.from_labels)
            .flag("has-basic-auth", route.spec.basic_auth.is_some() || route.label_users > 0)
            .flag("has-forward-auth", route.spec.forward_auth.is_some())
    };
    ranked(all, |route| route.state == RouteState::Serving, line)
}

pub(super) fn networks(all: &[Network]) -> Vec<Line> {
    let line = |network: &Network| {
        Line::new(&network.name)
            .with("driver", &network.driver)
            .with("scope", &network.scope)
            .with_all("subnets", network.ipam.config.iter().map(|config| &config.subnet))
            .flag("internal", network.internal)
    };
    all.iter().map(line).collect()
}

/// Returns one line for each event, newest first.
pub(super) fn events(all: &[EventLine]) -> Vec<Line> {
    let line = |line: &EventLine| match line {
        EventLine::Event(it) => Some(event(it)),
        EventLine::Silent(it) => {
            Some(Line::new(format!("The events of node `{}` are missing.", it.node)))
        }
        EventLine::Synced => None,
    };
    all.iter().rev().filter_map(line).collect()
}

fn event(event: &Event) -> Line {
    // Keep only the first word, because an exec's action is followed by its command line.
    let action = event.action.split([':', ' ']).next().unwrap_or_default();
    let line = Line::new(format!("{} {} {action}", event.time, event.kind));
    let line = line.with("tone", word(&event.tone)).with_all("node", &event.node);
    // For a node-local event, include only the attributes that the engine sets for this action,
    // because any other may be a user's label.
    let keys: &[&str] = match (event.scope.as_str(), action) {
        ("swarm", _) => CLUSTER_ATTRIBUTES,
        (_, "die") => &["name", "exitCode"],
        (_, "kill") => &["name", "signal"],
        _ => &["name"],
    };
    keys.iter().fold(line, |line, key| line.with_all(key, event.attributes.get(*key)))
}
