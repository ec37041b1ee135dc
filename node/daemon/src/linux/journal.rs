//! Feeds the node's journal, and carries its answers between nodes.
//!
//! A manager also records what Docker has no events for: tasks, stacks, conditions and the cluster's volumes. So the
//! story of a node that has died is still told. No error's text is recorded, because it may quote a password.

use super::events::{event as dockers_event, swarm_event};
use futures_util::{StreamExt as _, TryStreamExt as _, future};
use shoal_engine::{EngineHandle, Event, EventType, Scope};
use shoal_history::events::{Frame, Frames, Journal, NODE_ID_LABEL, Query, SERVICE_NAME_LABEL};
use shoal_manager::store::{Change, Entity, WatchItem, Watcher};
use shoal_model::condition::{Condition, Subject};
use shoal_model::netstate::STACK_LABEL;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::stack::{DeploymentState, Stack};
use shoal_model::task::ExitCause;
use shoal_model::{Task, TaskState, Timestamp, Volume};
use shoal_transport::{RpcStream, StreamError};
use std::time::SystemTime;

/// After so many events of the store the journal catches up, so that its queue keeps room for the engine's.
const BURST_EVENTS_MAX: usize = 512;

/// Starts the journal with the engine's events so far, and the start of the daemon.
pub(crate) async fn start(engine: &EngineHandle, id: &str, name: &str) -> std::io::Result<Journal> {
    let journal = Journal::start(&engine.options().data_root)?;
    let tapped = journal.clone();
    // Events of the store come with their entry, from `record_changes`.
    let tap = move |event: &Event| {
        if event.scope == Scope::Local {
            tapped.write(event, None);
        }
    };
    engine.tap_events(Box::new(tap)).await;
    let started = Event::new(EventType::Daemon, "start", id, SystemTime::now().into());
    journal.write(&started.with("name", name), None);
    Ok(journal)
}

/// Records changes until the store closes. Entries from before `since` are replayed, and were recorded at their time.
pub(super) async fn record_changes(journal: Journal, mut changes: Watcher, since: Timestamp) {
    let (mut is_live, mut written) = (false, 0_usize);
    while let Some(item) = changes.next().await {
        let WatchItem::Changes(batch) = item else { continue };
        is_live |= batch.time >= since;
        for (number, change) in batch.changes.iter().enumerate().filter(|_| is_live) {
            let Some(event) = event(change, batch.time) else { continue };
            journal.write(&event, Some((batch.version.0, number)));
            written += 1;
            if written.is_multiple_of(BURST_EVENTS_MAX) {
                journal.flush().await;
            }
        }
    }
}

fn event(change: &Change, time: Timestamp) -> Option<Event> {
    let (before, exists) = (change.before.as_ref(), change.after.is_some());
    let (event, stack) = match change.newest()? {
        Entity::Task(task) if exists => {
            let event = of_task(before.and_then(Entity::as_task).map(|it| &**it), task, time)?;
            (event, task.spec.container.labels.get(STACK_LABEL))
        }
        Entity::Stack(stack) => {
            let old = if let Some(Entity::Stack(old)) = before { Some(&**old) } else { None };
            (of_stack(old, stack, exists, time)?, None)
        }
        Entity::Volume(volume) => {
            let old = if let Some(Entity::Volume(old)) = before { Some(&**old) } else { None };
            (of_volume(old, volume, exists, time)?, volume.labels.get(STACK_LABEL))
        }
        Entity::Condition(it) if before.is_none() || !exists => {
            (of_condition(it, exists, time), it.stack.as_ref())
        }
        Entity::Service(it) => (dockers_event(change, time)?, it.spec.labels.get(STACK_LABEL)),
        _ => (dockers_event(change, time)?, None),
    };
    let mut event = event.by(change.author.as_ref().map(|author| author.to_string().into()));
    event.attributes.extend(stack.map(|name| (STACK_LABEL.to_owned(), name.clone())));
    Some(event)
}

