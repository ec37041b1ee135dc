//! The dependencies that all parts of a manager share, and linearizable reads and writes through
//! them.

use crate::analysis_results::AnalysisResults;
use crate::dns_providers::Providers;
use crate::gauge::Gauge;
use crate::lost_images::LostImages;
use crate::netfeed::NetFeeds;
use crate::registries::Registries;
use crate::volume_feeds::VolumeFeeds;
use crate::write_budget::Budgets;
use shoal_model::Author;
use shoal_model::monitoring::condition::Condition;
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, StoreAction};
use shoal_rules::access::Gate;
use shoal_rules::access::quotas;
use shoal_rules::ingress::dns_lookups::Lookups;
use shoal_rules::ingress::ports::IngressFindings;
use shoal_rules::{Failure, IdSource};
use shoal_store::consensus::{Consensus, ProposeError, WallClock};
use shoal_store::{State, Store};
use shoal_transport::IdentityHandle;
use shoal_transport::query::Nodes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, RwLock, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How often an allocation of addresses is tried, if other requests keep taking them first.
const ALLOCATIONS_MAX: u32 = 20;

/// After waiting this long for the lock, a write proceeds without it. The lock only avoids
/// conflicts, and a slow disk, a lost quorum or a hostile node must not make requests queue behind
/// each other.
const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

/// The control API, the loops, the dispatcher, the CA and the role manager each hold a clone.
#[derive(Clone)]
pub struct Context {
    pub store: Store,
    pub consensus: Arc<dyn Consensus>,
    pub clock: Arc<dyn WallClock>,
    pub ids: Arc<dyn IdSource>,
    /// This manager's own certificate, which it shows to an external CA.
    pub identity: IdentityHandle,
    /// The feeds of network state to the nodes. They are served as long as the dispatcher runs.
    pub netfeeds: NetFeeds,
    /// The feeds about volumes. They are served as long as the loops run.
    pub volume_feeds: VolumeFeeds,
    /// The results of analysing the requests to routes. They are kept up to date while the loops
    /// run.
    pub analysis_results: AnalysisResults,
    pub lost_images: LostImages,
    /// The `quorum_lost` condition, while it is active on this manager. All other conditions are in
    /// the store: `State::conditions`.
    pub lost_quorum: watch::Sender<Option<Condition>>,
    /// Whether any node has had a session with this manager. A clone of a cluster's only manager
    /// also becomes leader. But every node, even the clone's own, connects to the original until
    /// the clone's daemon takes over.
    pub is_reached: watch::Sender<bool>,
    /// The results of the checks of ingress nodes, while this manager is the leader.
    pub ingress: watch::Sender<IngressFindings>,
    /// The DNS lookup results for the routes' host names, while this manager is the leader.
    pub lookups: watch::Sender<Arc<Lookups>>,
    /// The clients of the DNS and floating IP providers, with their rate limits.
    pub providers: Providers,
    /// The client for image registries. `None` in a manager without a host.
    pub registries: Option<Arc<dyn Registries>>,
    /// The client for queries to nodes. `None` in a manager without a host.
    pub nodes: Option<Nodes>,
    /// This manager's memory measurements of nodes and services.
    pub gauge: Gauge,
    /// Each node's remaining write budget on this manager.
    pub budgets: Budgets,
    /// Writes normally hold this lock shared. A write that has lost a conflict takes it
    /// exclusively, so that it does not starve.
    pub turns: Arc<RwLock<()>>,
    /// Held from the check of a deployer's quota until the write is applied. Otherwise concurrent
    /// requests could each use the same remaining quota.
    pub share_turn: Arc<Mutex<()>>,
    /// Held from the check for a second writer until the write is applied.
    pub writer_turn: Arc<Mutex<()>>,
    /// Set in the copy that executes a user's request. Its proposals carry this author.
    pub author: Option<Arc<Author>>,
    /// Admission control, set in the copy that executes a non-admin's request. Each of its
    /// proposals must pass it.
    pub gate: Option<Arc<Gate>>,
    /// Ends the background work of the owner.
    pub cancel: CancellationToken,
}

