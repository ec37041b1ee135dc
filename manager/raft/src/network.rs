//! Raft's messages to other members, over [`Connector`].
//!
//! Entries are sent over a long-lived stream. Requests are pipelined, and responses arrive in
//! order. Every wait has a timeout, so that a disconnected member does not stall the others.
//!
//! No timeout assumes low latency between members. openraft suggests its heartbeat period and its
//! election timeout as timeouts, but a round trip may take longer than those, and openraft accepts
//! late responses too.

use super::backlog::Transfer;
use super::contact::Contacts;
use super::options::Timing;
use super::state_machine::{Files, SnapshotFile};
use super::types::{LogId, Payload, TypeConfig, Vote};
use super::wire::{self, AppendReply, Hello, SnapshotMessage, SnapshotReply, WireVote};
use futures_util::stream::{self, FuturesUnordered, Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::SnapshotOf;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use shoal_model::RaftNodeId;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::Method;
use shoal_transport::limits::travel_time;
use shoal_transport::{Connector, Expect, RpcReceiver, RpcSender};
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

type RpcFailure = RPCError<TypeConfig>;

/// Maximum number of append requests in flight to one member.
const PIPELINE_DEPTH: usize = 32;
/// Maximum time to hold back a new commit index, in case it can be sent along with new entries.
/// Sending it alone immediately would take CPU time from the caller that is waiting for the
/// committed write.
const COMMIT_NEWS_DELAY: Duration = Duration::from_millis(1);
/// The delay before retrying a member that did not respond.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Timeout for sending and installing one snapshot.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(300);
/// How long a snapshot transfer may go without progress.
const SNAPSHOT_STALL: Duration = Duration::from_secs(30);

/// The members' current addresses, which may be newer than the one a client was created with.
#[derive(Debug, Clone, Default)]
pub(crate) struct AddressBook(Arc<Mutex<BTreeMap<RaftNodeId, ManagerPeer>>>);

impl AddressBook {
    /// Updates the addresses from the newest membership.
    pub(crate) fn update(&self, members: BTreeMap<RaftNodeId, ManagerPeer>) {
        *self.0.lock() = members;
    }

    /// How many members there are.
    fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// Returns the current address of a member.
    pub(crate) fn get(&self, id: RaftNodeId) -> Option<ManagerPeer> {
        self.0.lock().get(&id).cloned()
    }
}

/// Creates one client for each member.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) own_id: RaftNodeId,
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) book: AddressBook,
    pub(crate) contacts: Contacts,
    pub(crate) timing: Timing,
    pub(crate) files: Files,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: RaftNodeId, node: &ManagerPeer) -> PeerClient {
        PeerClient {
            network: self.clone(),
            target,
            made_with: node.clone(),
            sends_heartbeats: false,
            idle: None,
        }
    }

    async fn new_heartbeat_client(&mut self, target: RaftNodeId, node: &ManagerPeer) -> PeerClient {
        PeerClient { sends_heartbeats: true, ..self.new_client(target, node).await }
    }
}

/// A client of one member.
pub(crate) struct PeerClient {
    network: Network,
    target: RaftNodeId,
    made_with: ManagerPeer,
    sends_heartbeats: bool,
    /// An append stream with no request in flight.
    idle: Option<(RpcSender, RpcReceiver)>,
}

