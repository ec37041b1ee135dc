//! One manager: Raft, store, control API, certificate authority, loops and dispatcher, wired
//! together.
//!
//! [`Manager::start`] creates a cluster, joins one, or resumes where the last process stopped. The
//! daemon passes every stream of the control port to the [`ManagerHandle`]. Loops run while this
//! manager leads. When it stops leading, they are stopped and joined.

mod bootstrap;
mod handler;
mod healing;
mod host;
mod member;
mod place;
mod port;
mod recovery;
mod status;
mod system;
#[cfg(test)]
mod tests;
mod ticks;

pub use bootstrap::{Founding, FoundingError, FoundingRequest, found};
pub use healing::Newcomer;
pub use host::Host;
pub use member::{RecordError, forget, has_member};
pub use place::RaftJoinError;
pub use recovery::{Recovery, RecoveryError, read_backup, renew_backup, write_backup};
pub use system::{RandomIds, SystemClock};

use crate::alerts::QuorumAlerts;
use crate::automation::{self, Sources};
use crate::ca_server::CaServer;
use crate::context::Context;
use crate::control::ControlApi;
use crate::dispatcher::Dispatcher;
use crate::gauge::Gauge;
use crate::images::Tracker;
use crate::loops;
use crate::lost_quorum;
use crate::role_manager::RoleManager;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use member::{Joining, MemberRecord};
use shoal_model::Opaque;
use shoal_model::cluster::RaftTicks;
use shoal_model::control::request::GetCluster;
use shoal_model::control::{RenewRequest, Response as _};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::RpcError;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Cluster, ClusterSpec, NodeId, RaftNodeId};
use shoal_raft::{
    Disk, KeyError, Placement, RaftHandle, RaftKey, RaftOptions, Restart, StartError, Timing,
    require_log,
};
use shoal_rules::IdSource;
use shoal_store::consensus::{Consensus, Leadership, ProposeError, WallClock};
use shoal_store::{Entity, State, Store, WatchItem, role_now};
use shoal_transport::Connector;
use shoal_transport::query::Nodes;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use ticks::TicksFile;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

/// How long a shutdown waits for loops and sessions to end.
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_secs(5);

/// Settings for starting a manager.
pub struct ManagerOptions {
    /// The manager's directory, with the log, the snapshots, and the Raft membership record.
    pub data_dir: PathBuf,
    /// The key that encrypts the Raft files.
    pub key: RaftKey,
    pub node_id: NodeId,
    /// Where others reach this node's control port.
    pub advertise: SocketAddr,
    /// Whether to create a new cluster or join an existing one.
    pub start: Start,
    /// Raft's timing for a cluster with the default ticks.
    pub timing: Timing,
    /// Where Raft runs.
    pub placement: Placement,
    /// Opens streams to other nodes. Tests can replace it.
    pub connector: Arc<dyn Connector>,
    pub disk: Arc<dyn Disk>,
    /// The wall clock, which tests replace.
    pub clock: Arc<dyn WallClock>,
    /// The source of ids and secrets, which tests replace.
    pub ids: Arc<dyn IdSource>,
    /// The seed for the randomized election timeouts, which tests can set.
    pub seed: u64,
    /// Without a host, the manager queries no nodes, emits no events, and does neither autoscaling
    /// nor automatic image updates.
    pub host: Option<Host>,
}

/// Whether a manager creates a new cluster or joins an existing one.
#[derive(Debug)]
pub enum Start {
    /// The first manager of a new cluster, with the entries of [`Founding::first`].
    Found(Vec<Vec<StoreAction>>),
    /// A manager of an existing cluster. It uses its stored Raft membership, or else asks these
    /// managers to admit it.
    Join(Vec<ManagerPeer>),
}

