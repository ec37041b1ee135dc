//! The drain gate: sessions and feeds over in-memory streams, with an in-memory consensus and
//! paused time.

use super::{Fixture, NODE, heartbeat, next};
use crate::dispatcher::gate::Gate;
use shoal_model::cluster::node::{NodeDescription, NodeState};
use shoal_model::messages::netstate::{NetFeedMessage, NetFeedRequest};
use shoal_model::messages::session::{AssignmentChange, ManagerMessage, NodeMessage, NodeVolumes};
use shoal_model::network::{
    AddressLease, Endpoint, Network, NetworkAttachment, NetworkSpec, Subnets, WireGuardBackend,
    WireGuardDescription,
};
use shoal_model::spec::{EndpointMode, OnPartition};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{
    Meta, NetworkId, NodeId, NodeStatus, Service, ServiceId, ServiceSpec, Task, TaskId, TaskSpec,
    TaskState, TaskStatus, Version, testing,
};
use shoal_rules::task::is_lost;
use shoal_store::consensus::{Consensus, Leadership};
use shoal_transport::RpcStream;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const OTHER: NodeId = NodeId::from_bits(2);
const NETWORK: NetworkId = NetworkId::from_bits(1);
const WEB: ServiceId = ServiceId::from_bits(7);
const TASK: TaskId = TaskId::from_bits(70);

/// A network, a service in it whose only task runs on [`NODE`] and is ready, and two nodes with
/// leases.
struct Setup {
    fixture: Fixture,
    /// The session of [`NODE`], which has received the task.
    session: RpcStream,
    /// The session of [`OTHER`], which sends heartbeats.
    other: RpcStream,
    sequence: u64,
}

fn service(mode: EndpointMode) -> Service {
    let mut spec =
        ServiceSpec { name: "db".to_owned(), task: task_spec(), ..ServiceSpec::default() };
    spec.endpoint.mode = mode;
    testing::service(WEB, spec)
}

fn task_spec() -> TaskSpec {
    TaskSpec {
        networks: vec![NetworkAttachment { network_id: NETWORK, aliases: Vec::new() }],
        ..TaskSpec::default()
    }
}

fn network() -> Network {
    let subnet = "10.0.1.0/24".parse().unwrap();
    Network {
        id: NETWORK,
        meta: Meta::default(),
        stack: Default::default(),
        freed_vips: Vec::new(),
        spec: NetworkSpec { name: "backend".to_owned(), ..NetworkSpec::default() },
        subnets: Subnets {
            ipv4: subnet,
            gateway: Ipv4Addr::new(10, 0, 1, 1),
            range: subnet,
            ipv6: None,
            gateway_ipv6: None,
        },
    }
}

fn lease(node_id: NodeId, block: &str) -> StoreAction {
    StoreAction::Create(Object::Lease(Box::new(AddressLease {
        network_id: NETWORK,
        node_id,
        meta: Meta::default(),
        blocks: BTreeSet::from([block.parse().unwrap()]),
    })))
}

fn description(node_id: NodeId) -> NodeDescription {
    NodeDescription {
        wireguard: Some(WireGuardDescription {
            public_key: [u8::try_from(node_id.bits()).unwrap(); 32],
            next_key: None,
            port: 51820,
            backend: WireGuardBackend::Userspace,
        }),
        feature_level_max: shoal_model::cluster::level::FEATURE_LEVEL,
        ..NodeDescription::default()
    }
}

async fn hello(stream: &mut RpcStream, node_id: NodeId) {
    let hello = NodeMessage::Hello {
        description: Box::new(description(node_id)),
        volumes: NodeVolumes::default(),
    };
    stream.send(&hello).await.unwrap();
}

impl Fixture {
    async fn propose(&self, actions: Vec<StoreAction>) -> Version {
        self.consensus.propose(actions).await.unwrap()
    }

