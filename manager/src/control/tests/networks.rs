//! Networks of the control API, and what services and containers get in them.

use super::{ID, World, spec};
use crate::testing::Applied;
use shoal_model::control::request::{
    AttachContainer, CreateNetwork, CreateService, DetachContainer, ExplainService, GetNetwork,
    ListNetworks, RemoveNetwork,
};
use shoal_model::control::{ControlRequest, ForwardedRequest, NetworkView, Response};
use shoal_model::network::{
    Attachment, AttachmentRequest, IpamConfig, MeshAddress, NetworkAttachment, NetworkSpec,
};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::store::command::{Command, Object, ObjectKey, Outcome, Rejection, StoreAction};
use shoal_model::task::{Refusal, RefusalKind};
use shoal_model::{
    ClusterSpec, ContainerId, Meta, NetworkId, Node, NodeDescription, NodeId, NodeRole, NodeSpec,
    ServiceId, ServiceSpec, TaskId, TaskState, TaskStatus, Timestamp, testing,
};
use shoal_store::check_invariants;
use shoal_store::consensus::{Consensus, ProposeError};

const BACKEND: NetworkId = NetworkId::from_bits(100);
const CONTAINER: ContainerId = ContainerId::from_bytes([7; 32]);
const MANAGER: NodeId = NodeId::from_bits(1);
const WORKER: NodeId = NodeId::from_bits(2);

/// The error, as the user reads it.
#[track_caller]
fn refused<T: std::fmt::Debug>(answer: Result<T, RpcError>, code: ErrorCode, text: &str) {
    let error = answer.unwrap_err();
    assert_eq!(error.code, code, "{error}");
    assert!(error.message.contains(text), "{error}");
}

fn network(name: &str, subnet: &str) -> NetworkSpec {
    NetworkSpec {
        name: name.to_owned(),
        attachable: true,
        ipam: vec![IpamConfig { subnet: subnet.parse().unwrap(), gateway: None, ip_range: None }],
        ..NetworkSpec::default()
    }
}

fn in_network(name: &str, network_id: NetworkId) -> ServiceSpec {
    let mut spec = spec(name);
    spec.task.networks.push(NetworkAttachment { network_id, aliases: Vec::new() });
    spec
}

fn joining(network: &str, ipv4: Option<&str>) -> AttachmentRequest {
    AttachmentRequest {
        network: network.to_owned(),
        ipv4: ipv4.map(|text| text.parse().unwrap()),
        aliases: Vec::new(),
    }
}

pub(super) fn node(id: NodeId, role: NodeRole) -> Node {
    Node {
        spec: NodeSpec { name: format!("n{}", id.bits()), role, ..NodeSpec::default() },
        description: Some(NodeDescription::default()),
        role,
        ..testing::ready_node(id)
    }
}

impl World {
    fn apply(&self, actions: Vec<StoreAction>) {
        let index = self.store.view().version().0 + 1;
        let time = Timestamp(2);
        let outcome = self.store.apply(index, &Command { time, author: None, actions });
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
        assert_eq!(check_invariants(&self.store.view()), []);
    }

    /// A cluster with a manager 1 and a worker 2, both in the mesh, and the network `backend`.
    async fn with_network() -> Self {
        let world = Self::new();
        let nodes = [(MANAGER, NodeRole::Manager), (WORKER, NodeRole::Worker)];
        let mut actions = vec![StoreAction::Create(Object::Cluster(Box::new(testing::cluster(
            ClusterSpec::default(),
        ))))];
        for (number, (id, role)) in (1_u8..).zip(nodes) {
            actions.push(StoreAction::Create(Object::Node(Box::new(node(id, role)))));
            actions.push(StoreAction::SetNodeMesh {
                node_id: id,
                mesh: MeshAddress {
                    ipv4: [10, 255, 0, number].into(),
                    ipv6: u128::from(number).into(),
                },
            });
        }
        world.applied_by_consensus(actions).await;
        let created = world.create_network(BACKEND, network("backend", "10.1.0.0/24")).await;
        assert_eq!(created, Ok(BACKEND));
        world
    }

    async fn applied_by_consensus(&self, actions: Vec<StoreAction>) {
        self.consensus.propose(actions).await.unwrap();
        assert_eq!(check_invariants(&self.store.view()), []);
    }

    async fn create_network(
        &self,
        id: NetworkId,
        spec: NetworkSpec,
    ) -> Result<NetworkId, RpcError> {
        let spec = Box::new(spec);
        self.ask(CreateNetwork { id, spec }).await
    }

