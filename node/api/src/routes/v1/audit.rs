//! Searches the audit logs of all managers, and changes their settings.
//!
//! A node is trusted only about itself, so the node name in each record is added here rather than
//! taken from the node.

use super::peers::{self, Peer};
use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::{ask, require_manager};
use crate::edge::table::Route;
use crate::edge::v1::{V1, query, v1, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use crate::stream::v1_lines;
use crate::time::{now, parse_time, rfc3339};
use axum::extract::State;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::Uri;
use shoal_engine::SyslogServer;
use shoal_history::audit::{LogState, Query, Record};
use shoal_history::merge::by_time;
use shoal_model::cluster::Redacted;
use shoal_model::cluster::audit::{AuditChange, AuditReceiver, AuditSettings, Destination};
use shoal_model::control::request::ChangeAudit;
use shoal_model::primitives::id::ReceiverId;
use shoal_model::rpc::RpcError;
use shoal_model::{NodeId, Timestamp};
use shoal_queries::questions::{ReadAudit, ReadAuditState};
use shoal_spawn::AbortOnDropHandle;
use shoal_transport::query::Nodes;
use shoal_wire::v1::audit::{self as wire, AuditLine, AuditQuery, TAIL_RECORDS_MAX};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The longest query. It is bounded because it goes to every manager, and is compared with every
/// record there.
const QUERY_BYTES_MAX: usize = 4 << 10;
/// The most pages that are read from one node. That is more than its journals can fill.
const PAGES_MAX: usize = 4_000;
/// How often new records are polled for while the client follows the log.
const FOLLOW_PERIOD: Duration = Duration::from_millis(500);
const WAITING_LINES_MAX: usize = 64;
const KEY_BYTES: usize = 32;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1_raw(&wire::AUDIT, ReadSensitive.admin(), search),
        v1(&wire::AUDIT_STATUS, ReadSensitive.admin(), status),
        v1(&wire::START_AUDIT, Write.admin(), |api, _| change(api, AuditChange::Record(true))),
        v1(&wire::STOP_AUDIT, Write.admin(), |api, _| change(api, AuditChange::Record(false))),
        v1(&wire::ADD_AUDIT_RECEIVER, Write.admin(), add_receiver).secret(),
        v1(&wire::REMOVE_AUDIT_RECEIVER, Write.admin(), |api, call| {
            change(api, AuditChange::RemoveReceiver(call.name))
        }),
    ]
}

async fn change(api: Api, change: AuditChange) -> ApiResult<()> {
    ask(&api, ChangeAudit(change)).await
}

async fn add_receiver(
    api: Api,
    call: V1<(), wire::NewAuditReceiver>,
) -> ApiResult<wire::AddedAuditReceiver> {
    let wire::NewAuditReceiver { url, name } = call.body;
    let (usual_name, key, destination) = if url.starts_with("https://")
        || url.starts_with("http://")
    {
        let key = rand::random::<[u8; KEY_BYTES]>().to_vec();
        let text = format!("whsec_{}", STANDARD.encode(&key));
        ("http", Some(text), Destination::Http { url: Redacted(url), key: Redacted(key) })
    } else if SyslogServer::at(&url).is_some() {
        ("syslog", None, Destination::Syslog { address: url })
    } else {
        let expected = "expected https:// or http://; or for syslog tcp+tls://, tcp:// or udp:// with HOST[:PORT], or unix:// with a path";
        return Err(ApiError::field("URL", expected));
    };
    let name = name.unwrap_or_else(|| usual_name.to_owned());
    let id = ReceiverId::from_bits(rand::random());
    let receiver = AuditReceiver { id, name: name.clone(), destination };
    change(api, AuditChange::AddReceiver(receiver)).await?;
    Ok(wire::AddedAuditReceiver { name, key })
}

fn settings(api: &Api) -> AuditSettings {
    api.audit.ops.as_ref().and_then(|ops| ops.settings()).unwrap_or_default()
}

/// Returns the managers, and the former managers that still have audit records.
fn keepers(api: &Api) -> Vec<Arc<Peer>> {
    let former = settings(api).keepers;
    let mut peers = peers::all(api);
    peers.retain(|peer| {
        peer.is_own || peer.is_manager || peer.id.is_some_and(|id| former.contains_key(&id))
    });
    peers.sort_by(|one, other| one.name.cmp(&other.name));
    peers
}

