//! The handle of one Raft member: start, propose, read, shut down.

use super::backlog::Backlog;
use super::commands::Commands;
use super::contact::Contacts;
use super::error::{StartError, chain};
use super::intake::{GATHERING_MAX, Intake, Waiting};
use super::journal::{Journal, LogImage};
use super::leadership::{self, Watcher};
use super::log_store::LogStore;
use super::network::{AddressBook, Network};
use super::options::{RaftOptions, Timing};
use super::reads::ReadRounds;
use super::roster::Roster;
use super::runtime::Executor;
use super::segment::SEGMENT_BYTES;
use super::server::Server;
use super::slow_syncs::{SlowSyncs, SyncStats};
use super::state_machine::{Applier, Files, UnreadableLog, decode_commands};
use super::stop::{Restart, StopCause};
use super::types::{Payload, Proposal, TypeConfig};
use super::writer::WriterHandle;
use super::{LogError, Raft};
use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::{
    ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError,
};
use openraft::raft::ClientWriteResponse;
use openraft::{Instant as _, LinearizerOption, RaftMetrics, ReadPolicy, ServerState};
use shoal_model::Opaque;
use shoal_model::cluster::level::FEATURE_LEVEL;
use shoal_model::codec;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::Method;
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, Command, Outcome, StoreAction};
use shoal_model::{RaftNodeId, Version};
use shoal_spawn::AbortOnDropHandle;
use shoal_store::bounds::COMMAND_BYTES_MAX;
use shoal_store::consensus::{Leadership, ProposeError, WallClock};
use shoal_store::{State, Store};
use shoal_transport::limits::travel_time;
use shoal_transport::{Peer, RpcStream};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The delay before retrying a request while the leader has no lease.
const LEASE_RETRY: Duration = Duration::from_millis(5);
/// How often a pending proposal checks that there is still a quorum.
const QUORUM_LOOK: Duration = Duration::from_millis(200);
/// Maximum wait for another member to take over leadership before a shutdown proceeds anyway.
const HAND_OVER_MAX: Duration = Duration::from_secs(1);

type WriteResult =
    Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

/// A handle to the local member of Raft. Clones refer to the same member.
#[derive(Clone)]
pub struct RaftHandle {
    pub(crate) inner: Opaque<Inner>,
}

/// A job that submits one batch of proposals to Raft. If it is dropped without running, because
/// Raft's thread has exited, it abandons the waiting proposals.
struct Carrier(Option<RaftHandle>);

impl Carrier {
    async fn run(mut self) {
        if let Some(handle) = self.0.take() {
            handle.carry().await;
        }
    }
}

impl Drop for Carrier {
    fn drop(&mut self) {
        if let Some(handle) = &self.0 {
            handle.inner.intake.abandon();
        }
    }
}

/// An entry in flight. It delays the next entry until [`Self::make_way`] is called, or until it
/// completes with any outcome.
struct InFlight<'a>(Option<&'a RaftHandle>);

impl InFlight<'_> {
    fn make_way(&mut self) {
        if let Some(handle) = self.0.take()
            && handle.inner.intake.make_way()
        {
            handle.send_carrier();
        }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.make_way();
    }
}

pub(crate) struct Inner {
    pub(crate) raft: Raft,
    pub(crate) own_id: RaftNodeId,
    /// This manager as a member.
    own: ManagerPeer,
    pub(crate) timing: Timing,
    store: Store,
    log: Arc<parking_lot::Mutex<LogImage>>,
    clock: Arc<dyn WallClock>,
    executor: Executor,
    pub(crate) server: Server,
    syncs: SlowSyncs,
    stop: StopCause,
    leadership: watch::Receiver<Leadership>,
    snapshot_interval: Arc<AtomicU64>,
    entries_kept: Arc<AtomicU64>,
    old_snapshots_kept: Arc<AtomicU64>,
    cancel: CancellationToken,
    intake: Intake,
    reads: ReadRounds,
    writer_ended: Mutex<Option<oneshot::Receiver<()>>>,
    /// Held during a change of the members, so that only one runs at a time.
    pub(crate) changing_members: Mutex<()>,
}