    async fn network(&self) -> NetworkView {
        self.ask(GetNetwork(BACKEND)).await.unwrap()
    }

    async fn attach(
        &self,
        caller: NodeId,
        container_id: ContainerId,
        attachments: &[AttachmentRequest],
    ) -> Result<Attachment, RpcError> {
        let request = AttachContainer {
            container_id,
            name: "shell".to_owned(),
            attachments: attachments.to_vec(),
        };
        let attachment = self.ask_as(caller, request).await?;
        assert_eq!(check_invariants(&self.store.view()), []);
        Ok(attachment)
    }
}

#[tokio::test(start_paused = true)]
async fn a_workers_attachments_are_bounded_in_text_rate_and_size() {
    let world = World::with_network().await;
    let name = "\x1b[2J".to_owned();
    let attachments = vec![joining("backend", None)];
    let escape =
        world.ask_as(WORKER, AttachContainer { container_id: CONTAINER, name, attachments });
    refused(escape.await, ErrorCode::InvalidArgument, "control characters");
    let fat =
        [AttachmentRequest { aliases: vec!["x".repeat(253); 100], ..joining("backend", None) }];
    for (code, text) in
        [(ErrorCode::Unavailable, "faster"), (ErrorCode::ResourceExhausted, "too many")]
    {
        let mut answer = Ok(());
        while answer.is_ok() {
            let number = u8::try_from(world.store.view().attachments().count()).unwrap();
            answer =
                world.attach(WORKER, ContainerId::from_bytes([number; 32]), &fat).await.map(drop);
        }
        refused(answer, code, text);
        tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    }
    world.attach(MANAGER, ContainerId::from_bytes([255; 32]), &fat).await.unwrap();
}

#[tokio::test]
async fn networks_are_made_once_listed_and_removed() {
    let world = World::with_network().await;
    let again = world.create_network(BACKEND, network("backend", "10.1.0.0/24")).await;
    assert_eq!(again, Ok(BACKEND));
    let other = NetworkId::from_bits(101);
    for (name, subnet, code, text) in [
        (
            "backend",
            "10.2.0.0/24",
            ErrorCode::AlreadyExists,
            "network with name backend already exists",
        ),
        ("b", "10.1.0.0/16", ErrorCode::AlreadyExists, "overlaps 10.1.0.0/24 of network `backend`"),
        (
            "host",
            "10.2.0.0/24",
            ErrorCode::InvalidArgument,
            "`host` is the name of a built-in network",
        ),
        ("b", "10.2.0.0/30", ErrorCode::InvalidArgument, "prefixes from /8 to /29"),
    ] {
        refused(world.create_network(other, network(name, subnet)).await, code, text);
    }
    let listed = world.ask(ListNetworks).await.unwrap();
    assert_eq!(listed.len(), 1, "{listed:?}");
    // A container prevents the removal of the network, but an unused lease does not.
    world.attach(WORKER, CONTAINER, &[joining("backend", None)]).await.unwrap();
    let remove = || RemoveNetwork(BACKEND);
    refused(
        world.ask(remove()).await,
        ErrorCode::FailedPrecondition,
        "network `backend` is in use by container `shell`",
    );
    world.ask_as(WORKER, DetachContainer(CONTAINER)).await.unwrap();
    assert_eq!(world.network().await.leases.len(), 1);
    assert_eq!(world.ask(remove()).await, Ok(()));
    refused(world.ask(remove()).await, ErrorCode::NotFound, "does not exist");
    assert_eq!(check_invariants(&world.store.view()), []);
}

#[tokio::test]
async fn services_get_a_virtual_address_and_ports_and_keep_them() {
    let world = World::with_network().await;
    let unknown = in_network("web", NetworkId::from_bits(9));
    refused(
        world.create(unknown).await,
        ErrorCode::NotFound,
        "`TaskTemplate.Networks[0].Target`: network",
    );
    let mut web = in_network("web", BACKEND);
    web.endpoint.ports.push(PortConfig {
        target: 80,
        mode: PublishMode::Ingress,
        ..PortConfig::default()
    });
    world.create(web.clone()).await.unwrap();
    let first = world.service().await.service;
    assert_eq!(first.vips[0].ipv4.to_string(), "10.1.0.254");
    assert_eq!(first.ports[0].published, 30_000);
    web.task.force_update = 1;
    web.endpoint.ports.push(PortConfig {
        target: 81,
        published: 8_081,
        mode: PublishMode::Ingress,
        ..PortConfig::default()
    });
    world.update(web.clone(), false).await.unwrap();
    let second = world.service().await.service;
    assert_eq!(second.vips, first.vips);
    assert_eq!(second.ports[0], first.ports[0]);
    let mut other = spec("other");
    other.endpoint.ports.push(web.endpoint.ports[1].clone());
    let request =
        CreateService { id: ServiceId::from_bits(2), spec: Box::new(other), is_strict: false };
    refused(
        world.ask(request).await,
        ErrorCode::AlreadyExists,
        "port 8081/tcp is published by service `web` on every node",
    );
    let view = world.network().await;
    assert_eq!(view.services, [(ID, "web".to_owned(), Some(first.vips[0]))]);
    refused(
        world.ask(RemoveNetwork(BACKEND)).await,
        ErrorCode::FailedPrecondition,
        "network `backend` is in use by service `web`",
    );
}

