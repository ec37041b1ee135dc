//! Tests the decisions about a floating IP among the ingress nodes 1, 2 and 3. Node 1 is the
//! leader.

use super::*;
use crate::ingress::forget_holders;
use crate::ingress::members::newcomer;
use shoal_model::ingress::certificate::ApiAccess;
use shoal_model::ingress::floating_ip::{Mac, Mover};
use shoal_model::route::proxy::INGRESS_LABEL;
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{ClusterSpec, testing};
use std::net::{IpAddr, Ipv4Addr};

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100));
const HOLD: Role = Role::Hold { is_contested: false };
const RIVAL: Obstacle = Obstacle::Rival(Mac([2; 6]));

#[test]
fn a_new_address_waits_for_a_free_link_and_goes_to_a_node_that_does_not_lead() {
    let mut world = World::new(Mover::Link { interface: None });
    world.answer(1, Role::Probe, None);
    assert_eq!(world.step().holder, None);
    (1..=3).for_each(|number| world.answer(number, Role::Probe, Some(RIVAL)));
    let problem = FloatingProblem::Obstacle { node_id: id(1), obstacle: RIVAL };
    assert_eq!((world.step().holder, world.step().problem), (None, Some(problem)));
    world.obey();
    assert_eq!((world.step().holder, world.step().problem), (Some(id(2)), None));
}

#[test]
fn an_address_leaves_a_failed_node_at_once_and_does_not_return() {
    let mut world = World::settled(Mover::Link { interface: None });
    world.stand(2, IngressNodeState::Failed);
    assert_eq!(world.step().holder, Some(id(3)));
    assert_eq!(world.role(3), Role::Hold { is_contested: true });
    world.stand(2, IngressNodeState::Serving);
    world.obey();
    assert_eq!((world.step().holder, world.role(3)), (Some(id(3)), HOLD));
}

#[test]
fn an_address_stays_if_nobody_serves_or_only_the_holders_daemon_is_silent() {
    let mut world = World::settled(Mover::Link { interface: None });
    world.known.answers.insert(id(2), Answer::Silence { missed_hand_overs: 0 });
    assert_eq!(world.step().holder, Some(id(2)));
    world.answer(2, HOLD, Some(RIVAL));
    assert_eq!(world.step().holder, Some(id(2)));
    (1..=3).for_each(|number| world.stand(number, IngressNodeState::Failed));
    world.obey();
    let next = world.step();
    assert_eq!((next.holder, next.problem), (Some(id(2)), Some(FloatingProblem::NoNode)));
}

#[test]
fn a_holder_without_its_link_gives_way_to_a_node_that_has_one() {
    let mut world = World::settled(Mover::Link { interface: None });
    world.answer(2, HOLD, Some(Obstacle::LinkDown));
    world.answer(3, Role::StandBy, Some(Obstacle::NoLink));
    assert_eq!(world.step().holder, Some(id(1)));
}

#[test]
fn a_node_that_leaves_hands_over_and_keeps_the_address_until_the_provider_has_moved_it() {
    let mut world = World::settled(Mover::Hook { url: "http://hook.test".into(), secret: None });
    world.stand(2, IngressNodeState::Leaving);
    assert_eq!((world.step().holder, world.role(2)), (Some(id(2)), Role::HandOver));
    assert!(is_moving_from(&world.ingress_nodes, id(2)));
    world.obey();
    assert_eq!(world.step().holder, Some(id(3)));
    world.known.assignment = Some(Err(Quote::new("busy")));
    world.obey();
    assert_eq!(world.step().problem, Some(FloatingProblem::Provider(Quote::new("busy"))));
    assert_eq!(world.role(2), Role::Keep);
    world.known.assignment = Some(Ok(()));
    world.step();
    assert!(is_moving_from(&world.ingress_nodes, id(2)));
    world.obey();
    assert_eq!(world.step().problem, None);
    assert!(!is_moving_from(&world.ingress_nodes, id(2)));
}

#[test]
fn a_holder_that_has_not_been_heard_lately_still_gets_the_chance_to_hand_over() {
    let mut world = World::settled(Mover::Link { interface: None });
    world.stand(2, IngressNodeState::Leaving);
    world.known.answers.remove(&id(2));
    assert_eq!((world.step().holder, world.role(2)), (Some(id(2)), Role::HandOver));
    for missed_hand_overs in 0..HAND_OVER_TRIES {
        world.known.answers.insert(id(2), Answer::Silence { missed_hand_overs });
        assert_eq!((world.step().holder, world.role(2)), (Some(id(2)), Role::HandOver));
    }
    world.known.answers.insert(id(2), Answer::Silence { missed_hand_overs: HAND_OVER_TRIES });
    assert_eq!(world.step().holder, Some(id(3)));
}

