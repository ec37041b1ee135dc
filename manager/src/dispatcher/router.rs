//! Follows the store and notifies the affected sessions; the work per change does not grow with the
//! number of nodes.

use super::assignments::standstill_concerned;
use super::outbox::Outbox;
use super::term::Term;
use crate::role_manager::manager_peers;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::ObjectKey;
use shoal_model::{ClusterSpec, Node, NodeId};
use shoal_store::{
    Change, ChangeBatch, ChangeKind, Entity, WatchItem, Watcher, holds_node, role_now,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

pub(super) async fn run(term: &Term, mut watcher: Watcher) {
    let state = term.context.store.view();
    term.gate.with(|gate| gate.look_at_all(&state, Instant::now()));
    let mut known = manager_peers(&state);
    while let Some(item) = watcher.next().await {
        match item {
            WatchItem::Changes(batch) => route(term, &batch, &mut known),
            WatchItem::Resync => resync(term, &mut known),
        }
    }
}

fn route(term: &Term, batch: &ChangeBatch, known: &mut Vec<ManagerPeer>) {
    let mut filled: BTreeMap<NodeId, Arc<Outbox>> = BTreeMap::new();
    let state = term.context.store.view();
    let now = Instant::now();
    let mut live = term.live.lock();
    let mut list_may_differ = false;
    for change in &batch.changes {
        // A change to the cluster object may change the list of managers, because it determines
        // whether the list includes keys.
        list_may_differ |= change.key == ObjectKey::Cluster;
        let concerned = standstill_concerned(&state, change).into_iter();
        concerned
            .filter_map(|id| live.sessions.get(&id))
            .for_each(|session| session.outbox.complete());
        match change.key {
            ObjectKey::Task(_) => {
                if let Some((node_id, task_id)) =
                    term.gate.with(|gate| gate.route(&state, change, now))
                    && let Some(session) = live.sessions.get(&node_id)
                {
                    session.outbox.task_quietly(task_id);
                    filled.entry(node_id).or_insert_with(|| Arc::clone(&session.outbox));
                }
            }
            ObjectKey::Node(node_id) => {
                let before = change.before.as_ref().and_then(Entity::as_node);
                let after = change.after.as_ref().and_then(Entity::as_node);
                if after.is_none() {
                    live.liveness.forget(node_id);
                }
                if let Some(session) = live.sessions.get(&node_id) {
                    notify_node(&session.outbox, before, after);
                }
                list_may_differ |=
                    before.map(|node| &node.manager) != after.map(|node| &node.manager);
            }
            ObjectKey::Secret(id) if change.kind() == ChangeKind::Updated => {
                for task in state.tasks().filter(|task| task.spec.revision_of(id).is_some()) {
                    if let Some(node_id) = task.node_id.filter(|_| holds_node(task))
                        && let Some(session) = live.sessions.get(&node_id)
                    {
                        session.outbox.task_quietly(task.id);
                        filled.insert(node_id, Arc::clone(&session.outbox));
                    }
                }
            }
            ObjectKey::Cluster if timing_changed(change) => {
                let reason = "the settings of the cluster have changed";
                let sessions = live.sessions.values();
                sessions.for_each(|session| session.outbox.close(reason.to_owned()));
            }
            ObjectKey::Cluster if trust_changed(change) => {
                live.sessions.values().for_each(|session| session.outbox.role());
            }
            _ => {}
        }
    }
    if list_may_differ && std::mem::replace(known, manager_peers(&state)) != *known {
        live.sessions.values().for_each(|session| session.outbox.managers());
    }
    drop(live);
    // Send one message per log entry: wake each outbox once, after all of its tasks were added.
    filled.values().for_each(|outbox| outbox.wake());
}

fn notify_node(outbox: &Outbox, before: Option<&Arc<Node>>, after: Option<&Arc<Node>>) {
    match after {
        None => outbox.close("the node was removed from the cluster".to_owned()),
        Some(after) => {
            let role_before = before.map(|before| (role_now(before), before.role));
            if role_before != Some((role_now(after), after.role)) {
                outbox.role();
            }
        }
    }
}

fn timing_changed(change: &Change) -> bool {
    let timing = |entity: &Option<Entity>| match entity {
        Some(Entity::Cluster(cluster)) => {
            let ClusterSpec { heartbeat_period_ms, lease_ms, .. } = cluster.spec;
            Some((heartbeat_period_ms, lease_ms))
        }
        _ => None,
    };
    timing(&change.before) != timing(&change.after)
}

fn trust_changed(change: &Change) -> bool {
    let trust = |entity: &Option<Entity>| match entity {
        Some(Entity::Cluster(cluster)) => Some(cluster.trust()),
        _ => None,
    };
    trust(&change.before) != trust(&change.after)
}

fn resync(term: &Term, known: &mut Vec<ManagerPeer>) {
    let state = term.context.store.view();
    term.gate.with(|gate| gate.look_at_all(&state, Instant::now()));
    *known = manager_peers(&state);
    for session in term.live.lock().sessions.values() {
        session.outbox.complete();
        session.outbox.managers();
        session.outbox.role();
    }
}
