//! A fake for the managers, which keeps services and nodes in memory and checks object versions as
//! they do. The real managers can't be used, because no crate below the daemon depends on them.

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use ipnet::{IpNet, Ipv4Net};
use parking_lot::Mutex;
use shoal_api::{
    ControlFrames, ControlOps, ImageOps, InitOptions, JoinOptions, LifecycleOps, LocalNode,
    LocalState, StatusOps,
};
use shoal_model::access::{Actor, Authenticated, CredentialDigest, LoginRefusal};
use shoal_model::cluster::node::{ManagerStatus, NodeDescription};
use shoal_model::cluster::{JoinSecret, Redacted, RootCa};
use shoal_model::control::request::{
    CreateNetwork, CreateService, FindNetwork, FindNode, FindService, GetNetwork, GetNode,
    GetService, RemoveNetwork, RemoveService, UpdateCluster, UpdateNode, UpdateService,
};
use shoal_model::control::{
    ControlRequest, ControlResponse, NetworkView, NodeView, ServiceView, WatchEvent, WatchRequest,
    only_match,
};
use shoal_model::network::{Network, NetworkSpec, Subnets};
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{
    Availability, Cluster, ClusterSpec, Meta, NetworkId, Node, NodeId, NodeRole, NodeSpec,
    RaftNodeId, Service, ServiceId, Timestamp, Version, testing,
};
use shoal_transport::query::{Nodes, OwnNode};
use shoal_transport::{RpcStream, StreamError};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

const NODE: NodeId = NodeId::from_bits(7);

#[derive(Default)]
struct State {
    version: u64,
    cluster: Option<Cluster>,
    node: Option<Node>,
    services: BTreeMap<ServiceId, Service>,
    networks: BTreeMap<NetworkId, Network>,
}

/// A fake node on which a test can initialize a cluster.
#[derive(Default)]
pub(crate) struct FakeCluster {
    state: Mutex<State>,
    /// Whether the node is in a cluster whose manager runs on another node.
    pub(crate) is_worker: bool,
}

fn error(code: ErrorCode, message: &str) -> RpcError {
    RpcError::new(code, message)
}

fn meta(version: u64) -> Meta {
    Meta {
        version: Version(version),
        created_at: Timestamp(1_700_000_000_000_000_000),
        updated_at: Timestamp(1_700_000_000_000_000_000),
    }
}

impl State {
    fn next(&mut self) -> Meta {
        self.version += 1;
        meta(self.version)
    }

    fn init(&mut self, spec: ClusterSpec, availability: Availability) {
        let secret = |text: &str| JoinSecret {
            secret: Redacted(text.to_owned()),
            expires_at: None,
            uses_left: None,
        };
        self.cluster = Some(Cluster {
            meta: self.next(),
            root_ca: RootCa { certificate_der: vec![1, 2, 3], key_der: Redacted(Vec::new()) },
            worker_secret: secret("w1"),
            manager_secret: secret("m1"),
            last_raft_id: 1,
            ..testing::cluster(spec)
        });
        self.node = Some(Node {
            meta: self.next(),
            spec: NodeSpec { role: NodeRole::Manager, availability, ..NodeSpec::default() },
            description: Some(NodeDescription {
                hostname: "host-a".to_owned(),
                os: "linux".to_owned(),
                architecture: "amd64".to_owned(),
                ..NodeDescription::default()
            }),
            role: NodeRole::Manager,
            manager: Some(ManagerStatus {
                raft_id: RaftNodeId(1),
                addr: ([127, 0, 0, 1], 2377).into(),
            }),
            ..testing::ready_node(NODE)
        });
    }

    fn check(found: Version, sent: Version) -> Result<(), RpcError> {
        if found == sent {
            return Ok(());
        }
        Err(error(ErrorCode::Conflict, "update out of sequence"))
    }

    fn create_network(
        &mut self,
        id: NetworkId,
        spec: NetworkSpec,
    ) -> Result<ControlResponse, RpcError> {
        if self.networks.values().any(|known| known.spec.name == spec.name) {
            let text = format!("network with name {} already exists", spec.name);
            return Err(error(ErrorCode::AlreadyExists, &text));
        }
        let number = u8::try_from(self.networks.len()).unwrap();
        let ipv4 = match spec.ipam.first().map(|config| config.subnet) {
            Some(IpNet::V4(subnet)) => subnet,
            _ => Ipv4Net::new([10, 0, number, 0].into(), 24).unwrap(),
        };
        let gateway = Ipv4Addr::from_bits(ipv4.network().to_bits() + 1);
        let network = Network {
            id,
            meta: self.next(),
            stack: Default::default(),
            freed_vips: Vec::new(),
            spec,
            subnets: Subnets { ipv4, gateway, range: ipv4, ipv6: None, gateway_ipv6: None },
        };
        self.networks.insert(id, network);
        Ok(ControlResponse::NetworkCreated(id))
    }