fn of_task(old: Option<&Task>, task: &Task, time: Timestamp) -> Option<Event> {
    let (status, was) = (&task.status, old.map(|old| &old.status));
    let is_new_state = was.is_none_or(|was| was.state != status.state);
    let exit = status.exits.last().filter(|exit| was.and_then(|it| it.exits.last()) != Some(exit));
    let is_unwanted = |task: &Task| task.desired >= TaskState::Shutdown;
    let action = if is_new_state && status.state.is_terminal() {
        status.state.as_str()
    } else if exit.is_some_and(|exit| exit.is_crash()) {
        "crashed"
    } else if is_new_state && status.state == TaskState::Running {
        "running"
    } else if task.occupies_node() && is_unwanted(task) && !old.is_some_and(is_unwanted) {
        "stopping"
    } else if task.node_id.is_some() && old.is_none_or(|old| old.node_id.is_none()) {
        "assigned"
    } else {
        return None;
    };
    let mut event = swarm_event(EventType::Task, action, task.id, time)
        .with("name", task.name())
        .with("image", &task.spec.container.image)
        .with(SERVICE_NAME_LABEL, &task.service_name);
    if let Some(node_id) = task.node_id {
        event = event.with(NODE_ID_LABEL, node_id.to_string());
    }
    if let Some(exit) = exit {
        event = event.with("exitCode", exit.exit_code.to_string());
        if exit.cause == ExitCause::OutOfMemory {
            event = event.with("oom", "true");
        }
    }
    Some(event)
}

fn of_stack(old: Option<&Stack>, stack: &Stack, exists: bool, time: Timestamp) -> Option<Event> {
    let version = &stack.current;
    let old = old.map(|old| &old.current).filter(|old| old.deployment_id == version.deployment_id);
    let action = match (old.map(|old| old.state), version.state) {
        _ if !exists => "remove",
        (None, _) if version.restores.is_some() => "rollback",
        (None, _) => "deploy",
        (Some(was), state) if was == state => return None,
        (_, DeploymentState::Completed) => "completed",
        (_, DeploymentState::Failed) => "failed",
        _ => return None,
    };
    let event = swarm_event(EventType::Stack, action, stack.id, time).with("name", &stack.name);
    Some(event.with("version", version.number.to_string()))
}

/// An update is a new epoch: a move, a restore, a failover or a reset.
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
    Some(event.with(NODE_ID_LABEL, volume.node_id.to_string()))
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

/// Serves one call of `Method::Events`.
pub(super) async fn serve(journal: &Journal, mut stream: RpcStream) -> Result<(), StreamError> {
    let Some(text) = stream.recv::<String>().await? else { return Ok(()) };
    let frames = match serde_json::from_str(&text) {
        Ok(query) => journal.read(query).await,
        Err(err) => Err(RpcError::new(ErrorCode::InvalidArgument, format!("invalid query: {err}"))),
    };
    let mut texts = match frames {
        Ok(frames) => frames.map_ok(|frame| serde_json::to_string(&frame).unwrap_or_default()),
        Err(error) => return stream.reply::<String>(&Err(error)).await,
    };
    let (mut sender, mut receiver) = stream.split();
    loop {
        tokio::select! {
            text = texts.next() => match text {
                Some(text) => sender.send(&text).await?,
                None => return sender.finish().await,
            },
            // The caller is gone. A node on which nothing happens would not find that out by sending.
            _ = receiver.recv::<()>() => return Ok(()),
        }
    }
}

/// Asks another node, and returns once it has begun to answer.
pub(crate) async fn ask(mut stream: RpcStream, query: &Query) -> Result<Frames, RpcError> {
    let broken = |err: StreamError| crate::answers::error(crate::calls::broken(&err));
    stream.send(&serde_json::to_string(query).unwrap_or_default()).await.map_err(broken)?;
    let texts = futures_util::stream::try_unfold(stream, move |mut stream| async move {
        let text = stream.recv::<Result<String, RpcError>>().await.map_err(broken)?;
        let text = text.transpose().map_err(crate::answers::error)?;
        Ok::<_, RpcError>(text.map(|text| (text, stream)))
    });
    let mut frames = texts.try_filter_map(|text| future::ready(Ok(Frame::parse(&text)))).boxed();
    let first = frames.next().await;
    Ok(futures_util::stream::iter(first).chain(frames).boxed())
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::task::ExitRecord;
    use shoal_model::{NodeId, TaskId, testing};

    #[test]
    fn a_tasks_life_is_told_without_its_errors() {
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
            assert_eq!(event.as_ref().map(|it| &*it.action), expected);
        };
        check(&|it| it.node_id = Some(NodeId::from_bits(1)), Some("assigned"));
        check(&|it| it.status.state = TaskState::Preparing, None);
        check(&|it| it.status.state = TaskState::Running, Some("running"));
        check(&|it| it.status.exits.push(crash.clone()), Some("crashed"));
        check(&|it| it.status.err = "hunter2".to_owned(), None);
        check(&|it| it.desired = TaskState::Shutdown, Some("stopping"));
        check(&|it| it.status.state = TaskState::Orphaned, Some("orphaned"));
        check(&|it| it.desired = TaskState::Remove, None);
    }
}
