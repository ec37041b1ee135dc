//! Tests of abandoned tasks, and of the rule that only one task of a fenced slot may run.

use super::fixture::{Log, create_task, desire, endpoint, report, task};
use shoal_model::cluster::level;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{NodeId, NodeState, NodeStatus, Task, TaskId, TaskState};

const GIVE_UP: StoreAction = StoreAction::GiveUp { task_id: TaskId::from_bits(1) };

fn fenced(id: u128, desired: TaskState) -> StoreAction {
    create_task(Task { on_partition: OnPartition::Stop, desired, ..task(id, 1) })
}

fn node_is(state: NodeState) -> StoreAction {
    let status = NodeStatus { state, ..NodeStatus::default() };
    StoreAction::SetNodeStatus { node_id: NodeId::from_bits(1), status, description: None }
}

/// Returns a log in which task 1 runs on node 1, and task 2 waits in the same slot with the desired
/// state `Ready`.
fn slot_at(feature_level: u32) -> Log {
    let mut log = Log::with_nodes();
    log.ok(vec![StoreAction::RaiseFeatureLevel(feature_level), fenced(1, TaskState::Running)]);
    log.ok(vec![log.assign(1, 1), report(1, TaskState::Running), fenced(2, TaskState::Ready)]);
    log
}

fn assert_blocked(log: &mut Log) {
    for start in [desire(2, TaskState::Running), fenced(3, TaskState::Running)] {
        let rejection = log.refused(vec![start]).to_string();
        assert!(rejection.contains("another task of its fenced slot"), "{rejection}");
    }
}

#[test]
fn a_fenced_task_starts_only_once_the_other_has_ended_or_is_given_up() {
    for end in [report(1, TaskState::Shutdown), GIVE_UP] {
        let mut log = slot_at(level::V0_4);
        assert_blocked(&mut log);
        log.ok(vec![desire(1, TaskState::Shutdown), node_is(NodeState::Down)]);
        assert_blocked(&mut log);
        log.ok(vec![end]);
        log.ok(vec![desire(2, TaskState::Running)]);
    }
}

#[test]
fn the_entries_of_an_older_leader_are_applied_as_that_has_applied_them() {
    slot_at(level::V0_3).ok(vec![desire(2, TaskState::Running)]);
}

#[test]
fn a_task_is_given_up_only_while_its_node_is_down_and_then_for_good() {
    let mut log = slot_at(level::V0_4);
    log.refused(vec![GIVE_UP]);
    log.ok(vec![node_is(NodeState::Down), GIVE_UP, node_is(NodeState::Ready)]);
    let stored = log.task(1).clone();
    assert!(stored.is_given_up && stored.desired == TaskState::Shutdown);
    let revived = Box::new(Task { is_given_up: false, ..stored });
    log.refused(vec![StoreAction::Update(Object::Task(revived))]);
}

#[test]
fn a_fenced_task_that_has_failed_blocks_its_slot_no_longer() {
    let mut log = slot_at(level::V0_4);
    log.ok(vec![report(1, TaskState::Failed), desire(2, TaskState::Running)]);
}

#[test]
fn only_an_assignment_makes_a_task_assigned_and_it_can_be_updated_afterwards() {
    let mut log = Log::with_nodes();
    let mut assigned = task(1, 1);
    assigned.status.state = TaskState::Assigned;
    let addressed = Task { endpoints: vec![endpoint(1, "10.0.0.2")], ..task(1, 1) };
    for new in [assigned, addressed] {
        let rejection = log.refused(vec![create_task(new)]).to_string();
        assert!(rejection.contains("a new task must be new or pending"), "{rejection}");
    }
    log.ok(vec![fenced(1, TaskState::Running)]);
    log.ok(vec![log.assign(1, 1)]);
    let stopped = Box::new(Task { desired: TaskState::Shutdown, ..log.task(1).clone() });
    log.ok(vec![StoreAction::Update(Object::Task(stopped))]);
}
