//! Tests how the set of ingress nodes in service changes over time.

use super::{Evidence, ProxyOutcome, change, current, depart, is_out_of_service, progress};
use super::{is_settled, runs_proxy, settle, write};
use shoal_model::cluster::level;
use shoal_model::ingress::{Awaited, Entrance, Fault, IngressNodesChange, LeaveProgress};
use shoal_model::route::RouteSpec;
use shoal_model::route::proxy::INGRESS_LABEL;
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{
    Availability, Node, NodeId, NodeState, ServiceId, ServiceSpec, Timestamp, testing,
};
use shoal_store::Store;
use std::collections::BTreeMap;
use std::time::Duration;

const HOLD: Duration = Duration::from_secs(300);
const SERVES: Option<ProxyOutcome> = Some(ProxyOutcome::Serves);
const FAILS: Option<ProxyOutcome> = Some(ProxyOutcome::Fails(Fault::ProxyDown));

/// Three ingress nodes whose proxies serve, and a route.
struct World {
    store: Store,
    now: Timestamp,
    index: u64,
    evidence: BTreeMap<NodeId, Evidence>,
}

fn id(number: u8) -> NodeId {
    NodeId::from_bits(number.into())
}

impl World {
    fn new() -> Self {
        let now = Timestamp::from_seconds(1_800_000_000);
        let mut world = Self { store: Store::new(), now, index: 0, evidence: BTreeMap::new() };
        world.apply(StoreAction::RaiseFeatureLevel(level::V0_2));
        for number in 1..=3 {
            let mut node = testing::ready_node(id(number));
            node.public_key_digest = [number; 32];
            node.spec.labels.insert(INGRESS_LABEL.to_owned(), "true".to_owned());
            world.apply(StoreAction::Create(Object::Node(Box::new(node))));
            let evidence = Evidence { is_checked: true, outcome: SERVES, ..Evidence::default() };
            world.evidence.insert(id(number), evidence);
        }
        let routes = vec![RouteSpec::new("shop.test".parse().unwrap(), 80)];
        let spec = ServiceSpec { name: "shop".to_owned(), routes, ..ServiceSpec::default() };
        let service = testing::service(ServiceId::from_bits(1), spec);
        world.apply(StoreAction::Create(Object::Service(Box::new(service))));
        world
    }

    /// Creates a cluster with one confirmed address, so that the leader maintains the set of
    /// ingress nodes.
    fn followed() -> Self {
        let mut world = Self::new();
        world.confirm(1, &["192.0.2.1"]).unwrap();
        world.wait(0);
        world
    }

    fn balanced() -> Self {
        let mut world = Self::new();
        world.evidence.values_mut().for_each(|evidence| evidence.is_balanced = true);
        world.wait(0);
        world.wait(100);
        world
    }

    fn apply(&mut self, action: StoreAction) {
        self.index += 1;
        let command = Command { time: self.now, author: None, actions: vec![action] };
        let outcome = self.store.apply(self.index, &command);
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    }

    fn store_ingress(&mut self, ingress_nodes: Entrance) -> bool {
        write(&self.store.view(), ingress_nodes).map(|action| self.apply(action)).is_some()
    }

    /// Lets time pass, and then runs the leader's loop until it has nothing to write.
    fn wait(&mut self, seconds: u64) {
        self.now = self.now.plus(Duration::from_secs(seconds));
        for _ in 0..4 {
            let state = self.store.view();
            let mut next = current(&state);
            settle(&state, &mut next, &self.evidence, self.now);
            if !self.store_ingress(next) {
                return;
            }
        }
        panic!("the loop keeps writing");
    }

    fn observe(&mut self, number: u8, edit: impl FnOnce(&mut Evidence)) {
        edit(self.evidence.get_mut(&id(number)).unwrap());
        self.wait(0);
    }

