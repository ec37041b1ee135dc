//! Tests of the control API, with an in-memory consensus implementation.

mod access;
mod automation;
mod canary;
mod defaults;
mod guards;
mod labels;
mod networks;
mod rollbacks;
mod secrets;
mod steering;
mod volumes;
mod watching;

use super::ControlApi;
use crate::context::Context;
use crate::testing::{Applied, CountingIds, LocalConsensus, ManualClock};
use async_trait::async_trait;
use shoal_model::control::request::{
    CreateService, ExplainService, GetService, ListTasks, RemoveService, UpdateCluster,
    UpdateService,
};
use shoal_model::control::{
    ControlResponse, LeaveRequest, PAGE_ITEMS_MAX, Request, Response, ServiceView,
};
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{
    ClusterSpec, NodeId, NodeRole, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId,
    TaskState, TaskStatus, Timestamp, testing,
};
use shoal_store::consensus::{Consensus, Leadership, ProposeError};
use shoal_store::{Store, check_invariants};
use shoal_transport::{Connector, Expect, RpcStream, TransportError};
use std::net::SocketAddr;
use std::sync::Arc;

const ID: ServiceId = ServiceId::from_bits(1);

/// No peer is reachable.
struct NoNetwork;

#[async_trait]
impl Connector for NoNetwork {
    async fn open(&self, _: SocketAddr, _: Expect, _: Method) -> Result<RpcStream, TransportError> {
        Err(TransportError::NoIdentity)
    }
}

/// A network in which no peer ever responds, like a dead machine.
struct BlackHole;

#[async_trait]
impl Connector for BlackHole {
    async fn open(&self, _: SocketAddr, _: Expect, _: Method) -> Result<RpcStream, TransportError> {
        std::future::pending().await
    }
}

struct World {
    api: ControlApi,
    consensus: Arc<LocalConsensus>,
    store: Store,
}

impl World {
    fn new() -> Self {
        let store = Store::new();
        let clock = Arc::new(ManualClock::new(Timestamp(1)));
        let consensus = Arc::new(LocalConsensus::new(store.clone(), clock.clone()));
        let ids = Arc::new(CountingIds::default());
        let context = Context::new(store.clone(), consensus.clone(), clock, ids);
        let api = ControlApi::new(context, Arc::new(NoNetwork), NodeId::from_bits(1));
        Self { api, consensus, store }
    }

    async fn ask<R: Request>(&self, request: R) -> Result<R::Response, RpcError> {
        self.ask_as(NodeId::from_bits(1), request).await
    }

    async fn ask_as<R: Request>(
        &self,
        caller: NodeId,
        request: R,
    ) -> Result<R::Response, RpcError> {
        Response::from_frames(self.api.answer(caller, request.into()).await?.collect().await?)
    }

    async fn create(&self, spec: ServiceSpec) -> Result<ServiceId, RpcError> {
        let spec = Box::new(spec);
        self.ask(CreateService { id: ID, spec, is_strict: false }).await
    }

    async fn service(&self) -> ServiceView {
        self.ask(GetService(ID)).await.unwrap()
    }

    async fn update(&self, spec: ServiceSpec, rollback: bool) -> Result<(), RpcError> {
        let version = self.service().await.service.meta.version;
        let request = UpdateService {
            id: ID,
            version,
            spec: Box::new(spec),
            rollback,
            canary: None,
            is_strict: false,
        };
        self.ask(request).await
    }

    /// Creates `count` tasks for the service, as the orchestrator would.
    fn make_tasks(&self, count: u128) {
        let service = self.store.view().service(ID).unwrap().clone();
        let actions = (1..=count)
            .map(|number| {
                let task = Task {
                    slot: u64::try_from(number).unwrap(),
                    ports: Vec::new(),
                    status: TaskStatus::default(),
                    ..testing::task_of(TaskId::from_bits(number), &service)
                };
                StoreAction::Create(Object::Task(Box::new(task)))
            })
            .collect();
        let time = Timestamp(2);
        let index = self.store.view().version().0 + 1;
        let outcome = self.store.apply(index, &Command { time, author: None, actions });
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    }
}

fn spec(name: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
    spec.task.container.image = "example/image:1".to_owned();
    spec
}

fn unknown() -> ProposeError {
    ProposeError::Unknown { reason: "the leader changed".to_owned() }
}

