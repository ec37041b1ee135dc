//! Runs one worker for each volume order, and routes streams from other nodes to the workers.

use crate::commands::Turn;
use crate::context::{Context, Hello, Noted, Reports};
use crate::copies;
use crate::feed::{Orders, Received, VolumeFeed};
use crate::holdings::Holdings;
use crate::orders::{expects, guarded_names, has_copy, marker_of};
use crate::restore_test::RestoreTester;
use crate::round::Rounds;
use crate::tidy::Tidy;
use crate::worker::{self, Inbox};
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use shoal_agent::EngineRuntime;
use shoal_engine::{EngineHandle, GenerationMarker};
use shoal_model::primitives::error::{ReportedError, chain};
use shoal_model::rpc::Method;
use shoal_model::volume::feed::{VolumeOrder, VolumeReport};
use shoal_model::{NodeId, Volume, VolumeId};
use shoal_spawn::AbortOnDropHandle;
use shoal_transport::feed::{Leaders, follow_leader};
use shoal_transport::{Connector, Expect, PeerIdentity, RpcStream, StreamError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};

/// The maximum number of streams of one kind that may be queued for a worker.
const STREAMS_WAITING_MAX: usize = 2;

/// Manages the cluster's volumes on this node. Clones refer to the same supervisor.
#[derive(Clone)]
pub struct VolumeSupervisor {
    engine: EngineHandle,
    restore_tester: RestoreTester,
    runtime: EngineRuntime,
    entrances: Arc<Mutex<BTreeMap<VolumeId, Entrance>>>,
    rounds: Rounds,
}

/// A node's connections while it is in a cluster.
pub struct Link {
    pub node_id: NodeId,
    pub leaders: Leaders,
    /// Connects to the managers.
    pub calls: Arc<dyn Connector>,
    /// Connects to the bulk transfer ports of other nodes.
    pub peers: Arc<dyn Connector>,
    /// The runtime on which the workers run, so that a transfer never delays a heartbeat.
    pub transfers: Handle,
}

/// Passes incoming streams to the worker of one volume.
#[derive(Clone)]
struct Entrance {
    own: NodeId,
    order: watch::Receiver<VolumeOrder>,
    files: mpsc::Sender<RpcStream>,
    snapshots: mpsc::Sender<RpcStream>,
}

struct Worker {
    order: watch::Sender<VolumeOrder>,
    _task: AbortOnDropHandle<()>,
}

impl VolumeSupervisor {
    /// Creates a supervisor. Until [`Self::run`] is called, it only removes leftovers.
    ///
    /// `runtime` makes the containers of restore tests, and fetches images for standby copies. It
    /// must not share its directory of secrets with that of the agent.
    pub fn new(engine: EngineHandle, runtime: EngineRuntime) -> Self {
        crate::review::is_clock_in_doubt();
        let data_root = engine.options().data_root.clone();
        shoal_spawn::spawn_blocking(move || crate::backup::clear_scratch(&data_root));
        Self {
            restore_tester: RestoreTester::start(engine.clone(), runtime.clone()),
            runtime,
            rounds: Rounds::new(engine.clone()),
            engine,
            entrances: Arc::default(),
        }
    }

