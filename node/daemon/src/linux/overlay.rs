//! Connects the node to the overlay networks: starts the overlay, passes it the network state, and
//! requests addresses from the managers.
//!
//! A machine that can't run an overlay can still be a node. Attaching its containers to cluster
//! networks then fails with an error that gives the reason.

use super::ingress::Ingress;
use crate::machine::{KnownManagers, MeshPlace, Overlay};
use crate::options::DaemonOptions;
use async_trait::async_trait;
use futures_util::StreamExt as _;
use shoal_agent::agent::SessionState;
use shoal_agent::{AgentHandle, NetworkSink, SinkError};
use shoal_engine::{Attacher, EngineHandle};
use shoal_ingress::ProxyHandle;
use shoal_model::cluster::DEFAULT_DATA_PATH_PORT;
use shoal_model::cluster::node::NodeDescription;
use shoal_model::control::request::{AttachContainer, DetachContainer};
use shoal_model::control::{ControlRequest, Request, Response};
use shoal_model::messages::netstate::NetState;
use shoal_model::network::{Attachment, AttachmentRequest};
use shoal_model::primitives::error::chain;
use shoal_model::route::proxy::ProxyReport;
use shoal_model::route::traffic_poll::{TrafficPoll, TrafficPollAnswer};
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{ContainerId, NodeId, Version};
use shoal_overlay_net::plan::MEMBERS_MAX;
use shoal_overlay_net::{
    FloatingHandle, InstanceTag, LocalNet, LocalNetError, OverlayError, OverlayHandle,
    OverlayOptions, WireGuardChoice,
};
use shoal_transport::{CallError, Connector, Expect, call};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// How often the machine's own routes are read.
const ROUTES_PERIOD: Duration = Duration::from_secs(30);
/// Longest time for one manager to answer a request for addresses.
const ATTACH_DEADLINE: Duration = Duration::from_secs(5);
/// How many times the overlay's start must fail before the node runs without it. One failure does
/// not show that the machine can't run an overlay: the start has timeouts, which also expire if the
/// machine is paused or overloaded while it boots.
const START_ATTEMPTS: u32 = 3;

/// Overlay settings from the daemon's command line.
#[derive(Clone)]
pub(crate) struct OverlaySettings {
    instance: InstanceTag,
    pub(crate) floating: FloatingHandle,
    data_root: PathBuf,
    pub(super) run_root: PathBuf,
    exe: PathBuf,
    wireguard: WireGuardChoice,
    wireguard_port: Option<u16>,
}

impl OverlaySettings {
    pub(crate) fn new(options: &DaemonOptions, exe: PathBuf) -> Self {
        let instance = InstanceTag::derive(&options.engine.data_root.to_string_lossy());
        Self {
            floating: FloatingHandle::new(instance.clone()),
            instance,
            data_root: options.engine.data_root.clone(),
            run_root: options.engine.run_root.clone(),
            exe,
            wireguard: options.wireguard,
            wireguard_port: options.wireguard_port,
        }
    }

    async fn options(&self, place: MeshPlace, engine: &EngineHandle) -> OverlayOptions {
        let MeshPlace { node_id, cluster_id, addr: mesh, daemon_ports } = place;
        let wireguard_port = match self.wireguard_port {
            Some(port) => port,
            None => beside_docker(mesh.port(), &self.data_root).await,
        };
        OverlayOptions {
            instance: self.instance.clone(),
            node_id,
            cluster_id,
            data_root: self.data_root.clone(),
            run_root: self.run_root.clone(),
            exe: self.exe.clone(),
            wireguard: self.wireguard,
            wireguard_port,
            advertise: mesh.ip(),
            spare_ports: if self.wireguard_port.is_some() { 0 } else { MEMBERS_MAX.into() },
            daemon_ports,
            firewall: Some(engine.firewall()),
        }
    }

    /// Starts the overlay, and makes the engine use it. If that fails, the engine receives the
    /// reason.
    pub(super) async fn start(
        &self,
        place: MeshPlace,
        engine: &EngineHandle,
        addresses: Arc<Addresses>,
        proxy: ProxyHandle,
    ) -> KernelOverlay {
        let with = |handle: Option<OverlayHandle>| KernelOverlay {
            instance: self.instance.clone(),
            floating: self.floating.clone(),
            ingress: handle.clone().map(|overlay| Arc::new(Ingress::new(overlay, proxy))),
            handle,
        };
        let overlay = match start_with_retries(self.options(place, engine).await).await {
            Ok(overlay) => overlay,
            Err(err) => {
                let reason = chain(&err);
                tracing::error!(
                    err = %reason,
                    "overlay networks are unavailable on this node; containers that need one \
                     will be refused"
                );
                engine.refuse_overlay(reason);
                return with(None);
            }
        };
        if let Err(err) = engine.join_overlay(overlay.clone(), addresses).await {
            tracing::error!(err = %chain(&err), "failed to connect the overlay network to the \
                 engine");
        }
        with(Some(overlay))
    }

