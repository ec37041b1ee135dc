//! The feed over a real store: incremental updates add up to the full state.

mod ingress;
mod ports;
mod world;

use super::stream::messages;
use super::term::{Changed, FeedBatch, FeedTerm, Update};
use super::{Leases, view};
use parking_lot::Mutex;
use proptest::prelude::*;
use shoal_model::messages::netstate::{EndpointId, NetRecord, NetService, NetState, NetUpdate};
use shoal_model::network::NetworkAttachment;
use shoal_model::spec::{EndpointMode, OnPartition};
use shoal_model::store::command::{ObjectKey, StoreAction};
use shoal_model::{NodeId, NodeState, ServiceId, TaskId, TaskState, Version};
use shoal_store::{State, Watcher};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use world::{World, container, lease, mesh, network, network_id, node, node_id, remove};

/// Nodes whose lease a test ends.
#[derive(Default)]
struct Live(Mutex<BTreeSet<NodeId>>);

impl Leases for Live {
    fn live(&self, _: &State) -> BTreeSet<NodeId> {
        self.0.lock().clone()
    }
}

/// One node's end of a feed.
struct Follower {
    id: u64,
    state: NetState,
}

struct Fixture {
    world: World,
    term: Arc<FeedTerm>,
    live: Arc<Live>,
    watcher: Watcher,
    followers: BTreeMap<u128, Follower>,
}

impl Fixture {
    fn new(nodes: u128) -> Self {
        let world = World::new();
        let live = Arc::new(Live::default());
        live.0.lock().extend((1..=nodes).map(node_id));
        let term = FeedTerm::new(
            world.store.clone(),
            Arc::clone(&live) as Arc<dyn Leases>,
            CancellationToken::new(),
        );
        let watcher = world.store.watch();
        let mut fixture =
            Self { world, term: Arc::new(term), live, watcher, followers: BTreeMap::new() };
        fixture.world.ok((1..=nodes).map(node).collect());
        fixture.world.ok((1..=nodes).map(mesh).collect());
        fixture
    }

    fn open(&mut self, number: u128) {
        let (id, _) = self.term.open(node_id(number));
        let state = NetState::default();
        self.followers.insert(number, Follower { id, state });
    }

    fn follow(&mut self) {
        while let Some(item) = self.watcher.try_next() {
            self.term.take(item, &mut self.watcher);
        }
    }

    /// Takes a node's pending updates, as messages would deliver them. Returns the version to
    /// acknowledge.
    fn receive(&mut self, number: u128) -> Option<Version> {
        let follower = self.followers.get_mut(&number).unwrap();
        let batch: FeedBatch = self.term.next_batch(node_id(number), follower.id).unwrap();
        let update = batch.update?;
        let version = update.version;
        let mut first = true;
        for changes in update.changes.chunks(3) {
            let message = NetUpdate {
                complete: update.complete,
                version,
                changes: changes.iter().map(Changed::to_change).collect(),
                more: true,
            };
            follower.state.take(message, first);
            first = false;
        }
        let last =
            NetUpdate { complete: update.complete, version, changes: Vec::new(), more: false };
        follower.state.take(last, first);
        Some(version)
    }

    fn applied(&self, number: u128, version: Version) {
        let id = self.followers[&number].id;
        assert!(self.term.applied(node_id(number), id, version));
    }

    /// Receives a node's pending updates, and acknowledges them as applied.
    fn settle(&mut self, number: u128) {
        self.follow();
        if let Some(version) = self.receive(number) {
            self.applied(number, version);
        }
    }

    /// Like [`Self::settle`], for a node that may have been removed. Returns false if its feed has
    /// ended.
    fn settle_if_open(&mut self, number: u128) -> bool {
        let id = self.followers.get(&number).map(|follower| follower.id);
        let open = id.is_some_and(|id| self.term.is_open(node_id(number), id));
        if !open {
            self.followers.remove(&number);
        } else if let Some(version) = self.receive(number) {
            self.applied(number, version);
        }
        open
    }

    fn received(&self, number: u128) -> &NetState {
        &self.followers[&number].state
    }

    fn wanted(&self, number: u128) -> NetState {
        view(&self.world.store.view(), node_id(number))
    }