async fn status(api: Api, _: V1) -> ApiResult<wire::AuditStatus> {
    require_manager(&api)?;
    let (settings, nodes, peers) = (settings(&api), api.nodes(), keepers(&api));
    let mut asked = Vec::new();
    for peer in &peers {
        asked.push(nodes.ask(peer.id, &ReadAuditState));
    }
    let mut status = wire::AuditStatus {
        recording: api.audit.ops.as_ref().and_then(|ops| ops.is_recording()) == Some(true),
        chosen: settings.recording.is_some(),
        receivers: settings.receivers.iter().map(receiver_out).collect(),
        ..wire::AuditStatus::default()
    };
    let answers = join_all(asked).await;
    for (peer, answer) in peers.iter().zip(answers) {
        match answer {
            Ok(state) => status.managers.push(manager_out(peer, state, &settings)),
            Err(err) => status.silent.push(peers::silent(peer.id, peer.name.clone(), &err)),
        }
    }
    Ok(status)
}

fn receiver_out(receiver: &AuditReceiver) -> wire::AuditReceiver {
    let server = match &receiver.destination {
        Destination::Http { url, .. } => {
            let server = shoal_http::parse_url(&url.0).map(|url| url.origin());
            server.map(|server| server.ascii_serialization()).unwrap_or_default()
        }
        Destination::Syslog { address } => address.clone(),
    };
    wire::AuditReceiver { name: receiver.name.clone(), server }
}

fn manager_out(peer: &Peer, state: LogState, settings: &AuditSettings) -> wire::AuditManager {
    let journals = state.journals.iter().map(|usage| wire::AuditJournalUsage {
        journal: usage.journal,
        bytes: usage.bytes,
        bytes_max: usage.bytes_max,
        oldest: usage.oldest.map(rfc3339),
    });
    let deliveries = settings.receivers.iter().filter_map(|receiver| {
        let known = state.deliveries.get(&receiver.id).cloned();
        let delivery = known.or_else(|| peer.is_manager.then(Default::default))?;
        Some(wire::AuditDelivery {
            receiver: receiver.name.clone(),
            sent_until: (delivery.sent != Timestamp::default()).then(|| rfc3339(delivery.sent)),
            behind: delivery.sent < state.newest,
            failing_since: delivery.trouble.as_ref().map(|trouble| rfc3339(trouble.since)),
            problem: delivery.trouble.map(|trouble| trouble.message),
        })
    });
    wire::AuditManager {
        name: peer.name.clone(),
        journals: journals.collect(),
        deliveries: deliveries.collect(),
        lost: state.lost,
        problem: state.problem.clone(),
    }
}

async fn search(State(api): State<Api>, uri: Uri) -> ApiResult {
    if uri.query().is_some_and(|query| query.len() > QUERY_BYTES_MAX) {
        let text = format!("the query has more than {QUERY_BYTES_MAX} bytes: use shorter filters");
        return Err(ApiError::bad_request(text));
    }
    let AuditQuery { since, until, tail, follow, user, stack, object, action, kind, outcome } =
        query(&uri)?;
    if tail > Some(TAIL_RECORDS_MAX) {
        let reason = format!("the maximum is {TAIL_RECORDS_MAX}: leave it out to get all records");
        return Err(ApiError::field("tail", reason));
    }
    let since = parse_time("since", &since.unwrap_or_default(), now())?;
    let until = parse_time("until", &until.unwrap_or_default(), now())?;
    if until.is_some() && since > until {
        return Err(ApiError::field("since", "it is after `until`"));
    }
    // A worker without an audit log refuses the search, because an empty answer would look like a
    // cluster in which nothing has happened.
    if !api.audit.ops.as_ref().is_some_and(|ops| ops.log().exists()) {
        require_manager(&api)?;
    }
    let query =
        Query { user, stack, object, action, kind, outcome, since, until, ..Query::default() };
    let (out, lines) = mpsc::channel(WAITING_LINES_MAX);
    let search = Search { api: api.clone(), query, out, places: BTreeMap::new() };
    let task = AbortOnDropHandle::new(shoal_spawn::spawn(search.run(tail, follow)));
    let next = |(mut lines, task): (mpsc::Receiver<AuditLine>, _)| async move {
        Some((lines.recv().await?, (lines, task)))
    };
    Ok(v1_lines(&api, stream::unfold((lines, task), next).boxed()))
}

struct Search {
    api: Api,
    query: Query,
    out: mpsc::Sender<AuditLine>,
    places: BTreeMap<Option<NodeId>, AuditCursor>,
}

/// The read position in one node's audit records.
#[derive(Default)]
struct AuditCursor {
    after: Option<Timestamp>,
    /// Whether the node's failure to answer was reported. It is not reported again until the node
    /// has answered.
    is_silent: bool,
}

