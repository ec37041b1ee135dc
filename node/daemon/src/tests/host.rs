//! One node with a data root and a loopback address of its own.

use super::machine::TestMachine;
use crate::{Lifecycle, NodeOptions, join_token};
use shoal_api::{InitOptions, JoinOptions, LocalState};
use shoal_model::cluster::Redacted;
use shoal_model::control::ControlRequest;
use shoal_model::control::request::UpdateNode;
use shoal_model::primitives::id::BootId;
use shoal_model::{Availability, NodeId, NodeRole, NodeSpec};
use shoal_store::State;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

const WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_PERIOD: Duration = Duration::from_millis(10);

pub(super) struct Host {
    pub(super) node: Lifecycle,
    pub(super) machine: TestMachine,
    pub(super) addr: SocketAddr,
    pub(super) root: TempDir,
}

impl Host {
    pub(super) fn new() -> Self {
        let ip = [127, rand::random_range(1..255), rand::random(), rand::random()];
        Self::open(tempfile::tempdir().unwrap(), (ip, 23_770).into())
    }

    pub(super) fn open(root: TempDir, addr: SocketAddr) -> Self {
        let options = NodeOptions {
            boot: BootId::MIN,
            data_root: root.path().to_owned(),
            listen: addr,
            advertise: None,
            hostname: "host".to_owned(),
            engine_labels: Vec::new(),
            bulk_port: None,
            generic_resources: Default::default(),
        };
        let machine = TestMachine::default();
        Self { node: Lifecycle::open(options, Arc::new(machine.clone())), machine, addr, root }
    }

    pub(super) async fn founded() -> Self {
        let host = Self::new();
        host.init().await;
        host
    }

    pub(super) async fn joined(manager: &Self) -> Self {
        let host = Self::new();
        host.node.join(manager.invitation(NodeRole::Worker)).await.unwrap();
        host
    }

    pub(super) async fn init(&self) {
        self.node.init(InitOptions::default()).await.unwrap();
    }

    /// Stops the daemon, overwrites the `damaged` files, and starts it again.
    pub(super) async fn restart(self, damaged: &[&str]) -> Self {
        self.node.shutdown().await;
        for name in damaged {
            // The file is replaced instead of overwritten. A new file has no checksum, so the
            // daemon does not repair it.
            std::fs::remove_file(self.path(name)).unwrap();
            std::fs::write(self.path(name), "").unwrap();
        }
        let host = Self::open(self.root, self.addr);
        host.resume().await;
        host
    }

    pub(super) async fn resume(&self) {
        let resumed = tokio::time::timeout(WAIT_MAX, self.node.resume()).await;
        assert!(resumed.is_ok(), "{:?}", self.node);
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub(super) fn state(&self) -> LocalState {
        self.node.local().state
    }

    pub(super) fn id(&self) -> NodeId {
        self.node.local().node_id.unwrap()
    }

    pub(super) fn store(&self) -> Arc<State> {
        self.node.manager().unwrap().store().view()
    }

    pub(super) fn invitation(&self, role: NodeRole) -> JoinOptions {
        JoinOptions {
            listen_addr: String::new(),
            advertise_addr: String::new(),
            data_path_addr: String::new(),
            remote_addrs: vec![self.addr.to_string()],
            token: Redacted(join_token(self.store().cluster().unwrap(), role)),
            availability: Availability::Active,
        }
    }

    /// Sets a node's role. The update is retried, because the node's own status reports change its
    /// version.
    pub(super) async fn set_role(&self, id: NodeId, role: NodeRole) {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let node = self.store().node(id).unwrap().clone();
            let spec = Box::new(NodeSpec { role, ..node.spec.clone() });
            let request = ControlRequest::from(UpdateNode { id, version: node.meta.version, spec });
            match self.node.manager().unwrap().control().answer(self.id(), request).await {
                Ok(_) => return,
                Err(err) => assert!(Instant::now() < deadline, "{err}"),
            }
            sleep(POLL_PERIOD).await;
        }
    }

    pub(super) async fn wait(&self, what: &str, holds: impl Fn() -> bool) {
        let deadline = Instant::now() + WAIT_MAX;
        while !holds() {
            assert!(Instant::now() < deadline, "waiting for {what}: {:?}", self.node);
            sleep(POLL_PERIOD).await;
        }
    }

    /// Waits until the manager's store holds the cluster that the certificate names.
    pub(super) async fn wait_managing(&self) {
        let stored = || Some(self.node.manager()?.store().view().cluster()?.id);
        let own = self.node.local().cluster_id.unwrap();
        self.wait("its own cluster", || stored() == Some(own)).await;
    }

    pub(super) fn assert_alone(&self) {
        assert_eq!(self.state(), LocalState::Inactive);
        for name in ["node.json", "certs/node.crt", "raft/member"] {
            assert!(!self.path(name).exists(), "`{name}` is left");
        }
    }
}