    async fn connect_and_greet(&self, node_id: NodeId) -> RpcStream {
        let mut stream = self.connect(node_id);
        hello(&mut stream, node_id).await;
        stream
    }

    fn connect_feed(&self, node_id: NodeId) -> RpcStream {
        let context = self.dispatcher.0.context.clone();
        self.serve(node_id, |peer, stream| async move {
            context.netfeeds.handle(&*context.consensus, peer, stream).await;
        })
    }
}

impl Setup {
    async fn new(mode: EndpointMode) -> Self {
        Self::with(mode, TaskState::Running, OnPartition::Keep).await
    }

    /// Creates the setup with its task in `state`.
    async fn with(mode: EndpointMode, state: TaskState, on_partition: OnPartition) -> Self {
        let fixture = Fixture::new(2).await;
        fixture
            .propose(vec![
                StoreAction::Create(Object::Network(Box::new(network()))),
                lease(NODE, "10.0.1.16/28"),
                lease(OTHER, "10.0.1.32/28"),
                StoreAction::Create(Object::Service(Box::new(service(mode)))),
            ])
            .await;
        let ready = |node_id| StoreAction::SetNodeStatus {
            node_id,
            status: NodeStatus { state: NodeState::Ready, ..NodeStatus::default() },
            description: Some(Box::new(description(node_id))),
        };
        let pending = Task {
            id: TASK,
            service_id: WEB,
            service_name: "db".to_owned(),
            node_id: None,
            spec: Arc::new(task_spec()),
            status: testing::status(TaskState::Pending),
            on_partition,
            ..super::task(70, NODE)
        };
        let create = StoreAction::Create(Object::Task(Box::new(pending)));
        let version = fixture.propose(vec![ready(NODE), ready(OTHER), create]).await;
        let assign = StoreAction::Assign {
            task_id: TASK,
            version,
            node_id: NODE,
            new_volumes: Vec::new(),
            endpoints: vec![Endpoint {
                network_id: NETWORK,
                ipv4: Ipv4Addr::new(10, 0, 1, 18),
                ipv6: None,
                aliases: Vec::new(),
            }],
        };
        fixture.propose(vec![assign, report(state, true)]).await;
        let (session, other) = open(&fixture).await;
        // A session stores its node's address, which would otherwise be one more update of each
        // feed.
        let stored = async {
            while fixture.store.view().nodes().any(|node| node.status.addr.is_empty()) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(LONG, stored).await.unwrap();
        Self { fixture, session, other, sequence: 0 }
    }

    async fn feed(&self, node_id: NodeId) -> Feed {
        let mut stream = self.fixture.connect_feed(node_id);
        stream.send(&NetFeedRequest::Hello).await.unwrap();
        let mut feed = Feed { stream, version: Version(0), in_rotation: false };
        feed.update().await;
        feed.applied().await;
        feed
    }

    async fn want(&self, desired: TaskState) {
        let task_id = TASK;
        let action = StoreAction::SetDesired { task_id, desired };
        self.fixture.propose(vec![action]).await;
    }

    /// Waits until [`NODE`] counts as lost, or, if `lost` is false, until it stops counting as
    /// lost. The other node keeps sending heartbeats meanwhile.
    async fn until_lost(&mut self, lost: bool) {
        let mut changes = self.fixture.store.watch();
        let mut beats = tokio::time::interval(SOON);
        let changed = async {
            while is_lost(&self.fixture.store.view(), NODE) != lost {
                tokio::select! {
                    _ = changes.next() => {}
                    _ = beats.tick() => heartbeat(&mut self.other, 1).await,
                }
            }
        };
        let changed = tokio::time::timeout(LONG, changed).await;
        changed.unwrap_or_else(|_| panic!("the node does not become lost: {lost}"));
    }

    /// The next desired state that the node receives for the task within `time`; both nodes stay
    /// alive meanwhile.
    async fn told_within(&mut self, time: Duration) -> Option<TaskState> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.sequence += 1;
            for stream in [&mut self.session, &mut self.other] {
                let beat = NodeMessage::Heartbeat { sequence: self.sequence };
                stream.send(&beat).await.unwrap();
            }
            let pause = Duration::from_millis(100).min(end - Instant::now());
            let pause = tokio::time::sleep(pause);
            tokio::pin!(pause);
            loop {
                tokio::select! {
                    () = &mut pause => break,
                    message = next(&mut self.session) => {
                        if let Some(desired) = desired_of(&message) {
                            return Some(desired);
                        }
                    }
                }
            }
        }
        None
    }
}

