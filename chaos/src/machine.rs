//! Implements, for a simulated machine, the interfaces that the node's lifecycle needs.

use crate::clock::SeededIds;
use crate::network::{SimulatedLink, serve};
use crate::overlay::FakeOverlay;
use crate::volumes::supervisor::Supervisor;
use crate::world::{self, World};
use async_trait::async_trait;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_agent::{AgentClock, AgentDisk, AgentHandle, NetworkSink, TaskRuntime};
use shoal_daemon::{KnownManagers, Machine, MeshPlace, Overlay, PortError, PortOptions, Ports};
use shoal_model::network::{WireGuardBackend, WireGuardDescription};
use shoal_model::volume::BtrfsSupport;
use shoal_model::{NodeDescription, NodeId, Resources};
use shoal_raft::{Disk, Placement};
use shoal_rules::IdSource;
use shoal_store::consensus::WallClock;
use shoal_transport::join::AnonymousConnector;
use shoal_transport::{Connector, IdentityHandle, ca};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use tokio::task::AbortHandle;
use tokio_util::task::TaskTracker;

/// The port that nodes report, although the simulation has no WireGuard.
const WIREGUARD_PORT: u16 = 51_820;

#[derive(Clone)]
pub(crate) struct SimulatedMachine {
    world: World,
    number: u64,
    supervisor: Supervisor,
}

impl SimulatedMachine {
    /// Creates the machine's interfaces for a daemon that has just started.
    pub(crate) fn new(world: World, number: u64) -> Self {
        Self { supervisor: Supervisor::new(world.clone(), number), world, number }
    }

    fn parts(&self) -> &world::Machine {
        self.world.machine(self.number)
    }
}

#[async_trait]
impl Machine for SimulatedMachine {
    fn open_ports(&self, options: PortOptions) -> Result<Arc<dyn Ports>, PortError> {
        let PortOptions { identity, control, .. } = options;
        let Self { world, number, supervisor } = self.clone();
        let take_data = move |stream| supervisor.clone().receive(stream).boxed();
        world.set_identity(number, identity.clone());
        let tracker = TaskTracker::new();
        let listener = tracker.spawn(async move {
            if let Err(err) = serve(&world, number, control, take_data).await {
                world.trace().violation(format!("node{number} can't serve its port: {err}"));
            }
        });
        tracker.close();
        let listener = listener.abort_handle();
        Ok(Arc::new(SimulatedPorts { machine: self.clone(), identity, listener, tracker }))
    }

    async fn start_overlay(
        &self,
        MeshPlace { node_id, .. }: MeshPlace,
        _: Arc<dyn Connector>,
        _: KnownManagers,
    ) -> Arc<dyn Overlay> {
        Arc::new(SimulatedOverlay { kernel: self.parts().overlay.clone(), node_id })
    }

    async fn remove_overlay(&self) -> bool {
        self.parts().overlay.crash();
        false
    }

    fn runtime(&self) -> Arc<dyn TaskRuntime> {
        Arc::new(self.parts().engine.clone())
    }

    fn keep_volumes(
        &self,
        own: NodeId,
        _: &dyn Ports,
        agent: &AgentHandle,
    ) -> BoxFuture<'static, ()> {
        self.supervisor.clone().run(own, agent.session_state()).boxed()
    }

    fn btrfs_support(&self) -> BtrfsSupport {
        BtrfsSupport::Native
    }

    async fn resources(&self) -> Resources {
        Resources { nano_cpus: 8_000_000_000, memory_bytes: 1 << 34 }
    }

    fn raft_disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.parts().disk.clone())
    }

    fn agent_disk(&self, _: &Path) -> Arc<dyn AgentDisk> {
        Arc::new(self.parts().record.clone())
    }

    fn network_disk(&self, _: &Path, name: &str) -> Arc<dyn AgentDisk> {
        Arc::new(self.parts().network_records[usize::from(name != "network")].clone())
    }

    fn clear_agent_disks(&self, _: &Path) -> io::Result<()> {
        self.parts().record.clear();
        self.parts().network_records.iter().for_each(|record| record.clear());
        Ok(())
    }

    fn wall_clock(&self) -> Arc<dyn WallClock> {
        Arc::new(self.parts().clock.clone())
    }

    fn agent_clock(&self) -> Arc<dyn AgentClock> {
        Arc::new(self.parts().clock.clone())
    }

    fn ids(&self) -> Arc<dyn IdSource> {
        Arc::new(SeededIds::new(self.seed()))
    }

    fn seed(&self) -> u64 {
        self.world.fresh_seed()
    }
}

struct SimulatedPorts {
    machine: SimulatedMachine,
    identity: IdentityHandle,
    listener: AbortHandle,
    tracker: TaskTracker,
}

#[async_trait]
impl Ports for SimulatedPorts {
    fn identity(&self) -> &IdentityHandle {
        &self.identity
    }

    fn local_address(&self, _: SocketAddr) -> Option<IpAddr> {
        Some(crate::network::addr(self.machine.number).ip())
    }

    fn control(&self) -> Arc<dyn Connector> {
        self.calls()
    }

    fn calls(&self) -> Arc<dyn AnonymousConnector> {
        Arc::new(SimulatedLink(self.machine.world.clone()))
    }

    fn placement(&self) -> Placement {
        // Count manager starts here, because this method is called exactly once per start.
        self.machine.world.count_manager_start(self.machine.number);
        Placement::Caller
    }

    async fn close(&self) {
        self.listener.abort();
        self.tracker.wait().await;
    }
}

struct SimulatedOverlay {
    kernel: FakeOverlay,
    node_id: NodeId,
}

#[async_trait]
impl Overlay for SimulatedOverlay {
    fn sink(&self) -> Option<Arc<dyn NetworkSink>> {
        Some(Arc::new(self.kernel.clone()))
    }

    async fn describe(&self, description: &mut NodeDescription) {
        description.wireguard = Some(WireGuardDescription {
            public_key: ca::sha256(&self.node_id.bits().to_be_bytes()),
            next_key: None,
            port: WIREGUARD_PORT,
            backend: WireGuardBackend::Userspace,
        });
    }

    /// Does nothing, because the key and the routes never change in the simulation.
    async fn follow(&self, _: AgentHandle, _: NodeDescription) {}
}
