//! The events of the cluster, as one manager sees them.
//!
//! No event contains the text of an error, because that text may quote a password.
//!
//! * `changes`: the one mapping from a change of the store to its event. Pure.
//! * `managers`: changes of leadership and reachability, which are not in the store.
//! * `sink`: where the events go.

mod changes;
mod managers;
mod sink;

pub use sink::EventSink;

use crate::context::Context;
use shoal_model::Timestamp;
use shoal_store::{WatchItem, Watcher};
use std::sync::Arc;

/// After this many events, wait for the sink to catch up, so that its queue keeps space for the
/// engine's events.
const BURST_EVENTS_MAX: usize = 512;

/// Passes the events from now on to `sink`. The tasks are not cancelled with the manager's loops,
/// so the last changes before a shutdown still have their events.
pub(crate) fn start(context: &Context, sink: Arc<dyn EventSink>) {
    let store = context.store.clone();
    shoal_spawn::spawn(follow_store(store.watch(), context.clock.now(), Arc::clone(&sink)));
    shoal_spawn::spawn(managers::follow(store, Arc::downgrade(&context.consensus), sink));
}

/// Runs until the store closes. A starting manager replays log entries from before `since`; their
/// events were already emitted.
async fn follow_store(mut watcher: Watcher, since: Timestamp, sink: Arc<dyn EventSink>) {
    let mut is_live = false;
    let mut count = 0_usize;
    while let Some(item) = watcher.next().await {
        let WatchItem::Changes(batch) = item else {
            tracing::debug!("this manager has skipped changes, and has no events for them");
            continue;
        };
        is_live |= batch.time >= since;
        if !is_live {
            continue;
        }
        for (number, change) in batch.changes.iter().enumerate() {
            let Some(event) = changes::event(change, batch.time) else { continue };
            sink.record(&event, Some((batch.version.0, number)));
            sink.announce(&event);
            count += 1;
            if count.is_multiple_of(BURST_EVENTS_MAX) {
                sink.flush().await;
            }
        }
    }
}
