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
    /// Starts the overlay, with its WireGuard key and its `shoal netd`. Changes nothing else until
    /// the first network state arrives.
    ///
    /// # Errors
    /// Fails if the requested kind of WireGuard is unavailable, or netd does not start.
    pub fn start(options: OverlayOptions) -> BoxFuture<'static, Result<Self, OverlayError>> {
        Box::pin(async move { Ok(Self(Opaque::new(Worker::start(options).await?))) })
    }

    /// Cleans up like [`Self::leave`], for a node whose overlay can't start. It finds an earlier
    /// daemon's links, rules, packet filter and netd using only `instance` and `run_root`. Returns
    /// whether there was anything to remove.
    ///
    /// # Errors
    /// Returns the first failure. The remaining objects are still removed.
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

    /// Returns the network state that is currently applied to the kernel.
    pub fn state(&self) -> Arc<NetState> {
        self.0.state()
    }

    /// Returns the part of `state` that this node's proxy needs, with the tasks that this node
    /// currently has in rotation. Returns `None` if the result is unchanged since the last call
    /// with this `basis`.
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

    /// Returns a stream that yields whenever [`Self::ingress`] may return a different result for
    /// the same network state.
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

    /// Applies `state` to the kernel and to DNS, and returns the applied version. If several states
    /// are pending, only the newest is applied, and every caller gets its version.
    ///
    /// # Errors
    /// Fails if part of the state could not be applied. That part is retried with the next state,
    /// and after a delay.
    pub async fn apply(&self, state: Arc<NetState>) -> Result<Version, OverlayError> {
        self.0.apply(state).await
    }

    /// Records that every node with a live lease has applied `version`.
    pub async fn confirmed(&self, version: Version) {
        self.0.mesh.confirmed(version).await;
    }

    /// Sets whether the node has a lease with the managers. Without a lease, this node sends no new
    /// connections to other nodes' tasks of services that stop on a partition. Until the first
    /// call, the previous daemon's value applies. If there is no such value, the node counts as
    /// leased.
    pub async fn lease(&self, live: bool) {
        self.0.lease(live);
    }

    /// Attaches a container to its networks. Waits up to [`ATTACH_WAIT`] for a network state that
    /// includes those networks.
    ///
    /// # Errors
    /// Fails if the networks or the leases don't arrive in time, or the kernel rejects a change.
    /// Nothing is left behind in that case.
    pub async fn attach(&self, spec: &OverlayAttach) -> Result<OverlayAttached, OverlayError> {
        self.0.attach(spec).await
    }

    /// Changes the networks of a running container. Missing interfaces are created, surplus ones
    /// are removed, and the others are left alone. The container then resolves the names of its new
    /// set of networks.
    ///
    /// # Errors
    /// Fails if the networks or the leases don't arrive in time, or the kernel rejects a change. No
    /// new interface is left behind in that case.
    pub async fn change(&self, spec: &OverlayAttach) -> Result<OverlayAttached, OverlayError> {
        self.0.change(spec).await
    }

    /// Detaches a container from all its networks. Does nothing if it is in none.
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

    /// Generates a new key. It is announced to the peers first, and is used once
    /// [`Self::confirmed`] reports that all peers have received it.
    ///
    /// # Errors
    /// Fails if the new key can't be saved.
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

    /// Removes the overlay's kernel objects and stops `shoal netd`. Called when the node leaves its
    /// cluster.
    ///
    /// # Errors
    /// Returns the first failure. The remaining objects are still removed.
    pub fn leave(&self) -> BoxFuture<'_, Result<(), OverlayError>> {
        Box::pin(async move { self.0.leave().await })
    }
}
