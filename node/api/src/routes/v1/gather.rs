//! Merges the journals of all nodes into one stream of events, and follows them.
//!
//! A node is trusted only about itself. Its name is added to its events here, and events about
//! cluster objects are accepted only from managers.

use super::peers::{self, Answer, Peer};
use crate::convert::sentences::{self, Sentence};
use crate::state::Api;
use crate::time::{now, rfc3339};
use futures_util::stream::{self, BoxStream, SelectAll, StreamExt as _};
use shoal_history::events::{Frame, Query, Record, node_of};
use shoal_history::merge::by_time;
use shoal_model::monitoring::event::{Event, EventType, Scope};
use shoal_model::rpc::RpcError;
use shoal_model::{NodeId, Timestamp};
use shoal_spawn::AbortOnDropHandle;
use shoal_wire::v1::event::{self as wire, EventLine};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// How long a node's past events are waited for. Each event extends this by `PAST_WAIT_PER_EVENT`.
const PAST_WAIT_MAX: Duration = Duration::from_secs(20);
const PAST_WAIT_PER_EVENT: Duration = Duration::from_millis(1);
/// The most frames of past events that are read from one node. That is more than its files can
/// hold.
const PAST_FRAMES_MAX: usize = 400_000;
/// While events are followed, how often calls are opened to new nodes and to nodes whose call has
/// failed.
const CALL_PERIOD: Duration = Duration::from_secs(2);
/// How many recent events from Raft entries are remembered for deduplication. Every manager reports
/// the same events.
const SEEN_EVENTS_MAX: usize = 16_384;
const WAITING_LINES_MAX: usize = 64;

/// A response frame from a node, or the error that ended the node's response.
type Report = (Arc<Peer>, Result<Frame, RpcError>);
/// A node's frame or error while its events are followed. `None` is the end of its call.
type Followed = (Arc<Peer>, Option<Result<Frame, RpcError>>);

/// The state of one cluster-wide event query.
pub(super) struct Gathering {
    api: Api,
    query: Query,
    out: mpsc::Sender<EventLine>,
    peers: Vec<Arc<Peer>>,
    calls: BTreeMap<Option<NodeId>, Call>,
    seen: BTreeSet<(Timestamp, (u64, usize))>,
    is_following: bool,
}

#[derive(Default)]
struct Call {
    /// The serial up to which the node's events have been received.
    after: Option<Timestamp>,
    is_open: bool,
    /// Whether the node's failure to answer was reported. It is not reported again until the node
    /// has answered.
    is_silent: bool,
}