    /// Carries out the leader's orders until the future is dropped. Dropping it leaves all data
    /// unchanged.
    pub fn run(&self, link: Link) -> BoxFuture<'static, ()> {
        let supervisor = self.clone();
        Box::pin(async move {
            let Link { node_id, leaders, calls, peers, transfers } = link;
            let orders = watch::Sender::default();
            let reports = Reports::default();
            let tidying = Tidy::new(supervisor.engine.clone(), node_id, orders.subscribe()).run();
            let engine = supervisor.engine.clone();
            let holdings = Holdings::default();
            let copying = copies::send(holdings.clone());
            let crew = Crew {
                supervisor,
                node_id,
                peers,
                reports: reports.clone(),
                holdings,
                workers: BTreeMap::new(),
            };
            let _tasks = [
                shoal_spawn::spawn_on(&transfers, crew.run(orders.subscribe())),
                shoal_spawn::spawn_on(&transfers, tidying),
                shoal_spawn::spawn_on(&transfers, copying),
            ]
            .map(AbortOnDropHandle::new);
            follow_leader(&VolumeFeed { engine, orders, reports }, &*calls, leaders).await;
        })
    }

    /// Makes all volumes ordinary local ones, because the node has left its cluster. No data is
    /// deleted.
    pub async fn release(&self) {
        self.engine.volume_confirm_markers(BTreeSet::new());
        if let Err(err) = self.engine.volume_release(BTreeSet::new()).await {
            tracing::warn!(err = chain(&err), "failed to open the volumes of the former cluster");
        }
    }

    /// Serves [`Method::VolumeFiles`] and [`Method::VolumeSnapshot`], for the volume's primary node
    /// only.
    ///
    /// # Errors
    /// The stream broke.
    pub async fn serve(
        &self,
        caller: &PeerIdentity,
        method: Method,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(hello) = stream.recv::<Hello>().await? else { return Ok(()) };
        let entrance = self.entrances().get(&hello.volume_id).cloned();
        let queue =
            entrance.filter(|it| it.admits(caller, method, hello.epoch)).and_then(|entrance| {
                let queue =
                    if method == Method::VolumeFiles { entrance.files } else { entrance.snapshots };
                queue.try_reserve_owned().ok()
            });
        let answer = queue
            .as_ref()
            .map(drop)
            .ok_or_else(|| ReportedError::new("is not expecting this volume's data at the moment"));
        stream.send(&answer).await?;
        match queue {
            Some(queue) => drop(queue.send(stream)),
            None => stream.finish().await?,
        }
        Ok(())
    }

    fn entrances(&self) -> MutexGuard<'_, BTreeMap<VolumeId, Entrance>> {
        self.entrances.lock()
    }
}

impl Entrance {
    fn admits(&self, caller: &PeerIdentity, method: Method, epoch: u64) -> bool {
        let order = self.order.borrow();
        let holder = order.peers.iter().find(|peer| peer.node_id == order.volume.node_id);
        holder.is_some_and(|peer| Expect::Node(peer.node_id, peer.key).admits(caller))
            && order.volume.epoch == epoch
            && expects(&order, self.own, method)
    }
}

/// The volume workers that run during one membership of this node in a cluster.
struct Crew {
    supervisor: VolumeSupervisor,
    node_id: NodeId,
    peers: Arc<dyn Connector>,
    reports: Reports,
    holdings: Holdings,
    workers: BTreeMap<VolumeId, Worker>,
}

impl Crew {
    async fn run(mut self, mut orders: watch::Receiver<Orders>) {
        let mut guarded = None;
        let mut last = None::<Arc<Received>>;
        while orders.changed().await.is_ok() {
            let Some(newest) = orders.borrow_and_update().clone() else { continue };
            let names = guarded_names(&newest.volumes, self.node_id);
            self.assign(&newest);
            self.holdings.touch();
            let trusted =
                held(&newest, self.node_id).filter(|volume| volume.status.doubt.is_none());
            self.supervisor.engine.volume_confirm_markers(trusted.map(marker_of).collect());
            if let Some(last) =
                last.replace(Arc::clone(&newest)).filter(|last| last.stream == newest.stream)
            {
                self.unstamp_forgotten(&last, &newest).await;
            }
            if guarded.as_ref() != Some(&names) {
                match self.supervisor.engine.volume_release(names.clone()).await {
                    Ok(()) => guarded = Some(names),
                    Err(err) => tracing::warn!(err = chain(&err), "failed to open a volume"),
                }
            }
        }
    }

