//! The network feed: receives the node's network state from the leader, has the overlay apply it,
//! and reports the applied version.
//!
//! The feed connects to the manager that the session is open with, which is the leader. Without a
//! session, the node asks the other managers to relay the feed. Until one of them does, the last
//! state stays applied. After a daemon restart, the last state is reapplied before any task is
//! resumed.

use crate::clock::AgentClock;
use crate::lease::Lease;
use crate::network::{AgentNetwork, NetworkSink, SinkError};
use crate::presence::{SessionState, leaders};
use crate::saved_network::SavedNetwork;
use crate::session::until;
use futures_util::future::BoxFuture;
use shoal_backoff::Backoff;
use shoal_model::messages::netstate::{NetFeedMessage, NetFeedRequest, NetState, NetUpdate};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::route::proxy::{ProxyReport, REPORT_PERIOD};
use shoal_model::route::traffic_poll::TrafficPollAnswer;
use shoal_model::rpc::Method;
use shoal_model::{TaskId, Version};
use shoal_transport::feed::{Feed, follow_leader};
use shoal_transport::{Connector, Expect, RpcSender, RpcStream, StreamError};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

/// How long a node waits without a session before it requests a relayed feed, and also the timeout
/// for each manager that it asks. This is longer than an election takes.
const RELAY_PERIOD: Duration = Duration::from_secs(2);

/// The timeout for sending one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// The wait before retrying a state that could not be applied. It doubles up to `RETRY_MAX`.
const RETRY_MIN: Duration = Duration::from_millis(100);

/// The maximum wait before retrying a network state that could not be applied.
const RETRY_MAX: Duration = Duration::from_secs(5);

/// How long task startup waits for the last saved state to be reapplied.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(5);

/// For this long after its start, an agent without a lease is assumed to be still finding its
/// managers.
const FIRST_LEASE_WAIT: Duration = Duration::from_secs(10);

/// The maximum time for which an acknowledgement is delayed by open requests. This applies when the
/// draining tasks can't be reported to the leader, because the leader or the proxy runs version
/// 0.1.0.
const DRAIN_MAX: Duration = Duration::from_secs(4);

/// The interval at which the proxy is polled while tasks that are out of rotation still have open
/// requests.
const DRAIN_PERIOD: Duration = Duration::from_millis(50);

/// Why a feed ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FeedError {
    #[error("the network feed stream failed")]
    Stream(#[from] StreamError),
    #[error("the manager ended the network feed")]
    Ended,
    #[error("the first update of a network feed was not complete")]
    Incomplete,
}

/// Reapplies the last saved state. This runs before tasks that may need it are started.
pub(crate) async fn restore(network: &AgentNetwork) {
    let Some(state) = network.saved.load().await else {
        return;
    };
    let version = state.version;
    let applied = network.sink.apply(Arc::new(state));
    match tokio::time::timeout(RESTORE_TIMEOUT, applied).await {
        Ok(Ok(_)) => debug!(%version, "restored the saved network state"),
        Ok(Err(err)) => {
            warn!(%version, err = %err, "failed to apply the saved network state")
        }
        Err(_) => warn!(%version, "the saved network state is not applied yet"),
    }
}

/// Reports to the overlay whether the node has a lease, until dropped.
pub(crate) async fn follow_lease(
    lease: Lease,
    clock: Arc<dyn AgentClock>,
    sink: Arc<dyn NetworkSink>,
) {
    let mut deadlines = lease.subscribe();
    let started = Instant::now();
    let mut sent = None;
    loop {
        let deadline = deadlines.borrow_and_update().map(|grant| grant.expires_at_ns);
        let left = match deadline {
            Some(at) => Duration::from_nanos(at.saturating_sub(clock.boottime_ns())),
            None => FIRST_LEASE_WAIT.saturating_sub(started.elapsed()),
        };
        let live = !left.is_zero();
        // Don't report a live lease before the first one is granted. Until then the overlay keeps
        // the value that the previous daemon set.
        if sent != Some(live) && (deadline.is_some() || !live) {
            sink.lease(live).await;
            sent = Some(live);
        }
        let over = async {
            if live {
                tokio::time::sleep(left).await;
            } else {
                std::future::pending().await
            }
        };
        tokio::select! {
            () = over => {}
            changed = deadlines.changed() => if changed.is_err() { return },
        }
    }
}