/// Why a manager did not start.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    /// The Raft membership record can't be used.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// There is a cluster in the directory already.
    #[error("`{path}` already contains a cluster's manager state: leave that cluster first")]
    Occupied { path: PathBuf },
    /// The key of the log can't be used.
    #[error("failed to load the key of the Raft log")]
    Key(#[source] KeyError),
    /// Raft did not start.
    #[error("failed to start Raft")]
    Raft(#[source] StartError),
    /// The first entries could not be committed.
    #[error("failed to create the cluster")]
    Found(#[source] ProposeError),
    /// No manager admitted this node to Raft.
    #[error("this node has no Raft log, and failed to join the managers' Raft group")]
    Place(#[from] RaftJoinError),
}

impl ManagerError {
    /// Whether data on the disk was lost or corrupted, so that the manager needs a new Raft log.
    /// See [`Newcomer::give_up_log`].
    pub const fn is_damage(&self) -> bool {
        match self {
            Self::Record(err) => matches!(err, RecordError::Decode { .. }),
            Self::Key(err) => err.is_damage(),
            Self::Raft(StartError::Log(err)) => err.is_damage(),
            Self::Occupied { .. } | Self::Raft(_) | Self::Found(_) | Self::Place(_) => false,
        }
    }
}

/// Starts managers.
#[derive(Debug)]
pub struct Manager;

impl Manager {
    /// Starts a manager. Returns as soon as it is serving requests, even if it does not know a
    /// leader yet.
    ///
    /// # Errors
    /// See [`ManagerError`]; nothing runs then.
    pub fn start(
        options: ManagerOptions,
    ) -> BoxFuture<'static, Result<ManagerHandle, ManagerError>> {
        Box::pin(async move {
            let record = MemberRecord::load(&*options.disk, &options.data_dir)?;
            let path = options.data_dir.join(ticks::FILE_NAME);
            let ticks = TicksFile { disk: Arc::clone(&options.disk), path };
            let raft_id = match (&options.start, record) {
                (Start::Found(_), Some(_)) => {
                    return Err(ManagerError::Occupied { path: options.data_dir });
                }
                (Start::Found(first), None) => {
                    // The leftovers of an interrupted attempt are not a cluster.
                    forget(&*options.disk, &options.data_dir)?;
                    for action in first.iter().flatten() {
                        if let StoreAction::Create(Object::Cluster(cluster)) = action {
                            ticks.save(cluster.spec.raft_ticks);
                        }
                    }
                    bootstrap::FIRST_RAFT_ID
                }
                (Start::Join(_), Some(MemberRecord { raft_id })) => {
                    let directory = options.data_dir.join(member::log_dir_name(raft_id));
                    require_log(&*options.disk, &directory)
                        .map_err(|err| ManagerError::Raft(err.into()))?;
                    raft_id
                }
                (Start::Join(managers), None) => new_place(&options, managers, &ticks).await?,
            };
            let store = Store::new();
            let raft = match start_raft(&options, raft_id, ticks.load(), &store).await {
                Err(err) if !err.is_damage() && has_another_place(&options, raft_id).await => {
                    forget(&*options.disk, &options.data_dir)?;
                    return Self::start(options).await;
                }
                started => started?,
            };
            if let Err(err) = take_place(&options, &raft, raft_id, record).await {
                raft.shutdown().await;
                return Err(err);
            }
            let context = Context {
                identity: options.connector.own_identity(),
                ..Context::new(store, Arc::new(raft.clone()), options.clock, options.ids)
            };
            let alerts = QuorumAlerts::open(
                &context,
                (options.node_id, raft.clone()),
                options.disk,
                &options.data_dir,
            );
            let own = (options.node_id, options.advertise);
            let handle =
                ManagerHandle::new(raft, raft_id, context, options.connector, own, options.host);
            handle.spawn_loops(ticks, alerts);
            Ok(handle)
        })
    }
}

/// Gets a Raft id that has never been used.
async fn new_place(
    options: &ManagerOptions,
    managers: &[ManagerPeer],
    ticks: &TicksFile,
) -> Result<RaftNodeId, RaftJoinError> {
    let (disk, connector) = (&*options.disk, &*options.connector);
    let (data_dir, node_id) = (options.data_dir.as_path(), options.node_id);
    Newcomer { disk, data_dir, node_id, connector, managers }
        .prepare(place::PLACE_WAIT_MAX)
        .await?;
    ticks.save(ticks::ask(connector, managers).await.unwrap_or_default());
    place::ask(connector, managers, options.advertise, place::PLACE_WAIT_MAX).await
}

/// The last step before a member starts serving. The membership record is written after the log. So
/// a crash before this step creates no cluster, and a record without a log indicates damage.
async fn take_place(
    options: &ManagerOptions,
    raft: &RaftHandle,
    raft_id: RaftNodeId,
    record: Option<MemberRecord>,
) -> Result<(), ManagerError> {
    match &options.start {
        Start::Join(managers) => raft.roster().set_listed(managers.clone()),
        Start::Found(first) => raft.bootstrap(first.clone()).await.map_err(ManagerError::Found)?,
    }
    if record.is_none() {
        MemberRecord { raft_id }.save(&*options.disk, &options.data_dir)?;
    }
    Ok(Joining::remove(&*options.disk, &options.data_dir)?)
}

/// Asks the cluster whether it wants this node as a manager, but no longer under the Raft id `own`.
/// A manager whose log can't be read is demoted and promoted again to give it a new log. Both steps
/// may finish before it receives a worker's certificate, so it can learn of them only by asking.
async fn has_another_place(options: &ManagerOptions, own: RaftNodeId) -> bool {
    let Start::Join(managers) = &options.start else { return false };
    let view = place::look_up(&*options.connector, managers, options.node_id, Duration::ZERO);
    view.await.is_ok_and(|view| place::is_superseded(&view, own))
}

async fn start_raft(
    options: &ManagerOptions,
    raft_id: RaftNodeId,
    ticks: RaftTicks,
    store: &Store,
) -> Result<RaftHandle, ManagerError> {
    let timing = options.timing.scaled(ticks);
    if ticks != RaftTicks::default() {
        tracing::info!(
            heartbeat = ?timing.heartbeat,
            lease = ?timing.election_max,
            "Raft uses the cluster's heartbeat and election tick settings"
        );
    }
    RaftHandle::start(RaftOptions {
        // Raft ids are never reused, so a log directory named after one is never reused either.
        data_dir: options.data_dir.join(member::log_dir_name(raft_id)),
        raft_id,
        node_id: options.node_id,
        advertise: options.advertise,
        key: options.key.clone(),
        timing,
        snapshot_interval_entries: ClusterSpec::default().snapshot_interval_entries,
        connector: Arc::clone(&options.connector),
        disk: Arc::clone(&options.disk),
        store: store.clone(),
        clock: Arc::clone(&options.clock),
        seed: options.seed,
        placement: options.placement.clone(),
    })
    .await
    .map_err(ManagerError::Raft)
}

/// A handle to a running manager. Clones refer to the same manager.
#[derive(Clone)]
pub struct ManagerHandle {
    parts: Opaque<Parts>,
}

struct Parts {
    raft: RaftHandle,
    raft_id: RaftNodeId,
    context: Context,
    control: ControlApi,
    ca: CaServer,
    roles: RoleManager,
    dispatcher: Dispatcher,
    images: Tracker,
    sources: Option<Arc<Sources>>,
    connector: Arc<dyn Connector>,
    node_id: NodeId,
    advertise: SocketAddr,
    /// Signals that a node was removed, or has another role.
    roles_changed: watch::Sender<()>,
    node_joined: watch::Sender<()>,
    tasks: TaskTracker,
}

impl std::fmt::Debug for ManagerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ManagerHandle")
            .field("node_id", &self.parts.node_id)
            .finish_non_exhaustive()
    }
}

