//! Reconciles a node's mesh, kernel objects, DNS names and probes with the newest network state.
//!
//! One loop applies all changes, and callers update its inputs and wake it. The loop is
//! level-triggered: each round reads the newest state, the currently suspected peers and the lease.
//! If only services and tasks have changed, the round examines only those. Otherwise, and at least
//! once every 30 s, it reconciles everything. Failures are retried.

use super::attachments::{attached, interface_name, missing, no_network, resolver};
use super::members::{self, Occupant};
use super::path_mtus::PathMtus;
use super::types::{ATTACH_WAIT, OverlayAttach, OverlayAttached, OverlayError, OverlayOptions};
use crate::apply::{DataPlane, InterfaceSpec, View};
use crate::check::{NodeNetCheck, PeerCheck, PeerPath};
use crate::host_addresses::lacks_ipv4_way_out;
use crate::local::{LocalNetError, Turn, connect};
use crate::memory::{Learnt, Memory};
use crate::mesh::{MESH_MTU, Mesh, MeshOptions, MeshPeer, MeshPlan, OwnKeys};
use crate::metrics::{OverlayMetrics, Traffic};
use crate::netd::{Names, Netd, NetdError, NetdOptions, NetdReply, NetdRequest};
use crate::nft::{FAMILY_INET, TableWatch};
use crate::plan::{Attached, AttachedInterface, MESH_PACKETS};
use crate::ports::{self, HostPort, PortClaims};
use crate::probe::{DetectorOptions, Narrow, Outlook, PeerProbe, Prober, ProberOptions, Suspects};
use parking_lot::Mutex;
use shoal_model::messages::netstate::NetState;
use shoal_model::network::Endpoint;
use shoal_model::primitives::error::chain;
use shoal_model::{ContainerId, NodeId, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Pause before a round that failed is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long to wait before checking again whether a process has released a published port.
const PORTS_AGAIN: Duration = Duration::from_secs(5);
/// The interval at which the kernel is fully reconciled with the plan, even if no round is
/// requested.
const RESYNC_AFTER: Duration = Duration::from_secs(30);

/// The desired state.
#[derive(Debug, Clone)]
struct Wanted {
    /// A counter that grows with each change.
    number: u64,
    /// The newest network state. It is `None` until the first state arrives, and nothing is changed
    /// until then.
    state: Option<Arc<NetState>>,
    leased: bool,
}

/// The result of the last round.
#[derive(Debug, Clone, Default)]
struct Done {
    /// The [`Wanted::number`] that the round was for.
    number: u64,
    /// The network state that is currently applied to the kernel.
    state: Option<Arc<NetState>>,
    failure: Option<String>,
    /// Published ports that other processes on the host already use.
    taken_ports: Arc<BTreeSet<HostPort>>,
    /// The path MTUs that are smaller than the mesh device's.
    narrow: Narrow,
    siblings: Arc<BTreeSet<NodeId>>,
    suspects: Suspects,
}

/// The overlay of one node.
#[derive(Debug)]
pub(super) struct Worker {
    options: OverlayOptions,
    netd: Netd,
    pub(super) mesh: Mesh,
    plane: DataPlane,
    netlink: rtnetlink::Handle,
    wanted: watch::Sender<Wanted>,
    done: watch::Receiver<Done>,
    names: Names,
    memory: Memory,
    prober: Mutex<Option<(Ipv4Addr, Prober)>>,
}

impl Worker {
    pub(super) async fn start(options: OverlayOptions) -> Result<Arc<Self>, OverlayError> {
        let netlink = netlink()?;
        let turn = Turn::take().await;
        let member_index = members::take(&netlink, &options).await?;
        let netd = Netd::start(NetdOptions {
            exe: options.exe.clone(),
            run_root: options.run_root.clone(),
            log: "info".to_owned(),
        });
        let netd = netd.await.map_err(OverlayError::Netd)?;
        let forget_spare_port = members::starts_afresh(&netlink, &options, member_index).await;
        let memory = Memory::open(&options.run_root, options.cluster_id, options.node_id).await;
        let recalled = memory.recall().await;
        let mesh = Mesh::start(MeshOptions {
            instance: options.instance.clone(),
            certs_dir: options.data_root.join("certs"),
            choice: options.wireguard,
            port: options.wireguard_port,
            spare_ports: options.spare_ports,
            forget_spare_port,
            mtu: MESH_MTU,
            netd: netd.clone(),
            memory: memory.clone(),
        });
        let mesh = mesh.await.map_err(OverlayError::Mesh)?;
        let plane = DataPlane::open(members::plane_options(&options, member_index));
        let plane = plane.map_err(OverlayError::Kernel)?.behind(options.firewall.clone());
        plane.claim().await.map_err(OverlayError::Kernel)?;
        drop(turn);
        let (report, done) = watch::channel(Done::default());
        let leased = !recalled.lease_lost;
        let (wanted, changes) = watch::channel(Wanted { number: 0, state: None, leased });
        let worker = Arc::new(Self {
            options,
            names: Names::new(netd.clone()),
            netd,
            mesh,
            plane,
            netlink,
            wanted,
            done,
            memory,
            prober: Mutex::default(),
        });
        let rounds = Rounds {
            worker: Arc::downgrade(&worker),
            table: TableWatch::new(FAMILY_INET, worker.plane.names().table.clone()),
            resync_at: Instant::now(),
            made: worker.mesh.device_made(),
            generation: worker.netd.generation(),
            suspects: None,
            narrow: None,
            recalled,
            path_mtus: PathMtus::default(),
            is_sent: false,
            claimed: None,
            crowded: false,
            siblings: BTreeMap::new(),
            taken_ports: Arc::default(),
            changes,
            report,
        };
        shoal_spawn::spawn(rounds.run());
        Ok(worker)
    }

    pub(super) async fn apply(&self, state: Arc<NetState>) -> Result<Version, OverlayError> {
        let version = state.version;
        let number = self.want(|wanted| wanted.state = Some(state));
        let mut done = self.done.clone();
        let done =
            done.wait_for(|done| done.number >= number).await.map_err(|_| OverlayError::Stopped)?;
        match &done.failure {
            Some(reason) => Err(OverlayError::NotApplied { version, reason: reason.clone() }),
            None => Ok(done.state.as_ref().map_or(version, |state| state.version)),
        }
    }

    pub(super) fn lease(&self, live: bool) {
        if self.wanted.borrow().leased != live {
            self.want(|wanted| wanted.leased = live);
        }
    }

    fn want(&self, change: impl FnOnce(&mut Wanted)) -> u64 {
        let mut number = 0;
        self.wanted.send_modify(|wanted| {
            change(wanted);
            wanted.number += 1;
            number = wanted.number;
        });
        number
    }

    pub(super) async fn attach(
        &self,
        spec: &OverlayAttach,
    ) -> Result<OverlayAttached, OverlayError> {
        let state = self.state_with(&spec.endpoints).await?;
        let interfaces = self.interfaces(spec, &state);
        let linked = async {
            let made = self.plane.attach(spec.container, &spec.netns, &interfaces);
            made.await.map_err(OverlayError::Kernel)
        };
        let named = async {
            let opened = self.names.open(resolver(spec));
            opened.await.map_err(OverlayError::Netd)
        };
        // Wait for both steps even if one fails, so that neither creates something after the
        // cleanup below.
        let (linked, named) = tokio::join!(linked, named);
        if let Err(err) = linked.and(named) {
            if let Err(left) = self.detach(spec.container).await {
                tracing::warn!(
                    container_id = %spec.container,
                    err = %chain(&left),
                    "parts of a container's networks are left behind"
                );
            }
            return Err(err);
        }
        Ok(attached(spec, &interfaces, &state))
    }

    pub(super) async fn change(
        &self,
        spec: &OverlayAttach,
    ) -> Result<OverlayAttached, OverlayError> {
        let state = self.state_with(&spec.endpoints).await?;
        let interfaces = self.interfaces(spec, &state);
        let changed = self.plane.change(spec.container, &spec.netns, &interfaces);
        changed.await.map_err(OverlayError::Kernel)?;
        let named = self.names.open(resolver(spec)).await;
        named.map_err(OverlayError::Netd)?;
        Ok(attached(spec, &interfaces, &state))
    }

    pub(super) fn state(&self) -> Arc<NetState> {
        self.done.borrow().state.clone().unwrap_or_default()
    }

    pub(super) fn doubts(&self) -> (Suspects, bool) {
        (Arc::clone(&self.done.borrow().suspects), self.wanted.borrow().leased)
    }

    pub(super) fn taken_ports(&self) -> BTreeSet<HostPort> {
        BTreeSet::clone(&self.done.borrow().taken_ports)
    }

    pub(super) fn rounds(&self) -> impl futures_util::Stream<Item = ()> + use<> {
        futures_util::stream::unfold(self.done.clone(), |mut done| async move {
            done.changed().await.ok().map(|()| ((), done))
        })
    }

    pub(super) fn mesh_address(&self, node_id: NodeId) -> Option<Ipv4Addr> {
        let wanted = self.wanted.borrow();
        let node = wanted.state.as_ref()?.nodes.get(&node_id)?;
        Some(node.mesh.ipv4)
    }

    /// Waits until the state in force has the networks and leases for the endpoints, and returns
    /// it.
    async fn state_with(&self, endpoints: &[Endpoint]) -> Result<Arc<NetState>, OverlayError> {
        let node = self.options.node_id;
        let deadline = Instant::now() + ATTACH_WAIT;
        let mut done = self.done.clone();
        loop {
            let state = done.borrow_and_update().state.clone();
            let missing = match &state {
                Some(state) => endpoints.iter().find_map(|endpoint| missing(state, node, endpoint)),
                None => endpoints.first().map(no_network),
            };
            match (state, missing) {
                (Some(state), None) => return Ok(state),
                (None, None) => return Ok(Arc::default()),
                (_, Some(missing)) => match timeout_at(deadline, done.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_)) => return Err(OverlayError::Stopped),
                    Err(_) => return Err(missing),
                },
            }
        }
    }

    fn interfaces(&self, spec: &OverlayAttach, state: &NetState) -> Vec<InterfaceSpec> {
        // The ingress network carries the default route only if it is the container's only network.
        // Otherwise it serves only the published ports.
        let only = spec.endpoints.len() == 1;
        let way_out = spec.endpoints.iter().position(|endpoint| {
            let network = state.networks.get(&endpoint.network_id);
            network.is_some_and(|network| !network.internal && (only || !network.ingress))
        });
        // On a machine with only IPv6, if the default route's network lacks IPv6, the first
        // non-internal network that has it carries the IPv6 default route.
        let lacks_ipv6 = way_out.is_some_and(|index| spec.endpoints[index].ipv6.is_none());
        let ipv6_way_out = spec.endpoints.iter().position(|endpoint| {
            let network = state.networks.get(&endpoint.network_id);
            endpoint.ipv6.is_some() && network.is_some_and(|network| !network.internal)
        });
        let ipv6_way_out = ipv6_way_out.filter(|_| lacks_ipv6 && lacks_ipv4_way_out());
        let endpoints = spec.endpoints.iter().enumerate();
        endpoints
            .filter_map(|(index, endpoint)| {
                let network = state.networks.get(&endpoint.network_id)?;
                let name = interface_name(spec, index);
                Some(InterfaceSpec {
                    host_link: self.host_link(spec, index),
                    name,
                    endpoint: endpoint.clone(),
                    subnets: network.subnets,
                    mtu: spec.mtu.or(network.mtu).unwrap_or(MESH_MTU),
                    default_route: spec.way_out && way_out == Some(index),
                    ipv6_default_route: spec.way_out && ipv6_way_out == Some(index),
                })
            })
            .collect()
    }

    fn host_link(&self, spec: &OverlayAttach, index: usize) -> String {
        let container = spec.container.to_string();
        let interface = interface_name(spec, index);
        self.options.instance.overlay_link_name(&container, &interface)
    }

    pub(super) async fn detach(&self, container: ContainerId) -> Result<(), OverlayError> {
        let unlinked = self.plane.detach(container).await;
        let unnamed = self.names.close(container).await;
        unlinked.map_err(OverlayError::Kernel)?;
        unnamed.map_err(OverlayError::Netd)
    }

    pub(super) async fn reconcile(&self, running: &[OverlayAttach]) -> Result<(), OverlayError> {
        let mut attached = Attached::new();
        for spec in running {
            let interfaces = spec.endpoints.iter().enumerate();
            let interfaces = interfaces.map(|(index, endpoint)| AttachedInterface {
                host_link: self.host_link(spec, index),
                endpoint: endpoint.clone(),
            });
            attached.insert(spec.container, interfaces.collect());
        }
        let adopted = self.plane.adopt(attached).await;
        let resolvers = running.iter().map(resolver).collect();
        let named = self.names.reconcile(resolvers).await;
        self.want(|_| {});
        adopted.map_err(OverlayError::Kernel)?;
        named.map_err(OverlayError::Netd)
    }

    async fn name(&self, view: &View) -> Result<(), OverlayError> {
        let outlook = Outlook {
            node_id: self.options.node_id,
            suspects: &view.suspects,
            leased: view.leased,
        };
        let sent = self.names.update(&view.state, &outlook).await;
        sent.map_err(OverlayError::Netd)
    }

    pub(super) async fn check(&self) -> NodeNetCheck {
        NodeNetCheck {
            peers: self.peers().await,
            taken_ports: self.taken_ports(),
            firewall_warnings: Vec::new(),
        }
    }

    async fn peers(&self) -> Vec<PeerCheck> {
        let state = self.wanted.borrow().state.clone().unwrap_or_default();
        let statuses = match self.mesh.peers().await {
            Ok(statuses) => statuses,
            Err(err) => {
                tracing::warn!(err = %chain(&err), "failed to get peer status from the mesh");
                Vec::new()
            }
        };
        let narrow = self.done.borrow().narrow.clone();
        let probes = self.prober.lock().as_ref().map(|(_, prober)| prober.peers());
        let probes = probes.unwrap_or_default();
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let (own, siblings) = (self.options.node_id, self.done.borrow().siblings.clone());
        let others =
            state.nodes.values().filter(|node| node.id != own && !siblings.contains(&node.id));
        others
            .map(|node| {
                let status = statuses.iter().find(|status| status.node_id == node.id);
                let probe: Option<&PeerProbe> = probes.get(&node.id);
                PeerCheck {
                    node_id: node.id,
                    name: node.name.clone(),
                    path: status.map_or(PeerPath::None, |status| status.path),
                    endpoint: status.and_then(|status| status.endpoint),
                    handshake_age_ms: status.and_then(|status| status.handshake_age).map(millis),
                    rtt_last_us: probe.and_then(|probe| probe.rtt_last).map(micros),
                    rtt_p50_us: probe.and_then(|probe| probe.rtt_p50).map(micros),
                    mtu: narrow.get(&node.id).copied().unwrap_or(MESH_MTU),
                    rx_bytes: status.map_or(0, |status| status.rx_bytes),
                    tx_bytes: status.map_or(0, |status| status.tx_bytes),
                    probes_sent: probe.map_or(0, |probe| probe.sent),
                    probes_answered: probe.map_or(0, |probe| probe.answered),
                    suspect: probe.is_some_and(|probe| probe.suspect),
                }
            })
            .collect()
    }

    pub(super) async fn metrics(&self) -> OverlayMetrics {
        let version = |state: &Option<Arc<NetState>>| {
            state.as_ref().map_or(Version(0), |state| state.version)
        };
        let mut drops = match self.plane.drops().await {
            Ok(drops) => drops,
            Err(err) => {
                tracing::debug!(err = %chain(&err), "failed to read the counters");
                BTreeMap::new()
            }
        };
        let by_device = self.mesh.drops().await.unwrap_or_default();
        drops.extend(by_device.into_iter().map(|(reason, packets)| {
            let traffic = Traffic { packets, bytes: 0 };
            (format!("wireguard_{reason}"), traffic)
        }));
        let applied = version(&self.done.borrow().state);
        let taken_ports = self.taken_ports();
        let wanted = version(&self.wanted.borrow().state);
        OverlayMetrics {
            applied,
            wanted,
            peers: self.peers().await,
            taken_ports,
            drops,
            containers: self.plane.containers().await as u64,
            dns: self.names.counters().await.ok(),
        }
    }

    pub(super) async fn leave(&self) -> Result<(), OverlayError> {
        self.want(|wanted| wanted.state = None);
        *self.prober.lock() = None;
        self.memory.forget().await;
        let removed = self.plane.remove_everything().await;
        let left = self.mesh.leave().await;
        let stopped = self.netd.stop().await;
        removed.map_err(OverlayError::Kernel)?;
        left.map_err(OverlayError::Mesh)?;
        stopped.map_err(OverlayError::Netd)
    }

    /// Returns the prober for the node's own mesh address. If a new prober is needed, it is started
    /// with `peers` and `recalled`.
    fn prober(
        &self,
        address: Option<Ipv4Addr>,
        peers: &BTreeMap<NodeId, Ipv4Addr>,
        recalled: &Learnt,
    ) -> Option<Prober> {
        let mut prober = self.prober.lock();
        let Some(address) = address else {
            *prober = None;
            return None;
        };
        match &*prober {
            Some((of, running)) if *of == address => Some(running.clone()),
            _ => {
                let options = ProberOptions {
                    address,
                    device: self.mesh.device().to_owned(),
                    detector: DetectorOptions::default(),
                    traffic: Some((self.plane.names().table.clone(), MESH_PACKETS)),
                };
                let started = Prober::resume(options, peers, &recalled.suspects, &recalled.narrow);
                *prober = Some((address, started.clone()));
                Some(started)
            }
        }
    }

    fn mesh_plan(&self, view: &View) -> MeshPlan {
        let own = view.state.nodes.get(&self.options.node_id);
        let peers = self.plane.peers(view).into_iter().map(|(id, peer)| {
            let peer = MeshPeer {
                public_key: peer.public_key,
                next_key: peer.next_key,
                endpoints: peer.endpoints,
                mesh: peer.mesh,
                allowed: peer.allowed_ips,
                relay: peer.relay,
            };
            (id, peer)
        });
        MeshPlan {
            version: view.state.version,
            own: own.map(|node| OwnKeys { public_key: node.public_key, next_key: node.next_key }),
            peers: peers.collect(),
        }
    }
}