/// The feed loop's dependencies.
pub(crate) struct FeedLoop {
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) network: AgentNetwork,
    pub(crate) session: watch::Receiver<SessionState>,
    pub(crate) managers: Box<dyn Fn() -> Vec<ManagerPeer> + Send + Sync>,
}

impl FeedLoop {
    /// Runs the feed until this future is dropped or the session loop ends.
    pub(crate) async fn run(mut self) {
        loop {
            let mut session = self.session.clone();
            let removal =
                async { session.wait_for(|state| *state == SessionState::Removed).await.is_ok() };
            let following = follow_leader(&self, &*self.connector, leaders(self.session.clone()));
            let is_removed = tokio::select! {
                biased;
                is_removed = removal => is_removed,
                () = following => false,
                () = self.follow_relays() => false,
            };
            if !is_removed {
                return;
            }
            self.session = session;
            self.clear().await;
            if self.session.changed().await.is_err() {
                return;
            }
        }
    }

    /// Gets the feed through another manager whenever this node has no session.
    async fn follow_relays(&self) {
        let mut session = self.session.clone();
        while session.wait_for(|state| *state == SessionState::Searching).await.is_ok() {
            tokio::select! {
                biased;
                _ = session.wait_for(|state| *state != SessionState::Searching) => {}
                never = self.try_relays() => match never {},
            }
        }
    }

    async fn try_relays(&self) -> ! {
        loop {
            tokio::time::sleep(RELAY_PERIOD).await;
            // Iterate in reverse, because the first entry is the last leader, which is the manager
            // that is not responding.
            for manager in (self.managers)().iter().rev() {
                let expect = Expect::listed(manager);
                let opened = self.connector.open(manager.addr, expect, Method::RelayedNetFeed);
                if let Ok(Ok(stream)) = tokio::time::timeout(RELAY_PERIOD, opened).await {
                    let Err(err) = self.exchange(stream, &mut false).await;
                    debug!(err = &err as &dyn std::error::Error, "a relayed network feed ended");
                }
            }
        }
    }

    /// Removes the cluster's names, published ports and routes from this node.
    async fn clear(&self) {
        let state = NetState::default();
        if let Err(err) = self.network.saved.save(&state).await {
            let err = &err as &dyn std::error::Error;
            warn!(err, "failed to delete the saved network state");
        }
        let state = Arc::new(state);
        if let Err(err) = self.network.sink.route(Arc::clone(&state)).await {
            warn!(err = %err, "failed to stop the proxy");
        }
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        while let Err(err) = self.network.sink.apply(Arc::clone(&state)).await {
            warn!(err = %err, "failed to tear down the networks; retrying");
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }
}

impl Feed for FeedLoop {
    const METHOD: Method = Method::NetFeed;
    type Error = FeedError;