    /// Removes the cluster's networks from the engine and the machine. Returns whether the machine
    /// had any.
    pub(super) async fn remove(&self, engine: &EngineHandle) -> bool {
        release_floating(&self.floating).await;
        let running = engine.overlay();
        if let Err(err) = engine.leave_overlay().await {
            tracing::error!(err = %chain(&err), "failed to remove the cluster networks from the engine");
        }
        let removed = match running {
            Some(overlay) => overlay.leave().await.map(|()| true),
            None => {
                OverlayHandle::remove_leftovers(&self.instance, &self.run_root, &self.exe).await
            }
        };
        removed.unwrap_or_else(|err| {
            tracing::error!(err = %chain(&err), "failed to remove the networks of the cluster from this machine");
            true
        })
    }
}

/// Starts the overlay. Returns the error of the last of [`START_ATTEMPTS`] attempts.
async fn start_with_retries(options: OverlayOptions) -> Result<OverlayHandle, OverlayError> {
    for _ in 1..START_ATTEMPTS {
        match OverlayHandle::start(options.clone()).await {
            Ok(overlay) => return Ok(overlay),
            Err(err) => tracing::warn!(err = %chain(&err), "failed to start the overlay; retrying"),
        }
    }
    OverlayHandle::start(options).await
}

/// Removes the floating IPs from this machine. A failure is only logged, so that the caller does
/// the rest of its work.
pub(crate) async fn release_floating(floating: &FloatingHandle) {
    if let Err(err) = floating.release().await {
        tracing::error!(err = %chain(&err), "failed to remove the floating IPs from this machine");
    }
}

/// Avoids Swarm's data path port if Docker on this machine is in a swarm. After a reboot Docker may
/// start later than this daemon, and Docker can't use another port.
pub(crate) fn default_mesh_port(port: u16, docker_is_in_swarm: bool) -> u16 {
    if port == DEFAULT_DATA_PATH_PORT && docker_is_in_swarm { port + 1 } else { port }
}

/// Like [`default_mesh_port`], but logs a warning if the result differs from the cluster's `port`.
async fn beside_docker(port: u16, data_root: &Path) -> u16 {
    let next = default_mesh_port(port, shoal_queries::docker::is_in_swarm(data_root).await);
    if next == port {
        return port;
    }
    tracing::warn!(
        port,
        next,
        "Docker is in a swarm on this machine, so WireGuard uses the next port: open that port in \
         the firewall, or choose another with `--wireguard-port`"
    );
    next
}

pub(super) struct KernelOverlay {
    instance: InstanceTag,
    floating: FloatingHandle,
    /// The running overlay, or `None` if this machine can't run one.
    handle: Option<OverlayHandle>,
    ingress: Option<Arc<Ingress>>,
}

#[async_trait]
impl Overlay for KernelOverlay {
    fn sink(&self) -> Option<Arc<dyn NetworkSink>> {
        Some(Arc::new(Sink(self.handle.clone()?, self.ingress.clone()?)))
    }

    async fn describe(&self, description: &mut NodeDescription) {
        description.wireguard = self.handle.as_ref().map(OverlayHandle::wireguard);
        let machine = async {
            let net = LocalNet::open(self.instance.clone())?;
            let networks = net.machine_networks().await?;
            Ok::<_, LocalNetError>((
                networks,
                net.machine_addresses().await?,
                net.is_ipv6_only().await?,
            ))
        };
        match machine.await {
            Ok((networks, addresses, is_ipv6_only)) => {
                description.is_ipv6_only = is_ipv6_only;
                description.local_networks = networks;
                description.local_addresses = addresses;
            }
            Err(err) => {
                tracing::warn!(err = %chain(&err), "failed to read the host's routes and addresses")
            }
        }
    }

    async fn follow(&self, agent: AgentHandle, description: NodeDescription) {
        let ingress = async {
            if let Some(ingress) = &self.ingress {
                ingress.follow().await;
            }
        };
        let floating = self.keep_floating(agent.clone());
        let ports = self.report_taken_ports(agent.clone());
        tokio::join!(self.keep_described(agent, description), ingress, floating, ports);
    }
}

impl KernelOverlay {
    /// Takes over the floating IPs from the previous daemon, and releases them all when the node is
    /// removed from the cluster.
    async fn keep_floating(&self, agent: AgentHandle) {
        if let Err(err) = self.floating.resume().await {
            tracing::warn!(err = %chain(&err), "failed to monitor the floating IPs");
        }
        let mut session = agent.session_state();
        loop {
            let is_removed = *session.borrow_and_update() == SessionState::Removed;
            if is_removed {
                release_floating(&self.floating).await;
            }
            if session.changed().await.is_err() {
                return;
            }
        }
    }