    fn network_view(&self, network: &Network) -> NetworkView {
        let in_it = |service: &&Service| {
            let networks = &service.spec.task.networks;
            networks.iter().any(|n| n.network_id == network.id)
        };
        let services = self.services.values().filter(in_it);
        NetworkView {
            network: network.clone(),
            leases: Vec::new(),
            services: services
                .map(|service| (service.id, service.spec.name.clone(), None))
                .collect(),
            endpoints: Vec::new(),
        }
    }

    fn node_view(&self) -> Result<NodeView, RpcError> {
        let node = self.node.clone();
        let node = node.ok_or_else(|| error(ErrorCode::NotFound, "no node"))?;
        Ok(NodeView { node, leader: true, reachable: true, cluster_level: 1 })
    }

    #[expect(clippy::too_many_lines, reason = "one flat match over the requests")]
    fn answer(&mut self, request: ControlRequest) -> Result<Vec<ControlResponse>, RpcError> {
        let view = |service: &Service| ServiceView {
            service: service.clone(),
            running_tasks: 0,
            completed_tasks: 0,
            crash_looping_tasks: 0,
            desired_tasks: 1,
        };
        let none = || error(ErrorCode::NotFound, "no such object");
        let is_meant = |text: &str, id: String, name: &str| name == text || id.starts_with(text);
        Ok(vec![match request {
            ControlRequest::FindService(FindService(text)) => {
                let all = self.services.values();
                let found = all.filter(|it| is_meant(&text, it.id.to_string(), &it.spec.name));
                ControlResponse::Service(Box::new(view(only_match("service", &text, found)?)))
            }
            ControlRequest::FindNetwork(FindNetwork(text)) => {
                let all = self.networks.values();
                let found = all.filter(|it| is_meant(&text, it.id.to_string(), &it.spec.name));
                ControlResponse::Network(Box::new(
                    self.network_view(only_match("network", &text, found)?),
                ))
            }
            ControlRequest::FindNode(FindNode(text)) => {
                let all = self.node_view().into_iter();
                let found =
                    all.filter(|it| is_meant(&text, NODE.to_string(), &it.node.display_name()));
                ControlResponse::Node(Box::new(only_match("node", &text, found)?))
            }
            ControlRequest::GetCluster(_) => {
                ControlResponse::Cluster(Box::new(self.cluster.clone().ok_or_else(none)?))
            }
            ControlRequest::UpdateCluster(UpdateCluster {
                version,
                spec,
                rotate_worker_token,
                ..
            }) => {
                let meta = self.next();
                let cluster = self.cluster.as_mut().ok_or_else(none)?;
                Self::check(cluster.meta.version, version)?;
                cluster.meta = meta;
                cluster.spec = *spec;
                if rotate_worker_token {
                    cluster.worker_secret.secret.0.push('+');
                }
                ControlResponse::Done
            }
            ControlRequest::ListNodes(_) => ControlResponse::Nodes(vec![self.node_view()?]),
            ControlRequest::GetNode(GetNode(id)) if id == NODE => {
                ControlResponse::Node(Box::new(self.node_view()?))
            }
            ControlRequest::UpdateNode(UpdateNode { version, spec, .. }) => {
                let meta = self.next();
                let node = self.node.as_mut().ok_or_else(none)?;
                Self::check(node.meta.version, version)?;
                node.meta = meta;
                node.spec = *spec;
                ControlResponse::Done
            }
            ControlRequest::ListServices(_) => {
                ControlResponse::Services(self.services.values().map(view).collect())
            }
            ControlRequest::GetService(GetService(id)) => {
                let service = self.services.get(&id).ok_or_else(none)?;
                ControlResponse::Service(Box::new(view(service)))
            }
            ControlRequest::CreateService(CreateService { id, spec, .. }) => {
                let service = Service { meta: self.next(), ..testing::service(id, *spec) };
                self.services.insert(id, service);
                ControlResponse::ServiceCreated(id)
            }
            ControlRequest::UpdateService(UpdateService {
                id, version, spec, rollback, ..
            }) => {
                let meta = self.next();
                let service = self.services.get_mut(&id).ok_or_else(none)?;
                Self::check(service.meta.version, version)?;
                let spec = match (rollback, service.previous_spec.take()) {
                    (false, _) => spec,
                    (true, Some(previous)) => previous,
                    (true, None) => return Err(none()),
                };
                service.meta = meta;
                service.previous_spec = Some(Box::new(std::mem::replace(&mut service.spec, *spec)));
                ControlResponse::Done
            }
            ControlRequest::RemoveService(RemoveService(id)) => {
                self.services.remove(&id).ok_or_else(none)?;
                ControlResponse::Done
            }
            ControlRequest::ListNetworks(_) => ControlResponse::Networks(
                self.networks.values().map(|n| self.network_view(n)).collect(),
            ),
            ControlRequest::GetNetwork(GetNetwork(id)) => {
                let network = self.networks.get(&id).ok_or_else(none)?;
                ControlResponse::Network(Box::new(self.network_view(network)))
            }
            ControlRequest::CreateNetwork(CreateNetwork { id, spec }) => {
                self.create_network(id, *spec)?
            }
            ControlRequest::RemoveNetwork(RemoveNetwork(id)) => {
                let network = self.networks.get(&id).ok_or_else(none)?;
                if !self.network_view(network).services.is_empty() {
                    return Err(error(ErrorCode::FailedPrecondition, "network is in use"));
                }
                self.networks.remove(&id);
                ControlResponse::Done
            }
            ControlRequest::ReviewService(_) => ControlResponse::Warnings(Vec::new()),
            ControlRequest::ReviewChange(_) => ControlResponse::Review(Box::default()),
            ControlRequest::ListTasks(_) => ControlResponse::Tasks(Vec::new()),
            ControlRequest::ListVolumes(_) => ControlResponse::Volumes(Vec::new()),
            ControlRequest::ListSecrets(_) => ControlResponse::Secrets(Vec::new()),
            _ => return Err(none()),
        }])
    }
}