/// A part of a node's answer.
enum Item {
    Record(Box<Record>),
    /// The response is complete, up to this serial.
    End(Timestamp),
    Failed(RpcError),
}

impl Search {
    /// Sends the matching records, and then new ones if `follow` is true. Returns `None` if the
    /// client has disconnected.
    async fn run(mut self, tail: Option<usize>, follow: bool) -> Option<()> {
        let begun = now();
        self.round(tail).await?;
        self.out.send(AuditLine::Synced).await.ok()?;
        // With `tail`, follow only from the start of this request. A node that has not responded
        // yet would otherwise send its entire history.
        let since =
            if tail.is_some() { self.query.since.max(Some(begun)) } else { self.query.since };
        while follow && self.query.until.is_none_or(|until| now() < until) {
            tokio::time::sleep(FOLLOW_PERIOD).await;
            for peer in keepers(&self.api) {
                let place = self.places.entry(peer.id).or_default();
                place.after = place.after.or(since);
            }
            self.round(None).await?;
        }
        Some(())
    }

    /// Sends the records that each node has after its cursor, or only the newest `tail` records of
    /// all nodes.
    async fn round(&mut self, tail: Option<usize>) -> Option<()> {
        let mut answers = Vec::new();
        for peer in keepers(&self.api) {
            let after = self.places.get(&peer.id).and_then(|place| place.after);
            let query = Query { after, is_backwards: tail.is_some(), ..self.query.clone() };
            let items = items(self.api.nodes(), peer.id, query, tail);
            answers.push(items.map(move |item| (Arc::clone(&peer), item)).boxed());
        }
        let mut merged = by_time(answers, |(_, item): &(Arc<Peer>, Item)| match item {
            Item::Record(record) => record.time,
            Item::End(_) | Item::Failed(_) => Timestamp(i64::MIN),
        });
        let mut newest = VecDeque::new();
        while let Some((peer, item)) = merged.next().await {
            match (self.receive(&peer, item), tail) {
                (Some(line @ AuditLine::Record(_)), Some(tail)) => {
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

    fn receive(&mut self, peer: &Peer, item: Item) -> Option<AuditLine> {
        let place = self.places.entry(peer.id).or_default();
        match item {
            Item::Record(record) => {
                place.after = place.after.max(Some(record.serial));
                let id = peer.id.map_or_else(|| peer.name.clone(), |id| id.to_string());
                Some(AuditLine::Record(Box::new(record.published(&id, &peer.name))))
            }
            Item::End(newest) => {
                *place = AuditCursor { after: place.after.max(Some(newest)), is_silent: false };
                None
            }
            Item::Failed(err) => (!std::mem::replace(&mut place.is_silent, true))
                .then(|| AuditLine::Silent(peers::silent(peer.id, peer.name.clone(), &err))),
        }
    }
}

/// A node's records, oldest first. Without a tail, only one page is in memory at a time.
fn items(
    nodes: Nodes,
    node: Option<NodeId>,
    query: Query,
    tail: Option<usize>,
) -> BoxStream<'static, Item> {
    let mut pages = pages(nodes, node, query).take(PAGES_MAX);
    let Some(tail) = tail else { return pages.flat_map(stream::iter).boxed() };
    let newest = async move {
        let mut found = Vec::new();
        // The first item is `Item::End` and not a record, so one more than `tail` is needed.
        while found.len() <= tail
            && let Some(page) = pages.next().await
        {
            found.extend(page);
        }
        found.reverse();
        stream::iter(found)
    };
    stream::once(newest).flatten().boxed()
}

/// Streams a node's records page by page, in the query's order. For a backwards query,
/// [`Item::End`] therefore comes first.
fn pages(nodes: Nodes, node: Option<NodeId>, query: Query) -> BoxStream<'static, Vec<Item>> {
    let next = move |query: Option<Query>| {
        let nodes = nodes.clone();
        async move {
            let query = query?;
            let page = match nodes.ask(node, &ReadAudit(query.clone())).await {
                Ok(page) => page,
                Err(err) => return Some((vec![Item::Failed(err)], None)),
            };
            let records = page.records.into_iter();
            let mut items: Vec<_> = records.map(|record| Item::Record(Box::new(record))).collect();
            let rest = if query.is_backwards {
                if query.before.is_none() {
                    items.insert(0, Item::End(page.newest));
                }
                page.next.map(|serial| Query { before: Some(serial), ..query })
            } else {
                items.extend(page.next.is_none().then_some(Item::End(page.newest)));
                page.next.map(|serial| Query { after: Some(serial), ..query })
            };
            Some((items, rest))
        }
    };
    stream::unfold(Some(query), next).boxed()
}
