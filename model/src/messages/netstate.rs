//! The network state that one node needs, as streamed by the leader.
//!
//! The node opens a stream with [`NetFeedRequest::Hello`]. The leader responds with a complete
//! [`NetUpdate`] of the records relevant to the node, and then sends changes. The node reports each
//! version that it has applied, so the leader knows when a change has taken effect on all nodes.

use crate::codec::indexed_map::{Indexed, IndexedMap};
use crate::codec::{Added, ord_map};
use crate::network::{Endpoint, NetworkAttachment, ServiceVip, Subnets};
use crate::route::proxy::{MovedPort, ProxyReport, ProxyRoute, SiteCertificate};
use crate::route::{Host, ProxySettings, RouteKey};
use crate::spec::{EndpointMode, OnPartition, PortConfig, Protocol};
use crate::{CertificateId, ContainerId, NetworkId, NodeId, ServiceId, TaskId, Version};
use imbl::OrdMap;
use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// Maximum number of changes in one message; a larger update comes in several.
pub const NET_CHANGES_PER_MESSAGE_MAX: usize = 2_000;

/// The lowest daemon port that is blocked for containers. Lower ports belong to services such as
/// DNS, so a worker's report never blocks them for other nodes' containers.
pub const GUARDED_PORT_MIN: u16 = 1_024;

pub use crate::primitives::recorded_stack::STACK_LABEL;

/// A message of the network feed from the node to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetFeedRequest {
    /// Opens the stream.
    Hello,
    /// The node's kernel and its DNS names are configured according to this version.
    Applied {
        /// [`NetUpdate::version`].
        version: Version,
    },
    /// The state of the node's proxy has changed.
    Proxy(ProxyReport),
    /// The set of peers that do not respond to this node's probes has changed. The set is empty
    /// when a feed starts.
    Suspects(BTreeSet<NodeId>),
    /// The response to a [`NetFeedMessage::TrafficPoll`]. `None` if no proxy is running.
    #[serde(rename = "Surveyed")]
    Polled(Option<crate::route::traffic_poll::TrafficPollAnswer>),
    /// These tasks are out of rotation, but still have open requests from the node's proxy. The set
    /// is empty when a feed starts. This message precedes the [`Self::Applied`] that takes such a
    /// task out of rotation, and is sent only to a leader that [asks](NetProxy::reports_draining)
    /// for it.
    Draining(BTreeSet<TaskId>),
}

/// A message of the network feed from the leader to the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetFeedMessage {
    /// A new state.
    Update(NetUpdate),
    /// Every node with a valid lease has applied this version.
    Confirmed { version: Version },
    /// Tells the node to generate a new WireGuard key.
    RotateKey,
    /// Tells the node to query its proxy for failing requests. Sent only at feature level 9 and
    /// above.
    #[serde(rename = "Survey")]
    TrafficPoll(crate::route::traffic_poll::TrafficPoll),
}

/// A change of a node's network state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetUpdate {
    /// Whether this update replaces everything that the node knew before.
    pub complete: bool,
    /// The store version that the node's state reflects once the last message of the update is
    /// applied.
    pub version: Version,
    /// The changes, at most [`NET_CHANGES_PER_MESSAGE_MAX`].
    pub changes: Vec<NetChange>,
    /// More messages of the same update follow; nothing is applied before the last.
    pub more: bool,
}

/// A change of one record of the network state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetChange {
    /// Adds or replaces a record.
    Put(NetRecord),
    /// Removes a record. An unknown key is ignored.
    Remove(NetKey),
}

/// The owner of a container endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EndpointId {
    /// A task of a service.
    Task(TaskId),
    /// A container in an attachable network.
    Container(ContainerId),
}

/// The key of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NetKey {
    Node(NodeId),
    Network(NetworkId),
    /// The address blocks that a node has leased in a network.
    Lease(NetworkId, NodeId),
    Service(ServiceId),
    /// A task or a container.
    Endpoint(EndpointId),
    Daemon(NodeId),
    Routed(ServiceId),
    Proxy(NodeId),
    Routes(ServiceId),
    Site(CertificateId),
}

/// The unit in which the leader sends changes of the network state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetRecord {
    Node(NetNode),
    Network(NetNetwork),
    /// The address blocks that a node has leased in a network.
    Lease(NetLease),
    Service(NetService),
    /// A task or a container.
    Endpoint(NetEndpoint),
    Daemon(NetDaemon),
    Routed(NetRouted),
    Proxy(NetProxy),
    Routes(NetRoutes),
    Site(NetSite),
}