impl Gathering {
    /// Starts the query, and returns the stream of response lines. Dropping the stream ends all
    /// calls to nodes.
    pub(super) fn start(api: Api, query: Query) -> BoxStream<'static, EventLine> {
        let (out, lines) = mpsc::channel(WAITING_LINES_MAX);
        let peers = peers::all(&api);
        let (calls, seen) = Default::default();
        let gathering = Self { api, query, out, peers, calls, seen, is_following: false };
        let task = AbortOnDropHandle::new(if gathering.api.caller.is_admin() {
            shoal_spawn::spawn(gathering.run())
        } else {
            // Run a non-admin's query on blocking threads. Many concurrent searches of past events
            // would otherwise occupy all threads of the runtime.
            shoal_spawn::spawn(shoal_spawn::poll_blocking(Box::pin(gathering.run())))
        });
        let next = |(mut lines, task): (mpsc::Receiver<_>, _)| async move {
            Some((lines.recv().await?, (lines, task)))
        };
        stream::unfold((lines, task), next).boxed()
    }

    /// Sends the past events, and then new ones if the query follows. Returns `None` if the client
    /// has disconnected.
    async fn run(mut self) -> Option<()> {
        let begun = now();
        self.past().await?;
        self.out.send(EventLine::Synced).await.ok()?;
        if !self.query.follow || self.query.until.is_some_and(|until| until <= begun) {
            return Some(());
        }
        let left = self.query.until.map_or(Duration::MAX, |until| until.since(now()));
        tokio::time::timeout(left, self.follow(begun)).await.unwrap_or(Some(()))
    }

    async fn past(&mut self) -> Option<()> {
        let query = Query { follow: false, ..self.query.clone() };
        let answers = self.peers.iter().filter_map(|peer| {
            let answer = self.ask(peer, query.clone())?.take(PAST_FRAMES_MAX).boxed();
            let answer = peers::within(answer, PAST_WAIT_MAX, PAST_WAIT_PER_EVENT);
            let peer = Arc::clone(peer);
            Some(answer.map(move |frame| (Arc::clone(&peer), frame)).boxed())
        });
        let mut past = by_time(answers.collect(), |(_, frame): &Report| match frame {
            Ok(Frame::Record(record)) => record.event.time,
            Ok(Frame::Begin(_)) | Err(_) => Timestamp(i64::MIN),
        });
        let mut newest = VecDeque::new();
        while let Some(report) = past.next().await {
            match (self.receive(report), query.tail) {
                (Some(line @ EventLine::Event(_)), Some(tail)) => {
                    newest.push_back(line);
                    newest.drain(..newest.len().saturating_sub(tail));
                }
                (Some(line), _) => self.out.send(line).await.ok()?,
                (None, _) => {}
            }
        }
        for line in newest {
            self.out.send(line).await.ok()?;
        }
        Some(())
    }

    /// Streams new events from all nodes. A node that has not responded before is asked for its
    /// events since `begun`.
    async fn follow(&mut self, begun: Timestamp) -> Option<()> {
        self.is_following = true;
        let mut answers = SelectAll::new();
        let mut period = tokio::time::interval(CALL_PERIOD);
        period.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let report = tokio::select! {
                Some(report) = answers.next() => report,
                _ = period.tick() => {
                    answers.extend(self.call_again(begun));
                    continue;
                }
            };
            match report {
                (peer, Some(frame)) => {
                    if let Some(line) = self.receive((peer, frame)) {
                        self.out.send(line).await.ok()?;
                    }
                }
                (peer, None) => self.calls.entry(peer.id).or_default().is_open = false,
            }
        }
    }

    /// Calls each node that has no open call.
    fn call_again(&mut self, begun: Timestamp) -> Vec<BoxStream<'static, Followed>> {
        self.peers = peers::all(&self.api);
        let mut answers = Vec::new();
        for peer in self.peers.clone() {
            let call = self.calls.entry(peer.id).or_default();
            if std::mem::replace(&mut call.is_open, true) {
                continue;
            }
            let query =
                Query { after: call.after.or(Some(begun)), tail: None, ..self.query.clone() };
            let frames = stream::iter(self.ask(&peer, query)).flatten().map(Some);
            let ending = frames.chain(stream::iter([None]));
            answers.push(ending.map(move |frame| (Arc::clone(&peer), frame)).boxed());
        }
        answers
    }

    /// Sends the query to a node. Returns `None` for a node that can have no matching events.
    fn ask(&self, peer: &Peer, query: Query) -> Option<Answer<Frame>> {
        let swarm_only =
            query.visible_to.is_some() || query.node_id.is_some_and(|id| Some(id) != peer.id);
        if swarm_only && !peer.is_manager {
            return None;
        }
        let query = Query { swarm_only, ..query };
        Some(shoal_queries::events(self.api.nodes(), peer.id, query))
    }

    fn receive(&mut self, (peer, frame): Report) -> Option<EventLine> {
        let call = self.calls.entry(peer.id).or_default();
        match frame {
            Err(err) => (!std::mem::replace(&mut call.is_silent, true))
                .then(|| EventLine::Silent(peers::silent(peer.id, peer.name.clone(), &err))),
            Ok(Frame::Begin(serial)) => {
                call.is_silent = false;
                call.after = if self.is_following { call.after } else { Some(serial) };
                None
            }
            Ok(Frame::Record(record)) => {
                call.after = call.after.max(Some(record.serial));
                let event = self.accept(&peer, *record)?;
                Some(EventLine::Event(Box::new(self.write(&peer, event))))
            }
        }
    }

    /// Returns the event as the caller may see it. Returns `None` if it is a duplicate, or if the
    /// node is not trusted to report it.
    fn accept(&mut self, peer: &Peer, record: Record) -> Option<Event> {
        let (is_wanted, Record { entry, event, .. }) = (self.query.matches(&record), record);
        if !is_wanted || (event.scope == Scope::Local && is_of_cluster(event.kind)) {
            return None;
        }
        if event.scope == Scope::Swarm {
            // A manager that catches up reports old Raft entries as new, so while following, their
            // events are accepted only from the local manager.
            let is_late = self.is_following && entry.is_some();
            if !peer.is_own && (!peer.is_manager || is_late) {
                return None;
            }
            if entry.is_some_and(|entry| !self.seen.insert((event.time, entry))) {
                return None;
            }
            if self.seen.len() > SEEN_EVENTS_MAX {
                self.seen.pop_first();
            }
        }
        // The filters are applied again after redaction. Otherwise a read-only caller could use a
        // filter to confirm a guess at hidden text.
        Some(self.api.caller.visible(event)).filter(|event| event.matches(&self.query.filters))
    }

    fn write(&self, peer: &Peer, event: Event) -> wire::Event {
        let (node_id, node) = match event.scope {
            Scope::Local => (peer.id, Some(peer.name.clone())),
            Scope::Swarm => {
                let id = node_of(&event);
                (id, id.map(|id| peers::name(&self.peers, id)))
            }
        };
        let node_name = |id: NodeId| {
            self.peers.iter().find(|peer| peer.id == Some(id)).map(|peer| peer.name.clone())
        };
        let place = node_id.and_then(node_name);
        let Sentence { text, tone } = sentences::tell(&event, place.as_deref(), &node_name);
        let action = event.full_action();
        wire::Event {
            time: rfc3339(event.time),
            kind: event.kind.as_str().to_owned(),
            action,
            id: event.actor_id,
            attributes: event.attributes,
            scope: event.scope.as_str().to_owned(),
            author: event.author.as_deref().map(str::to_owned),
            node_id: node_id.map(|id| id.to_string()),
            node,
            text,
            tone,
        }
    }
}

/// Whether only the managers' store has objects of this kind.
const fn is_of_cluster(kind: EventType) -> bool {
    matches!(
        kind,
        EventType::Service
            | EventType::Node
            | EventType::Secret
            | EventType::Config
            | EventType::Task
            | EventType::Stack
            | EventType::Condition
    )
}
