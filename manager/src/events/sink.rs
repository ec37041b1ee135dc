//! The interface between a manager's events and the node that stores and shows them.

use async_trait::async_trait;
use shoal_model::monitoring::event::Event;

/// Receives the events of a manager.
#[async_trait]
pub trait EventSink: Send + Sync {
    /// Shows an event to the clients that listen on this node. It must not block.
    fn announce(&self, event: &Event);

    /// Queues an event for the node's journal. It must not block. `entry` is the index of the Raft
    /// entry that has caused the event, and the number of the change in that entry.
    fn record(&self, event: &Event, entry: Option<(u64, usize)>);

    /// Waits, for a bounded time, until the queued events are written.
    async fn flush(&self);
}
