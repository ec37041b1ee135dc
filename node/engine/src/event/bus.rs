//! The actor that puts the engine's events into a single order, and delivers them to listeners.

use crate::actors::{AbortOnPanic, MAILBOX_CAPACITY, message};
use crate::error::Result;
use crate::event::recent::{RecentEvents, Subscription};
use crate::requests::{EventFilter, EventTap};
use actix::{Actor, Addr, Context, Handler};
use shoal_model::monitoring::event::Event;
use std::sync::Arc;

/// The actor that buffers recent events and forwards new ones to listeners.
pub(crate) struct EventBus {
    recent: RecentEvents,
    tap: Option<Tap>,
    _guard: AbortOnPanic,
}

impl EventBus {
    pub(crate) fn new() -> Self {
        Self { recent: RecentEvents::default(), tap: None, _guard: AbortOnPanic::default() }
    }
}

impl Actor for EventBus {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
    }
}

/// Publishes an event.
pub(crate) struct Publish(pub(crate) Event);
message!(Publish => ());

impl Handler<Publish> for EventBus {
    type Result = ();

    fn handle(&mut self, message: Publish, _: &mut Self::Context) {
        let event = Arc::new(message.0);
        if let Some(Tap(tap)) = &self.tap {
            tap(&event);
        }
        self.recent.push(event);
    }
}

/// Installs a tap that receives every event before any listener does, starting with the past
/// events. The tap must not block.
pub(crate) struct Tap(pub(crate) EventTap);
message!(Tap => ());

impl Handler<Tap> for EventBus {
    type Result = ();

    fn handle(&mut self, tap: Tap, _: &mut Self::Context) {
        self.recent.past().for_each(|event| tap.0(event));
        self.tap = Some(tap);
    }
}

/// Subscribes to the events that pass a filter.
pub(crate) struct Listen(pub(crate) EventFilter);
message!(Listen => Result<Subscription>);

impl Handler<Listen> for EventBus {
    type Result = Result<Subscription>;

    fn handle(&mut self, Listen(filter): Listen, _: &mut Self::Context) -> Self::Result {
        self.recent.subscribe(filter)
    }
}

/// Returns the number of open event streams.
pub(crate) struct CountListeners;
message!(CountListeners => usize);

impl Handler<CountListeners> for EventBus {
    type Result = usize;

    fn handle(&mut self, _: CountListeners, _: &mut Self::Context) -> usize {
        self.recent.listeners()
    }
}

/// Queues the event immediately, so that events keep the order of the calls. The future completes
/// when the bus has received the event.
pub(crate) fn publish(bus: &Addr<EventBus>, event: Event) -> impl Future<Output = ()> + use<> {
    // The address is cloned because each clone may queue one message even when the mailbox is full.
    let sent = bus.clone().send(Publish(event));
    async move {
        if sent.await.is_err() {
            tracing::debug!("dropped an event because the event bus has stopped");
        }
    }
}