fn unreachable(reason: impl ToString) -> RpcFailure {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

fn timed_out(what: &str, limit: Duration) -> RpcFailure {
    unreachable(format!("no response to {what} within {} ms", limit.as_millis()))
}

impl PeerClient {
    async fn open(&self, method: Method) -> Result<(RpcSender, RpcReceiver), RpcFailure> {
        let peer = self.network.book.get(self.target);
        let peer = peer.as_ref().unwrap_or(&self.made_with);
        self.network.contacts.calling(self.target, peer);
        let stream = self
            .network
            .connector
            .open(peer.addr, Expect::exactly(peer), method)
            .await
            .map_err(|err| self.failed(super::error::chain(&err)))?;
        let (mut sender, receiver) = stream.split();
        let hello = Hello { from: self.network.own_id, to: self.target };
        sender.send(&hello).await.map_err(unreachable)?;
        Ok((sender, receiver))
    }

    fn failed(&self, err: impl std::fmt::Display) -> RpcFailure {
        self.network.contacts.failed(self.target, &err);
        unreachable(err)
    }

    /// Sends a heartbeat, and resends it on a new stream every heartbeat period until any copy gets
    /// a response.
    ///
    /// openraft sends a member no further heartbeat while the previous one is in flight. Without
    /// the copies, one lost packet or a long round trip would start an election.
    async fn heartbeat(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        let request = append_request(&rpc);
        let sent = Instant::now();
        let mut idle = self.idle.take();
        let timing = self.network.timing;
        let client = &*self;
        let first_answer = async {
            let mut copies = FuturesUnordered::new();
            loop {
                copies.push(client.append_once(idle.take(), &request));
                if let Ok(Some(answer)) = timeout(timing.heartbeat, copies.next()).await {
                    return answer;
                }
            }
        };
        let limit = timing.answer_deadline() + self.network.contacts.backlog.delay();
        let answer = timeout(limit, first_answer).await;
        let answer = answer.unwrap_or_else(|_| Err(timed_out("a heartbeat", limit)));
        let (result, stream) =
            answer.inspect_err(|err| self.network.contacts.failed(self.target, err))?;
        self.network.contacts.answered(self.target);
        // Keep the stream for reuse only on success, because the member closes it after rejecting a
        // request.
        self.idle = stream.filter(|_| result.is_ok());
        self.screen(result, rpc.vote, sent).await
    }

    /// Returns the response to a request that was `sent` under `vote`, unless it shows that the
    /// member has lost acknowledged entries. Such a member may have lost a vote too, so it is told
    /// to stop, and counts as unreachable.
    ///
    /// In a cluster of two members, the lost entries are sent again instead. A stopped member could
    /// not recover there, because there would be no quorum. Resending is safe, because no other
    /// leader can have been elected without this leader's vote.
    async fn screen(
        &self,
        answer: AppendResult<TypeConfig>,
        vote: Vote,
        sent: Instant,
    ) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        let Network { contacts, book, .. } = &self.network;
        match &answer {
            Ok(Some(last)) => contacts.acknowledged(self.target, vote, *last),
            Err(AppendError::Conflict { log_id, .. })
                if book.count() > 2 && contacts.has_forgotten(self.target, vote, *log_id, sent) =>
            {
                self.unary::<(), ()>(Method::RaftLogLost, &()).await?;
                tracing::warn!(node_id = %self.made_with.node_id, "a manager has lost entries that it had acknowledged");
                return Err(unreachable("the Raft member's log has lost entries"));
            }
            Ok(None) | Err(_) => {}
        }
        Ok(answer)
    }

    /// Sends one request on `stream`, or on a new one, and returns the answer with that stream.
    async fn append_once(
        &self,
        mut stream: Option<(RpcSender, RpcReceiver)>,
        request: &wire::AppendRequest,
    ) -> Result<(AppendResult<TypeConfig>, Option<(RpcSender, RpcReceiver)>), RpcFailure> {
        let (sender, _) = match &mut stream {
            Some(stream) => stream,
            stream @ None => stream.insert(self.open(Method::RaftAppend).await?),
        };
        sender.send(request).await.map_err(unreachable)?;
        Ok((append_result(receive(&mut stream).await?)?, stream))
    }

    async fn unary<Req, Resp>(&self, method: Method, request: &Req) -> Result<Resp, RpcFailure>
    where
        Req: Serialize + Sync,
        Resp: DeserializeOwned,
    {
        let exchange = async {
            let (mut sender, mut receiver) = self.open(method).await?;
            sender.send(request).await.map_err(unreachable)?;
            let answer: Option<Resp> = receiver.recv().await.map_err(|err| self.failed(err))?;
            if answer.is_some() {
                self.network.contacts.answered(self.target);
            }
            answer
                .ok_or_else(|| unreachable("the Raft member closed the stream without a response"))
        };
        let limit = self.network.timing.answer_deadline();
        timeout(limit, exchange).await.map_err(|_| timed_out("a call", limit))?
    }

    async fn ask_for_vote(
        &self,
        method: Method,
        rpc: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        let request = wire::VoteRequest {
            vote: (&rpc.vote).into(),
            last: wire::log_id_to_wire(rpc.last_log_id.as_ref()),
            transfer: rpc.leadership_transfer_from.is_some(),
        };
        let reply: wire::VoteReply = self.unary(method, &request).await?;
        Ok(VoteResponse {
            vote: reply.vote.into(),
            vote_granted: reply.granted,
            last_log_id: wire::log_id_from_wire(reply.last),
        })
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
    ) -> Result<Vote, RpcFailure> {
        let (mut sender, mut receiver) = self.open(Method::RaftSnapshot).await?;
        let files = self.network.files.clone();
        let path = snapshot.snapshot.path;
        // The file may have been replaced by a newer snapshot, so the metadata is taken from the
        // file.
        let content = files
            .read_elsewhere(path)
            .await
            .and_then(|content| {
                content.ok_or_else(|| std::io::Error::other("there is no snapshot"))
            })
            .map_err(|err| RPCError::Network(NetworkError::from_string(err)))?;
        let meta = (&content.meta).into();
        let head = SnapshotMessage::Head { vote: WireVote::from(&vote), meta };
        let pages = content.pages.len() as u64;
        let messages = std::iter::once(head)
            .chain(content.pages.into_iter().map(SnapshotMessage::Page))
            .chain(std::iter::once(SnapshotMessage::End { pages }));
        for message in messages {
            timeout(SNAPSHOT_STALL, sender.send(&message))
                .await
                .map_err(|_| timed_out("a part of a snapshot", SNAPSHOT_STALL))?
                .map_err(unreachable)?;
        }
        let reply: SnapshotReply =
            receiver.recv().await.map_err(unreachable)?.ok_or_else(|| {
                unreachable("the Raft member closed the stream before the snapshot was installed")
            })?;
        reply.map(Vote::from).map_err(unreachable)
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        let input = Box::pin(stream::once(async { rpc }));
        let mut answers = self.stream_append(input, option).await?;
        let answer = answers.next().await;
        answer.ok_or_else(|| unreachable("the Raft member closed the stream without a response"))?
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig>, RpcFailure>>, RpcFailure>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.sends_heartbeats {
                let answers: BoxStream<'s, _> =
                    Box::pin(stream::unfold((self, input), next_heartbeat));
                return Ok(answers);
            }
            let session = AppendSession {
                limit: self.network.timing.answer_deadline(),
                answered_at: Instant::now(),
                stream: self.idle.take(),
                client: self,
                input: Some(input),
                held: None,
                under_way: VecDeque::new(),
                matching: VecDeque::new(),
            };
            let answers: BoxStream<'s, _> = Box::pin(stream::unfold(Some(session), next_answer));
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        self.ask_for_vote(Method::RaftVote, rpc).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcFailure> {
        if self.network.contacts.is_leader_sending() {
            return Err(unreachable("the leader is still sending"));
        }
        self.ask_for_vote(Method::RaftPreVote, rpc).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let send = timeout(SNAPSHOT_DEADLINE, self.send_snapshot(vote, snapshot));
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = send => {
                let sent = sent.map_err(|_| timed_out("a snapshot", SNAPSHOT_DEADLINE))?;
                Ok(SnapshotResponse::new(sent?))
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcFailure> {
        let request = wire::TransferRequest {
            from_leader: req.from_leader().into(),
            to: *req.to_node_id(),
            last: wire::log_id_to_wire(req.last_log_id()),
        };
        let reply: wire::TransferReply = self.unary(Method::RaftTransferLeader, &request).await?;
        reply.map_err(unreachable)?;
        Ok(Ok(()))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_AFTER)))
    }
}