impl FakeCluster {
    fn lock(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The service of that name.
    pub(crate) fn service(&self, name: &str) -> Service {
        let state = self.lock();
        let found = state.services.values().find(|s| s.spec.name == name);
        found.cloned().unwrap_or_else(|| panic!("no service {name}"))
    }

    /// The network of that name.
    pub(crate) fn network(&self, name: &str) -> Network {
        let state = self.lock();
        let found = state.networks.values().find(|n| n.spec.name == name);
        found.cloned().unwrap_or_else(|| panic!("no network {name}"))
    }

    pub(crate) fn change_service(&self, name: &str, change: impl FnOnce(&mut Service)) {
        let mut state = self.lock();
        let found = state.services.values_mut().find(|s| s.spec.name == name);
        change(found.unwrap_or_else(|| panic!("no service {name}")));
    }

    pub(crate) fn node(&self) -> Node {
        self.lock().node.clone().expect("the cluster was made")
    }
}

#[async_trait]
impl LifecycleOps for FakeCluster {
    fn local(&self) -> LocalNode {
        if self.is_worker {
            return LocalNode { state: LocalState::Active, ..LocalNode::default() };
        }
        match &self.lock().cluster {
            None => LocalNode::default(),
            Some(cluster) => LocalNode {
                state: LocalState::Active,
                node_id: Some(NODE),
                cluster_id: Some(cluster.id),
                role: NodeRole::Manager,
                control_available: true,
                ..LocalNode::default()
            },
        }
    }

    async fn init(&self, options: InitOptions) -> Result<NodeId, RpcError> {
        self.lock().init(options.spec, options.availability);
        Ok(NODE)
    }

    async fn unlock(&self, _: shoal_model::cluster::UnlockKey) -> Result<(), RpcError> {
        Err(error(ErrorCode::Unavailable, "this cluster has no files"))
    }

    async fn settle_keys(&self) -> Result<(), RpcError> {
        Err(error(ErrorCode::Unavailable, "this cluster has no files"))
    }

    async fn preview_new_cluster(&self) -> Result<shoal_wire::v1::cluster::StateSummary, RpcError> {
        Err(error(ErrorCode::Unavailable, "this cluster has no files"))
    }