    async fn exchange(&self, stream: RpcStream, has_received: &mut bool) -> Result<!, FeedError> {
        let (sender, mut receiver) = stream.split();
        let mut feed = OpenFeed {
            sender,
            sink: &*self.network.sink,
            saved: &self.network.saved,
            state: None,
            whole: false,
            waiting: false,
            applying: None,
            surveying: None,
            undrained: None,
            draining: None,
            told: BTreeSet::new(),
            failures: 0,
            retry_at: None,
        };
        feed.send(&NetFeedRequest::Hello).await?;
        let mut report = Box::pin(next_report(feed.sink, None));
        let sink = feed.sink;
        let mut suspects = sink.suspects(BTreeSet::new());
        loop {
            feed.begin();
            feed.drain();
            let has_proxy = feed.state.as_ref().is_some_and(|state| state.proxy.own.is_some());
            tokio::select! {
                next = &mut report, if has_proxy => {
                    feed.send(&NetFeedRequest::Proxy(next.clone())).await?;
                    report.set(next_report(feed.sink, Some(next)));
                }
                answer = finished(&mut feed.surveying) => {
                    feed.surveying = None;
                    feed.send(&NetFeedRequest::Polled(answer)).await?;
                }
                peers = &mut suspects => {
                    feed.send(&NetFeedRequest::Suspects(peers.clone())).await?;
                    suspects = sink.suspects(peers);
                }
                message = receiver.recv::<NetFeedMessage>() => {
                    let message = message?.ok_or(FeedError::Ended)?;
                    *has_received = true;
                    feed.take(message).await?;
                }
                applied = finished(&mut feed.applying) => feed.finished(applied),
                drain = finished(&mut feed.draining) => feed.acknowledge(drain).await?,
                () = until(feed.retry_at) => feed.retry_at = None,
            }
        }
    }
}

/// Waits until the proxy's report differs from `last`.
async fn next_report(sink: &dyn NetworkSink, last: Option<ProxyReport>) -> ProxyReport {
    loop {
        tokio::time::sleep(REPORT_PERIOD).await;
        if let Some(report) =
            sink.proxy_report().await.filter(|report| Some(report) != last.as_ref())
        {
            return report;
        }
    }
}

async fn finished<T>(work: &mut Option<BoxFuture<'_, T>>) -> T {
    match work {
        Some(work) => work.await,
        None => std::future::pending().await,
    }
}

/// The result of polling the proxy for open requests.
struct Drain {
    /// The version that may be acknowledged now, if there is a new one.
    version: Option<Version>,
    /// The tasks that are out of rotation but still have open requests.
    tasks: BTreeSet<TaskId>,
}

/// Asks the proxy which out-of-rotation tasks still have open requests. If the leader does not
/// accept such a list (`takes_tasks` is false) or the proxy can't provide it, waits for those
/// requests to finish instead.
async fn draining_tasks(sink: &dyn NetworkSink, takes_tasks: bool) -> BTreeSet<TaskId> {
    let known = async {
        loop {
            match sink.draining().await {
                Some(tasks) if takes_tasks || tasks.is_empty() => return tasks,
                Some(_) | None => tokio::time::sleep(DRAIN_PERIOD).await,
            }
        }
    };
    tokio::time::timeout(DRAIN_MAX, known).await.unwrap_or_else(|_| {
        debug!("requests are still open in tasks that are out of rotation");
        BTreeSet::new()
    })
}

/// One open feed.
struct OpenFeed<'a> {
    sender: RpcSender,
    sink: &'a dyn NetworkSink,
    saved: &'a SavedNetwork,
    /// The state received so far; `None` before the first message.
    state: Option<NetState>,
    /// Whether the last update has been received completely.
    whole: bool,
    /// Whether `state` has changes that have not been passed to the sink yet.
    waiting: bool,
    /// The pending call to apply a state. Only one runs at a time, and updates that arrive in the
    /// meantime are applied together afterwards.
    applying: Option<BoxFuture<'a, Result<Version, SinkError>>>,
    surveying: Option<BoxFuture<'a, Option<TrafficPollAnswer>>>,
    /// A version that has been applied, and is waiting to be processed by `draining`.
    undrained: Option<Version>,
    /// Yields a version once it may be acknowledged to the leader. Later states are applied in the
    /// meantime.
    draining: Option<BoxFuture<'a, Drain>>,
    /// The tasks with open requests, as last reported to the leader.
    told: BTreeSet<TaskId>,
    failures: u32,
    retry_at: Option<Instant>,
}

