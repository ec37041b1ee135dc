//! Maps each change of the store to its event. The functions here are pure.
//!
//! It also covers what Docker has no events for: tasks, stacks, conditions and the cluster's
//! volumes. So the history still shows what happened on a node that has died.

use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::monitoring::condition::{Condition, Subject};
use shoal_model::monitoring::event::{
    Event, EventType, NODE_ID_LABEL, SERVICE_ID_LABEL, SERVICE_NAME_LABEL, Scope,
};
use shoal_model::secret::SecretKind;
use shoal_model::spec::placement::Move;
use shoal_model::stack::{DeploymentState, Stack};
use shoal_model::task::priority::Shortage;
use shoal_model::task::{ExitCause, FILLED_DISK, TaskStatus};
use shoal_model::volume::DataSource;
use shoal_model::{Node, Service, ServiceMode, Task, TaskState, Timestamp, Volume};
use shoal_rules::data::volumes::changes::operation_name;
use shoal_store::{Change, ChangeKind, Entity};

/// The attributes whose old and new values an update event reports, where the object has them.
type Facts = Vec<(&'static str, Option<String>)>;

/// Returns the event for a change, if there is one. The event includes its object's recorded stack,
/// which determines who may see it.
pub(super) fn event(change: &Change, time: Timestamp) -> Option<Event> {
    let before = change.before.as_ref();
    let exists = change.after.is_some();
    let newest = change.newest()?;
    let (event, stack) = match newest {
        Entity::Task(task) if exists => {
            let event = of_task(before.and_then(Entity::as_task).map(|old| &**old), task, time)?;
            (event, task.stack())
        }
        Entity::Stack(stack) => {
            let old = if let Some(Entity::Stack(old)) = before { Some(&**old) } else { None };
            (of_stack(old, stack, exists, time)?, None)
        }
        Entity::Volume(volume) => {
            let old = if let Some(Entity::Volume(old)) = before { Some(&**old) } else { None };
            (of_volume(old, volume, exists, time)?, volume.stack())
        }
        Entity::Condition(condition) if before.is_none() || !exists => {
            (of_condition(condition, exists, time), condition.stack.as_deref())
        }
        _ => (of_dockers_object(change, time)?, newest.stack()),
    };
    let mut event = event.by(change.author.as_ref().map(|author| author.to_string().into()));
    event.attributes.extend(stack.map(|name| (STACK_LABEL.to_owned(), name.to_owned())));
    Some(event)
}

fn of_task(old: Option<&Task>, task: &Task, time: Timestamp) -> Option<Event> {
    let status = &task.status;
    let was = old.map(|old| &old.status);
    let is_new_state = was.is_none_or(|was| was.state != status.state);
    let exit =
        status.exits.last().filter(|exit| was.and_then(|was| was.exits.last()) != Some(exit));
    let is_unwanted = |task: &Task| task.desired >= TaskState::Shutdown;
    let action = if old.is_none() && task.one_off.is_some() {
        "run"
    } else if is_new_state && status.state.is_terminal() {
        status.state.as_str()
    } else if exit.is_some_and(|exit| exit.is_crash()) {
        "crashed"
    } else if is_new_state && status.state == TaskState::Running {
        "running"
    } else if task.occupies_node() && is_unwanted(task) && !old.is_some_and(is_unwanted) {
        "stopping"
    } else if exit.is_some() {
        "exited"
    } else if let Some(action) = was.and_then(|was| readiness(was, status)) {
        action
    } else if task.node_id.is_some() && old.is_none_or(|old| old.node_id.is_none()) {
        "assigned"
    } else {
        return None;
    };
    let mut event = swarm_event(EventType::Task, action, task.id, time)
        .with("name", task.name())
        .with("image", &task.spec.container.image)
        .with(SERVICE_ID_LABEL, task.service_id.to_string())
        .with(SERVICE_NAME_LABEL, &task.service_name);
    if let Some(node_id) = task.node_id {
        event = event.with(NODE_ID_LABEL, node_id.to_string());
    }
    if let Some(exit) = exit {
        event = event.with("exitCode", exit.exit_code.to_string());
        // Include the exit time, because the report may arrive much later than the exit, for
        // example after a period without a leader.
        event = event.with("exitedAt", exit.at.rfc3339());
        if status.ready {
            event = event.with("readyAgain", "true");
        }
        if exit.reason == FILLED_DISK {
            event = event.with("filledDisk", "true");
        } else if exit.is_unhealthy() {
            event = event.with("unhealthy", "true");
        } else if exit.cause == ExitCause::Interrupted {
            event = event.with("interrupted", "true");
        }
        if exit.cause == ExitCause::OutOfMemory {
            event = event.with("oom", "true");
            if let Some(kill) = task.memory_kill() {
                event = event.with(Shortage::ATTRIBUTE, kill.shortage.as_str());
            }
        }
    }
    Some(event)
}

/// Returns `unready` if the task has left load balancing by failing its checks, or `ready` if it
/// has become ready again after flapping or a restart.
fn readiness(was: &TaskStatus, status: &TaskStatus) -> Option<&'static str> {
    match (was.ready, status.ready) {
        (true, false) if status.message == TaskStatus::UNREADY => Some("unready"),
        (false, true) if status.has_flapped() || status.restarts > 0 => Some("ready"),
        _ => None,
    }
}