#[tokio::test]
async fn a_create_whose_answer_is_lost_makes_one_service() {
    for applied in [Applied::Yes, Applied::No] {
        let world = World::new();
        world.consensus.fail_next(unknown(), applied);
        let answer = world.create(spec("web")).await.unwrap();
        assert_eq!(answer, ID);
        assert_eq!(world.store.view().services().count(), 1);
    }
}

#[tokio::test]
async fn an_update_whose_answer_is_lost_is_made_once() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    let mut changed = spec("web");
    changed.task.container.image = "example/image:2".to_owned();
    world.consensus.fail_next(unknown(), Applied::Yes);
    world.update(changed, false).await.unwrap();
    assert_eq!(world.service().await.service.spec_version, 2);
}

#[tokio::test(start_paused = true)]
async fn an_update_that_took_effect_is_not_called_out_of_date_when_another_follows_it() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    let with_image = |image: &str| {
        let mut changed = spec("web");
        changed.task.container.image = image.to_owned();
        changed
    };
    world.consensus.fail_next(unknown(), Applied::Yes);
    let first = world.update(with_image("example/image:2"), false);
    // Make a second update before the first one is retried. The order is certain, because the
    // paused clock doesn't advance while this future runs.
    let second = async {
        while world.service().await.service.spec_version < 2 {
            tokio::task::yield_now().await;
        }
        world.update(with_image("example/image:3"), false).await.unwrap();
    };
    let (first, ()) = tokio::join!(first, second);
    assert_eq!(first.unwrap_err().code, ErrorCode::OutcomeUnknown);
    assert_eq!(world.service().await.service.spec_version, 3);
}

#[tokio::test]
async fn a_rollback_whose_answer_is_lost_is_made_once() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    let mut changed = spec("web");
    changed.task.container.image = "example/image:2".to_owned();
    world.update(changed.clone(), false).await.unwrap();
    world.consensus.fail_next(unknown(), Applied::Yes);
    world.update(changed, true).await.unwrap();
    let service = world.service().await.service;
    assert_eq!((service.spec, service.spec_version), (spec("web"), 3));
}

#[tokio::test]
async fn a_change_of_settings_whose_answer_is_lost_succeeds() {
    for rotate_worker_token in [false, true] {
        let world = World::new();
        let cluster = testing::cluster(ClusterSpec::default());
        let create = StoreAction::Create(Object::Cluster(Box::new(cluster)));
        let version = world.consensus.propose(vec![create]).await.unwrap();
        world.consensus.fail_next(unknown(), Applied::Yes);
        let request = UpdateCluster {
            rotate_unlock_key: false,
            signing_ca: None,
            received_unlock_key: None,
            version,
            spec: Box::new(ClusterSpec { task_history_max: 7, ..ClusterSpec::default() }),
            rotate_worker_token,
            rotate_manager_token: false,
            token_expires_at: None,
            token_uses: None,
        };
        world.ask(request).await.unwrap();
        let view = world.store.view();
        let cluster = view.cluster().unwrap();
        assert_eq!(cluster.spec.task_history_max, 7);
        let is_new = !cluster.worker_secret.secret.0.is_empty();
        assert_eq!(is_new, rotate_worker_token);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_dials_a_dead_leader_goes_on_as_soon_as_there_is_another() {
    let mut world = World::new();
    world.api =
        ControlApi::new(world.api.context.clone(), Arc::new(BlackHole), NodeId::from_bits(1));
    let node_id = NodeId::from_bits(2);
    let addr = "192.0.2.2:2377".parse().unwrap();
    let leader = Some(shoal_model::messages::session::ManagerPeer { node_id, addr, key: None });
    world.consensus.set_leadership(Leadership::Follower { leader });
    let write =
        tokio::time::timeout(std::time::Duration::from_millis(10), world.create(spec("web")));
    let (answer, ()) = tokio::join!(write, async {
        // Yield, so that the request starts connecting first.
        tokio::task::yield_now().await;
        world.consensus.set_leadership(Leadership::Leader { term: 2 });
    });
    assert_eq!(answer.unwrap().unwrap(), ID);
}

#[tokio::test]
async fn a_lost_leader_is_waited_for_and_then_told() {
    let world = World::new();
    world.consensus.set_leadership(Leadership::Follower { leader: None });
    let refused = world.create(spec("web")).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Unavailable);
    assert!(refused.message.contains("no leader"), "{refused}");
    let (answer, ()) = tokio::join!(world.create(spec("web")), async {
        // Yield, so that the request finds no leader before one is elected.
        tokio::task::yield_now().await;
        world.consensus.set_leadership(Leadership::Leader { term: 2 });
    });
    assert_eq!(answer.unwrap(), ID);
}

#[tokio::test]
async fn only_what_concerns_tasks_makes_a_new_task_version() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    let mut scaled = spec("web");
    scaled.mode = ServiceMode::Replicated { replicas: 7 };
    world.update(scaled.clone(), false).await.unwrap();
    let service = world.service().await.service;
    assert_eq!((service.spec_version, service.update_status), (1, None));
    let mut forced = scaled.clone();
    forced.task.force_update = 1;
    world.update(forced.clone(), false).await.unwrap();
    assert_eq!(world.service().await.service.spec_version, 2);
    world.update(ServiceSpec::default(), true).await.unwrap();
    let service = world.service().await.service;
    assert_eq!((service.spec, service.spec_version), (scaled, 3));
    assert_eq!(service.previous_spec.as_deref(), Some(&forced));
}

