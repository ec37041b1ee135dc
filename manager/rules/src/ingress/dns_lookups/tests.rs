//! Tests the advice for one host name as nodes join and leave.

use super::{Advice, Lookups, advise, advise_without, names, remember};
use crate::ingress;
use shoal_model::cluster::level;
use shoal_model::ingress::floating_ip::Mover;
use shoal_model::ingress::{Entrance, IngressNodesChange};
use shoal_model::route::RouteSpec;
use shoal_model::route::proxy::INGRESS_LABEL;
use shoal_model::store::command::{Command, Object, ObjectKey, Outcome, StoreAction};
use shoal_model::{
    Node, NodeDescription, NodeId, NodeState, NodeStatus, ServiceId, ServiceSpec, Timestamp,
    testing,
};
use shoal_store::Store;
use std::net::IpAddr;

const NAME: &str = "shop.example.com";

#[test]
fn a_new_node_is_added_with_the_kind_of_address_that_the_name_has() {
    let mut world = World::new();
    world.says("192.0.2.1", "add `A 192.0.2.2` (n2)");
    world.says("10.0.0.1", "add `A 10.0.0.2` (n2)");
    world.says("192.0.2.1 192.0.2.2 2001:db8::1", "add `AAAA 2001:db8::2` (n2)");
    world.is_content("192.0.2.1 192.0.2.2");
    world.join(3, "10.0.0.3 100.64.0.3");
    world.says("192.0.2.1 192.0.2.2", "add the public address of `n3`");
    assert!(!world.advice("192.0.2.1")[0].loses_clients());
}

#[test]
fn a_dead_or_removed_node_loses_all_clients_or_some() {
    let mut world = World::new();
    world.report(1, NodeState::Down, None);
    world.says("192.0.2.1", "all clients of `shop.example.com` to node `n1`, which is down");
    world.remove(1);
    world.says("192.0.2.1 192.0.2.2", "some clients of `shop.example.com` to the removed node");
    world.says("192.0.2.1", "delete `A 192.0.2.1`, and add `A 192.0.2.2` (n2)");
    world.says("192.0.2.2 2001:db8::1", "delete `AAAA 2001:db8::1`, and add `AAAA 2001:db8::2`");
    assert!(world.advice("192.0.2.1 2001:db8::1")[0].loses_all_clients());
    assert!(!world.advice("192.0.2.1 198.51.100.1")[0].loses_all_clients());
}

#[test]
fn a_node_that_has_moved_or_lost_its_proxy_leaves_a_stale_record() {
    let mut world = World::new();
    world.report(1, NodeState::Ready, Some("192.0.2.11"));
    world.says("192.0.2.1 192.0.2.2", "delete `A 192.0.2.1`, and add `A 192.0.2.11` (n1)");
    let mut node = Node::clone(world.store.view().node(id(2)).unwrap());
    node.spec.labels.insert(INGRESS_LABEL.to_owned(), "false".to_owned());
    world.apply(StoreAction::Update(Object::Node(Box::new(node))));
    world.says("192.0.2.2", "node `n2`, which runs no proxy");
}

#[test]
fn an_address_that_another_node_has_taken_or_that_floats_is_sound() {
    let mut world = World::new();
    world.report(1, NodeState::Down, None);
    world.join(3, "192.0.2.1");
    world.is_content("192.0.2.1 192.0.2.2");
    assert_eq!(advise_without(&world.store.view(), &world.lookups, id(1)), []);
    assert_eq!(advise_without(&world.store.view(), &world.lookups, id(3)).len(), 1);
    world.remove(1);
    world.says("10.0.0.1", "the removed node `n1`");
    let state = world.store.view();
    let mover = Mover::Link { interface: None };
    let change = IngressNodesChange::PutFloating { address: "10.0.0.1".parse().unwrap(), mover };
    world.edit(|stored| ingress::change(&state, stored, &change).unwrap());
    world.is_content("10.0.0.1");
}

#[test]
fn an_address_that_answers_loses_no_clients() {
    let mut world = World::new();
    world.lookups.is_open.insert("192.0.2.1".parse().unwrap(), true);
    world.report(1, NodeState::Down, None);
    world.is_content("192.0.2.1 192.0.2.2");
    world.remove(1);
    assert!(!world.advice("192.0.2.1")[0].loses_clients());
}

#[test]
fn a_foreign_address_counts_only_once_it_is_confirmed() {
    let mut world = World::new();
    world.report(1, NodeState::Down, None);
    world.is_content("198.51.100.1");
    world.edit(|stored| stored.addresses.extend([(id(1), parse("198.51.100.1").collect())]));
    world.says("198.51.100.1", "node `n1`, which is down");
}