impl OpenFeed<'_> {
    async fn send(&mut self, request: &NetFeedRequest) -> Result<(), FeedError> {
        self.sender.send_within(SEND_TIMEOUT, request).await?;
        Ok(())
    }

    async fn take(&mut self, message: NetFeedMessage) -> Result<(), FeedError> {
        match message {
            NetFeedMessage::Update(update) => self.update(update)?,
            NetFeedMessage::Confirmed { version } => self.sink.confirmed(version).await,
            NetFeedMessage::TrafficPoll(traffic_poll) => {
                // A proxy that is still busy with the previous poll skips this poll. The next poll
                // follows soon.
                let sink = self.sink;
                self.surveying.get_or_insert_with(|| sink.traffic_poll(traffic_poll));
            }
            NetFeedMessage::RotateKey => {
                if let Err(err) = self.sink.rotate_key().await {
                    warn!(err = %err, "failed to generate a new WireGuard key");
                }
            }
        }
        Ok(())
    }

    fn update(&mut self, update: NetUpdate) -> Result<(), FeedError> {
        let more = update.more;
        let first_of_update = self.whole || self.state.is_none();
        if self.state.is_none() && !update.complete {
            return Err(FeedError::Incomplete);
        }
        let state = self.state.get_or_insert_default();
        state.take(update, first_of_update);
        self.whole = !more;
        if self.whole {
            self.waiting = true;
            // Cancel the retry back-off, because this update may fix the cause of the last failure.
            self.retry_at = None;
        }
        Ok(())
    }

    /// Passes the newest state to the sink, unless the sink is still applying an earlier state.
    fn begin(&mut self) {
        if !self.waiting || !self.whole || self.applying.is_some() || self.retry_at.is_some() {
            return;
        }
        let Some(state) = &self.state else {
            return;
        };
        self.waiting = false;
        let state = Arc::new(state.clone());
        let sink = self.sink;
        let saved = self.saved;
        self.applying = Some(Box::pin(async move {
            let keep = async {
                if let Err(err) = saved.save(&state).await {
                    let err = &err as &dyn std::error::Error;
                    warn!(err, "failed to save the network state");
                }
            };
            // Save the state before acknowledging it to the managers, so that a restarted daemon
            // never reverts to an older state than other nodes rely on.
            let (applied, ()) = tokio::join!(sink.apply(Arc::clone(&state)), keep);
            // Update the proxy second, so that the kernel already has a route to each new task.
            sink.route(state).await.and(applied)
        }));
    }

    /// Polls the proxy for open requests after each new version, and keeps polling for as long as
    /// the proxy reports a draining task.
    fn drain(&mut self) {
        if self.draining.is_some() || (self.undrained.is_none() && self.told.is_empty()) {
            return;
        }
        let version = self.undrained.take();
        let sink = self.sink;
        let proxy = self.state.as_ref().and_then(|state| state.proxy.own.as_ref());
        let takes_tasks = proxy.is_some_and(|proxy| proxy.reports_draining);
        self.draining = Some(Box::pin(async move {
            if version.is_none() {
                tokio::time::sleep(DRAIN_PERIOD).await;
            }
            Drain { version, tasks: draining_tasks(sink, takes_tasks).await }
        }));
    }

    /// Reports the draining tasks, and then acknowledges the version. In the reverse order, the
    /// leader would assume that those tasks have no open requests.
    async fn acknowledge(&mut self, Drain { version, tasks }: Drain) -> Result<(), FeedError> {
        self.draining = None;
        if tasks != self.told {
            self.send(&NetFeedRequest::Draining(tasks.clone())).await?;
            self.told = tasks;
        }
        match version {
            Some(version) => self.send(&NetFeedRequest::Applied { version }).await,
            None => Ok(()),
        }
    }

    fn finished(&mut self, applied: Result<Version, SinkError>) {
        self.applying = None;
        match applied {
            Ok(version) => {
                self.failures = 0;
                self.undrained = Some(version);
            }
            Err(err) => {
                warn!(err = %err, "failed to apply the network state; retrying");
                self.failures = self.failures.saturating_add(1);
                let wait = Backoff::new(RETRY_MIN, RETRY_MAX).pause_after(self.failures);
                self.waiting = true;
                self.retry_at = Some(Instant::now() + wait);
            }
        }
    }
}