    fn assert_received(&self, number: u128) {
        let mut wanted = self.wanted(number);
        wanted.version = self.received(number).version;
        assert_eq!(*self.received(number), wanted, "node {number}");
    }

    /// Two networks, a service with a task in each on nodes 1 and 2; node 3 is in none.
    fn with_two_networks() -> Self {
        let mut fixture = Self::new(3);
        fixture.world.ok(vec![network(2), network(3)]);
        fixture.world.ok(vec![lease(2, 1), lease(3, 2)]);
        for (task, network, node) in [(1, 2, 1), (2, 3, 2)] {
            assert!(fixture.world.add_service(task, &[network], false));
            assert!(fixture.world.add_task(task, task, node));
            assert!(fixture.world.report(task, TaskState::Running, true));
        }
        for number in 1..=3 {
            fixture.open(number);
        }
        fixture.follow();
        for number in 1..=3 {
            fixture.settle(number);
        }
        fixture
    }
}

fn task_key(number: u128) -> EndpointId {
    EndpointId::Task(TaskId::from_bits(number))
}

#[test]
fn a_node_with_the_label_for_a_full_mesh_knows_all_and_is_known_to_all() {
    let mut fixture = Fixture::with_two_networks();
    let full = [shoal_model::cluster::node::FULL_MESH_LABEL];
    for (labels, known) in [(&full[..], [2, 2, 3]), (&[], [1, 1, 1])] {
        fixture.world.set_node_labels(3, labels);
        for (number, known) in (1..).zip(known) {
            fixture.settle(number);
            fixture.assert_received(number);
            assert_eq!(fixture.received(number).nodes.len(), known, "node {number}");
        }
    }
}

#[test]
fn a_node_is_told_of_its_own_networks_only() {
    let fixture = Fixture::with_two_networks();
    for number in 1..=3 {
        fixture.assert_received(number);
    }
    let first = fixture.received(1);
    assert_eq!(first.networks.keys().copied().collect::<Vec<_>>(), [network_id(2)]);
    assert_eq!(first.services.len(), 1);
    assert!(first.endpoints[&task_key(1)].in_rotation);
    assert_eq!(first.nodes.keys().copied().collect::<Vec<_>>(), [node_id(1)]);
    let third = fixture.received(3);
    assert!(third.networks.is_empty() && third.endpoints.is_empty());
    assert_eq!(third.nodes.keys().copied().collect::<Vec<_>>(), [node_id(3)]);
}

#[test]
fn a_host_name_is_sent_unless_a_node_may_have_forged_it_or_its_task_was_replaced() {
    let mut fixture = Fixture::with_two_networks();
    let received = |fixture: &mut Fixture, task| {
        fixture.settle(1);
        fixture.assert_received(1);
        fixture.received(1).endpoints[&task_key(task)].hostname.clone()
    };
    fixture.world.set_hostname(1, "db.example.com");
    assert!(fixture.world.add_task(8, 1, 1));
    assert_eq!(received(&mut fixture, 8), "db.example.com");
    fixture.world.set_hostname(1, "member");
    assert!(fixture.world.add_task(9, 1, 1));
    fixture.world.set_hostname(1, "{{.Node.Hostname}}");
    assert_eq!([received(&mut fixture, 8), received(&mut fixture, 9)], ["", "member"]);
    fixture.world.ok(vec![world::set_state(1, NodeState::Down, 1)]);
    assert_eq!(received(&mut fixture, 9), "member");
    assert!(fixture.world.want(9, TaskState::Shutdown));
    assert_eq!(received(&mut fixture, 9), "");
}

#[test]
fn every_node_learns_every_daemon_but_a_workers_ports_only_where_the_leader_sees_it() {
    use shoal_model::store::command::StoreAction;
    let mut fixture = Fixture::with_two_networks();
    let mut claim = world::set_state(1, NodeState::Ready, 1);
    if let StoreAction::SetNodeStatus { status, description: Some(description), .. } = &mut claim {
        status.addr = "192.0.2.1".to_owned();
        description.local_addresses = vec![[9, 9, 9, 9].into()];
        description.bulk_addr = Some(([9, 9, 9, 9], 53).into());
    }
    fixture.world.ok(vec![claim]);
    fixture.settle(3);
    fixture.assert_received(3);
    let received = fixture.received(3);
    assert_eq!((received.nodes.len(), received.daemons.len()), (1, 3));
    let sockets = received.daemons[&node_id(1)].sockets.iter().map(ToString::to_string);
    assert_eq!(sockets.collect::<Vec<_>>(), ["192.0.2.1:2377", "192.0.2.1:51820"]);
}