#[test]
fn an_answer_outlasts_two_failed_lookups() {
    let mut world = World::new();
    let counts = ["", "192.0.2.1", "", "", ""].map(|answer| world.advice(answer).len());
    assert_eq!(counts, [0, 1, 1, 1, 0]);
}

#[test]
fn names_that_the_cluster_manages_are_not_looked_up() {
    let mut world = World::new();
    world.edit(|stored| stored.settings.records.is_enabled = true);
    assert!(names(&world.store.view()).is_empty());
    world.edit(|stored| stored.settings.records.ignored = [NAME.parse().unwrap()].into());
    assert_eq!(Vec::from_iter(names(&world.store.view())), [NAME]);
}

/// Two ingress nodes, each with a private address and two public ones.
struct World {
    store: Store,
    index: u64,
    lookups: Lookups,
}

impl World {
    fn new() -> Self {
        let mut world = Self { store: Store::new(), index: 0, lookups: Lookups::default() };
        world.apply(StoreAction::RaiseFeatureLevel(level::V0_3));
        world.join(1, "10.0.0.1 192.0.2.1 2001:db8::1");
        world.join(2, "10.0.0.2 192.0.2.2 2001:db8::2");
        let routes = [NAME, "shop.localhost"].map(|it| RouteSpec::new(it.parse().unwrap(), 80));
        let routes = routes.to_vec();
        let spec = ServiceSpec { name: "shop".to_owned(), routes, ..ServiceSpec::default() };
        let service = testing::service(ServiceId::from_bits(1), spec);
        world.apply(StoreAction::Create(Object::Service(Box::new(service))));
        world
    }

    /// Applies the action, and then lets the leader record the addresses, which must take at most
    /// one write.
    fn apply(&mut self, action: StoreAction) {
        let mut next = Some(action);
        for _ in 0..2 {
            let Some(action) = next.take() else { break };
            self.index += 1;
            let time = Timestamp::from_seconds(1_800_000_000);
            let command = Command { time, author: None, actions: vec![action] };
            let outcome = self.store.apply(self.index, &command);
            assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
            next = remember(&self.store.view(), &self.lookups, time);
        }
        assert!(next.is_none(), "the leader keeps writing");
    }

    fn join(&mut self, number: u8, addresses: &str) {
        let mut node = testing::ready_node(id(number));
        node.public_key_digest = [number; 32];
        node.spec.labels.insert(INGRESS_LABEL.to_owned(), "true".to_owned());
        node.description = Some(description(number, addresses));
        self.apply(StoreAction::Create(Object::Node(Box::new(node))));
    }

    fn report(&mut self, number: u8, state: NodeState, addresses: Option<&str>) {
        let status = NodeStatus { state, ..NodeStatus::default() };
        let description = addresses.map(|addresses| Box::new(description(number, addresses)));
        self.apply(StoreAction::SetNodeStatus { node_id: id(number), status, description });
    }

    fn remove(&mut self, number: u8) {
        self.apply(StoreAction::Remove { key: ObjectKey::Node(id(number)), version: None });
    }

    fn edit(&mut self, edit: impl FnOnce(&mut Entrance)) {
        let state = self.store.view();
        let mut stored = ingress::current(&state);
        edit(&mut stored);
        self.apply(ingress::write(&state, stored).unwrap());
    }

    fn advice(&mut self, answer: &str) -> Vec<Advice> {
        self.lookups.note(NAME, parse(answer).collect());
        advise(&self.store.view(), &self.lookups)
    }

    #[track_caller]
    fn says(&mut self, answer: &str, expected: &str) {
        let text: String = self.advice(answer).iter().map(Advice::text).collect();
        assert!(text.contains(expected), "{text}");
    }

    #[track_caller]
    fn is_content(&mut self, answer: &str) {
        assert_eq!(self.advice(answer), []);
    }
}

fn id(number: u8) -> NodeId {
    NodeId::from_bits(number.into())
}

fn parse(addresses: &str) -> impl Iterator<Item = IpAddr> {
    addresses.split_whitespace().map(|address| address.parse().unwrap())
}

fn description(number: u8, addresses: &str) -> NodeDescription {
    NodeDescription {
        hostname: format!("n{number}"),
        local_addresses: parse(addresses).collect(),
        feature_level_max: level::V0_3,
        ..NodeDescription::default()
    }
}
