//! Turns the changes of a manager's store into Docker's events of scope `swarm`.

use shoal_engine::{EngineHandle, Event, EventType};
use shoal_manager::store::{Change, ChangeKind, Entity, WatchItem, Watcher};
use shoal_model::secret::SecretKind;
use shoal_model::{Node, Service, ServiceMode, Timestamp};

/// Attributes whose old and new values an update tells, where the object has them.
type Facts = Vec<(&'static str, Option<String>)>;

/// Ends with the store. Entries from before `since` are history, which a starting manager applies again.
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

fn event(change: &Change, time: Timestamp) -> Option<Event> {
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
    let mut event =
        Event { scope: "swarm", ..Event::new(kind, action, id, time) }.with("name", name);
    let (is_edited, old, new) = match (&change.before, &change.after) {
        (Some(Entity::Service(old)), Some(Entity::Service(new))) => {
            let is_edited = old.spec != new.spec || old.spec_version != new.spec_version;
            (is_edited, of_service(old), of_service(new))
        }
        (Some(Entity::Node(old)), Some(Entity::Node(new))) => {
            (old.spec != new.spec, of_node(old), of_node(new))
        }
        (Some(Entity::Secret(old)), Some(Entity::Secret(new))) => {
            return (old.spec != new.spec || old.newest != new.newest).then_some(event);
        }
        _ => return Some(event),
    };
    // The managers' own bookkeeping is no event.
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
