//! Merges the events of a node's engine and of its manager into one stream, as Docker's `GET
//! /events` shows them.

use super::journal::Journal;
use super::query::{Frame, Query};
use futures_util::future::{self, BoxFuture, FutureExt as _};
use futures_util::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use shoal_engine::{EngineError, EngineHandle, EventFilter, RecentEvents};
use shoal_model::Timestamp;
use shoal_model::access::Access;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::monitoring::event::{Event, EventType, Scope};
use shoal_model::rpc::RpcError;
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

type Events = BoxStream<'static, Result<Event, EngineError>>;

/// All events of one node: the latest in memory, and the older ones in its journal. Clones share
/// both.
#[derive(Debug, Clone)]
pub struct NodeEvents {
    journal: Journal,
    recent: Arc<Mutex<RecentEvents>>,
}

impl NodeEvents {
    /// Starts the journal, and writes the engine's past events and all later ones to it.
    ///
    /// # Errors
    /// The journal's thread can't be started.
    pub fn start(engine: &EngineHandle) -> BoxFuture<'_, io::Result<Self>> {
        Box::pin(async move {
            let journal = Journal::start(&engine.options().data_root)?;
            let events = Self { journal, recent: Arc::default() };
            let shared = events.clone();
            let tap = move |event: &Arc<Event>| {
                shared.journal.write(event, None);
                shared.recent.lock().push(Arc::clone(event));
            };
            engine.tap_events(Box::new(tap)).await;
            Ok(events)
        })
    }

    /// The node's journal.
    pub const fn journal(&self) -> &Journal {
        &self.journal
    }

    /// Sends a cluster event to the listeners, if Docker has an equivalent event. The event is not
    /// written to the journal.
    pub fn announce(&self, event: &Event) {
        if let Some(event) = as_dockers(event.clone()) {
            self.recent.lock().push(Arc::new(event));
        }
    }

    /// How many streams of [`Self::listen`] are open.
    pub fn listeners(&self) -> usize {
        self.recent.lock().listeners()
    }

    /// Streams the Docker events that match the filter: first past events, if the filter specifies
    /// a time, and then new events.
    ///
    /// # Errors
    /// The filter has an unknown key.
    pub fn listen(&self, filter: EventFilter) -> BoxFuture<'_, Result<Events, EngineError>> {
        Box::pin(async move {
            let subscription = self.recent.lock().subscribe(filter.clone())?;
            let horizon = subscription.horizon();
            let recent = subscription.into_stream();
            Ok(self.older_than(horizon, filter).await.chain(recent).boxed())
        })
    }

    /// Like [`Self::listen`], for a client that can see only some stacks. All events are read from
    /// the journal, because only the journal records an event's stack. The caller must apply the
    /// filter's keys.
    ///
    /// # Errors
    /// The journal does not answer.
    pub fn listen_as(
        &self,
        access: Access,
        filter: EventFilter,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<Event, RpcError>>, RpcError>> {
        Box::pin(async move {
            let now = Timestamp::from(SystemTime::now());
            let EventFilter { since, until, .. } = filter;
            let query = Query {
                since: since.or(until.is_none().then_some(now)),
                until,
                follow: until.is_none_or(|until| until > now),
                visible_to: Some(access),
                ..Query::default()
            };
            let end = match until.filter(|_| query.follow) {
                Some(until) => tokio::time::sleep(until.since(now)).boxed(),
                None => future::pending().boxed(),
            };
            let events = self.journal.read(query).await?.try_filter_map(|frame| {
                future::ok(match frame {
                    Frame::Record(record) => as_dockers(record.event),
                    Frame::Begin(_) => None,
                })
            });
            Ok(events.take_until(end).boxed())
        })
    }

    /// Reads the events that are no longer in memory from the journal. Docker doesn't keep such old
    /// events at all, so an unreadable journal does not fail the request.
    async fn older_than(&self, horizon: Timestamp, filter: EventFilter) -> Events {
        let EventFilter { since, until, filters } = filter;
        if since.is_none_or(|since| since >= horizon) {
            return stream::empty().boxed();
        }
        let query = Query { since, until, filters, ..Query::default() };
        let frames = stream::iter(self.journal.read(query).await).flatten();
        let events = frames.filter_map(move |frame| {
            future::ready(match frame {
                Ok(Frame::Record(record)) if record.event.time < horizon => {
                    as_dockers(record.event)
                }
                Ok(_) | Err(_) => None,
            })
        });
        events.map(Ok).boxed()
    }
}

/// Returns the event with the attributes that Docker's API shows, or `None` for an event that only
/// the journal records.
fn as_dockers(mut event: Event) -> Option<Event> {
    if event.scope == Scope::Swarm {
        event.attributes.remove(STACK_LABEL);
    }
    match (event.kind, event.scope, event.author.clone()) {
        (EventType::Task | EventType::Stack | EventType::Condition, ..)
        | (EventType::Volume, Scope::Swarm, _) => None,
        (EventType::Daemon, ..) => (event.action == "reload").then_some(event),
        (_, Scope::Swarm, Some(author)) => Some(event.with("author", &*author)),
        _ => Some(event),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn docker_sees_the_author_of_a_service_but_no_stack_and_no_task() {
        let of_cluster = |kind| {
            let event = Event::new(kind, "update", "id", Timestamp(1)).with(STACK_LABEL, "shop");
            Event { scope: Scope::Swarm, ..event.by(Some("ann@one".into())) }
        };
        let shown = as_dockers(of_cluster(EventType::Service)).unwrap();
        assert_eq!(shown.attributes, [("author".to_owned(), "ann@one".to_owned())].into());
        for kind in [EventType::Task, EventType::Stack, EventType::Condition, EventType::Volume] {
            assert_eq!(as_dockers(of_cluster(kind)), None);
        }
    }
}