#[test]
fn a_port_on_every_node_brings_its_tasks_their_nodes_and_leases_to_all() {
    let mut fixture = Fixture::with_two_networks();
    assert!(fixture.world.toggle_ingress(1));
    for number in 1..=3 {
        fixture.settle(number);
        fixture.assert_received(number);
    }
    let third = fixture.received(3);
    assert_eq!(third.services[&ServiceId::from_bits(1)].ports.len(), 1);
    assert!(third.endpoints.contains_key(&task_key(1)));
    assert!(third.nodes.contains_key(&node_id(1)));
    assert!(third.leases.contains_key(&(network_id(2), node_id(1))));
    assert!(!third.nodes.contains_key(&node_id(2)));
    assert!(fixture.world.toggle_ingress(1));
    fixture.settle(3);
    assert!(fixture.received(3).endpoints.is_empty() && fixture.received(3).leases.is_empty());
    fixture.assert_received(3);
}

#[test]
fn a_lease_brings_a_node_into_a_network_and_its_end_takes_it_out() {
    let mut fixture = Fixture::with_two_networks();
    fixture.world.ok(vec![lease(2, 3)]);
    fixture.settle(3);
    fixture.assert_received(3);
    assert!(fixture.received(3).endpoints.contains_key(&task_key(1)));
    fixture.settle(1);
    assert!(fixture.received(1).nodes.contains_key(&node_id(3)));
    fixture.world.ok(vec![remove(ObjectKey::Lease(network_id(2), node_id(3)))]);
    for number in [1, 3] {
        fixture.settle(number);
        fixture.assert_received(number);
    }
    assert!(!fixture.received(1).nodes.contains_key(&node_id(3)));
    assert!(fixture.received(3).networks.is_empty());
}

#[test]
fn a_task_leaves_rotation_when_it_is_to_go_and_when_its_node_is_lost() {
    let mut fixture = Fixture::with_two_networks();
    let turning = |fixture: &mut Fixture| {
        fixture.settle(1);
        fixture.assert_received(1);
        fixture.received(1).endpoints[&task_key(1)].in_rotation
    };
    fixture.world.ok(vec![world::set_state(1, NodeState::Down, 1)]);
    assert!(!turning(&mut fixture));
    fixture.world.ok(vec![world::set_state(1, NodeState::Ready, 1)]);
    assert!(turning(&mut fixture));
    assert!(fixture.world.report(1, TaskState::Running, false));
    assert!(!turning(&mut fixture));
    assert!(fixture.world.report(1, TaskState::Running, true));
    assert!(turning(&mut fixture));
    assert!(fixture.world.want(1, TaskState::Shutdown));
    assert!(!turning(&mut fixture));
    assert!(fixture.world.report(1, TaskState::Shutdown, false));
    fixture.settle(1);
    assert!(fixture.received(1).endpoints.is_empty(), "an ended task has no end in networks");
}

#[test]
fn a_removed_services_name_is_free_while_its_tasks_stop() {
    let mut fixture = Fixture::with_two_networks();
    assert!(fixture.world.retire_service(1));
    fixture.settle(1);
    fixture.assert_received(1);
    assert!(fixture.received(1).services.is_empty());
    assert!(fixture.received(1).endpoints.contains_key(&task_key(1)));
}

#[test]
fn a_version_is_confirmed_when_those_concerned_have_applied_it() {
    let mut fixture = Fixture::with_two_networks();
    assert!(fixture.world.want(1, TaskState::Shutdown));
    let version = fixture.world.store.view().version();
    assert!(fixture.term.confirmed() < version, "it was not handed out yet");
    fixture.follow();
    assert_eq!(fixture.term.missing(version), BTreeSet::from([node_id(1)]));
    let got = fixture.receive(1).unwrap();
    assert!(fixture.receive(2).is_none() && fixture.receive(3).is_none());
    assert!(fixture.term.confirmed() < version, "sent is not applied");
    fixture.applied(1, got);
    assert_eq!(fixture.term.confirmed(), version);
}