impl ManagerHandle {
    fn new(
        raft: RaftHandle,
        raft_id: RaftNodeId,
        context: Context,
        connector: Arc<dyn Connector>,
        (node_id, advertise): (NodeId, SocketAddr),
        host: Option<Host>,
    ) -> Self {
        let registries = host.as_ref().map(|host| Arc::clone(&host.registries));
        let sources = host.map(|host| Arc::new(host.connect(&context, node_id)));
        let nodes = sources.as_ref().map(|sources| sources.nodes.clone());
        let gauge = Gauge::new(nodes.clone());
        let context = Context { registries, nodes, gauge, ..context };
        let control = ControlApi::new(context.clone(), Arc::clone(&connector), node_id);
        let dispatcher = Dispatcher::new(context.clone());
        Self {
            parts: Opaque::new(Parts {
                raft,
                raft_id,
                control,
                dispatcher,
                images: Tracker::new(context.clone()),
                sources,
                ca: CaServer::new(context.clone(), Arc::clone(&connector)),
                roles: RoleManager::new(context.clone(), node_id),
                context,
                connector,
                node_id,
                advertise,
                roles_changed: watch::Sender::default(),
                node_joined: watch::Sender::default(),
                tasks: TaskTracker::new(),
            }),
        }
    }

    /// The control API, for callers in this process.
    pub fn control(&self) -> &ControlApi {
        &self.parts.control
    }