impl RaftHandle {
    /// Loads the state from disk and starts participating in Raft. A member without any data waits
    /// for [`Self::bootstrap`], or for a leader to add it.
    ///
    /// # Errors
    /// See [`StartError`]. No attempt is made to repair a damaged log or snapshot by guessing.
    pub fn start(options: RaftOptions) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open(options))
    }

    async fn open(options: RaftOptions) -> Result<Self, StartError> {
        let config = options.timing.config()?;
        let executor = Executor::new(options.placement.clone(), options.seed);
        let stop = StopCause::default();
        let files = Files::new(&options, executor.clone());
        let (journal, image, applier) =
            open_files(&executor, &files, options.store.clone(), stop.clone()).await?;
        let sync_time = options.disk.simulated_sync_time();
        let (writer, ended) = WriterHandle::start(journal, &executor, sync_time, stop.clone())?;
        let syncs = writer.syncs.clone();
        let log = LogStore::new(image, writer);
        let network = new_network(&options, files.clone());
        let (book, contacts) = (network.book.clone(), network.contacts.clone());
        let started = start_library(&executor, config, network, log.clone(), applier).await;
        let raft = started.map_err(|err| StartError::Raft {
            raft_id: options.raft_id,
            reason: stop.get().unwrap_or_else(|| err.to_string()),
        })?;
        let (sender, leadership) = watch::channel(Leadership::Follower { leader: None });
        let snapshot_interval = Arc::new(options.snapshot_interval_entries.into());
        let entries_kept = Arc::default();
        let cancel = CancellationToken::new();
        let roster = start_roster(&options, &raft, &log, &executor, cancel.clone());
        let watcher = Watcher {
            roster: Arc::clone(&roster),
            raft: raft.clone(),
            log: log.clone(),
            files: files.clone(),
            node_id: options.node_id,
            timing: options.timing,
            book,
            backlog: contacts.backlog.clone(),
            stop: stop.clone(),
            snapshot_interval: Arc::clone(&snapshot_interval),
            entries_kept: Arc::clone(&entries_kept),
            leadership: sender,
            cancel: cancel.clone(),
        };
        drop(executor.spawn(watcher.run()));
        let own_id = options.raft_id;
        let server =
            Server { own_id, raft: raft.clone(), files, contacts, roster, stop: stop.clone() };
        let inner = Inner {
            old_snapshots_kept: Arc::clone(&server.files.old_kept),
            server,
            raft,
            own_id,
            own: own_peer(&options),
            timing: options.timing,
            store: options.store,
            log: log.shared_image(),
            clock: options.clock,
            executor,
            syncs,
            stop,
            leadership,
            snapshot_interval,
            entries_kept,
            cancel,
            intake: Intake::default(),
            reads: ReadRounds::default(),
            writer_ended: Mutex::new(Some(ended)),
            changing_members: Mutex::new(()),
        };
        Ok(Self { inner: Opaque::new(inner) })
    }

    /// Whether this member has a log: it was bootstrapped, or a leader added it.
    ///
    /// # Errors
    /// [`ProposeError::Shutdown`].
    pub fn is_initialized(&self) -> BoxFuture<'_, Result<bool, ProposeError>> {
        Box::pin(
            async move { self.inner.raft.is_initialized().await.map_err(|_| self.shut_down()) },
        )
    }

    /// Creates a cluster with this member as its only member, and commits the first entries.
    ///
    /// # Errors
    /// [`ProposeError::Membership`] if a log already exists. Otherwise, the same errors as
    /// `propose`.
    pub fn bootstrap(
        &self,
        first: Vec<Vec<StoreAction>>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let inner = &self.inner;
            let raft = inner.raft.clone();
            let members = BTreeMap::from([(inner.own_id, inner.own.clone())]);
            raft.initialize(members).await.map_err(|err| match err {
                RaftError::APIError(err) => ProposeError::Membership {
                    reason: format!("this manager can't create a cluster: {err}"),
                },
                RaftError::Fatal(_) => self.shut_down(),
            })?;
            let mut leadership = inner.leadership.clone();
            let founded = leadership
                .wait_for(|now| !matches!(now, Leadership::Follower { .. }))
                .await
                .is_ok_and(|now| now.is_leader());
            if !founded {
                return Err(self.shut_down());
            }
            for actions in first {
                self.propose_actions(None, actions).await?;
            }
            Ok(())
        })
    }

    /// Returns the roster, which determines whose messages this member accepts.
    pub fn roster(&self) -> &Roster {
        &self.inner.server.roster
    }

    /// Stops this member in the background, because its log has lost acknowledged entries. The log
    /// can never be opened again, and [`Self::restart`] returns [`Restart::LogLost`].
    pub fn abandon_log(&self) {
        let server = self.inner.server.clone();
        drop(self.inner.executor.spawn(async move {
            if let Err(err) = server.abandon_log().await {
                tracing::debug!(err = chain(&err), "Raft had stopped already");
            }
        }));
    }

    /// Serves one stream from another member. Handles the methods whose names start with `Raft`,
    /// except `RaftJoin` and `RaftRejoin`, which go to the role manager.
    pub fn handle_rpc(&self, peer: Peer, method: Method, stream: RpcStream) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let server = self.inner.server.clone();
            // If the caller drops this future, the task that serves the stream is aborted too.
            let served = AbortOnDropHandle::new(
                self.inner.executor.spawn(async move { server.serve(method, stream).await }),
            );
            match served.await {
                Ok(Ok(())) => {}
                Ok(Err(err)) => {
                    tracing::debug!(addr = %peer.addr, ?method, err = chain(&err), "a Raft stream ended");
                }
                Err(err) => tracing::debug!(%err, "a Raft stream was closed by shutdown"),
            }
        })
    }

    /// Returns the state that results from applying every entry in this member's log. Also works
    /// after [`Self::shutdown`]. Entries not known to be committed are included, because a lost
    /// leader may have acknowledged them.
    ///
    /// # Errors
    /// An entry can't be read, or a snapshot is being installed.
    pub fn newest_state(&self) -> Result<State, UnreadableLog> {
        let applied = self.metrics().last_applied.map_or(0, |id| id.index);
        let log = self.inner.log.lock();
        let mut state = State::clone(&self.inner.store.view());
        let applied = applied.max(state.version().0);
        if log.purged.is_some_and(|purged| purged.index > applied) {
            return Err(UnreadableLog::Installing);
        }
        let rest: Vec<_> = log.range(applied + 1, u64::MAX).cloned().collect();
        drop(log);
        for entry in rest {
            if let Payload::Normal(proposal) = &entry.payload {
                for command in decode_commands(entry.log_id.index, proposal)? {
                    state.apply(entry.log_id.index, &command);
                }
            }
        }
        Ok(state)
    }

    /// Sets how many entries are kept in the log after a snapshot. Zero selects the default.
    pub fn set_entries_kept(&self, entries: u64) {
        self.inner.entries_kept.store(entries, Ordering::Relaxed);
    }

    /// Sets how many snapshots are kept in addition to the newest one.
    pub fn set_old_snapshots_kept(&self, count: u64) {
        self.inner.old_snapshots_kept.store(count, Ordering::Relaxed);
    }

    /// Sets the number of entries between two snapshots.
    pub fn set_snapshot_interval(&self, entries: u64) {
        self.inner.snapshot_interval.store(entries.max(1), Ordering::Relaxed);
    }

    /// Takes a snapshot now.
    ///
    /// # Errors
    /// [`ProposeError::Shutdown`].
    pub fn take_snapshot(&self) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(
            async move { self.inner.raft.trigger().snapshot().await.map_err(|_| self.shut_down()) },
        )
    }

    /// Hands leadership over if this member leads, leaves Raft, and closes the log. Returns once
    /// the last byte is on disk.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let inner = &self.inner;
            if self.metrics().state == ServerState::Leader
                && let Err(err) =
                    timeout(HAND_OVER_MAX, self.hand_over(None)).await.unwrap_or(Ok(()))
            {
                tracing::debug!(%err, "no manager took over leadership");
            }
            inner.stop.set("it was shut down".to_owned());
            inner.cancel.cancel();
            if let Err(err) = inner.raft.shutdown().await {
                tracing::warn!(%err, "Raft stopped with an error");
            }
            // Take the receiver, so that a second call does not wait for a signal that was already
            // delivered.
            let ended = inner.writer_ended.lock().await.take();
            if let Some(ended) = ended
                && timeout(HAND_OVER_MAX, ended).await.is_err()
            {
                tracing::debug!("the log writer is still busy with streams that are being closed");
            }
        })
    }

    pub(crate) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.inner.raft.metrics().borrow_watched().clone()
    }

    pub(crate) fn leadership_watch(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    pub(crate) fn shut_down(&self) -> ProposeError {
        let reason = self.inner.stop.get().unwrap_or_else(|| "Raft has ended".to_owned());
        ProposeError::Shutdown { reason }
    }

    pub(crate) async fn propose_actions(
        &self,
        author: Option<Arc<shoal_model::Author>>,
        actions: Vec<StoreAction>,
    ) -> Result<Version, ProposeError> {
        if self.inner.stop.get().is_some() {
            return Err(self.shut_down());
        }
        let (level, command) = self.encode(author, actions)?;
        let (answer, outcome) = oneshot::channel();
        let waiting = Waiting { level, command, answer };
        if self.inner.intake.add(waiting) {
            self.send_carrier();
        }
        outcome.await.unwrap_or_else(|_| Err(self.unknown_after_stop()))
    }

    fn send_carrier(&self) {
        let carrier = Carrier(Some(self.clone()));
        drop(self.inner.executor.spawn(carrier.run()));
    }

    /// Combines waiting proposals into one entry and submits it. Each proposer receives its own
    /// outcome.
    async fn carry(&self) {
        let batch = self.inner.intake.take();
        let mut in_flight = InFlight(Some(self));
        let level = batch.iter().map(|waiting| waiting.level).max().unwrap_or(1);
        if batch.is_empty() {
            return;
        }
        let commands = batch.iter().map(|waiting| waiting.command.as_slice());
        let proposal = Proposal { level, commands: Commands::gather(commands) };
        let answers: Vec<_> = batch.into_iter().map(|waiting| waiting.answer).collect();
        let write = self.write(|| self.inner.raft.client_write(proposal.clone()));
        let mut write = std::pin::pin!(write);
        let written = match timeout(GATHERING_MAX, write.as_mut()).await {
            Ok(written) => written,
            Err(_) => {
                in_flight.make_way();
                write.await
            }
        };
        in_flight.make_way();
        let mut outcomes = written.map(|response| response.data.0.into_iter());
        for answer in answers {
            let outcome = match &mut outcomes {
                Ok(outcomes) => match outcomes.next() {
                    Some(Outcome::Applied { version }) => Ok(version),
                    Some(Outcome::Rejected(rejection)) => Err(rejection.into()),
                    None => Err(self.unknown_after_stop()),
                },
                Err(err) => Err(err.clone()),
            };
            // A caller that stopped waiting does not need the answer.
            drop(answer.send(outcome));
        }
    }

    fn encode(
        &self,
        author: Option<Arc<shoal_model::Author>>,
        actions: Vec<StoreAction>,
    ) -> Result<(u32, Vec<u8>), ProposeError> {
        if actions.len() > ACTIONS_PER_COMMAND_MAX {
            return Err(ProposeError::TooManyActions {
                actions: actions.len(),
                actions_max: ACTIONS_PER_COMMAND_MAX,
            });
        }
        let agreed = self.inner.store.view().feature_level();
        // The feature level also determines how `apply` behaves, so every entry carries at least
        // the agreed level. A member that is too old must stop at any such entry.
        let mut level = agreed;
        for action in &actions {
            let needed = action.feature_level();
            if needed > agreed {
                return Err(ProposeError::FeatureLevel { needed, agreed });
            }
            if let StoreAction::RaiseFeatureLevel(raised) = action {
                if *raised > FEATURE_LEVEL {
                    return Err(ProposeError::FeatureLevel {
                        needed: *raised,
                        agreed: FEATURE_LEVEL,
                    });
                }
                // Mark this entry with the raised level, so that a member that can't read the
                // following entries stops at this entry, not later.
                level = level.max(*raised);
            }
        }
        let command = Command { time: self.inner.clock.now(), author, actions };
        let too_large = |bytes| ProposeError::TooLarge { bytes, bytes_max: COMMAND_BYTES_MAX };
        let bytes = codec::encode_at(agreed, &command).map_err(|err| match err {
            codec::CodecError::NeedsLevel { level: needed } => {
                ProposeError::FeatureLevel { needed, agreed }
            }
            _ => too_large(codec::VALUE_BYTES_MAX),
        })?;
        if bytes.len() > COMMAND_BYTES_MAX {
            return Err(too_large(bytes.len()));
        }
        Ok((level, bytes))
    }

    /// Submits a write and waits for its outcome. Retries while the leader is waiting for its
    /// lease.
    pub(crate) async fn write<F>(
        &self,
        send: impl Fn() -> F,
    ) -> Result<ClientWriteResponse<TypeConfig>, ProposeError>
    where
        F: Future<Output = WriteResult>,
    {
        if self.inner.stop.get().is_some() {
            return Err(self.shut_down());
        }
        let started = Instant::now();
        loop {
            let answer = self.unless_quorum_is_lost(send()).await?;
            let forward = match answer {
                Ok(response) => return Ok(response),
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => forward,
                Err(RaftError::APIError(err)) => return Err(self.explain(err)),
                Err(RaftError::Fatal(_)) => return Err(self.unknown_after_stop()),
            };
            let waits_for_lease =
                forward.reason == ForwardReason::LeaseExpired && self.may_get_lease(started);
            if !waits_for_lease {
                return Err(self.forwarded(&forward));
            }
            sleep(LEASE_RETRY).await;
        }
    }

    /// Whether a request that has waited since `started` should keep waiting for the leader's
    /// lease. With high latency to the other members, the lease can expire between two responses
    /// even though a majority is reachable. While large entries are in transit, it may not be
    /// renewed until they have arrived.
    fn may_get_lease(&self, started: Instant) -> bool {
        let timing = self.inner.timing;
        let silence = leadership::majority_silence(&self.metrics());
        let wait = if silence.is_none_or(|silence| silence >= self.silence_max()) {
            timing.election_max
        } else if self.backlog().is_empty() {
            timing.give_up
        } else {
            travel_time(COMMAND_BYTES_MAX)
        };
        started.elapsed() < wait
    }

    fn backlog(&self) -> &Backlog {
        &self.inner.server.contacts.backlog
    }

    /// Returns how long the majority may be unresponsive before a request gives up.
    fn silence_max(&self) -> Duration {
        self.inner.timing.silence_max() + self.backlog().delay()
    }

    /// Waits for an answer, but gives up if the quorum is lost.
    async fn unless_quorum_is_lost<T>(
        &self,
        answer: impl Future<Output = T>,
    ) -> Result<T, ProposeError> {
        let mut answer = std::pin::pin!(answer);
        let sent = Instant::now();
        loop {
            if let Ok(answer) = timeout(QUORUM_LOOK, answer.as_mut()).await {
                return Ok(answer);
            }
            let metrics = self.metrics();
            let grace = self.inner.timing.give_up + self.backlog().delay();
            let lost = !leadership::is_alone(&metrics)
                && leadership::quorum_age(&metrics).is_none_or(|age| age > grace);
            if lost && sent.elapsed() > grace {
                return Err(ProposeError::Unknown { reason: self.quorum_reason(&metrics) });
            }
        }
    }

    fn explain(&self, err: ClientWriteError<TypeConfig>) -> ProposeError {
        match err {
            ClientWriteError::ForwardToLeader(forward) => self.forwarded(&forward),
            ClientWriteError::LogEntryDiscarded(_) => ProposeError::Unknown {
                reason: "another manager became the leader in the meantime".to_owned(),
            },
            ClientWriteError::ChangeMembershipError(err) => {
                ProposeError::Membership { reason: err.to_string() }
            }
            ClientWriteError::PreconditionFailed(err) => {
                ProposeError::Membership { reason: err.to_string() }
            }
        }
    }

    fn unknown_after_stop(&self) -> ProposeError {
        let reason = self.inner.stop.get().unwrap_or_else(|| "Raft has ended".to_owned());
        ProposeError::Unknown { reason: format!("this manager stopped in the meantime: {reason}") }
    }

    pub(crate) fn forwarded(&self, forward: &ForwardToLeader<TypeConfig>) -> ProposeError {
        if forward.reason == ForwardReason::LeaseExpired {
            return self.no_quorum();
        }
        let own_id = self.inner.own_id;
        let leader = forward.leader_node.as_ref().filter(|_| forward.leader_id != Some(own_id));
        ProposeError::NotLeader { leader: leader.cloned() }
    }

    fn no_quorum(&self) -> ProposeError {
        let metrics = self.metrics();
        ProposeError::NoQuorum {
            reason: self.quorum_reason(&metrics),
            is_lasting: !self.silent(&metrics).is_empty(),
        }
    }

    /// Returns the voters that this member considers unreachable.
    fn silent(&self, metrics: &RaftMetrics<TypeConfig>) -> Vec<RaftNodeId> {
        let voters = metrics.membership_config.voter_ids();
        voters.filter(|id| !self.is_reachable(metrics, *id)).collect()
    }

    pub(crate) fn quorum_reason(&self, metrics: &RaftMetrics<TypeConfig>) -> String {
        let voters = metrics.membership_config.voter_ids().count();
        let silent: Vec<String> = self
            .silent(metrics)
            .into_iter()
            .filter_map(|id| leadership::peer_of(metrics, id))
            .map(|peer| format!("`{}` at {}", peer.node_id, peer.addr))
            .collect();
        if silent.is_empty() {
            return format!("too few of the {voters} managers have responded so far");
        }
        format!("{} of {voters} managers do not respond: {}", silent.len(), silent.join(", "))
    }

    /// Returns sync statistics for the log's disk.
    pub fn sync_stats(&self) -> SyncStats {
        self.inner.syncs.stats()
    }

    /// Returns the reason to restart this member after it has stopped. Returns `None` if it is
    /// running, or must stay stopped.
    pub fn restart(&self) -> Option<Restart> {
        self.inner.stop.restart()
    }

    /// Whether this member considers another member reachable.
    pub(crate) fn is_reachable(&self, metrics: &RaftMetrics<TypeConfig>, id: RaftNodeId) -> bool {
        if id == metrics.id {
            return true;
        }
        let Some(heartbeat) = &metrics.heartbeat else {
            return metrics.current_leader == Some(id);
        };
        let acked = heartbeat.get(&id).and_then(|acked| *acked);
        acked.is_some_and(|acked| acked.elapsed() < self.inner.timing.silence_max())
    }

    /// Confirms with a majority that this member is still the leader. All callers that arrive
    /// during one confirmation round share the next round.
    pub(crate) async fn barrier(&self) -> Result<(), ProposeError> {
        self.inner.reads.share(|| self.read_round()).await
    }

    async fn read_round(&self) -> Result<(), ProposeError> {
        if self.inner.stop.get().is_some() {
            return Err(self.shut_down());
        }
        let started = Instant::now();
        loop {
            // A round takes up to two round trips, because it waits for the heartbeat that is under
            // way.
            let round =
                LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(self.silence_max());
            let read = self.inner.raft.ensure_linearizable(round);
            let grace = self.inner.timing.give_up + self.backlog().delay();
            let answer = timeout(grace, read).await.map_err(|_| self.no_quorum())?;
            let retry = match answer {
                Ok(_) => return Ok(()),
                Err(RaftError::Fatal(_)) => return Err(self.shut_down()),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                    if forward.reason != ForwardReason::LeaseExpired {
                        return Err(self.forwarded(&forward));
                    }
                    self.forwarded(&forward)
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    self.no_quorum()
                }
            };
            if !self.may_get_lease(started) {
                return Err(retry);
            }
            sleep(LEASE_RETRY).await;
        }
    }
}