impl NetRecord {
    /// The key under which the object is sent and removed.
    pub const fn key(&self) -> NetKey {
        match self {
            Self::Node(node) => NetKey::Node(node.id),
            Self::Network(network) => NetKey::Network(network.id),
            Self::Lease(lease) => NetKey::Lease(lease.network_id, lease.node_id),
            Self::Service(service) => NetKey::Service(service.id),
            Self::Endpoint(endpoint) => NetKey::Endpoint(endpoint.id),
            Self::Daemon(daemon) => NetKey::Daemon(daemon.id),
            Self::Routed(routed) => NetKey::Routed(routed.id),
            Self::Proxy(proxy) => NetKey::Proxy(proxy.id),
            Self::Routes(routes) => NetKey::Routes(routes.id),
            Self::Site(site) => NetKey::Site(site.id),
        }
    }

    /// Approximate encoded size: fields that may be long are counted, the rest is rounded up.
    pub fn bytes_about(&self) -> usize {
        const REST_BYTES: usize = 512;
        let names = |aliases: &[String]| aliases.iter().map(|name| name.len() + 1).sum::<usize>();
        let long = match self {
            Self::Network(_) => 0,
            Self::Routed(_) | Self::Proxy(_) | Self::Routes(_) | Self::Site(_) => {
                crate::codec::encode(self).map_or(0, |bytes| bytes.len())
            }
            Self::Node(node) => node.machine_addrs.len() * size_of::<IpAddr>(),
            Self::Daemon(daemon) => {
                (daemon.machine_addrs.len() + daemon.sockets.len()) * size_of::<SocketAddr>()
            }
            Self::Lease(lease) => lease.blocks.len() * size_of::<Ipv4Net>(),
            Self::Service(service) => {
                let blocks = |port: &PortConfig| port.addrs.len() + port.allow.len();
                let networks = service.networks.iter();
                let ports = service.served_ports();
                let ports = ports.map(|port| blocks(port) * size_of::<IpNet>() + REST_BYTES);
                let networks = networks.map(|network| names(&network.aliases) + REST_BYTES);
                networks.chain(ports).sum::<usize>() + service.stack.len()
            }
            Self::Endpoint(endpoint) => {
                let endpoints = endpoint.endpoints.iter();
                let ports = endpoint.targets.as_ref().map_or(0, |targets| targets.ports.len());
                endpoints.map(|endpoint| names(&endpoint.aliases) + REST_BYTES).sum::<usize>()
                    + ports * size_of::<(Protocol, u16, u16)>()
            }
        };
        long + REST_BYTES
    }
}

/// A node in the mesh. The receiving node gets a record for itself too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetNode {
    pub id: NodeId,
    pub name: String,
    /// WireGuard key in use.
    pub public_key: [u8; 32],
    /// WireGuard key that will be in use next.
    pub next_key: Option<[u8; 32]>,
    /// The addresses at which the node's WireGuard listens, the likeliest first.
    pub addrs: Vec<SocketAddr>,
    /// Every address of the node's machine, and the addresses at which other machines see it.
    pub machine_addrs: BTreeSet<IpAddr>,
    /// The node's addresses in the mesh.
    pub mesh: crate::network::MeshAddress,
    /// Whether the node relays packets between nodes that can't reach each other. True for
    /// managers.
    pub relay: bool,
    /// The node's control port and bulk port, which containers must not reach.
    pub daemon_ports: BTreeSet<u16>,
    /// Whether the node serves routes, and so may connect to [their ports](NetRouted::ports).
    #[serde(default, with = "Added::<9, 100>")]
    pub is_ingress: bool,
}

/// Where a node's daemon listens. Every node receives this record for every other node, so that it
/// can block its containers' access to the daemons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetDaemon {
    pub id: NodeId,
    /// The addresses that the node reports. At these addresses, the receiving node blocks only the
    /// port numbers that its own daemon uses, because a worker can report any address.
    pub machine_addrs: BTreeSet<IpAddr>,
    /// The daemon's control, bulk and WireGuard ports, at the addresses that are known to be its
    /// own.
    pub sockets: BTreeSet<SocketAddr>,
}

