//! Turns the changes of a manager's store, and of its fellow managers, into Docker's events of scope `swarm`.

use shoal_engine::{EngineHandle, Event, EventType, Scope};
use shoal_history::events::Journal;
use shoal_manager::consensus::{Consensus, Leadership, Member};
use shoal_manager::store::{Change, ChangeKind, Entity, Store, WatchItem, Watcher};
use shoal_model::placement::Move;
use shoal_model::secret::SecretKind;
use shoal_model::{Node, NodeId, Service, ServiceMode, Timestamp};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, SystemTime};

/// How often the managers are polled. A change is reported once two polls in a row agree.
const MANAGERS_PERIOD: Duration = Duration::from_millis(500);

/// The last reported state of each manager: whether it leads, and whether it is reachable.
type Told = BTreeMap<NodeId, (bool, bool)>;

/// The attributes whose old and new values an update event reports, where the object has them.
type Facts = Vec<(&'static str, Option<String>)>;

/// Emits events until the store closes. Entries from before `since` are history, which a starting manager replays.
pub(super) async fn announce(engine: EngineHandle, mut changes: Watcher, since: Timestamp) {
    let mut is_live = false;
    while let Some(item) = changes.next().await {
        let WatchItem::Changes(batch) = item else {
            tracing::debug!("this manager has skipped changes, and has no events for them");
            continue;
        };
        is_live |= batch.time >= since;
        for change in batch.changes.iter().filter(|_| is_live) {
            if let Some(event) = event(change, batch.time) {
                engine.announce(event).await;
            }
        }
    }
}

/// Announces changes in leadership and reachability, which are not in the store. Ends with the manager.
pub(super) async fn announce_managers(
    engine: EngineHandle,
    journal: Journal,
    store: Store,
    consensus: Weak<dyn Consensus>,
) {
    let (mut told, mut last) = (Told::new(), None);
    while let Some(seen) = look(&consensus) {
        if last.as_ref() == Some(&seen) {
            for (id, event) in manager_events(&mut told, seen.0, &seen.1) {
                let event = event.with("name", store.view().node_name(id));
                // Each manager sees these at its own time, and the history needs them once.
                if seen.0 {
                    journal.write(&event, None);
                }
                engine.announce(event).await;
            }
        }
        last = Some(seen);
        tokio::time::sleep(MANAGERS_PERIOD).await;
    }
}

/// Whether this manager leads, and the members that it knows.
fn look(consensus: &Weak<dyn Consensus>) -> Option<(bool, Vec<Member>)> {
    let consensus = consensus.upgrade()?;
    let leadership = consensus.leadership().borrow().clone();
    let has_stopped = matches!(leadership, Leadership::Stopped { .. });
    (!has_stopped).then(|| (leadership.is_leader(), consensus.members()))
}

fn manager_events(told: &mut Told, leads: bool, members: &[Member]) -> Vec<(NodeId, Event)> {
    told.retain(|id, _| members.iter().any(|member| member.node_id == *id));
    let word = |reachable: bool| if reachable { "reachable" } else { "unreachable" };
    let mut events = Vec::new();
    for member in members.iter().filter(|member| member.voter) {
        let id = member.node_id;
        let (led, answered) = told.get(&id).copied().unwrap_or((member.leader, true));
        // Only the leader can tell that another manager is silent.
        let answers = member.reachable || (answered && !leads);
        told.insert(id, (member.leader, answers));
        let now = SystemTime::now().into();
        let mut event = swarm_event(EventType::Node, "update", id, now);
        if led != member.leader {
            event = event.with("leader.old", led.to_string());
            event = event.with("leader.new", member.leader.to_string());
        }
        if answered != answers {
            event = event.with("reachability.old", word(answered));
            event = event.with("reachability.new", word(answers));
        }
        if !event.attributes.is_empty() {
            events.push((id, event));
        }
    }
    events
}

pub(super) fn swarm_event(
    kind: EventType,
    action: &str,
    id: impl ToString,
    time: Timestamp,
) -> Event {
    Event { scope: Scope::Swarm, ..Event::new(kind, action, id.to_string(), time) }
}

/// Docker's event for a change, if it has one.
pub(super) fn event(change: &Change, time: Timestamp) -> Option<Event> {
    let (kind, id, name) = match change.newest()? {
        Entity::Service(it) => (EventType::Service, it.id.to_string(), it.spec.name.clone()),
        Entity::Node(it) => (EventType::Node, it.id.to_string(), it.display_name()),
        Entity::Network(it) => (EventType::Network, it.id.to_string(), it.spec.name.clone()),
        Entity::Secret(it) => match it.spec.kind {
            SecretKind::Secret => (EventType::Secret, it.id.to_string(), it.spec.name.clone()),
            SecretKind::Config => (EventType::Config, it.id.to_string(), it.spec.name.clone()),
        },
        _ => return None,
    };
    let action = match change.kind() {
        ChangeKind::Created => "create",
        ChangeKind::Updated => "update",
        ChangeKind::Removed => "remove",
    };
    let mut event = swarm_event(kind, action, id, time).with("name", name);
    if let Some(author) = &change.author {
        event = event.with("author", author.to_string());
    }
    let (is_edited, old, new) = match (&change.before, &change.after) {
        (Some(Entity::Service(old)), Some(Entity::Service(new))) => {
            let reason = new.automation.note_since(&old.automation);
            // The text of a problem may quote a registry.
            let stalled =
                || format!("its automation has stalled: see `shoal svc explain {}`", new.spec.name);
            let reason =
                reason.map(|note| if note.is_problem { stalled() } else { note.text.clone() });
            let reason = reason.or_else(|| move_note(old, new));
            event.attributes.extend(reason.clone().map(|text| ("reason".to_owned(), text)));
            let is_edited = old.spec != new.spec || old.spec_version != new.spec_version;
            (is_edited || reason.is_some(), of_service(old), of_service(new))
        }
        (Some(Entity::Node(old)), Some(Entity::Node(new))) => {
            (old.spec != new.spec, of_node(old), of_node(new))
        }
        (Some(Entity::Secret(old)), Some(Entity::Secret(new))) => {
            return (old.spec != new.spec || old.newest != new.newest).then_some(event);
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

/// Tells that a move of a task begins or has failed. The failure's own text may quote an error that readers must not see.
fn move_note(old: &Service, new: &Service) -> Option<String> {
    let (before, after) = (&old.rebalance, &new.rebalance);
    match after.current {
        Some(Move { old, new, to }) if before.current.is_none() => Some(format!(
            "task `{old}` is being replaced by `{new}` on node `{to}`, which suits it better"
        )),
        None if after.failure.is_some() && after.failure != before.failure => {
            Some(format!("a move was given up: see `shoal svc explain {}`", new.spec.name))
        }
        Some(_) | None => None,
    }
}

fn of_service(service: &Service) -> Facts {
    let replicas = match service.spec.mode {
        ServiceMode::Replicated { replicas } => Some(replicas.to_string()),
        ServiceMode::Global => None,
    };
    vec![
        ("image", Some(service.spec.task.container.image.clone())),
        ("replicas", replicas),
        ("updatestate", service.update_status.as_ref().map(|it| it.state.as_str().to_owned())),
    ]
}

fn of_node(node: &Node) -> Facts {
    let words = [
        ("availability", node.spec.availability.as_str()),
        ("role", node.role.as_str()),
        ("state", node.status.state.as_str()),
    ];
    words.map(|(key, word)| (key, Some(word.to_owned()))).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `managers` has a letter for each: it is the `L`eader, `r`eachable, or `s`ilent.
    fn check(told: &mut Told, leads: bool, managers: &str, expected: &[&str]) {
        let members = (1..).zip(managers.chars()).map(|(number, letter): (u64, char)| Member {
            raft_id: shoal_model::RaftNodeId(number),
            node_id: NodeId::from_bits(number.into()),
            addr: ([127, 0, 0, 1], 2377).into(),
            key: Some([0; 32]),
            voter: true,
            leader: letter == 'L',
            reachable: letter != 's',
        });
        let events = manager_events(told, leads, &members.collect::<Vec<_>>());
        let attributes = events.iter().flat_map(|(_, event)| &event.attributes);
        let news = attributes.filter(|(key, _)| key.ends_with(".new"));
        let news: Vec<_> = news.map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(news, expected, "{managers}");
    }

    #[test]
    fn a_new_leader_and_a_silent_manager_are_told_once() {
        let told = &mut Told::new();
        check(told, false, "Lrs", &[]);
        let takeover = ["leader.new=false", "reachability.new=unreachable", "leader.new=true"];
        check(told, true, "sLr", &takeover);
        check(told, true, "sLr", &[]);
        check(told, true, "rLr", &["reachability.new=reachable"]);
    }
}