async fn next_heartbeat<S>(
    (client, mut input): (&mut PeerClient, S),
) -> Option<(Result<AppendResult<TypeConfig>, RpcFailure>, (&mut PeerClient, S))>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let request = input.next().await?;
    Some((client.heartbeat(request).await, (client, input)))
}

/// A request that is waiting for its response.
struct Sent {
    at: Instant,
    vote: Vote,
    /// The bytes of the request's commands.
    bytes: usize,
    transfer: Option<Transfer>,
    /// The responses that must still be returned for earlier requests, which were held back and
    /// merged into this one.
    covered: Vec<Option<LogId>>,
}

/// A request without entries, held back in case one with entries follows.
struct Held {
    request: AppendEntriesRequest<TypeConfig>,
    /// The time at which the request is sent at the latest.
    until: Instant,
    /// The responses to return for earlier held-back requests, which were merged into this one.
    covered: Vec<Option<LogId>>,
}

/// The in-flight requests on one append stream.
struct AppendSession<'s, S> {
    client: &'s mut PeerClient,
    /// The requests to send. `None` once all of them have been consumed.
    input: Option<S>,
    /// Opened only when the first request is ready. openraft applies its back-off inside `input`,
    /// so opening the stream earlier would retry a member that refuses streams in a tight loop.
    stream: Option<(RpcSender, RpcReceiver)>,
    held: Option<Held>,
    /// The requests that wait for their answers, oldest first.
    under_way: VecDeque<Sent>,
    /// When the last response arrived. A request's timeout runs from this time, because the request
    /// was queued behind the earlier ones.
    answered_at: Instant,
    /// Results still to be returned, from one response that covered several requests.
    matching: VecDeque<Option<LogId>>,
    limit: Duration,
}

