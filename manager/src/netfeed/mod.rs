//! The network feed: sends each node the network state that it needs, and tracks when a change is
//! in force everywhere.
//!
//! The feeds run only on the leader and persist nothing: the version that each node has applied is
//! kept in memory and lost when the term ends. The leader does not wait for a node whose lease has
//! expired, because that node itself refuses whatever it can't confirm.
//!
//! * `records`: pure conversion of stored objects into records for nodes.
//! * [`catalogue`]: all records and their recipients, updated incrementally, pure.
//! * `ingress`: the records for proxies, pure. `traffic`: what proxies have counted.
//! * `ports`: the published ports of tasks whose spec is not their service's, pure.
//! * `inbox`: the proxies' reports about failing requests.
//! * `lag`: which nodes are behind, pure.
//! * `rotation`: the schedule for WireGuard key rotation, pure.
//! * `term`: the feeds of one leadership term, and the versions that nodes have applied.
//! * `stream`: one node's feed. `relay`: forwards a feed through a follower.

pub mod catalogue;
mod count;
mod inbox;
mod ingress;
mod lag;
mod ports;
mod records;
pub(crate) mod relay;
mod rotation;
mod stream;
mod term;
mod traffic;

#[cfg(test)]
mod tests;

pub use catalogue::view;
pub use records::is_reachable;
pub(crate) use records::record;
pub use shoal_rules::ingress::is_ingress_node;
pub use term::NotConfirmed;
pub(crate) use term::{FeedTerm, Leases};
pub use traffic::{RouteTraffic, Traffic};

use parking_lot::Mutex;
use shoal_model::control::{NodeNetworkView, Phase, ServiceProgress};
use shoal_model::route::proxy::FailingPaths;
use shoal_model::route::traffic_poll::TrafficPoll;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{NodeId, Service, Version};
use shoal_store::consensus::Consensus;
use shoal_store::{State, Store};
use shoal_transport::{Peer, RpcStream};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

/// How often the control loops check whether the feeds of a new term have started. Feeds and loops
/// start at about the same time.
const TERM_PERIOD: Duration = Duration::from_secs(1);

/// The feeds of this manager, while it leads. Clones share it.
#[derive(Clone, Default)]
pub struct NetFeeds(Arc<Mutex<Option<Arc<FeedTerm>>>>);

impl std::fmt::Debug for NetFeeds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NetFeeds").finish_non_exhaustive()
    }
}

impl NetFeeds {
    /// Serves no nodes until this manager leads.
    pub fn new() -> Self {
        Self::default()
    }

    fn term(&self) -> Option<Arc<FeedTerm>> {
        self.0.lock().clone()
    }

    /// Starts the feeds when this manager becomes the leader.
    pub(crate) fn begin(
        &self,
        store: Store,
        leases: Arc<dyn Leases>,
        cancel: CancellationToken,
    ) -> Arc<FeedTerm> {
        let term = Arc::new(FeedTerm::new(store, leases, cancel));
        *self.0.lock() = Some(Arc::clone(&term));
        term
    }

    /// Stops the feeds when this manager loses leadership.
    pub(crate) fn end(&self) {
        *self.0.lock() = None;
    }

    /// Serves one [`shoal_model::rpc::Method::NetFeed`] stream until it ends.
    pub async fn handle(&self, consensus: &dyn Consensus, peer: Peer, stream: RpcStream) {
        self.serve(consensus, peer.identity.map(|identity| identity.node_id), stream).await;
    }

    /// Serves the feed of a node, which may come through another manager.
    pub(crate) async fn serve(
        &self,
        consensus: &dyn Consensus,
        node_id: Option<NodeId>,
        mut stream: RpcStream,
    ) {
        // Confirm leadership first: a deposed leader would send stale state, and point the node's
        // routes back at tasks that have ended.
        let is_leader = self.term().is_some() && consensus.read_barrier().await.is_ok();
        match (self.term().filter(|_| is_leader), node_id) {
            (Some(term), Some(node_id)) => stream::run(term, node_id, stream).await,
            (None, _) | (_, None) => {
                let error = RpcError::new(ErrorCode::NotLeader, "this manager is not the leader");
                if let Err(err) = stream.reply::<()>(&Err(error)).await {
                    debug!(
                        err = &err as &dyn std::error::Error,
                        "a node disconnected before it was redirected to the leader"
                    );
                }
            }
        }
    }