/// The settings of a multi-host network that a node needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetNetwork {
    pub id: NetworkId,
    pub name: String,
    pub subnets: Subnets,
    /// Whether traffic is kept from leaving the network.
    pub internal: bool,
    /// Whether this is the ingress network, which carries published ports.
    pub ingress: bool,
    /// MTU in bytes, if the user has set one.
    pub mtu: Option<u32>,
}

/// The address blocks that a node has leased in a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetLease {
    pub network_id: NetworkId,
    pub node_id: NodeId,
    pub blocks: BTreeSet<Ipv4Net>,
}

/// The settings that a node needs to load-balance a service's connections.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetService {
    pub id: ServiceId,
    pub name: String,
    /// How the service's name resolves.
    pub mode: EndpointMode,
    /// Connections of one client go to one task for this many seconds; `None`: each connection is
    /// balanced independently.
    pub sticky_s: Option<u32>,
    /// The service's networks, with its aliases in each.
    pub networks: Vec<NetworkAttachment>,
    /// The service's virtual IPs.
    pub vips: Vec<ServiceVip>,
    /// Ports published on every node, with their numbers.
    pub ports: Vec<PortConfig>,
    /// Ports that only the service's older tasks publish. They are forwarded to the tasks that list
    /// them in [`NetEndpoint::targets`].
    #[serde(default, with = "Added::<11, 100>")]
    pub former_ports: Vec<PortConfig>,
    /// What a node does when it loses contact with the managers.
    pub on_partition: OnPartition,
    /// The value of the service's [`STACK_LABEL`]. Empty if the service belongs to no stack.
    pub stack: String,
}

impl NetService {
    /// The ports that nodes serve for the service: those in its spec, and those that only its older
    /// tasks publish.
    pub fn served_ports(&self) -> impl Iterator<Item = &PortConfig> {
        self.ports.iter().chain(&self.former_ports)
    }
}

impl Indexed for NetService {
    type Id = ServiceId;
    type Key = (Protocol, u16);

    fn id(&self) -> ServiceId {
        self.id
    }

    fn keys(&self) -> impl Iterator<Item = (Protocol, u16)> {
        self.served_ports().map(|port| (port.protocol, port.published))
    }
}

/// A task or a container that is attached to networks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetEndpoint {
    pub id: EndpointId,
    /// The node that the container runs on.
    pub node_id: NodeId,
    /// The task's service and slot (0 for a global service), or `None` for a standalone container.
    pub service: Option<(ServiceId, u64)>,
    /// The task's name, such as `web.3`, or the container's name.
    pub name: String,
    pub endpoints: Vec<Endpoint>,
    /// Whether the endpoint takes new connections: its container runs, is healthy, and is not about
    /// to stop.
    pub in_rotation: bool,
    /// Whether the endpoint is out of rotation only because the managers can't reach its node.
    /// Other nodes may still reach it, so it gets connections if no other endpoint of its service
    /// can take them.
    pub last_resort: bool,
    /// The task is running but not ready, and its service's DNS name resolves to it while there is
    /// no better task. Routes and published ports never forward to it.
    #[serde(default, with = "Added::<10, 105>")]
    pub answers_unready: bool,
    /// The host name that a task answers to in its networks, at most 64 bytes; empty if it has
    /// none.
    pub hostname: String,
    /// A task's [`crate::Task::version`], or 0 for a standalone container.
    #[serde(default, with = "Added::<9, 284>")]
    pub version: u64,
    /// Set if the task's node is lost, and the task will not resume even if that node returns. The
    /// value says whether the task stops on its own or may still be running.
    #[serde(default, with = "Added::<10, 500>")]
    pub given_up: Option<OnPartition>,
    /// When the task's previous container exited, if it had one. The next container has the same
    /// addresses, but none of the previous container's connections.
    #[serde(default, with = "Added::<10, 501>")]
    pub last_exit_at: Option<crate::Timestamp>,
    /// Set if the task's ports or networks differ from its service's, as they do during an update.
    /// If `None`, the task receives traffic for all of [`NetService::ports`].
    #[serde(default, with = "Added::<11, 101>")]
    pub targets: Option<TaskTargets>,
}

/// The targets of published ports in one task, according to that task's own spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskTargets {
    /// At most one address of each family.
    pub addresses: Vec<IpAddr>,
    /// The port in the container, for each protocol and published port.
    pub ports: BTreeMap<(Protocol, u16), u16>,
}