fn of_stack(old: Option<&Stack>, stack: &Stack, exists: bool, time: Timestamp) -> Option<Event> {
    let version = &stack.current;
    let old = old.filter(|old| old.current.deployment_id == version.deployment_id);
    let had_canary = old.is_some_and(|old| old.undecided_canary().is_some());
    let old = old.map(|old| &old.current);
    let is_reversed = version.is_rolled_back && old.is_some_and(|old| !old.is_rolled_back);
    let action = match (old.map(|old| old.state), version.state) {
        _ if !exists => "remove",
        (None, _) if version.restores.is_some() => "rollback",
        (None, _) => "deploy",
        (_, DeploymentState::Releasing) if is_reversed => "rolling_back",
        (_, state) if state.is_running() && had_canary && stack.undecided_canary().is_none() => {
            "promote"
        }
        (Some(was), state) if was == state => return None,
        (_, DeploymentState::Completed) => "completed",
        (_, DeploymentState::Failed) => "failed",
        _ => return None,
    };
    let cause = stack.deployment.reversal.as_ref().and_then(|reversal| reversal.cause.as_ref());
    let event = swarm_event(EventType::Stack, action, stack.id, time).with("name", &stack.name);
    let event = cause.into_iter().fold(event, |event, service| event.with("cause", service));
    let mut event = event.with("version", version.number.to_string());
    let release = &version.release;
    let has_expired = stack.expiry.is_some_and(|expiry| expiry.has_expired);
    let facts = [
        ("reason", if has_expired { "expired".to_owned() } else { String::new() }),
        ("commit", release.commit.clone()),
        ("branch", release.branch.clone()),
        ("dirty", if release.is_dirty { "true".to_owned() } else { String::new() }),
        ("message", release.message.clone()),
        ("restores", version.restores.map(|number| number.to_string()).unwrap_or_default()),
    ];
    let known = facts.into_iter().filter(|(_, value)| !value.is_empty());
    event.attributes.extend(known.map(|(key, value)| (key.to_owned(), value)));
    Some(event)
}

/// An update event means that the volume has a new epoch: after a move, a restore, a failover or a
/// reset.
fn of_volume(
    old: Option<&Volume>,
    volume: &Volume,
    exists: bool,
    time: Timestamp,
) -> Option<Event> {
    let action = match old {
        _ if !exists => "remove",
        None => "create",
        Some(old) if old.epoch != volume.epoch => "update",
        Some(_) => return None,
    };
    let event = swarm_event(EventType::Volume, action, volume.id, time).with("name", &volume.name);
    let mut event = event.with(NODE_ID_LABEL, volume.node_id.to_string());
    if let Some(operation) = volume.status.operation.as_ref().filter(|_| action == "update") {
        event = event.with("operation", operation_name(volume, operation));
        if let DataSource::Backup { choice, .. } = &operation.source
            && let Some(snapshot) = &choice.snapshot
        {
            event = event.with("snapshot", snapshot);
        }
    }
    Some(event)
}