#[tokio::test]
async fn the_ingress_network_takes_no_service_and_stays_away_once_removed() {
    let world = World::with_network().await;
    let id = NetworkId::from_bits(5);
    let mut ingress = shoal_model::Network {
        id,
        meta: Meta::default(),
        stack: Default::default(),
        freed_vips: Vec::new(),
        spec: network("ingress", "10.9.0.0/24"),
        subnets: world.network().await.network.subnets,
    };
    ingress.spec.ingress = true;
    ingress.subnets.ipv4 = "10.9.0.0/24".parse().unwrap();
    ingress.subnets.range = ingress.subnets.ipv4;
    ingress.subnets.gateway = "10.9.0.1".parse().unwrap();
    let create = StoreAction::Create(Object::Network(Box::new(ingress)));
    world.applied_by_consensus(vec![create]).await;
    refused(
        world.create(in_network("web", id)).await,
        ErrorCode::InvalidArgument,
        "carries published ports only",
    );
    world.ask(RemoveNetwork(id)).await.unwrap();
    assert!(
        world.ask(shoal_model::control::request::GetCluster).await.unwrap().spec.manual_ingress
    );
}

#[tokio::test]
async fn a_container_gets_its_addresses_once_and_gives_them_back() {
    let world = World::with_network().await;
    let first = world.attach(WORKER, CONTAINER, &[joining("backend", None)]).await.unwrap();
    assert_eq!(first.node_id, WORKER);
    let by_id = BACKEND.to_string();
    for name in ["backend", by_id.as_str(), &by_id[..25]] {
        let again = world.attach(WORKER, CONTAINER, &[joining(name, None)]).await;
        assert_eq!(again.unwrap(), first);
    }
    let fixed = ContainerId::from_bytes([8; 32]);
    let taken = first.endpoints[0].ipv4.to_string();
    refused(
        world.attach(WORKER, fixed, &[joining("backend", Some(&taken))]).await,
        ErrorCode::AlreadyExists,
        "is in use by container `shell`",
    );
    let given =
        world.attach(WORKER, fixed, &[joining("backend", Some("10.1.0.200"))]).await.unwrap();
    assert_eq!(given.endpoints[0].ipv4.to_string(), "10.1.0.200");
    refused(
        world.attach(MANAGER, fixed, &[joining("backend", None)]).await,
        ErrorCode::PermissionDenied,
        "belongs to node",
    );
    let detach = |caller: NodeId| world.ask_as(caller, DetachContainer(fixed));
    refused(detach(MANAGER).await, ErrorCode::PermissionDenied, "belongs to node");
    for _ in 0..2 {
        detach(WORKER).await.unwrap();
    }
    assert_eq!(world.store.view().attachment(fixed), None);
}

#[tokio::test]
async fn a_container_changes_its_networks() {
    let world = World::with_network().await;
    let other = NetworkId::from_bits(101);
    world.create_network(other, network("other", "10.2.0.0/24")).await.unwrap();
    let first = world.attach(WORKER, CONTAINER, &[joining("backend", None)]).await.unwrap();
    let both = [joining("other", None), joining("backend", None)];
    let second = world.attach(WORKER, CONTAINER, &both).await.unwrap();
    assert_eq!(second.endpoints[1], first.endpoints[0]);
    let third = world.attach(WORKER, CONTAINER, &both[..1]).await.unwrap();
    assert_eq!(third.endpoints, second.endpoints[..1]);
    let twice = [joining("other", None), joining("other", None)];
    refused(
        world.attach(WORKER, CONTAINER, &twice).await,
        ErrorCode::InvalidArgument,
        "specified twice",
    );
}