async fn open(fixture: &Fixture) -> (RpcStream, RpcStream) {
    let mut streams = Vec::new();
    for node_id in [NODE, OTHER] {
        let mut stream = fixture.connect(node_id);
        hello(&mut stream, node_id).await;
        while !matches!(next(&mut stream).await, ManagerMessage::Assignments(_)) {}
        heartbeat(&mut stream, 1_000).await;
        streams.push(stream);
    }
    let other = streams.pop().unwrap();
    (streams.pop().unwrap(), other)
}

fn report(state: TaskState, ready: bool) -> StoreAction {
    StoreAction::SetTaskStatus {
        task_id: TASK,
        status: Box::new(TaskStatus { state, ready, ..TaskStatus::default() }),
    }
}

fn desired_of(message: &ManagerMessage) -> Option<TaskState> {
    let ManagerMessage::Assignments(assignments) = message else {
        return None;
    };
    assignments.changes.iter().find_map(|change| match change {
        AssignmentChange::UpdateTask(task) if task.id == TASK => Some(task.desired),
        AssignmentChange::UpdateTask(_)
        | AssignmentChange::RemoveTask(_)
        | AssignmentChange::Files { .. }
        | AssignmentChange::RegistryAuth { .. } => None,
    })
}

/// A node's end of its feed.
struct Feed {
    stream: RpcStream,
    version: Version,
    in_rotation: bool,
}

impl Feed {
    /// Receives the next update from the feed.
    async fn update(&mut self) {
        loop {
            let message = self.stream.recv::<NetFeedMessage>().await.unwrap().unwrap();
            let NetFeedMessage::Update(update) = message else {
                continue;
            };
            let mut state = shoal_model::messages::netstate::NetState::default();
            self.version = update.version;
            state.take(update, true);
            if let Some(endpoint) = state.endpoints.values().next() {
                self.in_rotation = endpoint.in_rotation;
            }
            return;
        }
    }

    async fn applied(&mut self) {
        let version = self.version;
        let answer = NetFeedRequest::Applied { version };
        self.stream.send(&answer).await.unwrap();
    }
}

/// Returns the first desired state that the session receives for the task.
async fn told_first(session: &mut RpcStream) -> TaskState {
    loop {
        if let Some(desired) = desired_of(&next(session).await) {
            return desired;
        }
    }
}

/// A stream with no listener.
fn silence() -> RpcStream {
    let (_, gone) = tokio::io::duplex(1);
    let (read, write) = tokio::io::split(gone);
    RpcStream::new(Box::new(read), Box::new(write))
}

const LONG: Duration = Duration::from_secs(10);
const SOON: Duration = Duration::from_millis(100);
const LEASE: Duration = Duration::from_secs(2);