    fn edit(&mut self, number: u8, edit: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.store.view().node(id(number)).unwrap());
        edit(&mut node);
        self.apply(StoreAction::Update(Object::Node(Box::new(node))));
        self.wait(0);
    }

    fn drain(&mut self, number: u8) {
        self.edit(number, |node| node.spec.availability = Availability::Drain);
    }

    /// Confirms the public addresses of node `number`. Returns `None` if the change is rejected.
    fn confirm(&mut self, number: u8, addresses: &[&str]) -> Option<()> {
        let state = self.store.view();
        let mut next = current(&state);
        let addresses = addresses.iter().map(|text| text.parse().unwrap()).collect();
        let wanted = IngressNodesChange::Addresses { node_id: id(number), addresses };
        change(&state, &mut next, &wanted).ok()?;
        self.store_ingress(next);
        Some(())
    }

    fn leave(&mut self, number: u8) {
        let state = self.store.view();
        let mut next = current(&state);
        let first = depart(&state, &mut next, id(number), HOLD, self.now).ok();
        assert!(matches!(first, Some(LeaveProgress::Waiting { awaited: Awaited::Checks, .. })));
        self.store_ingress(next);
        self.wait(0);
    }

    fn progress(&self, number: u8) -> LeaveProgress {
        let state = self.store.view();
        progress(&state, &current(&state), id(number), self.now)
    }

    fn in_service(&self) -> Vec<u8> {
        let set = current(&self.store.view()).in_service();
        (1..=3).filter(|number| set.contains(&id(*number))).collect()
    }

    /// The nodes that answer a load balancer with 200.
    fn ready(&self) -> Vec<u8> {
        let state = self.store.view();
        let is_ready = |number: &u8| !is_out_of_service(&state, state.node(id(*number)).unwrap());
        (1..=3).filter(is_ready).collect()
    }
}

#[test]
fn a_cluster_that_has_set_up_nothing_stores_nothing_and_still_answers_a_balancer() {
    let mut world = World::new();
    world.drain(2);
    assert_eq!(world.ready(), [1, 3]);
    world.drain(1);
    world.drain(3);
    assert_eq!(world.ready(), [1, 2, 3]);
    assert!(world.store.view().ingress_nodes().is_none());
}

#[test]
fn the_first_set_waits_for_every_node_and_the_last_follower_takes_it_along() {
    let mut world = World::new();
    world.observe(2, |evidence| *evidence = Evidence::default());
    world.confirm(1, &["192.0.2.1"]).unwrap();
    world.wait(0);
    assert!(world.in_service().is_empty());
    world.observe(2, |evidence| evidence.is_checked = true);
    assert_eq!(world.in_service(), [1, 2, 3]);
    world.confirm(1, &[]).unwrap();
    world.wait(0);
    assert!(world.in_service().is_empty());
}

#[test]
fn a_new_leader_that_knows_nothing_changes_nothing() {
    let mut world = World::followed();
    world.observe(3, |evidence| evidence.outcome = FAILS);
    world.evidence.clear();
    world.wait(1_000);
    assert_eq!(world.in_service(), [1, 2]);
}

#[test]
fn each_failure_doubles_the_recovery_until_the_node_has_been_steady_for_long() {
    let mut world = World::followed();
    for (pause, recovery) in [(0, 10), (0, 20), (0, 40), (2_000, 10)] {
        world.wait(pause);
        world.edit(2, |node| node.status.state = NodeState::Down);
        assert_eq!(world.in_service(), [1, 3]);
        world.edit(2, |node| node.status.state = NodeState::Ready);
        world.wait(recovery - 1);
        assert_eq!(world.in_service(), [1, 3]);
        world.wait(1);
        assert_eq!(world.in_service(), [1, 2, 3]);
    }
}

#[test]
fn the_operator_ends_a_recovery() {
    let mut world = World::followed();
    world.observe(2, |evidence| evidence.outcome = FAILS);
    world.observe(2, |evidence| evidence.outcome = SERVES);
    assert_eq!(world.in_service(), [1, 3]);
    let state = world.store.view();
    let mut next = current(&state);
    assert!(change(&state, &mut next, &IngressNodesChange::Return(id(2))).is_ok());
    world.store_ingress(next);
    world.wait(0);
    assert_eq!(world.in_service(), [1, 2, 3]);
}