    /// The newest version that every node with a live lease has applied; zero while this manager
    /// does not lead.
    pub fn confirmed(&self) -> Version {
        self.term().map_or(Version(0), |term| term.confirmed())
    }

    /// Waits until every node with a live lease has applied `version`, the version of an entry that
    /// changed something.
    ///
    /// # Errors
    /// `deadline` has passed, and the error lists the nodes that had not confirmed; or this manager
    /// is no longer the leader, and the list is empty.
    pub async fn wait_confirmed(
        &self,
        version: Version,
        deadline: Instant,
    ) -> Result<(), NotConfirmed> {
        match self.term() {
            Some(term) => term.wait_confirmed(version, deadline).await,
            None => Err(NotConfirmed { version, nodes: BTreeSet::new() }),
        }
    }

    /// The nodes that have left a change unapplied for some seconds.
    pub(crate) fn stale(&self) -> BTreeSet<NodeId> {
        self.term().map(|term| term.stale()).unwrap_or_default()
    }

    /// Keeps a service from counting as converged while a node lacks the routes to its tasks. This
    /// does not count as a failure, because a rollback would not reach the node either.
    pub(crate) fn hold_back(
        &self,
        state: &State,
        service: &Service,
        progress: &mut ServiceProgress,
    ) {
        let Some(term) = self.term().filter(|_| progress.phase == Phase::Converged) else { return };
        let Some(version) = lag::needed_version(state, service) else { return };
        let mut behind = term.missing(version);
        behind.retain(|node_id| lag::concerns(state, service, *node_id));
        if behind.is_empty() {
            return;
        }
        progress.phase = Phase::Settling;
        if let Some(node_id) = term.stale().intersection(&behind).next() {
            progress.warnings.push(format!(
                "waiting for {}, which is not applying network changes: an admin can run `shoal \
                 net check`",
                state.node_in_words(*node_id)
            ));
        }
    }

    /// The tasks that are out of rotation but still have open requests from a proxy. Empty while
    /// this manager is not the leader.
    pub(crate) fn draining(&self) -> BTreeSet<shoal_model::TaskId> {
        self.term().map(|term| term.draining()).unwrap_or_default()
    }

    /// Every node's report; `None` while this manager does not lead.
    pub fn nodes(&self, state: &State) -> Option<Vec<NodeNetworkView>> {
        self.term().map(|term| term.nodes(state))
    }

    /// Returns the request counts of the proxies on all connected nodes. Empty while this manager
    /// is not the leader.
    pub fn traffic(&self) -> Traffic {
        self.term().map(|term| term.traffic()).unwrap_or_default()
    }

    /// Each ingress node's latest report about failing paths.
    pub(crate) fn failing_paths(&self) -> Vec<FailingPaths> {
        self.term().map(|term| term.failing_paths()).unwrap_or_default()
    }

    /// Sends `traffic_poll` to all connected ingress nodes. The cluster must have feature level 9.
    pub(crate) fn traffic_poll(&self, traffic_poll: TrafficPoll) {
        if let Some(term) = self.term() {
            term.traffic_poll(&Arc::new(traffic_poll));
        }
    }

    /// Returns the poll responses and route failures received since the last call.
    pub(crate) fn take_news(&self) -> inbox::News {
        self.term().map(|term| term.inbox.take()).unwrap_or_default()
    }

    /// Returns when a proxy has reported that a route has failed requests.
    pub(crate) async fn failures_reported(&self) {
        loop {
            match self.term() {
                Some(term) => return term.inbox.has_failures.notified().await,
                None => shoal_spawn::beat::pause(TERM_PERIOD).await,
            }
        }
    }

    /// Returns when a node has reported which peers do not respond to its probes.
    pub(crate) async fn suspects_reported(&self) {
        loop {
            match self.term() {
                Some(term) => return term.has_suspects.notified().await,
                None => shoal_spawn::beat::pause(TERM_PERIOD).await,
            }
        }
    }

    /// For each connected node, the peers that do not answer its probes; nothing while this manager
    /// does not lead.
    pub(crate) fn suspects(&self) -> BTreeMap<NodeId, BTreeSet<NodeId>> {
        self.term().map(|term| term.suspects()).unwrap_or_default()
    }

    /// Requests a new WireGuard key from `node_id`, or from every node, and returns the nodes
    /// notified. `None` while this manager does not lead.
    pub fn rotate_keys(&self, node_id: Option<NodeId>) -> Option<BTreeSet<NodeId>> {
        self.term().map(|term| term.rotate_keys(node_id))
    }
}