impl Indexed for NetEndpoint {
    type Id = EndpointId;
    type Key = ServiceId;

    fn id(&self) -> EndpointId {
        self.id
    }

    fn keys(&self) -> impl Iterator<Item = ServiceId> {
        self.service.map(|(id, _)| id).into_iter()
    }
}

/// A service that proxies send requests to. The nodes that run its tasks allow those requests in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetRouted {
    pub id: ServiceId,
    pub name: String,
    /// The first network of each of its tasks, which is where proxies reach that task.
    pub networks: BTreeSet<NetworkId>,
    /// The ready tasks of the canary version. They are not in rotation.
    pub canaries: BTreeSet<TaskId>,
    pub canary_percent: u8,
    /// The TCP ports of the service's tasks that routes forward to or query. Only
    /// [ingress nodes](NetNode::is_ingress) may connect to them. `None` comes from a 0.1.0 leader,
    /// which sends neither the ports nor the ingress nodes: every node may then connect to every
    /// port.
    #[serde(default, with = "Added::<9, 101>")]
    pub ports: Option<BTreeSet<u16>>,
    /// The tasks that still take requests at a port that their route no longer names.
    #[serde(default, with = "Added::<9, 341>")]
    pub moved_ports: BTreeMap<TaskId, MovedPort>,
    /// The [versions](crate::Task::version) whose tasks a release or a rollback will replace. This
    /// can't be derived from the version numbers alone, because a change that replaces no task also
    /// gets a new number.
    #[serde(default, with = "Added::<10, 800>")]
    pub outdated_versions: BTreeSet<u64>,
}

/// Makes a node run a proxy. Ingress nodes have this record while the cluster has a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetProxy {
    pub id: NodeId,
    pub settings: ProxySettings,
    /// Whether the leader wants [`NetFeedRequest::Draining`] messages. With a 0.1.0 leader, the
    /// node delays its acknowledgements instead.
    #[serde(default, with = "Added::<9, 227>")]
    pub reports_draining: bool,
    /// See [`crate::route::proxy::IngressState::is_out_of_service`].
    #[serde(default, with = "Added::<9, 363>")]
    pub is_out_of_service: bool,
    /// Whether anything, such as DNS records or a floating IP, depends on which nodes are in
    /// service. If so, the node must ask the leader before it stops its proxy.
    #[serde(default, with = "Added::<9, 364>")]
    pub is_followed: bool,
}

/// The routes of one service. The receiver fills in [`ProxyRoute::auth_service_id`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetRoutes {
    pub id: ServiceId,
    /// The value of the service's [`STACK_LABEL`]. Empty if the service belongs to no stack.
    pub stack: String,
    pub routes: BTreeMap<RouteKey, ProxyRoute>,
}

impl NetRoutes {
    /// The candidate names of the service that authenticates the requests of `route`. The first
    /// name that exists is used.
    pub fn auth_names(&self, route: &ProxyRoute) -> Vec<String> {
        let Some(auth) = &route.options.forward_auth else { return Vec::new() };
        let stack = route.options.labels.auth_stack.as_ref().unwrap_or(&self.stack);
        let own = (!stack.is_empty()).then(|| format!("{stack}_{}", auth.service));
        own.into_iter().chain([auth.service.clone()]).collect()
    }
}

/// The certificate and challenge data with which a proxy proves that it serves a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetSite {
    pub id: CertificateId,
    pub host: Host,
    pub certificate: Option<SiteCertificate>,
    /// The token and the answer of an open HTTP-01 challenge.
    pub challenge: Option<(String, String)>,
}

/// The records that only nodes with a proxy get.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProxyRecords {
    /// `None` if the node runs no proxy.
    pub own: Option<NetProxy>,
    pub routes: OrdMap<ServiceId, Arc<NetRoutes>>,
    pub sites: OrdMap<CertificateId, Arc<NetSite>>,
}