    /// The store of this manager.
    pub fn store(&self) -> &Store {
        &self.parts.context.store
    }

    /// Raft, for leadership and members.
    pub fn consensus(&self) -> &Arc<dyn Consensus> {
        &self.parts.context.consensus
    }

    /// Returns the client for queries to the cluster's nodes. `None` if the manager has no
    /// [`Host`].
    pub fn nodes(&self) -> Option<&Nodes> {
        self.parts.sources.as_ref().map(|sources| &sources.nodes)
    }

    /// Returns the disk sync statistics of the Raft log.
    pub fn sync_stats(&self) -> shoal_raft::SyncStats {
        self.parts.raft.sync_stats()
    }

    /// Waits until this manager has stopped in a way that a restart can fix, and returns the
    /// reason. After any other disk failure the content is unknown, and the manager stays stopped.
    pub async fn stopped_for_restart(&self) -> (Restart, String) {
        let mut leadership = self.parts.context.consensus.leadership();
        let stopped = leadership.wait_for(|now| matches!(now, Leadership::Stopped { .. }));
        let reason = stopped.await.ok().and_then(|now| match &*now {
            Leadership::Stopped { reason } => Some(reason.clone()),
            Leadership::Leader { .. } | Leadership::Follower { .. } => None,
        });
        match self.parts.raft.restart().zip(reason) {
            Some(stop) => stop,
            None => std::future::pending().await,
        }
    }

    /// The other managers, according to the store.
    pub fn managers(&self) -> Vec<ManagerPeer> {
        crate::role_manager::manager_peers(&self.store().view())
    }

    /// Passes on the node's own list of managers. A new or lagging member of Raft learns its peers
    /// from them.
    pub fn know_managers(&self, managers: Vec<ManagerPeer>) {
        self.parts.raft.roster().set_listed(managers);
    }

    /// Issues a new certificate for this manager from its own store. Used when its old certificate
    /// has expired and no other manager can be asked.
    ///
    /// # Errors
    /// The store does not know the key as a manager's, or holds no cluster yet.
    pub async fn renew_own(
        &self,
        request: &RenewRequest,
        root_der: &[u8],
    ) -> Result<Vec<u8>, RpcError> {
        let renewed = self.parts.ca.renew_own(request, root_der).await;
        renewed.map_err(|failure| failure.error)
    }