impl Context {
    /// A context with idle network feeds and a new cancellation token.
    pub fn new(
        store: Store,
        consensus: Arc<dyn Consensus>,
        clock: Arc<dyn WallClock>,
        ids: Arc<dyn IdSource>,
    ) -> Self {
        Self {
            store,
            consensus,
            clock,
            ids,
            identity: IdentityHandle::new(None),
            netfeeds: NetFeeds::new(),
            volume_feeds: VolumeFeeds::default(),
            analysis_results: AnalysisResults::default(),
            lost_images: LostImages::default(),
            lost_quorum: watch::Sender::new(None),
            is_reached: watch::Sender::new(false),
            ingress: watch::Sender::default(),
            lookups: watch::Sender::default(),
            providers: Providers::default(),
            registries: None,
            nodes: None,
            gauge: Gauge::default(),
            budgets: Budgets::default(),
            turns: Arc::default(),
            share_turn: Arc::default(),
            writer_turn: Arc::default(),
            author: None,
            gate: None,
            cancel: CancellationToken::new(),
        }
    }

    /// Returns a view that contains every write that was acknowledged before the call.
    pub(crate) async fn fresh_view(&self) -> Result<Arc<State>, Failure> {
        self.consensus.read_barrier().await?;
        Ok(self.store.view())
    }

    pub(crate) async fn propose(&self, actions: Vec<StoreAction>) -> Result<(), Failure> {
        if let Some(gate) = &self.gate {
            gate.admit_writes(&self.store.view(), &actions)?;
        }
        Ok(self.propose_within_bounds(actions).await??)
    }

    /// Proposes the actions if their total footprint is within the limits. The outer error is a
    /// refusal by that check, and the inner one is a failure of the proposal.
    async fn propose_within_bounds(
        &self,
        actions: Vec<StoreAction>,
    ) -> Result<Result<(), ProposeError>, Failure> {
        let deployer = self.gate.as_deref().map(Gate::access);
        let _turn = if deployer.is_some() { Some(self.share_turn.lock().await) } else { None };
        let check =
            || quotas::check_writes(&self.store.view(), &actions, deployer, self.clock.now());
        let checked = if deployer.is_some() { shoal_spawn::compute(check) } else { check() };
        checked?;
        Ok(self.consensus.propose_as(self.author.clone(), actions).await.map(drop))
    }

    /// Checks the total footprint of a change on a copy of the store, before any loop runs on that
    /// copy.
    pub(crate) fn check_footprint(&self, before: &State, after: &State) -> Result<(), Failure> {
        quotas::check(before, after, self.gate.as_deref().map(Gate::access))
    }

    /// Commits the changes that `decide` computes from a view. On a conflict, it decides again from
    /// a newer view.
    pub(crate) async fn propose_decided<T: Send>(
        &self,
        state: &State,
        decide: impl Fn(&State) -> Result<(Vec<StoreAction>, T), Failure> + Send + Sync,
    ) -> Result<T, Failure> {
        let attempt = async |state: &State| {
            self.gate.iter().try_for_each(|gate| gate.readmit(state))?;
            let (actions, answer) = decide(state)?;
            self.gate.iter().try_for_each(|gate| gate.admit_writes(state, &actions))?;
            if actions.is_empty() {
                return Ok::<_, Failure>(Ok(answer));
            }
            Ok(self.propose_within_bounds(actions).await?.map(|()| answer))
        };
        let mut outcome = {
            let _shared = timeout(TURN_WAIT_MAX, self.turns.read()).await;
            attempt(state).await?
        };
        for _ in 1..ALLOCATIONS_MAX {
            if !matches!(outcome, Err(ProposeError::Rejected(_))) {
                break;
            }
            // Retry under the exclusive lock. Otherwise concurrent requests would all choose the
            // same free address again.
            let _alone = timeout(TURN_WAIT_MAX, self.turns.write()).await;
            outcome = attempt(&*self.fresh_view().await?).await?;
        }
        Ok(outcome?)
    }

    /// Like [`Self::propose_decided`], for a request that sets service specs. Requests that may add
    /// a writer of data are serialized, and each decides from the newest view. They write different
    /// objects, so the store would not detect a conflict between them.
    pub(crate) async fn propose_specs<T: Send>(
        &self,
        state: &State,
        may_add_writer: bool,
        decide: impl Fn(&State) -> Result<(Vec<StoreAction>, T), Failure> + Send + Sync,
    ) -> Result<T, Failure> {
        let _turn = if may_add_writer { Some(self.writer_turn.lock().await) } else { None };
        let newest = may_add_writer.then(|| self.store.view());
        self.propose_decided(newest.as_deref().unwrap_or(state), decide).await
    }

    /// Commits the actions in order, in as many log entries as needed.
    pub(crate) async fn propose_chunks(&self, actions: Vec<StoreAction>) -> Result<(), Failure> {
        for chunk in actions.chunks(ACTIONS_PER_COMMAND_MAX) {
            self.propose(chunk.to_vec()).await?;
        }
        Ok(())
    }
}
