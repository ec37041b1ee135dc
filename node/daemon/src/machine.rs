//! The traits through which the lifecycle reaches the network, containers, disks, clocks and random
//! numbers.

use crate::clock::NodeClock;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use shoal_agent::{AgentClock, AgentDisk, AgentHandle, FileDisk, NetworkSink, TaskRuntime};
use shoal_manager::manager::{Host, RandomIds, SystemClock};
use shoal_model::cluster::node::DiskShortage;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::volume::{BtrfsSupport, Programs};
use shoal_model::{ClusterId, NodeDescription, NodeId, Resources};
use shoal_raft::{Disk, Placement, RealDisk};
use shoal_rules::IdSource;
use shoal_store::consensus::WallClock;
use shoal_transport::endpoint::BindError;
use shoal_transport::join::AnonymousConnector;
use shoal_transport::{Connector, IdentityHandle, NodeKey, RpcHandler};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

/// The machine that a node runs on. The provided methods use the real disks, clocks and random
/// numbers.
#[async_trait]
pub trait Machine: Send + Sync + 'static {
    /// Binds the node's ports, and serves them until [`Ports::close`].
    ///
    /// # Errors
    /// See [`PortError`].
    fn open_ports(&self, options: PortOptions) -> Result<Arc<dyn Ports>, PortError>;

    /// Returns a connector that calls `peer` from any local port, for a node whose own ports can't
    /// be opened.
    fn spare_caller(&self, _peer: SocketAddr) -> Option<Arc<dyn AnonymousConnector>> {
        None
    }

    /// Starts the overlay. It requests containers' addresses from `managers` through `calls`.
    async fn start_overlay(
        &self,
        place: MeshPlace,
        calls: Arc<dyn Connector>,
        managers: KnownManagers,
    ) -> Arc<dyn Overlay>;

    /// Removes the cluster's networks from the machine, even if another daemon created them or
    /// created them only partly. This needs no membership data. Returns whether there were any
    /// networks.
    async fn remove_overlay(&self) -> bool;

    /// Returns a receiver for whether the disk is nearly full, and for changes of that status.
    fn disk_shortage(&self) -> tokio::sync::watch::Receiver<Option<DiskShortage>> {
        tokio::sync::watch::channel(None).1
    }

    /// Returns the runtime that runs the containers of tasks.
    fn runtime(&self) -> Arc<dyn TaskRuntime>;

    /// Performs this node's share of moving, copying and backing up volumes, until the future is
    /// dropped.
    fn keep_volumes(
        &self,
        _node_id: NodeId,
        _ports: &dyn Ports,
        _agent: &AgentHandle,
    ) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Converts the cluster volumes on this machine to ordinary local volumes. Their data is kept.
    async fn release_volumes(&self) {}

    /// Whether the machine can have volumes with standby copies.
    fn btrfs_support(&self) -> BtrfsSupport {
        BtrfsSupport::default()
    }

    /// Returns the backup programs that are currently installed, or `None` if this machine does not
    /// report them.
    fn programs(&self) -> Option<Programs> {
        None
    }

    /// The capacity that the node offers to tasks.
    async fn resources(&self) -> Resources;

    /// Returns the services that the machine provides to a manager running on it. See
    /// [`shoal_manager::ManagerOptions::host`].
    fn manager_host(&self, _ports: &dyn Ports) -> Option<Host> {
        None
    }

    /// Returns the disk that stores the manager's Raft log and its key.
    fn raft_disk(&self) -> Arc<dyn Disk> {
        Arc::new(RealDisk)
    }

    /// Returns the storage for the agent's task assignments.
    fn agent_disk(&self, directory: &Path) -> Arc<dyn AgentDisk> {
        Arc::new(FileDisk::new(directory))
    }

    /// Returns the storage for one file of the agent's last network state.
    fn network_disk(&self, directory: &Path, name: &str) -> Arc<dyn AgentDisk> {
        Arc::new(FileDisk::hasty(directory, name))
    }

    /// Deletes all of the agent's stored data in `directory`.
    ///
    /// # Errors
    /// Any error from the file system.
    fn clear_agent_disks(&self, directory: &Path) -> io::Result<()> {
        std::fs::remove_dir_all(directory)
    }

    /// Returns the clock for the manager and for certificates.
    fn wall_clock(&self) -> Arc<dyn WallClock> {
        Arc::new(SystemClock)
    }

    /// Returns the clock for statuses and leases.
    fn agent_clock(&self) -> Arc<dyn AgentClock> {
        Arc::new(NodeClock)
    }

    /// A source of ids and secrets.
    fn ids(&self) -> Arc<dyn IdSource> {
        Arc::new(RandomIds)
    }

    /// A new seed for jitter.
    fn seed(&self) -> u64 {
        rand::random()
    }
}