#[test]
fn a_node_without_a_lease_is_not_waited_for_and_one_that_reconnects_is() {
    let mut fixture = Fixture::with_two_networks();
    assert!(fixture.world.want(1, TaskState::Shutdown));
    let version = fixture.world.store.view().version();
    fixture.follow();
    fixture.live.0.lock().remove(&node_id(1));
    assert_eq!(fixture.term.confirmed(), version);
    fixture.live.0.lock().insert(node_id(1));
    assert!(fixture.term.confirmed() < version);
    let id = fixture.followers[&1].id;
    fixture.open(1);
    assert!(fixture.term.next_batch(node_id(1), id).is_none(), "the old feed ends");
    assert!(!fixture.term.applied(node_id(1), id, version));
    assert!(fixture.term.confirmed() < version);
    fixture.settle(1);
    fixture.assert_received(1);
    assert_eq!(fixture.term.confirmed(), version);
    let id = fixture.followers[&1].id;
    fixture.term.close(node_id(1), id);
    assert_eq!(fixture.term.missing(version), BTreeSet::from([node_id(1)]));
}

#[test]
fn a_removed_node_is_told_nothing_more_and_its_key_goes_everywhere() {
    let mut fixture = Fixture::with_two_networks();
    fixture.world.ok(vec![lease(2, 3)]);
    for number in [1, 3] {
        fixture.settle(number);
    }
    assert!(fixture.received(1).nodes.contains_key(&node_id(3)));
    fixture.world.ok(vec![
        remove(ObjectKey::Lease(network_id(2), node_id(3))),
        remove(ObjectKey::Node(node_id(3))),
    ]);
    fixture.settle(1);
    assert!(!fixture.received(1).nodes.contains_key(&node_id(3)));
    let id = fixture.followers[&3].id;
    assert!(fixture.term.next_batch(node_id(3), id).is_none());
}

#[test]
fn changes_of_one_record_are_one() {
    let mut fixture = Fixture::with_two_networks();
    for key in 5..30 {
        fixture.world.ok(vec![world::set_state(1, NodeState::Ready, key)]);
        fixture.follow();
    }
    let batch = fixture.term.next_batch(node_id(1), fixture.followers[&1].id).unwrap();
    let update = batch.update.unwrap();
    assert!(!update.complete);
    assert_eq!(update.changes.len(), 1);
}

