//! The part of a simulated daemon that receives volume orders from the leader, executes them, and
//! reports the results.

use super::worker::{Transfer, Worker};
use crate::engine::FakeEngine;
use crate::network::{SimulatedLink, addr, node_at};
use crate::volume_disk::VolumeDisk;
use crate::world::World;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use shoal_agent::agent::SessionState;
use shoal_engine::Gate;
use shoal_model::NodeId;
use shoal_model::rpc::Method;
use shoal_model::volume::feed::{VolumeOrder, VolumeOrders, VolumeReport, VolumeReports};
use shoal_model::volume::found::FoundData;
use shoal_transport::{Connector as _, Expect, RpcSender, RpcStream, StreamError};
use shoal_volumes::orders::{guarded_names, has_copy, must_set_copy_aside, needs_staged};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// Time between two standby copies of a volume.
pub(crate) const COPY_PERIOD: Duration = Duration::from_secs(3);

/// The interval between two checks of the disk, unless new orders arrive sooner.
const LOOK_PERIOD: Duration = Duration::from_millis(300);

/// Milliseconds until the node has acted on an order.
const DISK_MS: Range<u64> = 1..120;

/// The wait before the feed is opened again with the same manager.
const REOPEN_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Orders {
    own: NodeId,
    volumes: Vec<VolumeOrder>,
}

#[derive(Debug, Default, PartialEq)]
struct Findings {
    /// Each report, with the simulated time of the node's standby copy.
    reports: Vec<(VolumeReport, Option<Duration>)>,
    found: Vec<FoundData>,
}

/// Manages the volumes of a simulated node for the lifetime of its daemon. Clones share the same
/// state.
#[derive(Clone)]
pub(crate) struct Supervisor {
    world: World,
    number: u64,
    /// The latest volume orders, or `None` until a leader has sent any. They stay in effect while
    /// there is no leader.
    orders: watch::Sender<Option<Arc<Orders>>>,
}

impl Supervisor {
    pub(crate) fn new(world: World, number: u64) -> Self {
        Self { world, number, orders: watch::Sender::new(None) }
    }

    /// Receives orders from whichever leader the agent has a session with, until the future is
    /// dropped.
    pub(crate) async fn run(self, own: NodeId, mut session: watch::Receiver<SessionState>) {
        let found = self.engine().with_volumes(|disk| disk.found());
        let findings = watch::Sender::new(Findings { reports: Vec::new(), found });
        let following = async {
            loop {
                let state = *session.borrow_and_update();
                tokio::select! {
                    changed = session.changed() => if changed.is_err() { return },
                    () = self.stay_with(state, own, &findings) => {}
                }
            }
        };
        tokio::join!(following, self.work(&findings));
    }

    /// Serves a stream on which a primary node sends data.
    pub(crate) async fn receive(self, mut stream: RpcStream) {
        let Ok(Some(transfer)) = stream.recv::<Transfer>().await else { return };
        let Some(orders) = self.orders.borrow().clone() else { return };
        if let Some(order) = orders.volumes.iter().find(|one| one.volume.id == transfer.volume_id) {
            self.with_worker(orders.own, order, |worker| worker.receive(transfer));
        }
    }

    fn engine(&self) -> &FakeEngine {
        &self.world.machine(self.number).engine
    }