/// Returns the managers of the node's cluster, with the last known leader first. The list is empty
/// while no agent runs.
pub type KnownManagers = Arc<dyn Fn() -> Vec<ManagerPeer> + Send + Sync>;

/// The identity and addresses of the node whose overlay starts.
#[derive(Debug, Clone)]
pub struct MeshPlace {
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
    /// The address at which WireGuard is reached, unless this machine uses its own WireGuard port.
    pub addr: SocketAddr,
    /// The control port and the bulk port.
    pub daemon_ports: BTreeSet<u16>,
}

/// The arguments of [`Machine::open_ports`].
pub struct PortOptions {
    /// The control port.
    pub listen: SocketAddr,
    /// The bulk port. `None` selects the port after the control port, as long as no other program
    /// needs that port.
    pub bulk_port: Option<u16>,
    pub key: NodeKey,
    /// The node's identity. For a joining node, it is empty until the node has received its
    /// certificate.
    pub identity: IdentityHandle,
    /// Serves the control port. Its [`RpcHandler::rights_changed`] also signals changes of
    /// `trusted_managers`.
    pub control: Arc<dyn RpcHandler>,
    /// The managers to call. Until the node has had a session, these are the managers that it
    /// learned when it joined.
    pub managers: KnownManagers,
    /// Only these managers may call the bulk port, except to fetch image data. The managers learned
    /// at the join are not included automatically, because one may have been demoted since.
    pub trusted_managers: KnownManagers,
}

/// Why a node's ports could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum PortError {
    #[error("failed to open the {port} port {addr}")]
    Bind {
        port: &'static str,
        addr: SocketAddr,
        #[source]
        err: BindError,
    },
    #[error("failed to start the thread of the control port")]
    Thread(#[source] shoal_raft::StartError),
    #[error("failed to start the thread of the bulk port")]
    BulkThread(#[source] io::Error),
}

/// A node's open sockets.
#[async_trait]
pub trait Ports: Send + Sync + 'static {
    /// The identity that the sockets present.
    fn identity(&self) -> &IdentityHandle;

    /// Returns the IP address of `advertised` if the machine has that address, and otherwise the
    /// machine's source address on the route to it. Returns `None` if there is no route.
    fn local_address(&self, advertised: SocketAddr) -> Option<IpAddr>;

    /// Returns the id that the firmware or the hosting provider has given the machine. Unlike the
    /// data on the disk, this id is not copied to a clone.
    fn hardware_id(&self) -> Option<String> {
        None
    }

    /// Returns the connector for the manager's outgoing calls.
    fn control(&self) -> Arc<dyn Connector>;

    /// Returns the connector for all outgoing calls except the manager's, which use `control`.
    fn calls(&self) -> Arc<dyn AnonymousConnector>;

    /// Returns the connector with which a manager queries other nodes.
    fn questions(&self) -> Arc<dyn Connector> {
        self.calls()
    }

    /// Returns the connector for long-lived calls, which survive a few seconds without a response
    /// from the peer.
    fn long_calls(&self) -> Arc<dyn Connector> {
        self.calls()
    }

    /// Returns a receiver for the bulk port number, which may change. Returns `None` if there is no
    /// bulk port.
    fn bulk_port(&self) -> Option<tokio::sync::watch::Receiver<u16>> {
        None
    }

    /// The runtime of the bulk port.
    fn transfers(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    /// Returns where Raft runs. The control port is served in the same place.
    fn placement(&self) -> Placement;

    /// Closes all connections. The addresses are released once the ports and their connectors are
    /// dropped.
    async fn close(&self);
}

/// A node's part of the overlay networks, which span hosts.
#[async_trait]
pub trait Overlay: Send + Sync + 'static {
    /// Returns the sink that applies the network state, or `None` if this machine can't run an
    /// overlay.
    fn sink(&self) -> Option<Arc<dyn NetworkSink>>;

    /// Fills in the network fields of a node description.
    async fn describe(&self, description: &mut NodeDescription);

    /// Passes the description to the agent whenever its network part changes.
    async fn follow(&self, agent: AgentHandle, description: NodeDescription);
}