fn new_network(options: &RaftOptions, files: Files) -> Network {
    Network {
        own_id: options.raft_id,
        connector: Arc::clone(&options.connector),
        book: AddressBook::default(),
        contacts: Contacts::default(),
        timing: options.timing,
        files,
    }
}

fn own_peer(options: &RaftOptions) -> ManagerPeer {
    let key = options.connector.own_identity().current().map(|it| it.peer().public_key_digest);
    ManagerPeer { node_id: options.node_id, addr: options.advertise, key }
}

fn start_roster(
    options: &RaftOptions,
    raft: &Raft,
    log: &LogStore,
    executor: &Executor,
    cancel: CancellationToken,
) -> Arc<Roster> {
    let roster = Arc::new(Roster::new(raft.clone(), log.shared_image()));
    let asking = Arc::clone(&roster);
    let connector = Arc::clone(&options.connector);
    let own = options.node_id;
    let doubts = async move { asking.resolve_doubts(&*connector, own).await };
    drop(executor.spawn(cancel.run_until_cancelled_owned(doubts)));
    roster
}

async fn start_library(
    executor: &Executor,
    config: Arc<openraft::Config>,
    network: Network,
    log: LogStore,
    applier: Applier,
) -> Result<Raft, Box<dyn std::error::Error + Send + Sync>> {
    let own_id = network.own_id;
    let starting = async move { Raft::new(own_id, config, network, log, applier).await };
    Ok(executor.spawn(starting).await??)
}

type Opened = (Journal, LogImage, Applier);

async fn open_files(
    executor: &Executor,
    files: &Files,
    store: Store,
    stop: StopCause,
) -> Result<Opened, StartError> {
    let files = files.clone();
    let opened = executor
        .heavy(move || {
            let open = || -> Result<Opened, LogError> {
                let disk = Arc::clone(&files.disk);
                disk.create_dir_all(&files.directory)
                    .map_err(|err| LogError::io("create", &files.directory, err))?;
                // The applier is opened before the log, because it deletes unfinished files, and
                // the log needs disk space.
                let applier = Applier::open(store, files.clone(), stop)?;
                let (journal, image) = Journal::open(
                    disk,
                    &files.directory,
                    &files.key,
                    SEGMENT_BYTES,
                    applier.applied(),
                )?;
                Ok((journal, image, applier))
            };
            Ok(open())
        })
        .await;
    let opened = opened.map_err(|err| StartError::Thread { name: "blocking", err })?;
    Ok(opened?)
}