/// A connection to the kernel of the daemon's network namespace.
pub(super) fn netlink() -> Result<rtnetlink::Handle, OverlayError> {
    connect().map_err(|err| {
        let action = "open netlink in";
        let path = "/proc/self/ns/net".into();
        OverlayError::Kernel(LocalNetError::Namespace { action, path, err }.into())
    })
}

/// Waits until the prober's report changes; without a prober, waits for ever.
async fn changed<T>(told: &mut Option<watch::Receiver<T>>) {
    if let Some(told) = told
        && told.changed().await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Returns the prober's latest report, or `recalled` if there is no prober.
fn latest<T: Clone>(told: &mut Option<watch::Receiver<Arc<T>>>, recalled: &T) -> Arc<T> {
    match told {
        Some(told) => told.borrow_and_update().clone(),
        None => Arc::new(recalled.clone()),
    }
}

/// The state of the loop that applies changes.
struct Rounds {
    /// A weak reference, so that the loop ends when the last handle is dropped.
    worker: Weak<Worker>,
    table: TableWatch,
    /// The time after which the next round applies the whole state, and not only what has changed.
    resync_at: Instant,
    changes: watch::Receiver<Wanted>,
    made: watch::Receiver<u64>,
    generation: watch::Receiver<u64>,
    suspects: Option<watch::Receiver<Suspects>>,
    narrow: Option<watch::Receiver<Narrow>>,
    /// The probe results that the previous daemon saved. They are used until the prober adopts
    /// them.
    recalled: Learnt,
    path_mtus: PathMtus,
    /// Whether the running netd has been sent the address at which to answer probes.
    is_sent: bool,
    /// The ports that netd reserves for the cluster.
    claimed: Option<PortClaims>,
    /// The ports that netd could not reserve.
    taken_ports: Arc<BTreeSet<HostPort>>,
    /// Whether other members may share this network namespace. The network state does not show when
    /// such a member starts or stops.
    crowded: bool,
    siblings: BTreeMap<NodeId, Occupant>,
    report: watch::Sender<Done>,
}

impl Rounds {
    async fn run(mut self) {
        let mut failed = false;
        while let Some(worker) = self.wait(failed).await {
            let anew = self.generation.has_changed().unwrap_or(false) || !self.is_sent;
            if anew || self.made.has_changed().unwrap_or(false) {
                self.resync_at = Instant::now();
            }
            self.generation.mark_unchanged();
            self.made.mark_unchanged();
            let wanted = self.changes.borrow_and_update().clone();
            let Some(state) = wanted.state.clone() else {
                failed = false;
                continue;
            };
            let suspects = latest(&mut self.suspects, &self.recalled.suspects);
            let probed = latest(&mut self.narrow, &self.recalled.narrow);
            let others = state.nodes.values();
            let others = others.filter(|node| node.id != worker.options.node_id);
            let narrow = self.path_mtus.narrow(others, &probed);
            let found = self.find_siblings(&worker, &state).await;
            let claimed = found.and(self.claim(&worker, &state, anew).await);
            let view = View {
                siblings: Arc::new(self.siblings.keys().copied().collect()),
                taken_ports: Arc::clone(&self.taken_ports),
                state: Arc::clone(&state),
                suspects,
                narrow: Arc::clone(&narrow),
                leased: wanted.leased,
            };
            let (in_force, result) = self.round(&worker, &view, anew).await;
            if let Some((_, prober)) = &*worker.prober.lock() {
                prober.set_has_endpoints(!state.endpoints.is_empty());
            }
            let kept = worker.memory.keep(|learnt| {
                learnt.lease_lost = !view.leased;
                learnt.suspects.clone_from(&view.suspects);
                learnt.narrow.clone_from(&probed);
            });
            kept.await;
            let failure = result.and(claimed).err().map(|err| chain(&err));
            if let Some(reason) = &failure {
                tracing::warn!(version = %state.version, err = %reason, "the networks do not match the desired state");
            }
            failed = failure.is_some();
            self.is_sent = !failed;
            self.report.send_modify(|done| {
                done.number = wanted.number;
                done.failure = failure;
                // If other members share this network namespace, report no ports as taken, because
                // one member serves each port for all of them.
                let alone = view.siblings.is_empty();
                done.taken_ports = if alone { view.taken_ports } else { Arc::default() };
                done.siblings = view.siblings;
                done.suspects = view.suspects;
                done.narrow = Arc::clone(&narrow);
                if in_force {
                    done.state = Some(state);
                }
            });
        }
    }

    /// Waits until there is work; returns `None` once all handles to the overlay are dropped.
    async fn wait(&mut self, failed: bool) -> Option<Arc<Worker>> {
        let again_at = match failed {
            true => Instant::now() + RETRY_AFTER,
            false if self.crowded || !self.taken_ports.is_empty() => Instant::now() + PORTS_AGAIN,
            false => self.resync_at.max(Instant::now() + RETRY_AFTER),
        };
        let suspicion = changed(&mut self.suspects);
        let narrowing = changed(&mut self.narrow);
        tokio::select! {
            changed = self.changes.changed() => return changed.ok().and(self.worker.upgrade()),
            changed = self.made.changed() => changed.ok()?,
            changed = self.generation.changed() => {
                changed.ok()?;
                self.generation.mark_changed();
            }
            () = suspicion => {}
            () = narrowing => {}
            () = self.table.lost(), if !failed => {}
            () = tokio::time::sleep_until(again_at) => {}
        }
        self.resync_at = Instant::now();
        self.worker.upgrade()
    }

    async fn find_siblings(
        &mut self,
        worker: &Worker,
        state: &NetState,
    ) -> Result<(), OverlayError> {
        // Also look for other members in this network namespace if a published port is already in
        // use. The network state omits nodes that share no network with this node, and one of those
        // nodes may be using the port.
        self.crowded = !self.taken_ports.is_empty()
            || members::may_have_siblings(state, worker.options.node_id);
        if !self.crowded {
            self.siblings.clear();
            return Ok(());
        }
        self.siblings = members::siblings(&worker.netlink, &worker.options).await?;
        if !self.taken_ports.is_empty() {
            // Release the published ports of any member in this network namespace whose daemon is
            // down, because its outdated table would send clients to tasks that no longer exist.
            for down in self.siblings.values().filter(|sibling| sibling.is_down()) {
                down.release_ports(&worker.options.exe).await?;
            }
        }
        Ok(())
    }

    /// Reserves published ports so that host processes can't bind them, and detects the ports that
    /// a process already uses. Runs before the ports are published, so that no process loses a port
    /// that it has bound.
    async fn claim(
        &mut self,
        worker: &Worker,
        state: &NetState,
        anew: bool,
    ) -> Result<(), OverlayError> {
        let claims = ports::claims_of(state);
        // A reservation for address blocks depends on the host's current addresses, so it must be
        // renewed in each round.
        let certain = claims.values().all(BTreeSet::is_empty);
        let same = self.claimed.as_ref() == Some(&claims);
        if same && !anew && certain && self.taken_ports.is_empty() {
            return Ok(());
        }
        let asked = worker.netd.call(NetdRequest::Ports(claims.clone())).await;
        let taken = match asked.map_err(OverlayError::Netd)? {
            NetdReply::TakenPorts(taken) => taken,
            _ => return Err(OverlayError::Netd(NetdError::Confused)),
        };
        self.claimed = Some(claims);
        let taken = Arc::new(taken);
        let before = std::mem::replace(&mut self.taken_ports, Arc::clone(&taken));
        if !self.crowded && !taken.is_empty() {
            self.find_siblings(worker, state).await?;
        }
        for port in taken.difference(&before).filter(|_| self.siblings.is_empty()) {
            tracing::warn!(%port, "a published port is not served here: a local process is using it");
        }
        for port in before.difference(&taken) {
            tracing::info!(%port, "a published port is no longer used by a local process");
        }
        Ok(())
    }

    /// Returns whether the kernel matches the view, and the first failure. Every part runs even if
    /// others fail.
    async fn round(
        &mut self,
        worker: &Worker,
        view: &View,
        anew: bool,
    ) -> (bool, Result<(), OverlayError>) {
        if Instant::now() < self.resync_at
            && let Some(applied) = worker.plane.apply_part(view).await.transpose()
        {
            let named = worker.name(view).await;
            return (applied.is_ok(), applied.map(drop).map_err(OverlayError::Kernel).and(named));
        }
        self.resync_at = Instant::now() + RESYNC_AFTER;
        let meshed = worker.mesh.set_plan(worker.mesh_plan(view)).await;
        let applied = worker.plane.apply(view).await;
        if let Ok(report) = &applied
            && !report.is_empty()
        {
            tracing::debug!(version = %view.state.version, ?report, "network state applied");
        }
        let named = worker.name(view).await;
        let probed = self.probes(worker, view, anew).await;
        let in_force = applied.is_ok();
        let result = meshed
            .map_err(OverlayError::Mesh)
            .and(applied.map(drop).map_err(OverlayError::Kernel))
            .and(named)
            .and(probed);
        (in_force, result)
    }

    async fn probes(
        &mut self,
        worker: &Worker,
        view: &View,
        anew: bool,
    ) -> Result<(), OverlayError> {
        let own = view.state.nodes.get(&worker.options.node_id);
        let address = own.map(|node| node.mesh.ipv4);
        let before = worker.prober.lock().as_ref().map(|(address, _)| *address);
        let others = view.state.nodes.values();
        let others = others
            .filter(|node| node.id != worker.options.node_id && !view.siblings.contains(&node.id));
        let peers = others.map(|node| (node.id, node.mesh.ipv4)).collect();
        let prober = worker.prober(address, &peers, &std::mem::take(&mut self.recalled));
        if before != address || self.suspects.is_none() {
            self.suspects = prober.as_ref().map(Prober::suspects);
            self.narrow = prober.as_ref().map(Prober::narrow);
        }
        if let Some(prober) = prober {
            prober.set_peers(&peers);
        }
        if anew || before != address {
            let sent = worker.netd.execute(NetdRequest::Responder(address)).await;
            sent.map_err(OverlayError::Netd)?;
        }
        Ok(())
    }
}
