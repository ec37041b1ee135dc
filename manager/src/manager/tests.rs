//! Managers as they run in production, on loopback sockets and real files.

mod healing;

use super::{Founding, FoundingRequest, ManagerHandle, ManagerOptions, RandomIds, Start};
use super::{Manager, ManagerError, SystemClock, forget, found, handler};
use shoal_model::control::request::{
    AttachContainer, CreateNetwork, CreateService, DetachContainer, GetCluster, GetNode,
    GetService, ListNodes, RemoveNode, UpdateNode,
};
use shoal_model::control::{ControlRequest, ControlResponse, NodeView, Request, Response};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::network::{
    AttachmentRequest, NetworkSpec, WireGuardBackend, WireGuardDescription,
};
use shoal_model::rpc::{Access, ErrorCode, Method, RpcError};
use shoal_model::store::command::StoreAction;
use shoal_model::{
    Availability, Cluster, ClusterSpec, ContainerId, NetworkId, NodeDescription, NodeId, NodeRole,
    NodeState, NodeStatus, ServiceId, ServiceMode, ServiceSpec,
};
use shoal_raft::{Placement, RealDisk, Timing};
use shoal_store::check_invariants;
use shoal_store::consensus::Leadership;
use shoal_transport::{
    Connector, Endpoint, EndpointOptions, Expect, Identity, IdentityHandle, JoinToken, NodeKey,
    PeerIdentity, RpcHandler, ca, join,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// The longest wait in these tests. Each step takes a second or two, but much longer on a loaded
/// machine.
const WAIT_MAX: Duration = Duration::from_secs(60);
const CALL_MAX: Duration = Duration::from_secs(20);

struct Host {
    directory: TempDir,
    key: NodeKey,
    identity: IdentityHandle,
    endpoint: Endpoint,
    control_addr: SocketAddr,
    manager: Option<ManagerHandle>,
}

impl Host {
    fn new() -> Self {
        let identity = IdentityHandle::new(None);
        let endpoint = bind(SocketAddr::from(([127, 0, 0, 1], 0)), &identity);
        Self {
            directory: tempfile::tempdir().unwrap(),
            key: NodeKey::generate().unwrap(),
            control_addr: endpoint.local_addr(),
            endpoint,
            identity,
            manager: None,
        }
    }

    fn addr(&self) -> SocketAddr {
        self.control_addr
    }

    fn node_id(&self) -> NodeId {
        self.identity.current().unwrap().node_id()
    }

    fn manager(&self) -> &ManagerHandle {
        self.manager.as_ref().unwrap()
    }

    fn options(&self, start: Start) -> ManagerOptions {
        ManagerOptions {
            data_dir: self.directory.path().join("raft"),
            key: shoal_raft::RaftKey::from_bytes([7; 32]),
            node_id: self.node_id(),
            advertise: self.addr(),
            start,
            timing: Timing::default(),
            placement: Placement::Caller,
            connector: Arc::new(self.endpoint.clone()),
            disk: Arc::new(RealDisk),
            clock: Arc::new(SystemClock),
            ids: Arc::new(RandomIds),
            seed: u64::from(self.addr().port()),
            host: None,
        }
    }

    async fn start(&mut self, start: Start) {
        let manager = Manager::start(self.options(start)).await.unwrap();
        drop(self.endpoint.serve(Arc::new(manager.clone())));
        self.manager = Some(manager);
    }

    fn founding(&self) -> Founding {
        let request = FoundingRequest {
            signing_ca: None,
            signing_request_der: self.key.signing_request().unwrap(),
            advertise: self.addr(),
            availability: Availability::Active,
            spec: ClusterSpec::default(),
        };
        found(&request, &SystemClock, &RandomIds).unwrap()
    }

    async fn found(&mut self) {
        let founding = self.founding();
        let identity = Identity::from_response(self.key.clone(), &founding.certificate).unwrap();
        self.identity.swap(Some(identity));
        self.start(Start::Found(founding.first)).await;
    }

    async fn join(&mut self, first: &Self, role: NodeRole) -> Vec<ManagerPeer> {
        let cluster = first.cluster().await;
        let secret = match role {
            NodeRole::Worker => cluster.worker_secret.secret,
            NodeRole::Manager => cluster.manager_secret.secret,
        };
        let token = JoinToken { root_digest: ca::sha256(&cluster.root_ca.certificate_der), secret };
        let (identity, response) =
            join(&self.endpoint, first.addr(), &token, &self.key, Availability::Active, CALL_MAX)
                .await
                .unwrap();
        assert_eq!(identity.role(), role);
        self.identity.swap(Some(identity));
        response.managers
    }

    async fn ask<R: Request>(&self, request: R) -> Result<R::Response, ErrorCode> {
        let answer = self.manager().control().answer(self.node_id(), request.into()).await;
        let frames = answer.map_err(|err| err.code)?.collect().await;
        frames.and_then(Response::from_frames).map_err(|err| err.code)
    }

    async fn cluster(&self) -> Cluster {
        self.ask(GetCluster).await.unwrap()
    }

    async fn node(&self, id: NodeId) -> NodeView {
        self.ask(GetNode(id)).await.unwrap()
    }

    async fn set_role(&self, id: NodeId, role: NodeRole) -> Result<(), ErrorCode> {
        let node = self.node(id).await.node;
        let mut spec = node.spec.clone();
        spec.role = role;
        let request = UpdateNode { id, version: node.meta.version, spec: Box::new(spec) };
        self.ask(request).await
    }

    fn voters(&self) -> Vec<NodeId> {
        let members = self.manager().consensus().members();
        let mut voters: Vec<_> =
            members.iter().filter(|member| member.voter).map(|member| member.node_id).collect();
        voters.sort();
        voters
    }

    async fn stop(&mut self) {
        self.manager.take().unwrap().shutdown().await;
        self.endpoint.shutdown().await;
        // Release the socket by binding another port, so that a restart can bind the original port
        // again.
        self.endpoint = bind(SocketAddr::from(([127, 0, 0, 1], 0)), &self.identity);
    }

    async fn rebind(&mut self) {
        let addr = self.control_addr;
        let identity = self.identity.clone();
        let mut bound = None;
        wait_for("the port is free again", || {
            bound = Endpoint::bind(addr, identity.clone(), EndpointOptions::control()).ok();
            bound.is_some()
        })
        .await;
        self.endpoint = bound.unwrap();
    }

    /// Simulates a process restart, with the same files and port.
    async fn restart(&mut self) {
        self.rebind().await;
        self.start(Start::Join(Vec::new())).await;
    }
}

fn bind(addr: SocketAddr, identity: &IdentityHandle) -> Endpoint {
    Endpoint::bind(addr, identity.clone(), EndpointOptions::control()).unwrap()
}

async fn wait_for(what: &str, mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(tokio::time::timeout(WAIT_MAX, wait).await.is_ok(), "{what}");
}

async fn cluster_of_three() -> [Host; 3] {
    let mut hosts = [Host::new(), Host::new(), Host::new()];
    hosts[0].found().await;
    for index in 1..hosts.len() {
        let (before, rest) = hosts.split_at_mut(index);
        let managers = rest[0].join(&before[0], NodeRole::Manager).await;
        rest[0].start(Start::Join(managers)).await;
        wait_for("a promoted node votes", || before[0].voters().len() == index + 1).await;
    }
    wait_for("everybody knows the members", || hosts.iter().all(|host| host.voters().len() == 3))
        .await;
    hosts
}

fn service(name: &str) -> Box<ServiceSpec> {
    let mut spec = ServiceSpec {
        name: name.to_owned(),
        mode: ServiceMode::Replicated { replicas: 2 },
        ..ServiceSpec::default()
    };
    spec.task.container.image = "example/image".to_owned();
    Box::new(spec)
}

async fn create(host: &Host, number: u128) -> Result<(), ErrorCode> {
    let request = CreateService {
        id: ServiceId::from_bits(number),
        spec: service(&format!("service-{number}")),
        is_strict: false,
    };
    host.ask(request).await.map(|_| ())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_pass_requests_on_and_the_leader_may_be_demoted() {
    let mut hosts = cluster_of_three().await;
    for (number, host) in (1..).zip(&hosts) {
        create(host, number).await.unwrap();
        // Repeating the request succeeds, because it is idempotent. A different service with the
        // same id is refused.
        create(host, number).await.unwrap();
        let request = CreateService {
            id: ServiceId::from_bits(number),
            spec: service("other"),
            is_strict: false,
        };
        assert_eq!(host.ask(request).await, Err(ErrorCode::AlreadyExists));
    }
    let demoted = hosts[0].node_id();
    hosts[1].set_role(demoted, NodeRole::Worker).await.unwrap();
    wait_for("the leader hands over and goes", || {
        hosts[1].voters().len() == 2 && hosts[2].voters().len() == 2
    })
    .await;
    wait_for("the store says so", || {
        let view = hosts[1].manager().store().view();
        view.node(demoted).is_some_and(|node| node.manager.is_none())
    })
    .await;
    let old = hosts[0].identity.current().unwrap();
    // The demotion closes the node's connections, so this call opens a new connection.
    let (renewed, _) =
        join::readmit(&hosts[0].endpoint, (hosts[1].addr(), Expect::AnyManager), &old, CALL_MAX)
            .await
            .unwrap();
    assert_eq!(renewed.role(), NodeRole::Worker);
    create(&hosts[2], 4).await.unwrap();
    let last = hosts[1].node_id();
    for host in &hosts[1..] {
        assert!(!host.manager().consensus().members().is_empty());
        assert_eq!(check_invariants(&host.manager().store().view()), []);
    }
    hosts[0].stop().await;
    // Two managers are left, and both are reachable. One may be demoted, but the last one may not.
    hosts[2].set_role(last, NodeRole::Worker).await.unwrap();
    wait_for("one manager is left", || hosts[2].voters().len() == 1).await;
    let own = hosts[2].node_id();
    let refused = hosts[2].set_role(own, NodeRole::Worker).await;
    assert_eq!(refused, Err(ErrorCode::FailedPrecondition));
    for host in &mut hosts[1..] {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_managers_come_back_from_disk() {
    let mut hosts = cluster_of_three().await;
    create(&hosts[1], 1).await.unwrap();
    for host in &mut hosts {
        host.stop().await;
    }
    for host in &mut hosts {
        host.restart().await;
    }
    let request = GetService(ServiceId::from_bits(1));
    for host in &hosts {
        assert_eq!(host.ask(request.clone()).await.unwrap().service.id, request.0);
    }
    for host in &mut hosts {
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_leader_is_a_pause_for_those_who_ask_others() {
    let mut hosts = cluster_of_three().await;
    let leader = hosts
        .iter()
        .position(|host| {
            let leadership = host.manager().consensus().leadership();
            let leads = matches!(*leadership.borrow(), Leadership::Leader { .. });
            leads
        })
        .unwrap();
    hosts[leader].stop().await;
    let others: Vec<_> = (0..3).filter(|index| *index != leader).collect();
    for (number, &index) in (1..).zip(&others) {
        create(&hosts[index], number).await.unwrap();
    }
    for index in others {
        hosts[index].stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manager_can_be_removed_right_after_its_demotion() {
    // The first host is the leader, and the last one a follower.
    for demoted in [0, 2] {
        let mut hosts = cluster_of_three().await;
        let id = hosts[demoted].node_id();
        let removal = RemoveNode { id, force: true };
        assert_eq!(hosts[1].ask(removal.clone()).await, Err(ErrorCode::FailedPrecondition));
        hosts[1].set_role(id, NodeRole::Worker).await.unwrap();
        // A removal through the demoted node's own manager fails, because that manager refuses it
        // or has already stopped. Either way the node still exists afterwards.
        assert!(hosts[demoted].ask(removal.clone()).await.is_err());
        assert!(hosts[1].ask(GetNode(id)).await.is_ok());
        hosts[1].ask(removal).await.unwrap();
        assert_eq!(hosts[1].ask(GetNode(id)).await, Err(ErrorCode::NotFound));
        for host in &mut hosts {
            host.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_gets_no_new_certificate() {
    let mut first = Host::new();
    first.found().await;
    let mut worker = Host::new();
    worker.join(&first, NodeRole::Worker).await;
    let identity = worker.identity.current().unwrap();
    let renewed =
        join::renew(&worker.endpoint, (first.addr(), Expect::AnyManager), &identity, CALL_MAX)
            .await
            .unwrap();
    assert_eq!(renewed.role(), NodeRole::Worker);
    let id = worker.node_id();
    assert_eq!(first.manager().rights(identity.peer()), Access::Node);
    let remove = |force| RemoveNode { id, force };
    assert_eq!(first.ask(remove(false)).await, Err(ErrorCode::FailedPrecondition));
    first.ask(remove(true)).await.unwrap();
    // A removed node may still ask for a session, where it learns of its removal. It gets nothing
    // else.
    assert_eq!(first.manager().rights(identity.peer()), Access::Certificate);
    let refused =
        join::readmit(&worker.endpoint, (first.addr(), Expect::AnyManager), &identity, CALL_MAX)
            .await;
    let text = refused.unwrap_err().to_string();
    assert!(text.contains("was removed from the cluster"), "{text}");
    first.stop().await;
}

/// A call of [`Method::Attach`] from `caller` to `manager`.
async fn attach<R: Request>(
    caller: &Host,
    manager: &Host,
    request: R,
) -> Result<R::Response, RpcError> {
    let expect = Expect::Node(manager.node_id(), None);
    let opened = caller.endpoint.open(manager.addr(), expect, Method::Attach);
    let mut stream = opened.await.unwrap();
    stream.send::<ControlRequest>(&request.into()).await.unwrap();
    stream.finish().await.unwrap();
    let frame: Result<ControlResponse, RpcError> = stream.recv().await.unwrap().unwrap();
    Response::from_frames(vec![frame?])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_gets_addresses_for_its_containers_from_any_manager() {
    let mut hosts = cluster_of_three().await;
    let mut worker = Host::new();
    worker.join(&hosts[0], NodeRole::Worker).await;
    let node_id = worker.node_id();
    let described = StoreAction::SetNodeStatus {
        node_id,
        status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
        description: Some(Box::new(NodeDescription {
            wireguard: Some(WireGuardDescription {
                public_key: [1; 32],
                next_key: None,
                port: 51_820,
                backend: WireGuardBackend::Userspace,
            }),
            ..NodeDescription::default()
        })),
    };
    let consensus = hosts[0].manager().consensus();
    consensus.propose(vec![described]).await.unwrap();
    wait_for("the node is part of the mesh, and ports can be published", || {
        let view = hosts[2].manager().store().view();
        let node = view.node(node_id);
        view.ingress_network().is_some() && node.is_some_and(|node| node.mesh.is_some())
    })
    .await;
    let id = NetworkId::from_bits(1);
    let spec = Box::new(NetworkSpec {
        name: "backend".to_owned(),
        attachable: true,
        ..NetworkSpec::default()
    });
    let create = CreateNetwork { id, spec };
    hosts[1].ask(create).await.unwrap();
    let container_id = ContainerId::from_bytes([5; 32]);
    let request = AttachContainer {
        container_id,
        name: "shell".to_owned(),
        attachments: vec![AttachmentRequest {
            network: "backend".to_owned(),
            ipv4: None,
            aliases: Vec::new(),
        }],
    };
    let mut answers = Vec::new();
    for host in &hosts {
        answers.push(attach(&worker, host, request.clone()).await.unwrap());
    }
    assert_eq!(answers[0].node_id, node_id);
    assert!(answers.iter().all(|answer| *answer == answers[0]));
    let refused = attach(&worker, &hosts[1], ListNodes).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::PermissionDenied);
    let detach = DetachContainer(container_id);
    let answer = attach(&worker, &hosts[2], detach).await;
    assert_eq!(answer, Ok(()));
    for host in &mut hosts {
        assert_eq!(check_invariants(&host.manager().store().view()), []);
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_founding_in_one_directory_is_refused() {
    let mut host = Host::new();
    host.found().await;
    host.stop().await;
    let start = Start::Found(host.founding().first);
    let refused = Manager::start(host.options(start)).await;
    assert!(matches!(refused, Err(ManagerError::Occupied { .. })), "{refused:?}");
    forget(&RealDisk, &host.directory.path().join("raft")).unwrap();
    host.rebind().await;
    host.found().await;
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_manager_that_has_always_been_alone_believes_a_outsider_about_its_log() {
    let mut first = Host::new();
    first.found().await;
    let mut second = Host::new();
    second.join(&first, NodeRole::Manager).await;
    let known = second.identity.current().unwrap().peer().clone();
    let stranger = PeerIdentity { node_id: NodeId::from_bits(7), ..known.clone() };
    let is_proof = |caller| handler::proves_lost_history(&first.manager().store().view(), caller);
    assert!(is_proof(&stranger));
    assert!(!is_proof(&known));
    // A former manager can sign a certificate for any id.
    first.set_role(known.node_id, NodeRole::Worker).await.unwrap();
    assert!(!is_proof(&stranger));
    assert!(!is_proof(&known));
    first.stop().await;

    for mut host in cluster_of_three().await {
        assert!(!handler::proves_lost_history(&host.manager().store().view(), &stranger));
        host.stop().await;
    }
}