    /// Keeps the managers informed of the published ports that this node can't serve.
    async fn report_taken_ports(&self, agent: AgentHandle) {
        let Some(handle) = &self.handle else { return };
        let mut rounds = handle.rounds();
        loop {
            let taken = handle.taken_ports().into_iter().map(|it| (it.protocol, it.port));
            agent.describe_taken_ports(&Vec::from_iter(taken));
            if rounds.next().await.is_none() {
                return;
            }
        }
    }

    async fn keep_described(&self, agent: AgentHandle, mut description: NodeDescription) {
        let mut keys = self.handle.as_ref().map(OverlayHandle::descriptions);
        let mut floating = self.floating.changes();
        let mut ticks = tokio::time::interval(ROUTES_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let changed = async {
                match &mut keys {
                    Some(keys) => keys.changed().await.is_ok(),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                alive = changed => if !alive {
                    keys = None;
                },
                Ok(()) = floating.changed() => {}
                _ = ticks.tick() => {}
            }
            let before = description.clone();
            self.describe(&mut description).await;
            if description != before {
                agent.describe(description.clone());
            }
        }
    }
}

/// The agent's interface to the overlay.
struct Sink(OverlayHandle, Arc<Ingress>);

fn sink_error(err: &OverlayError) -> SinkError {
    SinkError { reason: chain(err) }
}

#[async_trait]
impl NetworkSink for Sink {
    async fn apply(&self, state: Arc<NetState>) -> Result<Version, SinkError> {
        self.0.apply(state).await.map_err(|err| sink_error(&err))
    }

    async fn route(&self, state: Arc<NetState>) -> Result<(), SinkError> {
        self.1.route(state).await
    }

    async fn draining(&self) -> Option<BTreeSet<shoal_model::TaskId>> {
        self.1.draining().await
    }

    async fn proxy_report(&self) -> Option<ProxyReport> {
        Some(self.1.report().await)
    }

    async fn traffic_poll(&self, traffic_poll: TrafficPoll) -> Option<TrafficPollAnswer> {
        self.1.traffic_poll(traffic_poll).await
    }

    async fn suspects(&self, known: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut rounds = self.0.rounds();
        while *self.0.suspects() == known {
            if rounds.next().await.is_none() {
                std::future::pending::<()>().await;
            }
        }
        BTreeSet::clone(&self.0.suspects())
    }

    async fn confirmed(&self, version: Version) {
        self.0.confirmed(version).await;
    }

    async fn lease(&self, live: bool) {
        self.0.lease(live).await;
    }

    async fn rotate_key(&self) -> Result<(), SinkError> {
        self.0.rotate_key().await.map_err(|err| sink_error(&err))
    }
}

/// Asks the managers for addresses of this node's own containers.
pub(super) struct Addresses {
    /// Only the connector is kept, rather than all of the node's ports, because this value may
    /// outlive them.
    pub(super) calls: Arc<dyn Connector>,
    pub(super) managers: KnownManagers,
}

impl Addresses {
    /// Sends the request to the managers one at a time, starting with the last known leader, until
    /// one gives a definitive response.
    async fn ask<R: Request>(&self, request: R) -> Result<R::Response, RpcError> {
        let request: ControlRequest = request.into();
        let managers = (self.managers)();
        let mut failure =
            RpcError::new(ErrorCode::Unavailable, "no manager is available to allocate addresses");
        for peer in managers {
            let answer = call(
                &*self.calls,
                peer.addr,
                Expect::listed(&peer),
                Method::Attach,
                &request,
                ATTACH_DEADLINE,
            )
            .await;
            match answer {
                Ok(frame) => return Response::from_frames(vec![frame]),
                Err(CallError::Remote(error)) if !error.code.is_retryable() => return Err(error),
                Err(CallError::Remote(error)) => failure = error,
                Err(err) => failure = RpcError::new(ErrorCode::Unavailable, chain(&err)),
            }
        }
        Err(failure)
    }
}

#[async_trait]
impl Attacher for Addresses {
    async fn attach(
        &self,
        container: ContainerId,
        name: &str,
        requests: &[AttachmentRequest],
    ) -> Result<Attachment, RpcError> {
        let request = AttachContainer {
            container_id: container,
            name: name.to_owned(),
            attachments: requests.to_vec(),
        };
        self.ask(request).await
    }

    async fn detach(&self, container: ContainerId) -> Result<(), RpcError> {
        match self.ask(DetachContainer(container)).await {
            Ok(()) => Ok(()),
            Err(error) if error.code == ErrorCode::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }
}
