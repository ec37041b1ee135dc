//! Runs the drain [gate](super::gate) beside the sessions, and waits for the drain of a node that
//! shuts down.

use super::gate::{Gate, LEASES_PERIOD, LOOKUP_GRACE};
use super::leases::CONFIRMED_FOR;
use super::live::{Live, resend_drained};
use crate::context::Context;
use crate::netfeed::{FeedTerm, is_reachable};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use shoal_model::NodeId;
use shoal_store::Store;
use std::collections::BTreeMap;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::warn;

/// The gate of one term, which the router, the sessions and [`run`] share.
#[derive(Debug)]
pub(super) struct SharedGate {
    gate: Mutex<Gate>,
    wake: Notify,
}

impl SharedGate {
    /// Creates the gate of a manager that leads from `now` on.
    pub(super) fn new(now: Instant) -> Self {
        Self { gate: Mutex::new(Gate::new(now)), wake: Notify::new() }
    }

    /// Locks the gate for `act`, and wakes [`run`] if `act` has added a held task.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut Gate) -> T) -> T {
        let mut gate = self.gate.lock();
        let held = gate.held.len();
        let result = act(&mut gate);
        if gate.held.len() > held {
            self.wake.notify_one();
        }
        result
    }
}

/// Waits until every node with a live lease routes by the stored statuses of the tasks on
/// `node_id`. That node is stopping its tasks on its own, because its machine is shutting down.
/// Returns false if the nodes did not confirm. Open requests get the remainder of the same time
/// limit, regardless of their drain timeout.
pub(super) fn drained(context: &Context, node_id: NodeId) -> BoxFuture<'static, bool> {
    let state = context.store.view();
    let feeds = context.netfeeds.clone();
    let reachable = state.tasks_by_node(node_id).filter(|task| is_reachable(task));
    let versions: BTreeMap<_, _> = reachable.map(|task| (task.id, task.meta.version)).collect();
    let newest = versions.values().copied().max();
    let deadline = Instant::now() + state.heartbeats().lease + CONFIRMED_FOR;
    Box::pin(async move {
        let Some(version) = newest else { return true };
        let confirmed = feeds.wait_confirmed(version, deadline).await;
        tokio::time::sleep(LOOKUP_GRACE).await;
        while Instant::now() < deadline
            && feeds.draining().iter().any(|id| versions.contains_key(id))
        {
            tokio::time::sleep(LEASES_PERIOD).await;
        }
        confirmed.is_ok()
    })
}

/// Releases held tasks as the nodes confirm network versions, or as their leases end.
pub(super) async fn run(gate: &SharedGate, store: &Store, feeds: &FeedTerm, live: &Mutex<Live>) {
    let mut progress = feeds.progress();
    loop {
        progress.borrow_and_update();
        if gate.with(|gate| !gate.held.is_empty()) {
            let confirmed = feeds.confirmed();
            let state = store.view();
            let draining = feeds.draining();
            let opened =
                gate.with(|gate| gate.release(&state, confirmed, draining, Instant::now()));
            for version in &opened.overdue {
                let nodes = feeds.missing(*version);
                warn!(%version, ?nodes, "stopping tasks although some nodes have not confirmed that they stopped \
                     routing to them");
            }
            resend_drained(live, &opened.tasks);
            feeds.pace().await;
        }
        let next = gate.with(|gate| gate.next());
        let deadline = async {
            match next {
                Some(at) => {
                    tokio::time::sleep_until(at.min(Instant::now() + LEASES_PERIOD)).await;
                }
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = gate.wake.notified() => {}
            () = deadline => {}
            changed = progress.changed(), if next.is_some() => if changed.is_err() {
                return;
            },
        }
    }
}