#[test]
fn a_resync_tells_everything_anew() {
    let mut fixture = Fixture::with_two_networks();
    fixture.world.ok(vec![lease(3, 1)]);
    let state = State::clone(&fixture.world.store.view());
    fixture.world.store.install(state);
    for number in 1..=3 {
        fixture.settle(number);
        fixture.assert_received(number);
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_ends_at_the_deadline_with_the_names_of_those_who_did_not_answer() {
    let mut fixture = Fixture::with_two_networks();
    assert!(fixture.world.want(1, TaskState::Shutdown));
    let version = fixture.world.store.view().version();
    fixture.follow();
    let begun = Instant::now();
    let deadline = begun + Duration::from_secs(2);
    let failed = fixture.term.wait_confirmed(version, deadline).await.unwrap_err();
    assert_eq!(failed.nodes, BTreeSet::from([node_id(1)]));
    assert_eq!(begun.elapsed(), Duration::from_secs(2));
    let got = fixture.receive(1).unwrap();
    let term = Arc::clone(&fixture.term);
    let deadline = Instant::now() + Duration::from_secs(2);
    let waiting = shoal_spawn::spawn(async move { term.wait_confirmed(version, deadline).await });
    tokio::task::yield_now().await;
    fixture.applied(1, got);
    assert_eq!(waiting.await.unwrap(), Ok(()));
}

/// One random change; it has no effect if the store rejects it.
#[derive(Debug, Clone)]
enum Step {
    Service(u128, Vec<u128>, bool),
    ToggleIngress(u128),
    Publish(u128, u16, u16),
    Route(u128, Option<u128>),
    Unroute(u128),
    Label(u128, bool),
    Retire(u128),
    RemoveService(u128),
    Task(u128, u128, u128),
    Report(u128, TaskState, bool),
    Want(u128, TaskState),
    RemoveTask(u128),
    NodeState(u128, NodeState, u128),
    RemoveNode(u128),
    Network(u128),
    RemoveNetwork(u128),
    Lease(u128, u128),
    RemoveLease(u128, u128),
    Attach(u128, u128, u128),
    Detach(u128),
    Open(u128),
    Close(u128),
    Receive(u128),
    Follow,
    Resync,
}

fn step() -> impl Strategy<Value = Step> {
    let node = 1..5_u128;
    let network = 1..4_u128;
    let service = 1..5_u128;
    let task = 1..12_u128;
    let states = prop_oneof![
        4 => Just(TaskState::Running),
        1 => Just(TaskState::Starting),
        1 => Just(TaskState::Failed),
        1 => Just(TaskState::Shutdown),
    ];
    prop_oneof![
        2 => (service.clone(), prop::collection::vec(network.clone(), 0..3), any::<bool>())
            .prop_map(|(id, networks, ingress)| {
                let networks: BTreeSet<u128> = networks.into_iter().filter(|id| *id != world::INGRESS).collect();
                Step::Service(id, networks.into_iter().collect(), ingress)
            }),
        2 => service.clone().prop_map(Step::ToggleIngress),
        3 => (service.clone(), 80..83_u16, 1..3_u16).prop_map(|(a, b, c)| Step::Publish(a, b, c)),
        3 => (service.clone(), prop::option::of(service.clone())).prop_map(|(a, b)| Step::Route(a, b)),
        1 => service.clone().prop_map(Step::Unroute),
        3 => (node.clone(), any::<bool>()).prop_map(|(a, b)| Step::Label(a, b)),
        1 => service.clone().prop_map(Step::Retire),
        1 => service.clone().prop_map(Step::RemoveService),
        6 => (task.clone(), service, node.clone()).prop_map(|(a, b, c)| Step::Task(a, b, c)),
        8 => (task.clone(), states, any::<bool>()).prop_map(|(a, b, c)| Step::Report(a, b, c)),
        2 => (task.clone(), prop_oneof![Just(TaskState::Shutdown), Just(TaskState::Remove)])
            .prop_map(|(a, b)| Step::Want(a, b)),
        1 => task.prop_map(Step::RemoveTask),
        3 => (node.clone(), prop_oneof![3 => Just(NodeState::Ready), 2 => Just(NodeState::Down)], 1..4_u128)
            .prop_map(|(a, b, c)| Step::NodeState(a, b, c)),
        1 => node.clone().prop_map(Step::RemoveNode),
        1 => network.clone().prop_map(Step::Network),
        1 => network.clone().prop_map(Step::RemoveNetwork),
        5 => (network.clone(), node.clone()).prop_map(|(a, b)| Step::Lease(a, b)),
        2 => (network.clone(), node.clone()).prop_map(|(a, b)| Step::RemoveLease(a, b)),
        2 => (1..4_u128, network, node.clone()).prop_map(|(a, b, c)| Step::Attach(a, b, c)),
        1 => (1..4_u128).prop_map(Step::Detach),
        1 => node.clone().prop_map(Step::Open),
        1 => node.clone().prop_map(Step::Close),
        6 => node.prop_map(Step::Receive),
        8 => Just(Step::Follow),
        1 => Just(Step::Resync),
    ]
}

impl Fixture {
    /// Returns false if the store rejected the change and so has none to report.
    fn take_step(&mut self, step: Step) -> bool {
        let world = &mut self.world;
        let mut entry = |action: StoreAction| world.apply(vec![action]);
        match step {
            Step::Service(id, networks, ingress) => world.add_service(id, &networks, ingress),
            Step::ToggleIngress(id) => world.toggle_ingress(id),
            Step::Publish(id, published, target) => world.publish(id, &[(published, target)]),
            Step::Route(id, guard) => world.set_routes(id, vec![world::route(id, guard)]),
            Step::Unroute(id) => world.set_routes(id, Vec::new()),
            Step::Label(id, is_ingress) => world.set_ingress(id, is_ingress),
            Step::Retire(id) => world.retire_service(id),
            Step::RemoveService(id) => entry(remove(ObjectKey::Service(ServiceId::from_bits(id)))),
            Step::Task(id, service, node) => world.add_task(id, service, node),
            Step::Report(id, state, ready) => world.report(id, state, ready),
            Step::Want(id, desired) => world.want(id, desired),
            Step::RemoveTask(id) => entry(remove(ObjectKey::Task(TaskId::from_bits(id)))),
            Step::NodeState(id, state, key) => entry(world::set_state(id, state, key)),
            Step::RemoveNode(id) => entry(remove(ObjectKey::Node(node_id(id)))),
            Step::Network(id) => entry(network(id)),
            Step::RemoveNetwork(id) => entry(remove(ObjectKey::Network(network_id(id)))),
            Step::Lease(network, node) => entry(lease(network, node)),
            Step::RemoveLease(network, node) => {
                entry(remove(ObjectKey::Lease(network_id(network), node_id(node))))
            }
            Step::Attach(id, network, node) => entry(world::attachment(id, network, node)),
            Step::Detach(id) => entry(remove(ObjectKey::Attachment(container(id)))),
            Step::Open(number) => {
                self.open(number);
                true
            }
            Step::Close(number) => {
                if let Some(gone) = self.followers.remove(&number) {
                    self.term.close(node_id(number), gone.id);
                }
                true
            }
            Step::Receive(number) => {
                self.settle_if_open(number);
                true
            }
            Step::Follow => {
                self.follow();
                true
            }
            Step::Resync => {
                let state = State::clone(&self.world.store.view());
                self.world.store.install(state);
                true
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn what_is_told_change_by_change_is_what_is_told_at_once(
        steps in prop::collection::vec(step(), 1..120)
    ) {
        let mut fixture = Fixture::new(4);
        fixture.world.raise_level();
        fixture.world.ok((1..4).map(network).collect());
        for number in [1, 2] {
            fixture.open(number);
        }
        for step in steps {
            fixture.take_step(step);
        }
        fixture.follow();
        let numbers: Vec<u128> = fixture.followers.keys().copied().collect();
        for number in numbers {
            if !fixture.settle_if_open(number) {
                continue;
            }
            let mut wanted = fixture.wanted(number);
            wanted.version = fixture.received(number).version;
            prop_assert_eq!(fixture.received(number), &wanted);
        }
        let state = fixture.world.store.view();
        fixture.term.check_catalogue(&state);
        // Give a live lease only to the nodes with a feed, because the others never acknowledge
        // anything. The nodes with a feed have applied everything.
        let fed: BTreeSet<NodeId> = fixture.followers.keys().map(|number| node_id(*number)).collect();
        *fixture.live.0.lock() = fed;
        let handed_out = fixture.term.handed_out();
        prop_assert_eq!(fixture.term.confirmed(), handed_out);
    }
}

#[test]
fn feed_that_opens_as_a_leader_begins_is_told_the_whole_state() {
    let fixture = Fixture::with_two_networks();
    let store = fixture.world.store.clone();
    let next = FeedTerm::new(store, fixture.live.clone(), CancellationToken::new());
    let (id, _) = next.open(node_id(1));
    let update = next.next_batch(node_id(1), id).unwrap().update.unwrap();
    assert_eq!(update.version, fixture.world.store.view().version());
    assert!(!update.changes.is_empty());
}

#[test]
fn updates_with_long_records_come_in_messages_that_a_frame_takes() {
    let record = |number: u128| {
        let network =
            NetworkAttachment { network_id: network_id(2), aliases: vec!["x".repeat(250); 1_000] };
        Changed::Put(Arc::new(NetRecord::Service(NetService {
            id: ServiceId::from_bits(number),
            name: String::new(),
            mode: EndpointMode::default(),
            sticky_s: None,
            networks: vec![network],
            vips: Vec::new(),
            ports: Vec::new(),
            former_ports: Vec::new(),
            on_partition: OnPartition::Keep,
            stack: String::new(),
        })))
    };
    let mut update =
        Update { complete: true, version: Version(1), changes: (1..=200).map(record).collect() };
    let mut received = 0;
    for message in messages(&update) {
        received += message.changes.len();
        assert_eq!(message.more, received < 200);
        let bytes = shoal_model::codec::encode(&message).unwrap().len();
        assert!(bytes < 16 << 20, "{bytes}");
    }
    assert_eq!(received, 200);
    update.changes.clear();
    let empty: Vec<_> = messages(&update).collect();
    assert!(matches!(empty.as_slice(), [only] if !only.more));
}