/// A node's complete view of the networks. Cloning is O(1), and comparing it with a modified clone
/// takes time proportional to the changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NetState {
    /// The store version that this state reflects.
    pub version: Version,
    #[serde(with = "ord_map")]
    pub nodes: OrdMap<NodeId, NetNode>,
    #[serde(with = "ord_map")]
    pub networks: OrdMap<NetworkId, NetNetwork>,
    #[serde(with = "ord_map")]
    pub leases: OrdMap<(NetworkId, NodeId), NetLease>,
    /// The services, indexed by id and also by the ports that they publish.
    pub services: IndexedMap<NetService>,
    /// The tasks and containers, indexed by id and also by their services.
    pub endpoints: IndexedMap<NetEndpoint>,
    #[serde(with = "ord_map")]
    pub daemons: OrdMap<NodeId, NetDaemon>,
    #[serde(with = "ord_map")]
    pub routed: OrdMap<ServiceId, NetRouted>,
    /// The proxy records contain keys and passwords, so they are omitted when the state is saved.
    #[serde(skip)]
    pub proxy: ProxyRecords,
}

impl NetState {
    /// Adds or replaces a record.
    pub fn put(&mut self, record: NetRecord) {
        match record {
            NetRecord::Node(node) => {
                self.nodes.insert(node.id, node);
            }
            NetRecord::Network(network) => {
                self.networks.insert(network.id, network);
            }
            NetRecord::Lease(lease) => {
                self.leases.insert((lease.network_id, lease.node_id), lease);
            }
            NetRecord::Service(service) => self.services.insert(service),
            NetRecord::Endpoint(endpoint) => self.endpoints.insert(endpoint),
            NetRecord::Daemon(daemon) => {
                self.daemons.insert(daemon.id, daemon);
            }
            NetRecord::Routed(routed) => {
                self.routed.insert(routed.id, routed);
            }
            NetRecord::Proxy(proxy) => self.proxy.own = Some(proxy),
            NetRecord::Routes(routes) => {
                self.proxy.routes.insert(routes.id, Arc::new(routes));
            }
            NetRecord::Site(site) => {
                self.proxy.sites.insert(site.id, Arc::new(site));
            }
        }
    }

    /// Removes a record; an unknown key is ignored.
    pub fn remove(&mut self, key: NetKey) {
        match key {
            NetKey::Node(id) => {
                self.nodes.remove(&id);
            }
            NetKey::Network(id) => {
                self.networks.remove(&id);
            }
            NetKey::Lease(network, node) => {
                self.leases.remove(&(network, node));
            }
            NetKey::Service(id) => {
                self.services.remove(&id);
            }
            NetKey::Endpoint(id) => {
                self.endpoints.remove(&id);
            }
            NetKey::Daemon(id) => {
                self.daemons.remove(&id);
            }
            NetKey::Routed(id) => {
                self.routed.remove(&id);
            }
            NetKey::Proxy(_) => self.proxy.own = None,
            NetKey::Routes(id) => {
                self.proxy.routes.remove(&id);
            }
            NetKey::Site(id) => {
                self.proxy.sites.remove(&id);
            }
        }
    }

    /// Applies one message of an update. The state is consistent again once a message without
    /// `more` has been applied.
    pub fn take(&mut self, update: NetUpdate, first_of_update: bool) {
        if update.complete && first_of_update {
            *self = Self::default();
        }
        for change in update.changes {
            match change {
                NetChange::Put(record) => self.put(record),
                NetChange::Remove(key) => self.remove(key),
            }
        }
        self.version = update.version;
    }

    /// All records, in the order of their keys.
    pub fn records(&self) -> impl Iterator<Item = NetRecord> + '_ {
        let nodes = self.nodes.values().cloned().map(NetRecord::Node);
        let networks = self.networks.values().cloned().map(NetRecord::Network);
        let leases = self.leases.values().cloned().map(NetRecord::Lease);
        let services = self.services.values().cloned().map(NetRecord::Service);
        let endpoints = self.endpoints.values().cloned().map(NetRecord::Endpoint);
        let daemons = self.daemons.values().cloned().map(NetRecord::Daemon);
        let routed = self.routed.values().cloned().map(NetRecord::Routed);
        let proxy = self.proxy.own.iter().cloned().map(NetRecord::Proxy);
        let routes =
            self.proxy.routes.values().map(|route| NetRecord::Routes(NetRoutes::clone(route)));
        let sites = self.proxy.sites.values().map(|site| NetRecord::Site(NetSite::clone(site)));
        let mesh = nodes.chain(networks).chain(leases).chain(services).chain(endpoints);
        mesh.chain(daemons).chain(routed).chain(proxy).chain(routes).chain(sites)
    }
}