#[test]
fn a_node_without_a_server_at_hetzner_is_named_and_is_no_standby() {
    let mut world = World::settled(Mover::Hetzner(ApiAccess { secret: "token".into(), url: None }));
    world.known.note_no_server(&world.ingress_nodes.floating[&ADDRESS], id(3));
    let next = world.step();
    let problem = FloatingProblem::Obstacle { node_id: id(3), obstacle: Obstacle::NoLink };
    assert!(!loses_clients(&world.state, &world.ingress_nodes, &next));
    assert_eq!((next.able, next.problem), (BTreeSet::from([id(1), id(2)]), Some(problem)));
    world.stand(2, IngressNodeState::Failed);
    assert_eq!(world.step().holder, Some(id(1)));
}

#[test]
fn a_new_leader_changes_nothing() {
    let mut world = World::settled(Mover::Hook { url: "http://hook.test".into(), secret: None });
    let before = world.step();
    world.known = Knowledge::default();
    assert_eq!(world.step(), before);
}

#[test]
fn a_restored_cluster_takes_no_address_from_its_original() {
    let mut world = World::settled(Mover::Link { interface: None });
    forget_holders(&mut world.ingress_nodes);
    assert_eq!((1..=3).map(|number| world.role(number)).collect::<Vec<_>>(), [Role::Probe; 3]);
    let mut world = World::settled(Mover::Hook { url: "http://hook.test".into(), secret: None });
    forget_holders(&mut world.ingress_nodes);
    assert!(world.ingress_nodes.floating.is_empty());
}

struct World {
    state: State,
    ingress_nodes: Entrance,
    known: Knowledge,
    hands_over: bool,
}

fn id(number: u128) -> NodeId {
    NodeId::from_bits(number)
}

impl World {
    fn new(mover: Mover) -> Self {
        let cluster = Object::Cluster(Box::new(testing::cluster(ClusterSpec::default())));
        let mut actions = vec![StoreAction::Create(cluster)];
        let mut ingress_nodes = Entrance::default();
        for number in 1..=3 {
            let mut node = testing::ready_node(id(number));
            node.spec.labels.insert(INGRESS_LABEL.to_owned(), "true".to_owned());
            actions.push(StoreAction::Create(Object::Node(Box::new(node))));
        }
        let mut state = State::default();
        let (outcome, _) = state.apply(1, &Command { time: Timestamp(1), author: None, actions });
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
        ingress_nodes.floating.insert(ADDRESS, FloatingAddress::new(mover));
        let known = Knowledge { leader: Some(id(1)), ..Knowledge::default() };
        let mut world = Self { state, ingress_nodes, known, hands_over: false };
        (1..=3).for_each(|number| world.stand(number, IngressNodeState::Serving));
        world
    }

    /// Creates a setup in which node 2 owns the address.
    fn settled(mover: Mover) -> Self {
        let mut world = Self::new(mover);
        world.known.assignment = Some(Ok(()));
        for _ in 0..2 {
            world.obey();
            world.step();
        }
        assert!(world.step().is_settled);
        world
    }

    fn stand(&mut self, number: u128, standing: IngressNodeState) {
        let member = newcomer(standing, Timestamp(1));
        self.ingress_nodes.members.insert(id(number), member);
    }

    fn role(&self, number: u128) -> Role {
        role(&self.ingress_nodes.floating[&ADDRESS], self.hands_over, id(number))
    }

    fn answer(&mut self, number: u128, role: Role, obstacle: Option<Obstacle>) {
        self.known.answers.insert(id(number), Answer::Given { role, obstacle });
    }

    /// Makes every node carry out its instructions.
    fn obey(&mut self) {
        (1..=3).for_each(|number| self.answer(number, self.role(number), None));
    }

    fn step(&mut self) -> FloatingAddress {
        let stored = &self.ingress_nodes.floating[&ADDRESS];
        let taken = step(&self.state, &self.ingress_nodes, stored, &self.known, Timestamp(2));
        let next = taken.next.unwrap();
        self.hands_over = taken.hands_over;
        self.ingress_nodes.floating.insert(ADDRESS, next.clone());
        next
    }
}