#[test]
fn a_node_that_should_be_spared_serves_when_no_better_one_does() {
    let mut world = World::followed();
    world.drain(2);
    world.observe(3, |evidence| evidence.is_blocked = Some(true));
    assert_eq!(world.in_service(), [1]);
    assert_eq!(current(&world.store.view()).in_service_among(|node| node != id(1)), [id(2)].into());
    world.leave(1);
    assert_eq!((world.in_service(), world.progress(1)), (vec![2], LeaveProgress::Left));
    world.observe(2, |evidence| evidence.outcome = FAILS);
    assert_eq!(world.in_service(), [3]);
    world.observe(3, |evidence| evidence.outcome = FAILS);
    assert_eq!((world.in_service(), world.progress(1)), (vec![1], LeaveProgress::Last));
    assert_eq!(world.ready(), [1]);
}

#[test]
fn nodes_that_have_left_stay_out_while_the_last_one_serves() {
    let mut world = World::followed();
    for number in 1..=3 {
        world.wait(1);
        world.leave(number);
    }
    assert_eq!((world.in_service(), world.ready()), (vec![3], vec![3]));
    assert_eq!([1, 3].map(|node| world.progress(node)), [LeaveProgress::Left, LeaveProgress::Last]);
    world.wait(1);
    world.observe(3, |evidence| evidence.outcome = FAILS);
    assert_eq!(world.in_service(), [2]);
}

#[test]
fn a_departure_ends_with_a_restart_or_by_itself() {
    let mut world = World::followed();
    let before = world.now;
    world.wait(1);
    world.leave(1);
    world.leave(2);
    world.observe(1, |evidence| evidence.started_at = Some(before));
    world.observe(1, |evidence| evidence.outcome = FAILS);
    world.wait(30);
    assert_eq!(world.in_service(), [3]);
    let started_at = Some(world.now);
    world.observe(1, |evidence| *evidence = Evidence { outcome: SERVES, started_at, ..*evidence });
    world.wait(3);
    assert_eq!(world.in_service(), [1, 3]);
    world.wait(500);
    world.wait(3);
    assert_eq!(world.in_service(), [1, 2, 3]);
}

#[test]
fn a_load_balancer_gets_its_time_in_both_directions_within_the_bound() {
    let mut world = World::balanced();
    world.leave(1);
    assert_eq!(world.ready(), [2, 3]);
    world.wait(59);
    assert!(!world.progress(1).may_go());
    world.wait(1);
    assert_eq!(world.progress(1), LeaveProgress::Left);

    let started_at = Some(world.now);
    world.observe(1, |evidence| {
        *evidence = Evidence { is_balanced: false, started_at, ..*evidence }
    });
    world.wait(3);
    assert_eq!(world.ready(), [1, 2, 3]);
    assert!(!is_settled(&current(&world.store.view()), id(1), world.now));
    world.wait(60);
    assert!(is_settled(&current(&world.store.view()), id(1), world.now));

    let mut impatient = current(&world.store.view());
    impatient.settings.leave_timeout = Duration::from_secs(5);
    world.store_ingress(impatient);
    world.leave(2);
    world.wait(5);
    assert_eq!(world.progress(2), LeaveProgress::TimedOut(Awaited::LoadBalancer));
}

#[test]
fn a_node_that_loses_its_label_keeps_its_proxy_until_it_has_left() {
    let mut world = World::balanced();
    let has_proxy = |world: &World| {
        let state = world.store.view();
        runs_proxy(&state, state.node(id(1)).unwrap())
    };
    world.edit(1, |node| node.spec.labels.clear());
    world.wait(59);
    assert!(has_proxy(&world));
    assert_eq!(world.ready(), [2, 3]);
    world.wait(1);
    assert!(!has_proxy(&world));
}

#[test]
fn an_address_must_be_one_that_clients_can_use_and_belong_to_one_node() {
    let mut world = World::followed();
    for wrong in ["192.0.2.1", "127.0.0.1", "0.0.0.0", "fe80::1", "::ffff:192.0.2.2", "224.0.0.1"] {
        assert_eq!(world.confirm(2, &[wrong]), None, "{wrong}");
    }
    assert_eq!(world.confirm(2, &["192.0.2.2", "192.0.2.3"]), None);
    assert_eq!(world.confirm(2, &["10.0.0.2", "2001:db8::2"]), Some(()));
}