    /// The cluster object as a majority confirms it. This manager's own store may be far behind.
    pub fn confirmed_cluster(&self) -> BoxFuture<'_, Result<Cluster, RpcError>> {
        Box::pin(async move {
            let answer = self.control().answer(self.parts.node_id, GetCluster.into()).await?;
            Cluster::from_frames(answer.collect().await?)
        })
    }

    /// Whether any node has had a session with this manager. Until then, this manager may be
    /// running on a clone of the real machine.
    pub fn is_reached(&self) -> bool {
        *self.parts.context.is_reached.borrow()
    }

    /// Returns the state after every log entry that this manager has, committed or not. It also
    /// works after a shutdown.
    ///
    /// # Errors
    /// [`RecoveryError::Log`].
    pub fn newest_state(&self) -> Result<State, RecoveryError> {
        self.parts.raft.newest_state().map_err(|err| RecoveryError::Log { reason: err.to_string() })
    }

    /// Hands leadership over if this manager leads, ends every loop and session, and closes the
    /// log.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let parts = &self.parts;
            parts.context.cancel.cancel();
            parts.tasks.close();
            if tokio::time::timeout(SHUTDOWN_WAIT_MAX, parts.tasks.wait()).await.is_err() {
                tracing::warn!("manager loops did not stop in time");
            }
            parts.raft.shutdown().await;
        })
    }

    fn spawn_loops(&self, ticks: TicksFile, alerts: QuorumAlerts) {
        let parts = &self.parts;
        parts.tasks.spawn(alerts.run().boxed());
        parts.tasks.spawn(loops::run_while_leading(parts.context.clone()).boxed());
        let context = parts.context.clone();
        let connector = Arc::clone(&parts.connector);
        parts.tasks.spawn(lost_quorum::run(context, connector, parts.node_id).boxed());
        if let Some(sources) = &parts.sources {
            let floating =
                crate::ingress::floating::run(parts.context.clone(), sources.nodes.clone());
            parts.tasks.spawn(crate::runner::once_reached(&parts.context, floating.boxed()));
            let lookups =
                crate::ingress::lookups::run(parts.context.clone(), sources.nodes.clone());
            parts.tasks.spawn(lookups.boxed());
            let rounds = parts.context.gauge.clone().run(parts.context.store.clone());
            let cancel = parts.context.cancel.clone();
            parts.tasks.spawn(cancel.run_until_cancelled_owned(rounds).map(drop).boxed());
            parts.tasks.spawn(crate::host_paths::run(parts.context.clone()).boxed());
            parts.tasks.spawn(crate::uploaded_mounts::run(parts.context.clone()).boxed());
            parts.tasks.spawn(automation::run(parts.context.clone(), Arc::clone(sources)).boxed());
            parts.tasks.spawn(
                crate::ingress::reachability::run(parts.context.clone(), sources.nodes.clone())
                    .boxed(),
            );
        }
        let nodes = self.nodes().cloned();
        parts.tasks.spawn(crate::ingress::in_service::run(parts.context.clone(), nodes).boxed());
        let dispatcher = parts.dispatcher.clone();
        parts.tasks.spawn(async move { dispatcher.run().await }.boxed());
        let roles = parts.roles.clone();
        parts.tasks.spawn(async move { roles.run().await }.boxed());
        // These tokio tasks each own a handle, and so keep the manager's parts alive. They end when
        // the parts are shut down.
        let handle = self.clone();
        parts.tasks.spawn(async move { handle.follow_settings(ticks).await }.boxed());
        let handle = self.clone();
        parts.tasks.spawn(async move { handle.membership().announce().await }.boxed());
    }

    /// Returns once the cluster reports a different Raft id for this node than this manager uses.
    /// That means that the node was demoted and promoted again while it was away. No peer contacts
    /// such a manager, and its information about the leader is stale, so it keeps asking until it
    /// gets a response.
    pub async fn superseded(&self, managers: impl Fn() -> Vec<ManagerPeer>) {
        self.membership().superseded(managers).await;
    }

    fn membership(&self) -> place::Membership<'_> {
        let parts = &self.parts;
        place::Membership {
            node_id: parts.node_id,
            raft_id: parts.raft_id,
            advertise: parts.advertise,
            context: &parts.context,
            roles: &parts.roles,
            connector: &*parts.connector,
        }
    }

    /// Keeps Raft in line with the cluster's settings, and signals changes of the nodes' roles.
    async fn follow_settings(&self, file: TicksFile) {
        let mut saved = file.load();
        let mut watcher = self.store().watch();
        self.parts.roles_changed.send_replace(());
        loop {
            if let Some(cluster) = self.store().view().cluster() {
                let entries = cluster.spec.snapshot_interval_entries;
                self.parts.raft.set_snapshot_interval(entries);
                self.parts.raft.set_entries_kept(cluster.spec.log_entries_kept);
                self.parts.raft.set_old_snapshots_kept(cluster.spec.old_snapshots_kept);
                if std::mem::replace(&mut saved, cluster.spec.raft_ticks) != saved {
                    file.save(saved);
                }
            }
            tokio::select! {
                item = watcher.next() => match item {
                    Some(item) => self.signal_roles(&item),
                    None => return,
                },
                () = self.parts.context.cancel.cancelled() => return,
            }
        }
    }

    fn signal_roles(&self, item: &WatchItem) {
        let WatchItem::Changes(batch) = item else {
            return self.parts.roles_changed.send_replace(());
        };
        let role = |entity: &Option<Entity>| entity.as_ref()?.as_node().map(|node| role_now(node));
        for change in &batch.changes {
            match (role(&change.before), role(&change.after)) {
                (before, after) if before == after => {}
                (None, _) => self.parts.node_joined.send_replace(()),
                (Some(_), _) => self.parts.roles_changed.send_replace(()),
            }
        }
    }
}