#[tokio::test(start_paused = true)]
async fn a_task_is_told_to_stop_once_every_node_has_taken_it_out() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let mut near = setup.feed(NODE).await;
    let mut far = setup.feed(OTHER).await;
    assert!(near.in_rotation && far.in_rotation);
    setup.want(TaskState::Shutdown).await;
    for feed in [&mut near, &mut far] {
        feed.update().await;
        assert!(!feed.in_rotation);
    }
    near.applied().await;
    assert_eq!(setup.told_within(Duration::from_secs(1)).await, None);
    far.applied().await;
    assert_eq!(setup.told_within(SOON).await, Some(TaskState::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn a_removal_is_held_too_and_the_wait_ends_with_the_leases() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let _near = setup.feed(NODE).await;
    // Let the start of the term pass, because during it the gate also waits for leases that the
    // previous leader granted.
    assert_eq!(setup.told_within(Duration::from_secs(1)).await, None);
    let begun = Instant::now();
    setup.want(TaskState::Remove).await;
    assert_eq!(setup.told_within(LONG).await, Some(TaskState::Remove));
    let waited = begun.elapsed();
    assert!(waited >= LEASE && waited < LEASE + Duration::from_millis(200), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn nobody_waits_for_a_node_whose_lease_is_over() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let mut near = setup.feed(NODE).await;
    // The other node stops sending heartbeats.
    let mut silent = std::mem::replace(&mut setup.other, silence());
    let begun = Instant::now();
    while begun.elapsed() < LEASE + SOON {
        heartbeat(&mut setup.session, 1).await;
        tokio::time::sleep(SOON).await;
    }
    setup.want(TaskState::Shutdown).await;
    near.update().await;
    near.applied().await;
    let told = told_first(&mut setup.session);
    let told = tokio::time::timeout(SOON, told).await.unwrap();
    assert_eq!(told, TaskState::Shutdown);
    silent.finish().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn what_is_found_by_name_alone_waits_as_long_as_an_answer_lives() {
    let mut setup = Setup::new(EndpointMode::DnsRoundRobin).await;
    let mut feeds = [setup.feed(NODE).await, setup.feed(OTHER).await];
    setup.want(TaskState::Shutdown).await;
    for feed in &mut feeds {
        feed.update().await;
        feed.applied().await;
    }
    let begun = Instant::now();
    assert_eq!(setup.told_within(LONG).await, Some(TaskState::Shutdown));
    let waited = begun.elapsed();
    let rest = Duration::from_millis(300);
    assert!(waited >= rest && waited < rest + SOON, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_never_ran_is_told_at_once() {
    let mut setup = Setup::with(EndpointMode::Vip, TaskState::Starting, OnPartition::Keep).await;
    let _feeds = (setup.feed(NODE).await, setup.feed(OTHER).await);
    setup.want(TaskState::Shutdown).await;
    assert_eq!(setup.told_within(SOON).await, Some(TaskState::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_was_ready_a_moment_ago_is_held() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let mut feeds = [setup.feed(NODE).await, setup.feed(OTHER).await];
    setup.fixture.propose(vec![report(TaskState::Running, false)]).await;
    setup.want(TaskState::Shutdown).await;
    assert_eq!(setup.told_within(Duration::from_secs(1)).await, None);
    for feed in &mut feeds {
        feed.update().await;
        assert!(!feed.in_rotation);
        feed.applied().await;
    }
    assert_eq!(setup.told_within(SOON).await, Some(TaskState::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn a_task_drains_also_if_its_node_has_just_come_back() {
    for on_partition in [OnPartition::Keep, OnPartition::Stop] {
        let mut setup = Setup::with(EndpointMode::Vip, TaskState::Running, on_partition).await;
        setup.until_lost(true).await;
        setup.session = setup.fixture.connect_and_greet(NODE).await;
        assert_eq!(told_first(&mut setup.session).await, TaskState::Running);
        setup.until_lost(false).await;
        setup.want(TaskState::Shutdown).await;
        // After the node has reconnected, its first heartbeat makes the manager send all
        // assignments again.
        assert_eq!(setup.told_within(SOON).await, Some(TaskState::Ready));
        assert_eq!(setup.told_within(LONG).await, Some(TaskState::Shutdown));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_signed_off_is_waited_for_until_its_lease_is_over() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let mut near = setup.feed(NODE).await;
    let begun = Instant::now();
    setup.want(TaskState::Shutdown).await;
    setup.other.send(&NodeMessage::Goodbye).await.unwrap();
    setup.fixture.wait_for_state(OTHER, NodeState::Disconnected).await;
    while tokio::time::timeout(SOON, near.update()).await.is_ok() {
        near.applied().await;
    }
    assert_eq!(told_first(&mut setup.session).await, TaskState::Shutdown);
    assert!(begun.elapsed() >= LEASE, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn nothing_on_a_lost_node_is_held() {
    let setup = Setup::new(EndpointMode::Vip).await;
    setup.want(TaskState::Shutdown).await;
    let dispatcher = &setup.fixture.dispatcher;
    let term = dispatcher.0.term.lock().clone().unwrap();
    let state = setup.fixture.store.view();
    assert!(term.holds(&state, state.task(TASK).unwrap()));
    let status = NodeStatus { state: NodeState::Down, ..NodeStatus::default() };
    let lost = StoreAction::SetNodeStatus { node_id: NODE, status, description: None };
    setup.fixture.propose(vec![lost]).await;
    let state = setup.fixture.store.view();
    assert!(!term.holds(&state, state.task(TASK).unwrap()));
}

#[tokio::test(start_paused = true)]
async fn what_was_replaced_on_a_lost_node_never_hears_that_it_is_to_run() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let _feeds = (setup.feed(NODE).await, setup.feed(OTHER).await);
    setup.session = silence();
    setup.until_lost(true).await;
    setup.want(TaskState::Shutdown).await;
    // The node reconnects, and its connection breaks again immediately. It may have missed the stop
    // request, so the next session must repeat it.
    let mut first = setup.fixture.connect_and_greet(NODE).await;
    assert_eq!(told_first(&mut first).await, TaskState::Shutdown);
    drop(first);
    setup.until_lost(false).await;
    let mut second = setup.fixture.connect_and_greet(NODE).await;
    assert_eq!(told_first(&mut second).await, TaskState::Shutdown);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_does_not_hold_a_task_that_was_replaced() {
    let setup = Setup::new(EndpointMode::Vip).await;
    // Ask the gate about an old task. The task in the store plays the part of its replacement.
    let is_held = |on_partition, skips_draining| {
        let state = setup.fixture.store.view();
        let old = Task {
            id: TaskId::from_bits(69),
            desired: TaskState::Shutdown,
            status: testing::status(TaskState::Running),
            on_partition,
            skips_draining,
            ..Task::clone(state.task(TASK).unwrap())
        };
        Gate::new(Instant::now()).holds(&state, &old, Instant::now())
    };
    // Below feature level 11 the gate has to infer that from the task's neighbours.
    assert!(is_held(OnPartition::Keep, false));
    assert!(!is_held(OnPartition::Stop, false));
    setup
        .fixture
        .propose(vec![StoreAction::RaiseFeatureLevel(shoal_model::cluster::level::V0_4)])
        .await;
    for on_partition in [OnPartition::Keep, OnPartition::Stop] {
        assert!(is_held(on_partition, false), "{on_partition:?}");
        assert!(!is_held(on_partition, true), "{on_partition:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_task_that_ends_is_held_no_more() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let _feeds = (setup.feed(NODE).await, setup.feed(OTHER).await);
    setup.want(TaskState::Shutdown).await;
    assert_eq!(setup.told_within(SOON).await, None);
    let ended = report(TaskState::Failed, false);
    setup.fixture.propose(vec![ended]).await;
    assert_eq!(setup.told_within(SOON).await, Some(TaskState::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn a_session_that_begins_meanwhile_is_told_that_the_task_drains() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let mut feeds = [setup.feed(NODE).await, setup.feed(OTHER).await];
    setup.want(TaskState::Shutdown).await;
    let mut session = setup.fixture.connect_and_greet(NODE).await;
    assert_eq!(told_first(&mut session).await, TaskState::Ready);
    setup.session = session;
    for feed in &mut feeds {
        feed.update().await;
        feed.applied().await;
    }
    assert_eq!(setup.told_within(SOON).await, Some(TaskState::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_starts_the_wait_over() {
    let mut setup = Setup::new(EndpointMode::Vip).await;
    let feeds = (setup.feed(NODE).await, setup.feed(OTHER).await);
    setup.want(TaskState::Shutdown).await;
    assert_eq!(setup.told_within(Duration::from_secs(1)).await, None);
    drop(feeds);
    let leadership = &setup.fixture.consensus.leadership;
    leadership.send_replace(Leadership::Follower { leader: None });
    tokio::time::sleep(Duration::from_millis(1)).await;
    leadership.send_replace(Leadership::Leader { term: 2 });
    tokio::time::sleep(Duration::from_millis(1)).await;
    let begun = Instant::now();
    let mut session = setup.fixture.connect(NODE);
    hello(&mut session, NODE).await;
    let told = loop {
        if let Some(desired) = desired_of(&next(&mut session).await) {
            break desired;
        }
    };
    assert_eq!(told, TaskState::Ready, "what was held is held again");
    setup.session = session;
    setup.other = setup.fixture.connect(OTHER);
    hello(&mut setup.other, OTHER).await;
    assert_eq!(setup.told_within(LONG).await, Some(TaskState::Shutdown));
    let waited = begun.elapsed();
    // The previous leader may have continued to renew leases for 700 ms.
    let whole = LEASE + Duration::from_millis(700);
    assert!(waited >= whole - SOON, "a whole wait again, not {waited:?}");
    assert!(waited < whole + SOON, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn the_leader_says_what_each_node_has_applied_and_tells_them_to_make_new_keys() {
    let setup = Setup::new(EndpointMode::Vip).await;
    let mut near = setup.feed(NODE).await;
    tokio::time::sleep(SOON).await;
    let netfeeds = setup.fixture.dispatcher.0.context.netfeeds.clone();
    let applied = || {
        let nodes = netfeeds.nodes(&setup.fixture.store.view()).unwrap();
        nodes.iter().map(|node| (node.node_id, node.applied, node.wanted)).collect::<Vec<_>>()
    };
    let wanted = setup.fixture.store.view().version();
    assert_eq!(applied(), [(NODE, Some(wanted), wanted), (OTHER, None, wanted)]);
    let before = near.version;
    setup.want(TaskState::Shutdown).await;
    near.update().await;
    let wanted = setup.fixture.store.view().version();
    assert_eq!(applied()[0], (NODE, Some(before), wanted));
    near.applied().await;
    tokio::time::sleep(SOON).await;
    assert_eq!(applied()[0], (NODE, Some(wanted), wanted));

    assert_eq!(netfeeds.rotate_keys(Some(OTHER)), Some(BTreeSet::new()));
    assert_eq!(netfeeds.rotate_keys(None), Some(BTreeSet::from([NODE])));
    let told =
        async { while near.stream.recv().await.unwrap() != Some(NetFeedMessage::RotateKey) {} };
    tokio::time::timeout(SOON, told).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_hears_once_that_everybody_has_its_update() {
    let setup = Setup::new(EndpointMode::Vip).await;
    let mut near = setup.feed(NODE).await;
    let mut far = setup.feed(OTHER).await;
    setup.want(TaskState::Shutdown).await;
    near.update().await;
    far.update().await;
    near.applied().await;
    let version = near.version;
    let confirmed = async {
        loop {
            let message = near.stream.recv::<NetFeedMessage>().await.unwrap();
            if let Some(NetFeedMessage::Confirmed { version: confirmed }) = message
                && confirmed >= version
            {
                return;
            }
        }
    };
    tokio::pin!(confirmed);
    let early = tokio::time::timeout(SOON, &mut confirmed).await;
    assert!(early.is_err(), "the other node has not applied it");
    far.applied().await;
    tokio::time::timeout(SOON, confirmed).await.unwrap();
}