fn of_condition(condition: &Condition, exists: bool, time: Timestamp) -> Event {
    let action = if exists { "begin" } else { "end" };
    let event = swarm_event(EventType::Condition, action, condition.key(), time)
        .with("name", &condition.name)
        .with("kind", condition.kind.as_str())
        .with("severity", condition.severity.as_str());
    match condition.subject {
        Subject::Node(id) => event.with(NODE_ID_LABEL, id.to_string()),
        Subject::Service(_) => event.with(SERVICE_NAME_LABEL, &condition.name),
        _ => event,
    }
}

/// Returns the Docker-compatible event for a change to a service, a node, a network, a secret or a
/// config.
fn of_dockers_object(change: &Change, time: Timestamp) -> Option<Event> {
    let (kind, id, name) = match change.newest()? {
        Entity::Service(service) => {
            (EventType::Service, service.id.to_string(), service.spec.name.clone())
        }
        Entity::Node(node) => (EventType::Node, node.id.to_string(), node.display_name()),
        Entity::Network(network) => {
            (EventType::Network, network.id.to_string(), network.spec.name.clone())
        }
        Entity::Secret(secret) => match secret.spec.kind {
            SecretKind::Secret => {
                (EventType::Secret, secret.id.to_string(), secret.spec.name.clone())
            }
            SecretKind::Config => {
                (EventType::Config, secret.id.to_string(), secret.spec.name.clone())
            }
        },
        _ => return None,
    };
    let action = match change.kind() {
        ChangeKind::Created => "create",
        ChangeKind::Updated => "update",
        ChangeKind::Removed => "remove",
    };
    let mut event = swarm_event(kind, action, id, time).with("name", name);
    let (is_edited, old, new) = match (&change.before, &change.after) {
        (Some(Entity::Service(old)), Some(Entity::Service(new))) => {
            let reason = new.automation.note_since(&old.automation);
            // The text of a problem may quote a registry, so the event gets a fixed text instead.
            let stalled = || {
                format!(
                    "its autoscaling or automatic image update has stalled: see `shoal svc \
                     explain {}`",
                    new.spec.name
                )
            };
            let reason =
                reason.map(|note| if note.is_problem { stalled() } else { note.text.clone() });
            let reason = reason.or_else(|| move_note(old, new)).or_else(|| outcome_note(old, new));
            event.attributes.extend(reason.clone().map(|text| ("reason".to_owned(), text)));
            let is_edited = old.spec != new.spec || old.spec_version != new.spec_version;
            (is_edited || reason.is_some(), service_facts(old), service_facts(new))
        }
        (Some(Entity::Node(old)), Some(Entity::Node(new))) => {
            (old.spec != new.spec, node_facts(old), node_facts(new))
        }
        (Some(Entity::Secret(old)), Some(Entity::Secret(new))) => {
            return (old.spec != new.spec || old.newest != new.newest).then_some(event);
        }
        (Some(Entity::Network(old)), Some(Entity::Network(new))) => {
            return (old.spec != new.spec).then_some(event);
        }
        _ => return Some(event),
    };
    // The managers' own bookkeeping does not produce an event.
    if !is_edited && old == new {
        return None;
    }
    for ((key, old), (_, new)) in old.into_iter().zip(new).filter(|(old, new)| old != new) {
        if let Some(new) = new {
            event.attributes.extend(old.map(|old| (format!("{key}.old"), old)));
            event.attributes.insert(format!("{key}.new"), new);
        }
    }
    Some(event)
}

