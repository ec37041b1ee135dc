//! Implements `Machine` with the real network, engine and disks.

use super::bulk_port::{BulkHandler, ThisNode};
use super::disk::DiskWatch;
use super::events::ManagerEvents;
use super::overlay::{Addresses, OverlaySettings};
use super::ports::{QuicPorts, any_port};
use super::registries::EngineRegistries;
use crate::machine::{KnownManagers, Machine, MeshPlace, Overlay, PortError, PortOptions, Ports};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use shoal_agent::images::Spread;
use shoal_agent::{AgentHandle, EngineRuntime, TaskRuntime};
use shoal_engine::EngineHandle;
use shoal_manager::manager::Host;
use shoal_model::cluster::node::DiskShortage;
use shoal_model::primitives::error::chain;
use shoal_model::volume::{BtrfsSupport, Programs};
use shoal_model::{NodeId, Resources};
use shoal_transport::join::AnonymousConnector;
use shoal_transport::{Connector, Endpoint, EndpointOptions, IdentityHandle};
use shoal_volumes::{Link, VolumeSupervisor};
use std::net::SocketAddr;
use std::sync::Arc;

pub(crate) struct LinuxMachine {
    pub(crate) engine: EngineHandle,
    pub(crate) spread: Spread,
    pub(crate) volume_supervisor: VolumeSupervisor,
    pub(crate) this_node: ThisNode,
    pub(crate) events: shoal_history::events::NodeEvents,
    pub(crate) disk: DiskWatch,
    pub(crate) proxy: shoal_ingress::ProxyHandle,
    pub(crate) overlay: OverlaySettings,
}

#[async_trait]
impl Machine for LinuxMachine {
    fn open_ports(&self, options: PortOptions) -> Result<Arc<dyn Ports>, PortError> {
        let bulk = BulkHandler {
            managers: options.trusted_managers.clone(),
            control: options.control.clone(),
            spread: self.spread.clone(),
            volume_supervisor: self.volume_supervisor.clone(),
            this_node: self.this_node.clone(),
        };
        Ok(Arc::new(QuicPorts::open(options, Arc::new(bulk), Some(self.spread.clone()))?))
    }

    fn spare_caller(&self, peer: SocketAddr) -> Option<Arc<dyn AnonymousConnector>> {
        let nobody = IdentityHandle::new(None);
        let options = EndpointOptions::control();
        Some(Arc::new(Endpoint::bind(any_port(peer), nobody, options).ok()?))
    }

    async fn start_overlay(
        &self,
        place: MeshPlace,
        calls: Arc<dyn Connector>,
        managers: KnownManagers,
    ) -> Arc<dyn Overlay> {
        let addresses = Arc::new(Addresses { calls, managers });
        Arc::new(self.overlay.start(place, &self.engine, addresses, self.proxy.clone()).await)
    }

    async fn remove_overlay(&self) -> bool {
        self.proxy.stop().await;
        self.overlay.remove(&self.engine).await
    }

    fn disk_shortage(&self) -> tokio::sync::watch::Receiver<Option<DiskShortage>> {
        self.disk.shortage()
    }

    fn runtime(&self) -> Arc<dyn TaskRuntime> {
        let runtime = EngineRuntime::new(self.engine.clone(), &self.overlay.run_root);
        Arc::new(runtime.with_spread(self.spread.clone()))
    }

    fn keep_volumes(
        &self,
        node_id: NodeId,
        ports: &dyn Ports,
        agent: &AgentHandle,
    ) -> BoxFuture<'static, ()> {
        self.volume_supervisor.run(Link {
            node_id,
            leaders: agent.leaders(),
            calls: ports.calls(),
            peers: ports.long_calls(),
            transfers: ports.transfers(),
        })
    }

    async fn release_volumes(&self) {
        self.volume_supervisor.release().await;
    }

    fn btrfs_support(&self) -> BtrfsSupport {
        shoal_engine::btrfs::support(&self.engine.options().data_root)
    }

    fn programs(&self) -> Option<Programs> {
        Some(shoal_volumes::installed_programs())
    }

    fn manager_host(&self, ports: &dyn Ports) -> Option<Host> {
        let engine = self.engine.clone();
        Some(Host {
            own_node: Arc::new(self.this_node.clone()),
            calls: ports.questions(),
            long_calls: ports.long_calls(),
            mesh: Box::new(move |node_id| engine.overlay()?.mesh_address(node_id)),
            registries: Arc::new(EngineRegistries {
                engine: self.engine.clone(),
                spread: self.spread.clone(),
            }),
            events: Arc::new(ManagerEvents(self.events.clone())),
        })
    }

    async fn resources(&self) -> Resources {
        let (cpus, memory_bytes) = match self.engine.info().await {
            Ok(info) => (info.cpus, info.memory_bytes),
            Err(err) => {
                tracing::warn!(err = %chain(&err), "failed to get the machine's resources from the engine");
                (1, 0)
            }
        };
        Resources {
            nano_cpus: i64::try_from(cpus).unwrap_or(1).saturating_mul(1_000_000_000),
            memory_bytes: i64::try_from(memory_bytes).unwrap_or(i64::MAX),
        }
    }
}
