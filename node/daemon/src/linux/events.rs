//! Starts the node's event stream, and adds the events of the local manager to it.

use async_trait::async_trait;
use shoal_engine::EngineHandle;
use shoal_history::events::NodeEvents;
use shoal_manager::events::EventSink;
use shoal_model::monitoring::event::{Event, EventType};
use std::io;
use std::time::SystemTime;

/// Starts the journal with the engine's events so far, and an event for the daemon's start.
pub(crate) async fn start(engine: &EngineHandle, id: &str, name: &str) -> io::Result<NodeEvents> {
    let events = NodeEvents::start(engine).await?;
    let started = Event::new(EventType::Daemon, "start", id, SystemTime::now().into());
    events.journal().write(&started.with("name", name), None);
    Ok(events)
}

pub(super) struct ManagerEvents(pub(super) NodeEvents);

#[async_trait]
impl EventSink for ManagerEvents {
    fn announce(&self, event: &Event) {
        self.0.announce(event);
    }

    fn record(&self, event: &Event, entry: Option<(u64, usize)>) {
        self.0.journal().write(event, entry);
    }

    async fn flush(&self) {
        self.0.journal().flush().await;
    }
}
