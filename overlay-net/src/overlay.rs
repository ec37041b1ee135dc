//! The overlay network of one node: the handle that the daemon holds.

mod attachments;
mod ingress;
mod members;
mod path_mtus;
mod types;
mod worker;

pub use ingress::IngressBasis;
pub use types::{
    ATTACH_WAIT, OverlayAttach, OverlayAttached, OverlayError, OverlayInterface, OverlayOptions,
};

use crate::InstanceTag;
use crate::check::NodeNetCheck;
use crate::metrics::OverlayMetrics;
use crate::ports::HostPort;
use crate::probe::Outlook;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use shoal_model::Opaque;
use shoal_model::messages::netstate::NetState;
use shoal_model::network::WireGuardDescription;
use shoal_model::route::proxy::IngressState;
use shoal_model::{ContainerId, NodeId, Version};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use worker::Worker;

/// The overlay network of one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct OverlayHandle(Opaque<Worker>);

impl OverlayHandle {
    /// Starts the overlay, with its key and its `shoal netd`. Nothing else changes until the first
    /// state arrives.
    ///
    /// # Errors
    /// When there is no WireGuard of the kind that is asked for, or netd does not start.
    pub fn start(options: OverlayOptions) -> BoxFuture<'static, Result<Self, OverlayError>> {
        Box::pin(async move { Ok(Self(Opaque::new(Worker::start(options).await?))) })
    }

    /// Does what [`Self::leave`] does, for a node whose overlay can't start: an earlier daemon's
    /// links, rules, packet filter and netd are found by `instance` and `run_root` alone. Returns
    /// whether there were any.
    ///
    /// # Errors
    /// The first failure; the rest is removed all the same.
    pub fn remove_leftovers<'a>(
        instance: &'a InstanceTag,
        run_root: &'a Path,
        exe: &'a Path,
    ) -> BoxFuture<'a, Result<bool, OverlayError>> {
        Box::pin(
            async move { members::remove_own(&worker::netlink()?, instance, run_root, exe).await },
        )
    }

    /// A node's mesh address, if this node has received it.
    pub fn mesh_address(&self, node_id: NodeId) -> Option<Ipv4Addr> {
        self.0.mesh_address(node_id)
    }

    /// The state that the kernel has.
    pub fn state(&self) -> Arc<NetState> {
        self.0.state()
    }

    /// What the proxy of this node needs of `state`, with the tasks that this node has in rotation
    /// now. `None`: it is the same as in the last call with this `basis`.
    pub fn ingress(&self, state: &NetState, basis: &mut IngressBasis) -> Option<IngressState> {
        let Some(own) = &state.proxy.own else {
            *basis = IngressBasis::default();
            return Some(IngressState::default());
        };
        let (suspects, leased) = self.0.doubts();
        let outlook = Outlook { node_id: own.id, suspects: &suspects, leased };
        basis.advance(state, outlook).then(|| {
            let routing = ingress::state(state, &own.settings, outlook);
            IngressState { is_out_of_service: own.is_out_of_service, ..routing }
        })
    }

    /// The peers that do not answer this node's probes. [`Self::rounds`] yields when they change.
    pub fn suspects(&self) -> crate::probe::Suspects {
        self.0.doubts().0
    }

    /// The published ports that this node does not serve, because another program of the machine
    /// uses them. [`Self::rounds`] yields when they change.
    pub fn taken_ports(&self) -> BTreeSet<HostPort> {
        self.0.taken_ports()
    }

    /// Yields whenever [`Self::ingress`] may give another result for the same state.
    pub fn rounds(&self) -> BoxStream<'static, ()> {
        Box::pin(self.0.rounds())
    }

    /// The node's WireGuard settings as its peers must know them.
    pub fn wireguard(&self) -> WireGuardDescription {
        self.0.mesh.description().borrow().clone()
    }

    /// Watches the node's WireGuard settings for changes.
    pub fn descriptions(&self) -> watch::Receiver<WireGuardDescription> {
        self.0.mesh.description()
    }

    /// Applies `state` to the kernel and the names, and returns the version in force. When several
    /// states wait, only the newest is applied, and every caller gets its version.
    ///
    /// # Errors
    /// When a part could not be applied; it is tried again with the next state and after a while.
    pub async fn apply(&self, state: Arc<NetState>) -> Result<Version, OverlayError> {
        self.0.apply(state).await
    }

    /// Notes that every node with a live lease has applied `version`.
    pub async fn confirmed(&self, version: Version) {
        self.0.mesh.confirmed(version).await;
    }

    /// Sets whether the node has a lease with the managers. Without one, services that stop on a
    /// partition get no new connections to tasks on other nodes. Until the first call the previous
    /// daemon's value holds, and if there is none, the node counts as leased.
    pub async fn lease(&self, live: bool) {
        self.0.lease(live);
    }

    /// Puts a container into its networks; waits up to [`ATTACH_WAIT`] until the state includes
    /// them.
    ///
    /// # Errors
    /// When the networks or the leases are not known in time, or the kernel refuses; nothing is
    /// left then.
    pub async fn attach(&self, spec: &OverlayAttach) -> Result<OverlayAttached, OverlayError> {
        self.0.attach(spec).await
    }

    /// Changes the networks of a running container. Missing interfaces are created, surplus ones
    /// are removed, and the others are left alone. The container then resolves the names of its new
    /// set of networks.
    ///
    /// # Errors
    /// When the networks or the leases are not known in time, or the kernel refuses; no new
    /// interface is left then.
    pub async fn change(&self, spec: &OverlayAttach) -> Result<OverlayAttached, OverlayError> {
        self.0.change(spec).await
    }

    /// Takes a container out of all its networks; harmless if it is in none.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn detach(&self, container: ContainerId) -> Result<(), OverlayError> {
        self.0.detach(container).await
    }

    /// Adopts the running containers, once after the daemon starts. Attachments of other containers
    /// are removed.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn reconcile(&self, running: &[OverlayAttach]) -> Result<(), OverlayError> {
        self.0.reconcile(running).await
    }

    /// Makes a new key: peers learn it first, and it is used once [`Self::confirmed`] says that all
    /// have.
    ///
    /// # Errors
    /// When the key can't be kept.
    pub async fn rotate_key(&self) -> Result<(), OverlayError> {
        self.0.mesh.rotate().await.map_err(OverlayError::Mesh)
    }

    /// Reports the paths to the peers, and the published ports that this node can't serve.
    pub fn check(&self) -> BoxFuture<'_, NodeNetCheck> {
        Box::pin(async move { self.0.check().await })
    }

    /// Reads the overlay's counters.
    pub fn metrics(&self) -> BoxFuture<'_, OverlayMetrics> {
        Box::pin(async move { self.0.metrics().await })
    }

    /// Removes everything from the kernel, and ends `shoal netd`: the node leaves its cluster.
    ///
    /// # Errors
    /// The first failure; the rest is removed all the same.
    pub fn leave(&self) -> BoxFuture<'_, Result<(), OverlayError>> {
        Box::pin(async move { self.0.leave().await })
    }
}
