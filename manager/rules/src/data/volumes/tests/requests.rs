//! Tests the refusals that keep a user's request from losing data.

use super::fixture::{NOW, armed, in_use, node, state_with, with, with_btrfs};
use crate::data::volumes::changes::operation;
use crate::requests::volume::removal;
use crate::requests::volume_data::{cancel, replacement};
use crate::{Failure, IdSource};
use shoal_model::control::request::ReplaceVolumeData;
use shoal_model::volume::{DataSource, Operation, Step};
use shoal_model::{NodeState, OperationId, Volume};
use shoal_store::Entity;
use std::sync::Arc;

#[test]
fn data_is_replaced_only_if_what_the_user_says_of_its_holder_can_be_true() {
    for (source, holder, is_said_off, refusal) in [
        (DataSource::Holder, NodeState::Ready, false, None),
        (DataSource::Holder, NodeState::Down, true, Some("does not respond")),
        (DataSource::Copy, NodeState::Ready, false, Some("has newer data than any standby copy")),
        (DataSource::Copy, NodeState::Down, false, Some("may still be running")),
        (DataSource::Copy, NodeState::Down, true, None),
        (DataSource::Empty, NodeState::Ready, false, None),
        (DataSource::Empty, NodeState::Ready, true, Some("so it is not off")),
        (DataSource::Empty, NodeState::Down, false, Some("may still be running")),
        (DataSource::Empty, NodeState::Down, true, None),
    ] {
        check(replace(&data(None), source, holder, is_said_off), refusal);
    }
}

#[test]
fn an_operation_gives_way_only_if_it_is_stuck_after_its_switch() {
    for (step, holder, refusal) in [
        (Step::Staging, NodeState::Ready, Some("is in progress")),
        (Step::Staging, NodeState::Down, Some("is in progress")),
        (Step::Activating, NodeState::Ready, Some("is in progress")),
        (Step::Activating, NodeState::Down, None),
    ] {
        let is_said_off = holder == NodeState::Down;
        check(replace(&data(Some(step)), DataSource::Empty, holder, is_said_off), refusal);
    }
}

#[test]
fn an_operation_is_cancelled_only_before_its_switch() {
    for (step, repeated, refusal) in [
        (Some(Step::Staging), false, None),
        (Some(Step::Finishing), false, None),
        (Some(Step::Activating), true, Some("has already switched over")),
        (None, false, Some("has no operation")),
        (None, true, None),
    ] {
        let data = data(step);
        check(cancel(&in_use(&data), data.id, repeated, NOW).map(drop), refusal);
    }
}

#[test]
fn a_volume_is_removed_only_without_a_task_and_without_an_operation() {
    for (is_used, step, refusal) in [
        (false, None, None),
        (false, Some(Step::Staging), Some("is in progress")),
        (true, Some(Step::Staging), Some("is used by task")),
    ] {
        let data = data(step);
        let state = if is_used { in_use(&data) } else { state_with(&[&data], &[]) };
        check(removal(&state, &data).map(drop), refusal);
    }
}

#[track_caller]
fn check(outcome: Result<(), Failure>, refusal: Option<&str>) {
    match (outcome, refusal) {
        (Ok(()), None) => {}
        (Err(failure), Some(part)) if failure.error.message.contains(part) => {}
        (outcome, _) => panic!("{outcome:?}, but the expected refusal is {refusal:?}"),
    }
}

/// Returns a volume on node 1 with a copy on node 2. If `step` is given, the volume is at that step
/// of a move to node 2.
fn data(step: Option<Step>) -> Volume {
    let mut data = Volume { materialized: true, ..armed(60, &[(2, 1)]) };
    let begun = operation(OperationId::from_bits(1), DataSource::Holder, node(2), NOW);
    data.status.operation = step.map(|step| Operation { step, ..begun });
    data
}

fn replace(
    data: &Volume,
    source: DataSource,
    holder: NodeState,
    holder_is_off: bool,
) -> Result<(), Failure> {
    let mut first = with_btrfs(1);
    first.status.state = holder;
    let state = with(&in_use(data), Entity::Node(Arc::new(first)));
    let request = ReplaceVolumeData {
        volume_id: data.id,
        id: OperationId::from_bits(2),
        source,
        target: None,
        holder_is_off,
        force: false,
    };
    replacement(&state, &request, false, NOW, &NoIds).map(|actions| assert_eq!(actions.len(), 1))
}

struct NoIds;

impl IdSource for NoIds {
    fn bits(&self) -> u128 {
        panic!("the operation of a single volume has the id of its request")
    }
}