/// Returns a note that a task's move has started or failed. The failure's own text is omitted,
/// because it may quote an error that readers must not see.
fn move_note(old: &Service, new: &Service) -> Option<String> {
    let before = &old.rebalance;
    let after = &new.rebalance;
    match after.current {
        Some(Move { to, .. }) if before.current.is_none() => {
            Some(format!("a task is moving to node `{to}`, which suits it better"))
        }
        None if after.failure.is_some() && after.failure != before.failure => Some(format!(
            "the move of a task was abandoned: see `shoal svc explain {}`",
            new.spec.name
        )),
        Some(_) | None => None,
    }
}

/// Returns a note with the request counts that have just failed a release or promoted a canary.
fn outcome_note(old: &Service, new: &Service) -> Option<String> {
    let before = old.update_status.as_ref()?.score;
    let after = new.update_status.as_ref()?.score;
    after.filter(|_| after != before).map(|score| score.to_string())
}

fn service_facts(service: &Service) -> Facts {
    let replicas = match service.spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas.to_string()),
        ServiceMode::Global => None,
    };
    let last_run = service.runs.log.iter().rfind(|run| run.started_at.is_some());
    vec![
        ("run", last_run.map(|run| run.number.to_string())),
        ("image", Some(service.spec.task.container.image.clone())),
        ("replicas", replicas),
        ("canary", service.canary().map(|canary| canary.percent.to_string())),
        ("routes", Some(service.spec.routes.len().to_string())),
        (
            "updatestate",
            service.update_status.as_ref().map(|status| status.state.as_str().to_owned()),
        ),
    ]
}

fn node_facts(node: &Node) -> Facts {
    let words = [
        ("availability", node.spec.availability.as_str()),
        ("role", node.role.as_str()),
        ("state", node.status.state.as_str()),
    ];
    words.map(|(key, word)| (key, Some(word.to_owned()))).into()
}

pub(super) fn swarm_event(
    kind: EventType,
    action: &str,
    id: impl ToString,
    time: Timestamp,
) -> Event {
    Event { scope: Scope::Swarm, ..Event::new(kind, action, id.to_string(), time) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::task::ExitRecord;
    use shoal_model::{NodeId, TaskId, testing};

    #[test]
    fn a_tasks_life_is_reported_without_its_errors() {
        let crash = ExitRecord {
            container_id: None,
            at: Timestamp(1),
            exit_code: 3,
            reason: "hunter2".to_owned(),
            cause: ExitCause::Program,
        };
        let mut task = testing::task(TaskId::from_bits(1));
        (task.node_id, task.desired, task.status.state) =
            (None, TaskState::Running, TaskState::Pending);
        let mut check = |change: &dyn Fn(&mut Task), expected: Option<&str>| {
            let old = task.clone();
            change(&mut task);
            let event = of_task(Some(&old), &task, Timestamp(0));
            assert!(!format!("{event:?}").contains("hunter2"));
            assert_eq!(event.as_ref().map(|event| &*event.action), expected);
        };
        check(&|task| task.node_id = Some(NodeId::from_bits(1)), Some("assigned"));
        check(&|task| task.status.state = TaskState::Preparing, None);
        check(&|task| task.status.state = TaskState::Running, Some("running"));
        check(&|task| task.status.exits.push(crash.clone()), Some("crashed"));
        check(&|task| task.status.err = "hunter2".to_owned(), None);
        let reboot = ExitRecord { cause: ExitCause::Interrupted, ..crash.clone() };
        check(&|task| task.status.exits.push(reboot.clone()), Some("exited"));
        check(&|task| task.status.ready = true, None);
        check(&|task| task.status.message = TaskStatus::UNREADY.to_owned(), None);
        check(&|task| task.status.ready = false, Some("unready"));
        check(&|task| task.status.ready = true, Some("ready"));
        check(&|task| task.desired = TaskState::Shutdown, Some("stopping"));
        check(&|task| task.status.state = TaskState::Orphaned, Some("orphaned"));
        check(&|task| task.desired = TaskState::Remove, None);
    }
}