    /// Converts volumes whose records were removed from the cluster into ordinary local volumes.
    /// `before` and `after` must come from the same leader, because a different leader may never
    /// have known the volume.
    async fn unstamp_forgotten(&self, before: &Received, after: &Received) {
        let known: BTreeSet<VolumeId> = after.volumes.iter().map(|order| order.volume.id).collect();
        for volume in held(before, self.node_id).filter(|volume| !known.contains(&volume.id)) {
            if let Err(err) =
                self.supervisor.engine.volume_unstamp(&volume.name, marker_of(volume)).await
            {
                tracing::warn!(
                    volume = volume.name,
                    err = chain(&err),
                    "failed to clear a removed volume's generation marker"
                );
            }
        }
    }

    fn assign(&mut self, orders: &Received) {
        let mut old = std::mem::take(&mut self.workers);
        for order in &orders.volumes {
            let volume = &order.volume;
            let fits = |worker: &Worker| {
                let known = &worker.order.borrow().volume;
                (known.epoch, known.node_id, known.status.doubt)
                    == (volume.epoch, volume.node_id, volume.status.doubt)
                    && known.status.is_discarded == volume.status.is_discarded
            };
            let worker = old.remove(&volume.id).filter(fits).unwrap_or_else(|| self.start(order));
            worker.order.send_if_modified(|known| {
                let differs = known != order;
                known.clone_from(order);
                differs
            });
            self.workers.insert(volume.id, worker);
        }
        for id in old.keys() {
            self.supervisor.entrances().remove(id);
            self.reports.send_modify(|reports| drop(reports.remove(id)));
        }
    }

    fn start(&self, order: &VolumeOrder) -> Worker {
        let volume_id = order.volume.id;
        let epoch = order.volume.epoch;
        let report = VolumeReport {
            volume_id,
            epoch,
            held: None,
            copy_age: None,
            copy_epoch: None,
            copy_problem: None,
            operation: None,
            former: Vec::new(),
            copy_snapshots: Vec::new(),
            restore_test: None,
            shortage: None,
            missing_bind: None,
            is_copy_damaged: false,
            copy_serial: None,
            newer_copy: None,
            images: Vec::new(),
            image_problem: None,
        };
        let noted = Noted {
            report,
            copied_at: None,
            is_data_unknown: order.volume.node_id == self.node_id,
            is_copy_unknown: has_copy(order, self.node_id),
        };
        self.reports.send_modify(|reports| drop(reports.insert(volume_id, noted)));
        let (sender, order) = watch::channel(order.clone());
        let (files, files_in) = mpsc::channel(STREAMS_WAITING_MAX);
        let (snapshots, snapshots_in) = mpsc::channel(STREAMS_WAITING_MAX);
        let entrance = Entrance { own: self.node_id, order: order.clone(), files, snapshots };
        self.supervisor.entrances().insert(volume_id, entrance);
        let context = Context {
            engine: self.supervisor.engine.clone(),
            node_id: self.node_id,
            marker: GenerationMarker { volume_id, epoch },
            order,
            peers: Arc::clone(&self.peers),
            reports: self.reports.clone(),
            rounds: self.supervisor.rounds.clone(),
            commands_turn: Turn::default(),
        };
        let inbox = Inbox { files: files_in.into(), snapshots: snapshots_in.into() };
        let restore_tester = self.supervisor.restore_tester.clone();
        let runtime = self.supervisor.runtime.clone();
        let task = shoal_spawn::spawn(worker::run(
            context,
            inbox,
            self.holdings.clone(),
            restore_tester,
            runtime,
        ));
        Worker { order: sender, _task: AbortOnDropHandle::new(task) }
    }
}

impl Drop for Crew {
    fn drop(&mut self) {
        self.supervisor.entrances().retain(|id, _| !self.workers.contains_key(id));
    }
}

/// The volumes whose primary node is `own`.
fn held(orders: &Received, own: NodeId) -> impl Iterator<Item = &Volume> {
    orders.volumes.iter().map(|order| &order.volume).filter(move |volume| volume.node_id == own)
}