#[tokio::test]
async fn what_can_t_be_attached_is_refused_with_the_reason() {
    let world = World::with_network().await;
    let mut services_only = network("services-only", "10.2.0.0/24");
    services_only.attachable = false;
    world.create_network(NetworkId::from_bits(101), services_only).await.unwrap();
    for (name, code, text) in [
        ("nothing", ErrorCode::NotFound, "network `nothing` does not exist"),
        ("services-only", ErrorCode::FailedPrecondition, "is not attachable"),
    ] {
        refused(world.attach(WORKER, CONTAINER, &[joining(name, None)]).await, code, text);
    }
    let outside = NodeId::from_bits(3);
    let bare = StoreAction::Create(Object::Node(Box::new(node(outside, NodeRole::Worker))));
    world.applied_by_consensus(vec![bare]).await;
    refused(
        world.attach(outside, CONTAINER, &[joining("backend", None)]).await,
        ErrorCode::Unavailable,
        "node `n3` has no address in the mesh yet",
    );
}

#[tokio::test]
async fn whoever_was_slower_decides_again() {
    let world = World::with_network().await;
    let stale = Rejection::Stale {
        key: ObjectKey::Lease(BACKEND, WORKER),
        expected: shoal_model::Version(1),
        found: shoal_model::Version(2),
    };
    for _ in 0..3 {
        let failure = ProposeError::Rejected(stale.clone());
        world.consensus.fail_next(failure, Applied::No);
    }
    let attached = world.attach(WORKER, CONTAINER, &[joining("backend", None)]).await;
    assert!(attached.is_ok(), "{attached:?}");
}

#[tokio::test]
async fn a_worker_may_ask_through_another_manager_for_its_own_containers_only() {
    let world = World::with_network().await;
    let forwarded = |request: ControlRequest| ForwardedRequest {
        caller: WORKER,
        user: None,
        credential: None,
        repeated: false,
        request,
    };
    let attach = AttachContainer {
        container_id: CONTAINER,
        name: "shell".to_owned(),
        attachments: vec![joining("backend", None)],
    };
    let answer =
        world.api.answer_forwarded(NodeId::from_bits(1), forwarded(attach.into())).await.unwrap();
    let answer = answer.collect().await.unwrap();
    assert_eq!(Attachment::from_frames(answer).unwrap().node_id, WORKER);
    refused(
        world.api.answer_forwarded(NodeId::from_bits(1), forwarded(ListNetworks.into())).await,
        ErrorCode::PermissionDenied,
        "is not a manager",
    );
}

#[tokio::test]
async fn a_leader_that_stops_sends_who_asks_through_another_manager_to_the_next_leader() {
    let world = World::with_network().await;
    let stopped = ProposeError::Shutdown { reason: "its disk is full".to_owned() };
    world.consensus.fail_next(stopped, Applied::No);
    let request = ForwardedRequest {
        caller: MANAGER,
        user: None,
        credential: None,
        repeated: false,
        request: CreateService { id: ID, spec: Box::new(spec("web")), is_strict: false }.into(),
    };
    refused(
        world.api.answer_forwarded(NodeId::from_bits(1), request).await,
        ErrorCode::NotLeader,
        "its disk is full",
    );
}

#[tokio::test]
async fn explain_says_that_the_network_is_full_though_a_node_fits() {
    let world = World::with_network().await;
    world.create(in_network("web", BACKEND)).await.unwrap();
    world.make_tasks(1);
    let status = TaskStatus {
        state: TaskState::Pending,
        refusals: vec![Refusal {
            filter: RefusalKind::Address,
            reason: "network `backend` (10.1.0.0/24): all 253 addresses are in use".to_owned(),
            fix: "make a larger one".to_owned(),
            nodes: 0,
        }],
        ..TaskStatus::default()
    };
    world.apply(vec![StoreAction::SetTaskStatus {
        task_id: TaskId::from_bits(1),
        status: Box::new(status),
    }]);
    let explanation = world.ask(ExplainService(ID)).await.unwrap();
    let task = &explanation.tasks[0];
    assert!(task.reason.contains("all 253 addresses"), "{task:?}");
    assert_eq!(task.fix, "make a larger one");
}

#[tokio::test]
async fn a_hundred_services_that_are_created_at_once_all_get_an_address() {
    let world = World::with_network().await;
    let create = |number| {
        let spec = Box::new(in_network(&format!("s{number}"), BACKEND));
        world.ask(CreateService { id: ServiceId::from_bits(number), spec, is_strict: false })
    };
    futures_util::future::try_join_all((1..=100).map(create)).await.unwrap();
    assert_eq!(check_invariants(&world.store.view()), []);
}
