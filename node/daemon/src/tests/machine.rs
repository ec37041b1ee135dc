//! A machine without containers that reports each step of a transition.

use crate::linux::ports::QuicPorts;
use crate::{KnownManagers, Machine, Overlay, PortError, PortOptions, Ports};
use async_trait::async_trait;
use parking_lot::Mutex;
use shoal_agent::runtime::{ContainerChange, Found, Health, Running};
use shoal_agent::{AgentHandle, NetworkSink, RuntimeError, TaskRuntime};
use shoal_model::cluster::Redacted;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::task::priority::MemoryKill;
use shoal_model::{ContainerId, NodeDescription, Resources, Task};
use shoal_raft::{Disk, DiskFile, RealDisk};
use shoal_transport::Connector;
use std::io;
use std::path::Path;
use std::sync::Arc;

type Hook = Box<dyn FnMut() + Send>;

#[derive(Clone, Default)]
pub(super) struct TestMachine {
    hook: Arc<Mutex<Option<Hook>>>,
    overlay_managers: Arc<Mutex<Option<KnownManagers>>>,
}

impl TestMachine {
    /// Sets the hook that runs whenever the node opens its ports, starts or leaves the overlay, or
    /// changes Raft's directory.
    pub(super) fn on_step(&self, hook: Option<Hook>) {
        *self.hook.lock() = hook;
    }

    /// The managers that the overlay would ask for the address of a container.
    pub(super) fn managers_of_overlay(&self) -> Vec<ManagerPeer> {
        self.overlay_managers.lock().as_ref().map(|managers| managers()).unwrap_or_default()
    }

    pub(super) fn step(&self) {
        if let Some(hook) = &mut *self.hook.lock() {
            hook();
        }
    }
}

#[async_trait]
impl Machine for TestMachine {
    fn open_ports(&self, options: PortOptions) -> Result<Arc<dyn Ports>, PortError> {
        self.step();
        let bulk = options.control.clone();
        Ok(Arc::new(QuicPorts::open(options, bulk, None)?))
    }

    async fn start_overlay(
        &self,
        _: crate::machine::MeshPlace,
        _: Arc<dyn Connector>,
        managers: KnownManagers,
    ) -> Arc<dyn Overlay> {
        *self.overlay_managers.lock() = Some(managers);
        self.step();
        Arc::new(self.clone())
    }

    async fn remove_overlay(&self) -> bool {
        self.step();
        false
    }

    fn runtime(&self) -> Arc<dyn TaskRuntime> {
        Arc::new(NoContainers)
    }

    async fn resources(&self) -> Resources {
        Resources::default()
    }

    fn raft_disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }
}

#[async_trait]
impl Overlay for TestMachine {
    fn sink(&self) -> Option<Arc<dyn NetworkSink>> {
        None
    }

    async fn describe(&self, _: &mut NodeDescription) {}

    async fn follow(&self, _: AgentHandle, _: NodeDescription) {}
}

impl Disk for TestMachine {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.step();
        RealDisk.create_dir_all(path)
    }

    fn create(&self, path: &Path, zero_bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        RealDisk.create(path, zero_bytes)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        RealDisk.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.step();
        RealDisk.remove(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.step();
        RealDisk.sync_dir(path)
    }
}

struct NoContainers;

fn refused<T>() -> Result<T, RuntimeError> {
    Err(RuntimeError::Rejected { reason: "this machine runs no containers".to_owned() })
}

#[async_trait]
impl TaskRuntime for NoContainers {
    async fn prepare(&self, _: &Task, _: Option<&Redacted<String>>) -> Result<(), RuntimeError> {
        refused()
    }

    async fn create(&self, _: &Task, _: u32, _: Option<u64>) -> Result<ContainerId, RuntimeError> {
        refused()
    }

    async fn start(&self, _: ContainerId) -> Result<Running, RuntimeError> {
        refused()
    }

    async fn changed(
        &self,
        _: ContainerId,
        _: Health,
        _: Option<MemoryKill>,
    ) -> Result<ContainerChange, RuntimeError> {
        refused()
    }

    async fn stop(&self, _: ContainerId) -> Result<(), RuntimeError> {
        refused()
    }

    async fn remove(&self, _: ContainerId) -> Result<(), RuntimeError> {
        refused()
    }

    async fn renew(&self, _: ContainerId, _: u64) -> Result<(), RuntimeError> {
        refused()
    }

    async fn unfence(&self, _: ContainerId) -> Result<(), RuntimeError> {
        Ok(())
    }

    async fn found(&self) -> Result<Vec<Found>, RuntimeError> {
        Ok(Vec::new())
    }

    async fn volumes(&self) -> Result<Vec<String>, RuntimeError> {
        Ok(Vec::new())
    }
}