    async fn backup(
        &self,
        _: shoal_model::cluster::UnlockKey,
        _: bool,
    ) -> Result<Vec<u8>, RpcError> {
        Err(error(ErrorCode::Unavailable, "this cluster has no files"))
    }

    async fn restore(
        &self,
        _: Vec<u8>,
        _: shoal_model::cluster::UnlockKey,
        _: Option<InitOptions>,
    ) -> Result<shoal_wire::v1::cluster::StateSummary, RpcError> {
        Err(error(ErrorCode::Unavailable, "this cluster has no files"))
    }

    async fn restore_from(
        &self,
        _: shoal_api::StateRepository,
        _: Option<InitOptions>,
    ) -> Result<shoal_wire::v1::cluster::StateSummary, RpcError> {
        Err(error(ErrorCode::Unavailable, "this cluster has no files"))
    }

    async fn join(&self, _: JoinOptions) -> Result<(), RpcError> {
        Err(error(ErrorCode::PermissionDenied, "invalid join token"))
    }

    async fn leave(&self, _: bool) -> Result<(), RpcError> {
        *self.lock() = State::default();
        Ok(())
    }

    fn join_token(&self, cluster: &Cluster, role: NodeRole) -> String {
        match role {
            NodeRole::Worker => cluster.worker_secret.secret.0.clone(),
            NodeRole::Manager => cluster.manager_secret.secret.0.clone(),
        }
    }
}

#[async_trait]
impl ControlOps for FakeCluster {
    async fn control(&self, _: Actor, request: ControlRequest) -> Result<ControlFrames, RpcError> {
        let frames = self.lock().answer(request)?;
        Ok(stream::iter(frames).map(Ok).boxed())
    }

    fn authenticate(&self, _: &CredentialDigest) -> Result<Authenticated, LoginRefusal> {
        Err(LoginRefusal::Unknown)
    }

    fn login_ended(&self, _: Authenticated) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn watch(
        &self,
        _: Actor,
        _: WatchRequest,
    ) -> Result<BoxStream<'static, Result<WatchEvent, RpcError>>, RpcError> {
        let version = Version(self.lock().version);
        let event = Ok(WatchEvent::Synced(version));
        Ok(stream::iter([event]).chain(stream::pending()).boxed())
    }

    fn known_nodes(&self) -> Vec<Node> {
        Vec::new()
    }

    fn nodes(&self) -> Nodes {
        Nodes { own_id: None, own: std::sync::Arc::new(Silent), others: None, share: None }
    }
}

/// A fake node that closes every query's stream without responding.
struct Silent;

impl OwnNode for Silent {
    fn serve(&self, _: Method, _: RpcStream) -> BoxFuture<'_, Result<(), StreamError>> {
        Box::pin(async { Ok(()) })
    }
}

#[async_trait]
impl ImageOps for FakeCluster {
    async fn resolve_image(
        &self,
        _: shoal_image::Reference,
        _: Option<shoal_image::RegistryAuth>,
    ) -> Result<Option<shoal_image::Distribution>, RpcError> {
        Ok(None)
    }

    async fn push_image(
        &self,
        _: shoal_image::Reference,
        _: Vec<Node>,
    ) -> Result<shoal_api::ImagePush, RpcError> {
        Err(RpcError::new(ErrorCode::Unavailable, "there is no other node"))
    }

    async fn collect_image(
        &self,
        _: shoal_image::Reference,
        _: shoal_image::Digest,
    ) -> Result<(), RpcError> {
        Err(RpcError::new(ErrorCode::Unavailable, "there is no other node"))
    }

    async fn needs(&self) -> Result<shoal_model::messages::images::Needs, RpcError> {
        Ok(shoal_model::messages::images::Needs::default())
    }

    async fn second_copy(
        &self,
        _: shoal_model::ServiceId,
    ) -> Result<shoal_model::messages::images::SecondCopy, RpcError> {
        Ok(shoal_model::messages::images::SecondCopy::Done)
    }
}

#[async_trait]
impl StatusOps for FakeCluster {
    fn settings(&self) -> std::sync::Arc<shoal_api::DaemonSettings> {
        Default::default()
    }

    async fn status(
        &self,
        _: &shoal_model::access::Access,
    ) -> Result<shoal_wire::v1::status::Status, RpcError> {
        Ok(Default::default())
    }

    async fn metrics(&self) -> String {
        "shoal_test 1\n".to_owned()
    }
}
