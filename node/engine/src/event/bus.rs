//! The event bus: a bounded history, and a bounded queue for each listener.

use crate::actors::{AbortOnPanic, MAILBOX_CAPACITY, message};
use crate::error::{EngineError, Result};
use crate::event::{EVENT_FILTER_KEYS, Event};
use crate::requests::EventFilter;
use actix::{Actor, Addr, Context, Handler};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use shoal_model::Timestamp;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::broadcast;

/// Events that can be replayed with `since`.
const REPLAY_EVENTS_MAX: usize = 1024;
/// Bytes of their texts. Every event of a container repeats its labels, which may be long.
const REPLAY_BYTES_MAX: usize = 16 << 20;
/// Events that a listener may lag behind.
const LISTENER_EVENTS_MAX: usize = 1024;

/// Remembers and forwards events.
pub(crate) struct EventBus {
    past: VecDeque<Arc<Event>>,
    past_bytes: usize,
    sender: broadcast::Sender<Arc<Event>>,
    tap: Option<Tap>,
    _guard: AbortOnPanic,
}

impl EventBus {
    pub(crate) fn new() -> Self {
        Self {
            past: VecDeque::with_capacity(REPLAY_EVENTS_MAX),
            past_bytes: 0,
            sender: broadcast::Sender::new(LISTENER_EVENTS_MAX),
            tap: None,
            _guard: AbortOnPanic::default(),
        }
    }
}

impl Actor for EventBus {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
    }
}

/// Something happened.
pub(crate) struct Publish(pub(crate) Event);
message!(Publish => ());

impl Handler<Publish> for EventBus {
    type Result = ();

    fn handle(&mut self, message: Publish, _: &mut Self::Context) {
        let event = Arc::new(message.0);
        if let Some(Tap(tap)) = &self.tap {
            tap(&event);
        }
        self.past_bytes += event.text_bytes();
        while (self.past.len() == REPLAY_EVENTS_MAX || self.past_bytes > REPLAY_BYTES_MAX)
            && let Some(oldest) = self.past.pop_front()
        {
            self.past_bytes -= oldest.text_bytes();
        }
        self.past.push_back(Arc::clone(&event));
        // With no listeners, the event can be dropped.
        drop(self.sender.send(event));
    }
}

/// Is shown every event before any listener, beginning with the past ones. It must not block.
pub(crate) struct Tap(pub(crate) Box<dyn Fn(&Event) + Send>);
message!(Tap => ());

impl Handler<Tap> for EventBus {
    type Result = ();

    fn handle(&mut self, tap: Tap, _: &mut Self::Context) {
        self.past.iter().for_each(|event| tap.0(event));
        self.tap = Some(tap);
    }
}

/// Subscribes to past events since a given time, and to new ones.
struct Listen {
    replay: bool,
}
type Listening = (Vec<Arc<Event>>, broadcast::Receiver<Arc<Event>>);
message!(Listen => Listening);

impl Handler<Listen> for EventBus {
    type Result = actix::MessageResult<Listen>;

    fn handle(&mut self, message: Listen, _: &mut Self::Context) -> Self::Result {
        // Replay and subscription happen in one message, so that no event falls between them.
        let past = if message.replay { self.past.iter().cloned().collect() } else { Vec::new() };
        actix::MessageResult((past, self.sender.subscribe()))
    }
}

/// How many streams of events are open.
pub(crate) struct CountListeners;
message!(CountListeners => usize);

impl Handler<CountListeners> for EventBus {
    type Result = usize;

    fn handle(&mut self, _: CountListeners, _: &mut Self::Context) -> usize {
        self.sender.receiver_count()
    }
}

/// Queues the event at once, so events keep the order of the calls. The future ends when the bus has it.
pub(crate) fn publish(bus: &Addr<EventBus>, event: Event) -> impl Future<Output = ()> + use<> {
    // Each address has one place in the mailbox, even in a full one.
    let sent = bus.clone().send(Publish(event));
    async move {
        if sent.await.is_err() {
            tracing::debug!("an event came after the bus had stopped");
        }
    }
}

/// The time before which the bus remembers nothing, and a stream of events.
pub(crate) async fn listen(
    bus: &Addr<EventBus>,
    filter: EventFilter,
) -> Result<(Timestamp, BoxStream<'static, Result<Event>>)> {
    if let Some(key) = filter.filters.keys().find(|key| !EVENT_FILTER_KEYS.contains(&key.as_str()))
    {
        return Err(EngineError::invalid("filter", format!("'{key}'")));
    }
    let replay = filter.since.is_some() || filter.until.is_some();
    let (past, receiver) = bus.send(Listen { replay }).await?;
    let oldest = past.iter().map(|event| event.time).min().unwrap_or_else(crate::clock::now);
    let EventFilter { since, until, filters } = filter;
    let left = until.map(|until| until.since(crate::clock::now()));
    let live = stream::unfold(Some(receiver), |receiver| async move {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Ok(event) => Some((Ok(event), Some(receiver))),
            Err(broadcast::error::RecvError::Closed) => None,
            Err(broadcast::error::RecvError::Lagged(missed)) => {
                Some((Err(EngineError::EventsMissed { missed }), None))
            }
        }
    });
    // The deadline only ends the waiting. Past events are delivered in full, however long that takes.
    let live = match left {
        None => live.boxed(),
        Some(left) => live.take_until(tokio::time::sleep(left)).boxed(),
    };
    let past = stream::iter(past.into_iter().map(Ok));
    let wanted = move |event: &Event| {
        since.is_none_or(|since| event.time >= since)
            && until.is_none_or(|until| event.time <= until)
            && event.matches(&filters)
    };
    let all = past.chain(live).filter_map(move |event| {
        let event = match event {
            Ok(event) => wanted(&event).then(|| Ok((*event).clone())),
            Err(err) => Some(Err(err)),
        };
        std::future::ready(event)
    });
    Ok((oldest, all.boxed()))
}