#[tokio::test]
async fn a_change_lets_a_paused_update_go_on_and_forgets_how_one_ended() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    let state = async |state: Option<UpdateState>| {
        let mut service = Service::clone(&world.service().await.service);
        service.update_status =
            state.map(|state| UpdateStatus { state, ..UpdateStatus::updating(Timestamp(0)) });
        let change = StoreAction::Update(Object::Service(Box::new(service)));
        world.consensus.propose(vec![change]).await.unwrap();
        let spec = world.service().await.service.spec;
        world.update(spec, false).await.unwrap();
        let service = world.service().await.service;
        assert_eq!((service.spec_version, service.previous_spec), (1, None));
        service.update_status.map(|status| status.state)
    };
    assert_eq!(state(None).await, None);
    for moving in [UpdateState::Updating, UpdateState::RollbackStarted] {
        assert_eq!(state(Some(moving)).await, Some(moving));
    }
    for paused in [UpdateState::Paused, UpdateState::RollbackPaused] {
        assert_eq!(state(Some(paused)).await, Some(UpdateState::Updating));
    }
    for ended in [UpdateState::Completed, UpdateState::RollbackCompleted] {
        assert_eq!(state(Some(ended)).await, None);
    }
}

#[tokio::test]
async fn a_global_service_that_fits_no_node_is_explained() {
    let world = World::new();
    let node = networks::node(NodeId::from_bits(1), NodeRole::Worker);
    let create = StoreAction::Create(Object::Node(Box::new(node)));
    world.consensus.propose(vec![create]).await.unwrap();
    let mut global = spec("all");
    global.mode = ServiceMode::Global;
    let constraint = "node.labels.zone==b".to_owned();
    global.task.placement.constraints = vec![constraint];
    world.create(global).await.unwrap();
    let explanation = world.ask(ExplainService(ID)).await.unwrap();
    let reason = &explanation.tasks[0].reason;
    assert!(reason.contains("node.labels.zone"), "{reason}");
}

#[tokio::test]
async fn a_service_keeps_its_name_and_mode() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    let renamed = world.update(spec("other"), false).await.unwrap_err();
    assert!(renamed.message.contains("can't be renamed"), "{renamed}");
    let mut global = spec("web");
    global.mode = ServiceMode::Global;
    let refused = world.update(global, false).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::InvalidArgument);
    let none = world.update(ServiceSpec::default(), true).await.unwrap_err();
    assert!(none.message.contains("no previous spec"), "{none}");
}

#[tokio::test]
async fn an_update_of_an_old_version_is_out_of_sequence() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    let version = world.service().await.service.meta.version;
    let request = |label: &str| {
        let mut spec = spec("web");
        spec.labels.insert("l".to_owned(), label.to_owned());
        UpdateService {
            id: ID,
            version,
            spec: Box::new(spec),
            rollback: false,
            canary: None,
            is_strict: false,
        }
    };
    // A status change must not invalidate the version that a client has read, nor make an outdated
    // version valid again.
    let report = |message: &str| {
        let view = world.store.view();
        let mut service = Service::clone(view.service(ID).unwrap());
        let state = UpdateState::Paused;
        let time = Timestamp(2);
        service.update_status = Some(UpdateStatus {
            state,
            started_at: time,
            completed_at: None,
            message: message.into(),
            held: false,
            awaits_start: false,
            canary: None,
            score: None,
        });
        let actions = vec![StoreAction::Update(Object::Service(Box::new(service)))];
        world.consensus.propose(actions)
    };
    report("a").await.unwrap();
    report("b").await.unwrap();
    world.ask(request("1")).await.unwrap();
    report("c").await.unwrap();
    let refused = world.ask(request("2")).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Conflict);
    assert!(refused.message.starts_with("update out of sequence"), "{refused}");
}