    fn with_worker<T>(
        &self,
        own: NodeId,
        order: &VolumeOrder,
        act: impl FnOnce(&mut Worker<'_>) -> T,
    ) -> T {
        let runs = self.engine().runs_on(&order.volume.name);
        let world = &self.world;
        self.engine().with_volumes(|disk| act(&mut Worker { world, own, order, disk, runs }))
    }

    async fn stay_with(
        &self,
        session: SessionState,
        own: NodeId,
        findings: &watch::Sender<Findings>,
    ) {
        let SessionState::Open { addr, manager } = session else {
            return std::future::pending().await;
        };
        if let Ok(stream) =
            SimulatedLink(self.world.clone()).open(addr, manager, Method::VolumeFeed).await
        {
            let (sender, mut receiver) = stream.split();
            let receiving = async {
                while let Ok(Some(VolumeOrders { volumes, .. })) = receiver.recv().await {
                    self.orders.send_replace(Some(Arc::new(Orders { own, volumes })));
                }
            };
            tokio::select! {
                () = receiving => {}
                _ = self.report(sender, findings.subscribe()) => {}
            }
        }
        sleep(REOPEN_AFTER).await;
    }

    async fn report(
        &self,
        mut sender: RpcSender,
        mut findings: watch::Receiver<Findings>,
    ) -> Result<(), StreamError> {
        findings.mark_changed();
        while findings.changed().await.is_ok() {
            let now = self.world.trace().now();
            let frame = {
                let findings = findings.borrow_and_update();
                let reports = findings.reports.iter().map(|(report, copied_at)| VolumeReport {
                    copy_age: copied_at.map(|at| now.saturating_sub(at)),
                    ..report.clone()
                });
                VolumeReports { reports: reports.collect(), found: Some(findings.found.clone()) }
            };
            sender.send(&frame).await?;
        }
        Ok(())
    }

    async fn work(&self, findings: &watch::Sender<Findings>) {
        let mut random = StdRng::seed_from_u64(self.world.fresh_seed());
        let mut changes = self.orders.subscribe();
        let mut next_copies = Instant::now();
        loop {
            let is_idle = changes.borrow().as_ref().is_none_or(|orders| orders.volumes.is_empty());
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep(LOOK_PERIOD), if !is_idle => {}
            }
            sleep(Duration::from_millis(random.random_range(DISK_MS))).await;
            let Some(orders) = changes.borrow_and_update().clone() else { continue };
            let are_copies_due = Instant::now() >= next_copies;
            if are_copies_due {
                next_copies = Instant::now() + COPY_PERIOD;
            }
            let newest = self.carry_out(&orders, are_copies_due);
            if *findings.borrow() != newest {
                findings.send_replace(newest);
            }
        }
    }

    fn carry_out(&self, orders: &Orders, are_copies_due: bool) -> Findings {
        self.engine().with_volumes(|disk| tidy(disk, orders));
        let mut reports = Vec::new();
        for order in &orders.volumes {
            self.with_worker(orders.own, order, |worker| {
                reports.push((worker.work(), worker.standby_copy().map(|copy| copy.taken_at)));
                for (node_id, transfer) in worker.transfers(are_copies_due) {
                    self.send(order, node_id, transfer);
                }
            });
        }
        Findings { reports, found: self.engine().with_volumes(|disk| disk.found()) }
    }

    /// Sends data in the background. A failed transfer is not retried, because the next transfer
    /// makes up for it.
    fn send(&self, order: &VolumeOrder, node_id: NodeId, transfer: Transfer) {
        let peer = order.peers.iter().find(|peer| peer.node_id == node_id);
        let Some(number) = peer.and_then(|peer| node_at(peer.addr)) else { return };
        let (this, order) = (self.clone(), order.clone());
        let link = SimulatedLink(self.world.clone());
        shoal_spawn::spawn(timeout(COPY_PERIOD, async move {
            let expect = Expect::Node(node_id, None);
            let mut stream = link.open(addr(number), expect, transfer.method()).await.ok()?;
            // The simulated receiver sends no offer. Instead, the serial of its copy is read
            // directly from its disk.
            let other = &this.world.machine(number).engine;
            let received = other.with_volumes(|disk| disk.copies.get(&transfer.volume_id)?.serial);
            let transfer = this.with_worker(order.volume.node_id, &order, |worker| {
                worker.number(transfer, node_id, received)
            })?;
            stream.send(&transfer).await.ok()?;
            // The other node closes the stream once it has read the data.
            stream.recv::<()>().await.ok()
        }));
    }
}

/// Removes the staged data and standby copies that no order needs, and allows writes again to the
/// volumes that no order restricts.
fn tidy(disk: &mut VolumeDisk, Orders { own, volumes }: &Orders) {
    disk.staged.retain(|operation, staged| {
        let sealed = staged.is_sealed.then_some(staged.marker);
        volumes.iter().any(|order| needs_staged(&order.volume, *own, *operation, sealed))
    });
    disk.copies.retain(|id, _| {
        volumes.iter().any(|order| {
            order.volume.id == *id
                && (has_copy(order, *own) || must_set_copy_aside(&order.volume, *own))
        })
    });
    let guarded = guarded_names(volumes, *own);
    for (_, volume) in disk.local.iter_mut().filter(|(name, _)| !guarded.contains(*name)) {
        volume.gate = Gate::Open;
        volume.has_copies = false;
    }
}
