//! The latest events in memory, and a bounded queue of new ones for each listener.

use crate::error::{EngineError, Result};
use crate::requests::EventFilter;
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use shoal_model::Timestamp;
use shoal_model::monitoring::event::{EVENT_FILTER_KEYS, Event};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::broadcast;

/// The maximum number of events that can be replayed with `since`.
const REPLAY_EVENTS_MAX: usize = 1024;
/// The most bytes of text in the events that are kept for replay. Every event of a container
/// repeats its labels, which may be long.
const REPLAY_BYTES_MAX: usize = 16 << 20;
/// The maximum number of events by which a listener may lag behind.
const LISTENER_EVENTS_MAX: usize = 1024;

/// Buffers the latest events, and forwards new ones to listeners.
#[derive(Debug)]
pub struct RecentEvents {
    past: VecDeque<Arc<Event>>,
    past_bytes: usize,
    sender: broadcast::Sender<Arc<Event>>,
}

/// One listener's subscription to [`RecentEvents`]. No event is lost between the past events and
/// the new ones.
#[derive(Debug)]
pub struct Subscription {
    filter: EventFilter,
    past: Vec<Arc<Event>>,
    receiver: broadcast::Receiver<Arc<Event>>,
}

impl Default for RecentEvents {
    fn default() -> Self {
        Self {
            past: VecDeque::with_capacity(REPLAY_EVENTS_MAX),
            past_bytes: 0,
            sender: broadcast::Sender::new(LISTENER_EVENTS_MAX),
        }
    }
}

impl RecentEvents {
    /// Adds an event, and evicts the oldest events once the buffer exceeds 1,024 events or 16 MiB.
    pub fn push(&mut self, event: Arc<Event>) {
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

    /// Returns the buffered events, oldest first.
    pub(crate) fn past(&self) -> impl Iterator<Item = &Arc<Event>> {
        self.past.iter()
    }

    /// How many subscriptions are open.
    pub fn listeners(&self) -> usize {
        self.sender.receiver_count()
    }

    /// Subscribes to new events, and also to the buffered events if the filter specifies a time.
    ///
    /// # Errors
    /// Fails if the filter has an unknown key.
    pub fn subscribe(&self, filter: EventFilter) -> Result<Subscription> {
        let is_unknown = |key: &&String| !EVENT_FILTER_KEYS.contains(&key.as_str());
        if let Some(key) = filter.filters.keys().find(is_unknown) {
            return Err(EngineError::invalid("filter", format!("'{key}'")));
        }
        let replays = filter.since.is_some() || filter.until.is_some();
        let past = if replays { self.past.iter().cloned().collect() } else { Vec::new() };
        Ok(Subscription { filter, past, receiver: self.sender.subscribe() })
    }
}

impl Subscription {
    /// Returns the time of this subscription's oldest event, or the current time if it has no past
    /// events.
    pub fn horizon(&self) -> Timestamp {
        self.past.iter().map(|event| event.time).min().unwrap_or_else(crate::clock::now)
    }

    /// Returns a stream of the events that match the filter. A listener that falls too far behind
    /// gets an error, which ends the stream.
    pub fn into_stream(self) -> BoxStream<'static, Result<Event>> {
        let Self { filter, past, receiver } = self;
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
        // The deadline only stops the wait for new events. Past events are delivered in full,
        // however long that takes.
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
        all.boxed()
    }
}