#[tokio::test]
async fn a_removed_service_is_gone_at_once_and_its_tasks_are_told_to_go() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    world.make_tasks(3);
    world.ask(RemoveService(ID)).await.unwrap();
    let gone = world.ask(GetService(ID)).await.unwrap_err();
    assert_eq!(gone.code, ErrorCode::NotFound);
    let view = world.store.view();
    assert!(view.tasks().all(|task| task.desired == TaskState::Remove));
    assert_eq!(check_invariants(&view), []);
    let again = CreateService {
        id: ServiceId::from_bits(2),
        spec: Box::new(spec("web")),
        is_strict: false,
    };
    world.ask(again).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_requests_to_leave_writes_little() {
    let world = World::new();
    let id = NodeId::from_bits(1);
    let node = Object::Node(Box::new(networks::node(id, NodeRole::Worker)));
    world.consensus.propose(vec![StoreAction::Create(node)]).await.unwrap();
    let writes = async |request: LeaveRequest, count| {
        let before = world.store.view().version().0;
        for _ in 0..count {
            let (near, far) = tokio::io::duplex(1 << 10);
            let [mut near, far] = [near, far].map(|end| {
                let (read, write) = tokio::io::split(end);
                RpcStream::new(Box::new(read), Box::new(write))
            });
            near.send(&request).await.unwrap();
            world.api.serve_leave(id, far).await.unwrap();
        }
        world.store.view().version().0 - before
    };
    assert_eq!(writes(LeaveRequest::Drain, 10).await, 1);
    assert!((1..64).contains(&writes(LeaveRequest::Gone, 1_000).await));
}

#[tokio::test]
async fn a_manager_that_is_forced_to_leave_is_known_to_have_left() {
    let world = World::new();
    let id = NodeId::from_bits(2);
    let node = Object::Node(Box::new(networks::node(id, NodeRole::Manager)));
    world.consensus.propose(vec![StoreAction::Create(node)]).await.unwrap();
    world.api.leave(id).await.unwrap();
    let view = world.store.view();
    assert_eq!(view.node(id).unwrap().status.message, shoal_model::NodeStatus::LEFT);
}

#[tokio::test]
async fn long_lists_come_in_pages_only_if_they_leave_the_process() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    world.make_tasks(PAGE_ITEMS_MAX as u128 + 1);
    let request = ListTasks { service_id: Some(ID), node_id: None, with_one_offs: false };
    let request: shoal_model::control::ControlRequest = request.into();
    let size = |frame: ControlResponse| match frame {
        ControlResponse::Tasks(tasks) => tasks.len(),
        other => {
            assert_eq!(other, ControlResponse::End);
            0
        }
    };
    let local = world.api.answer(NodeId::from_bits(1), request.clone()).await.unwrap();
    let frames = local.collect().await.unwrap();
    assert_eq!(Vec::from_iter(frames.into_iter().map(size)), [PAGE_ITEMS_MAX + 1, 0]);
    let (near, far) = tokio::io::duplex(1 << 20);
    let [mut near, far] = [near, far].map(|end| {
        let (read, write) = tokio::io::split(end);
        RpcStream::new(Box::new(read), Box::new(write))
    });
    near.send(&request).await.unwrap();
    world.api.serve(NodeId::from_bits(1), far).await.unwrap();
    let mut sizes = Vec::new();
    while let Some(frame) = near.recv::<Result<ControlResponse, RpcError>>().await.unwrap() {
        sizes.push(size(frame.unwrap()));
    }
    assert_eq!(sizes, [PAGE_ITEMS_MAX, 1, 0]);
}

#[tokio::test]
async fn explain_says_what_is_missing() {
    let world = World::new();
    world.create(spec("web")).await.unwrap();
    world.make_tasks(1);
    let explanation = world.ask(ExplainService(ID)).await.unwrap();
    assert!(explanation.summary.contains("0 of 1 tasks running"), "{explanation:?}");
    assert_eq!(explanation.tasks[0].reason, "there is no node that it could run on");
}