type Answer<'s, S> =
    Option<(Result<AppendResult<TypeConfig>, RpcFailure>, Option<AppendSession<'s, S>>)>;

/// Sends any pending requests and waits for the next response. After a failure, a conflict or a
/// higher vote, the stream is dropped, along with the responses to any requests still in flight.
async fn next_answer<S>(session: Option<AppendSession<'_, S>>) -> Answer<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    let mut session = session?;
    let answer = session.advance().await;
    let PeerClient { network, target, .. } = &*session.client;
    match &answer {
        Ok(Some(_)) => network.contacts.answered(*target),
        Ok(None) => {}
        Err(err) => network.contacts.failed(*target, err),
    }
    match answer {
        Ok(Some(Ok(matching))) => Some((Ok(Ok(matching)), Some(session))),
        Ok(Some(refused)) => Some((Ok(refused), None)),
        Ok(None) => {
            session.client.idle = session.stream;
            None
        }
        Err(failure) => Some((Err(failure), None)),
    }
}

impl<S> AppendSession<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
{
    /// Returns the next response, or `None` when all sent requests have their responses and nothing
    /// is left to send.
    async fn advance(&mut self) -> Result<Option<AppendResult<TypeConfig>>, RpcFailure> {
        loop {
            if let Some(matching) = self.matching.pop_front() {
                return Ok(Some(Ok(matching)));
            }
            let oldest = self.under_way.front();
            let limit = self.limit_for(oldest.map_or(0, |sent| sent.bytes));
            let deadline = oldest.map(|sent| sent.at.max(self.answered_at) + limit);
            let may_send = self.under_way.len() < PIPELINE_DEPTH;
            let held_until = self.held.as_ref().map(|held| held.until);
            tokio::select! {
                biased;
                reply = receive(&mut self.stream), if deadline.is_some() => {
                    return self.answered(reply).await.map(Some);
                }
                request = next_of(&mut self.input), if self.input.is_some() && may_send => match request {
                    Some(request) => self.take(request).await?,
                    None => {
                        self.input = None;
                        self.send_held().await?;
                    }
                },
                () = at(held_until), if held_until.is_some() => self.send_held().await?,
                () = at(deadline), if deadline.is_some() => return Err(timed_out("entries", limit)),
                else => return Ok(None),
            }
        }
    }

    /// Returns the timeout for entries of this size. It assumes that the leader's bandwidth is
    /// divided among the copies for all members, plus one share for its other traffic.
    fn limit_for(&self, bytes: usize) -> Duration {
        let shares = self.client.network.book.count().max(1);
        self.limit + travel_time(bytes * shares)
    }

    /// Sends a request, or holds it back if it carries only the commit index, since the next
    /// request will carry that index too.
    async fn take(&mut self, request: AppendEntriesRequest<TypeConfig>) -> Result<(), RpcFailure> {
        let mut covered = Vec::new();
        let mut until = Instant::now() + COMMIT_NEWS_DELAY;
        if let Some(held) = self.held.take() {
            covered = held.covered;
            covered.push(held.request.prev_log_id);
            until = held.until;
        }
        if request.entries.is_empty() {
            self.held = Some(Held { request, until, covered });
            return Ok(());
        }
        self.send(request, covered).await
    }

    async fn send_held(&mut self) -> Result<(), RpcFailure> {
        match self.held.take() {
            Some(held) => self.send(held.request, held.covered).await,
            None => Ok(()),
        }
    }

    async fn send(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        covered: Vec<Option<LogId>>,
    ) -> Result<(), RpcFailure> {
        let (bytes, vote) = (command_bytes(&request), request.vote);
        let request = append_request(&request);
        let bytes_ahead: usize = self.under_way.iter().map(|sent| sent.bytes).sum();
        let limit = self.limit_for(bytes_ahead + bytes);
        let (sender, _) = match &mut self.stream {
            Some(stream) => stream,
            stream @ None => {
                let opened = timeout(self.limit, self.client.open(Method::RaftAppend))
                    .await
                    .map_err(|_| timed_out("opening a stream", self.limit))??;
                stream.insert(opened)
            }
        };
        let transfer = self.client.network.contacts.backlog.begin(bytes_ahead + bytes);
        timeout(limit, sender.send(&request))
            .await
            .map_err(|_| timed_out("sending entries", limit))?
            .map_err(unreachable)?;
        self.under_way.push_back(Sent { at: Instant::now(), vote, bytes, transfer, covered });
        Ok(())
    }

    async fn answered(
        &mut self,
        reply: Result<AppendReply, RpcFailure>,
    ) -> Result<AppendResult<TypeConfig>, RpcFailure> {
        let answered = self.under_way.pop_front();
        self.answered_at = Instant::now();
        let mut answer = append_result(reply?)?;
        if let Some(sent) = &answered {
            if let Some(transfer) = &sent.transfer {
                transfer.arrived();
            }
            answer = self.client.screen(answer, sent.vote, sent.at).await?;
        }
        Ok(answer.map(|matching| {
            self.matching.extend(answered.map(|sent| sent.covered).unwrap_or_default());
            self.matching.push_back(matching);
            self.matching.pop_front().flatten()
        }))
    }
}

fn append_request(request: &AppendEntriesRequest<TypeConfig>) -> wire::AppendRequest {
    wire::AppendRequest {
        vote: (&request.vote).into(),
        prev: wire::log_id_to_wire(request.prev_log_id.as_ref()),
        entries: request.entries.iter().map(Into::into).collect(),
        committed: wire::log_id_to_wire(request.leader_commit.as_ref()),
    }
}

fn command_bytes(request: &AppendEntriesRequest<TypeConfig>) -> usize {
    let proposals = request.entries.iter().filter_map(|entry| {
        let Payload::Normal(proposal) = &entry.payload else { return None };
        Some(proposal)
    });
    proposals.map(|proposal| proposal.commands.bytes_len()).sum()
}

fn append_result(reply: AppendReply) -> Result<AppendResult<TypeConfig>, RpcFailure> {
    match reply {
        AppendReply::Matching(id) => Ok(Ok(wire::log_id_from_wire(id))),
        // The protocol has no field for a conflict hint, so the leader finds the last matching
        // entry by binary search.
        AppendReply::Conflict(id) => {
            Ok(Err(AppendError::Conflict { log_id: id.into(), hint: None }))
        }
        AppendReply::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
        AppendReply::Stopped(reason) => {
            Err(unreachable(format!("the Raft member has stopped: {reason}")))
        }
    }
}

async fn next_of<S: Stream + Unpin>(input: &mut Option<S>) -> Option<S::Item> {
    input.as_mut()?.next().await
}

/// Sleeps until `time`. Returns at once if it is `None`.
async fn at(time: Option<Instant>) {
    if let Some(time) = time {
        sleep_until(time).await;
    }
}

async fn receive(stream: &mut Option<(RpcSender, RpcReceiver)>) -> Result<AppendReply, RpcFailure> {
    let closed = || unreachable("the Raft member closed the stream");
    let (_, receiver) = stream.as_mut().ok_or_else(closed)?;
    let reply = receiver.recv().await.map_err(unreachable)?;
    reply.ok_or_else(closed)
}
