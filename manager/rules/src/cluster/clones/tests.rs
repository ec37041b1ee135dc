//! Tests in which an original machine, its next boot and its clone all request to act as the same
//! node.

use super::*;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::{
    NodeDescription, NodeId, RaftNodeId, Task, TaskId, TaskState, Timestamp, testing,
};
use shoal_store::Entity;
use std::net::Ipv4Addr;

const NODE: NodeId = NodeId::from_bits(1);
const ORIGINAL: Applicant = machine(1, 1);
const REBOOTED: Applicant = machine(2, 1);
const CLONE: Applicant = machine(3, 2);
const ALIVE: Presence = Presence {
    session: Some((ORIGINAL.boot, ORIGINAL.addr)),
    silence: Duration::ZERO,
    has_answered: true,
};

#[test]
fn a_restart_a_reboot_and_a_new_address_are_no_clones() {
    assert!(is_granted(&node(), ORIGINAL, ALIVE));
    assert!(is_granted(&node(), machine(1, 9), ALIVE));
    assert!(is_granted(&node(), REBOOTED, silent(0)));
    assert!(is_granted(&node(), REBOOTED, Presence { session: ALIVE.session, ..silent(2) }));
    assert!(is_granted(&Node { description: None, ..node() }, CLONE, silent(0)));
}

#[test]
fn only_an_answer_of_the_original_refuses_a_machine() {
    for applicant in [CLONE, REBOOTED] {
        assert_eq!(answer(&node(), applicant, ALIVE), Admission::Refused);
        let unproved = Presence { has_answered: false, ..ALIVE };
        assert_eq!(answer(&node(), applicant, unproved), Admission::Pending);
    }
}

#[test]
fn a_snapshot_replaces_a_silent_machine_once_its_leases_are_over() {
    assert_eq!(answer(&node(), CLONE, silent(1)), Admission::Pending);
    assert!(is_granted(&node(), CLONE, silent(10)));
    let restarting = Node { hold_until: Some(Timestamp(1)), ..node() };
    assert_eq!(answer(&restarting, CLONE, silent(50)), Admission::Pending);

    let mut task = Task { node_id: Some(NODE), ..testing::task(TaskId::from_bits(1)) };
    (task.on_partition, task.status.state) = (OnPartition::Stop, TaskState::Running);
    let fenced = State::unchecked(vec![Entity::Node(node().into()), Entity::Task(task.into())]);
    assert_eq!(evaluate(&fenced, &node(), CLONE, silent(15)), Admission::Pending);
    assert!(matches!(evaluate(&fenced, &node(), CLONE, silent(16)), Admission::Granted { .. }));
}

#[test]
fn a_known_clone_stays_out_however_long_the_original_is_away() {
    let node = after_asking(&node(), CLONE);
    assert!(node.is_cloned());
    let rebooted = Applicant { boot: BootId::from_bits(9), ..marked(CLONE) };
    assert_eq!(answer(&node, rebooted, silent(9_999)), Admission::Refused);
    assert!(is_granted(&node, REBOOTED, silent(0)));
    assert!(!after_asking(&chosen(&node, ORIGINAL).unwrap(), CLONE).is_cloned());
}

#[test]
fn a_chosen_clone_waits_until_the_original_has_stopped() {
    let node = chosen(&after_asking(&node(), CLONE), CLONE).unwrap();
    assert_eq!(answer(&node, marked(CLONE), ALIVE), Admission::Pending);
    assert_eq!(answer(&node, ORIGINAL, silent(0)), Admission::Refused);
    assert_eq!(answer(&node, REBOOTED, silent(0)), Admission::Refused);
    assert!(is_granted(&chosen(&node, ORIGINAL).unwrap(), REBOOTED, silent(0)));

    let node = after_asking(&after_asking(&node, ORIGINAL), CLONE);
    assert!(is_granted(&node, CLONE, silent(0)) && !node.is_cloned());
    assert_eq!(answer(&node, marked(ORIGINAL), silent(9_999)), Admission::Refused);
}

#[test]
fn a_manager_is_the_machine_at_its_address() {
    let addr = (ORIGINAL.addr, 2377).into();
    let node = Node { manager: Some(ManagerStatus { raft_id: RaftNodeId(1), addr }), ..node() };
    let usurped = Presence { session: Some((CLONE.boot, CLONE.addr)), ..ALIVE };
    assert!(is_granted(&node, REBOOTED, usurped));
    assert!(chosen(&after_asking(&node, CLONE), CLONE).is_none());
}

#[test]
fn the_machines_of_a_node_are_bounded_and_have_distinct_names() {
    let node = (10..30).fold(node(), |node, boot| after_asking(&node, machine(boot, 1)));
    let names: std::collections::BTreeMap<_, _> = machines(&node).into_iter().collect();
    assert_eq!(names.len(), OTHER_MACHINES_MAX + 1);
}

const fn machine(boot: u128, host: u8) -> Applicant {
    let addr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, host));
    Applicant { boot: BootId::from_bits(boot), mark: None, addr }
}

fn marked(applicant: Applicant) -> Applicant {
    Applicant { mark: Some(applicant.boot), ..applicant }
}

fn silent(seconds: u64) -> Presence {
    Presence { session: None, silence: Duration::from_secs(seconds), has_answered: false }
}

fn node() -> Node {
    let description = Some(NodeDescription { boot: Some(ORIGINAL.boot), ..Default::default() });
    let mut node = Node { description, ..testing::ready_node(NODE) };
    node.status.addr = ORIGINAL.addr.to_string();
    node
}

fn state(node: &Node) -> State {
    State::unchecked(vec![Entity::Node(node.clone().into())])
}

fn answer(node: &Node, applicant: Applicant, presence: Presence) -> Admission {
    evaluate(&state(node), node, applicant, presence)
}

fn is_granted(node: &Node, applicant: Applicant, presence: Presence) -> bool {
    matches!(answer(node, applicant, presence), Admission::Granted { .. })
}

/// Returns the node as it is after a refused machine has repeated its request.
fn after_asking(node: &Node, applicant: Applicant) -> Node {
    let applicant @ Applicant { boot, mark, addr } = marked(applicant);
    let request = AdmitMachine { boot, mark, is_leaving: false };
    noted(node, request, addr, answer(node, applicant, silent(0))).unwrap_or_else(|| node.clone())
}

fn chosen(node: &Node, applicant: Applicant) -> Option<Node> {
    let request = ChooseMachine { node_id: NODE, machine: applicant.addr.to_string() };
    match choose(&state(node), &request).ok()?.pop() {
        Some(StoreAction::Update(Object::Node(node))) => Some(*node),
        other => panic!("{other:?}"),
    }
}
