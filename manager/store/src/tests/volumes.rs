//! Edge cases of the rules for primary nodes and writers. The states are built by hand, because the
//! control loops never propose most of the changes that these rules reject.

use super::fixture::{self, Log, with_volume};
use crate::rules::Rules as _;
use crate::{Entity, State};
use shoal_model::spec::{MountKind, OnPartition};
use shoal_model::task::VolumeAttachment;
use shoal_model::task::one_off::OneOff;
use shoal_model::volume::found::Doubt;
use shoal_model::volume::status::FormerData;
use shoal_model::volume::{CopyPolicy, DataSource, Fate, SlotKey, Step};
use shoal_model::{NodeId, ServiceId, Task, TaskState, Volume, VolumeId};
use std::sync::Arc;
use std::time::Duration;

const SLOT: SlotKey = SlotKey { service_id: ServiceId::from_bits(1), slot: 1 };

#[test]
fn only_a_doubtful_record_catches_up_with_a_higher_epoch() {
    let is_allowed = |doubt, epoch| {
        let mut before = Volume { epoch: 5, ..volume(1, "data", 1) };
        before.status.doubt = doubt;
        Volume { epoch, ..before.clone() }.forbidden_change(&before).is_none()
    };
    let doubtful = [4, 5, 6].map(|epoch| is_allowed(Some(Doubt::Recovered), epoch));
    assert_eq!(doubtful, [false, true, true]);
    assert_eq!([4, 5, 6].map(|epoch| is_allowed(None, epoch)), [false, true, false]);
}

#[test]
fn no_switch_gives_two_holders_the_same_epoch() {
    let may_switch = |epoch| {
        let before = Volume { epoch, ..moving(Step::Finishing) };
        let mut after =
            Volume { epoch: before.next_epoch(), node_id: node(2), ..moving(Step::Activating) };
        let (node_id, fate) = (node(1), Fate::Keep);
        after.status.former = vec![FormerData {
            node_id,
            epoch,
            fate,
            retained_as: None,
            replaced_at: None,
            copy_snapshot: None,
        }];
        after.status.awaits_data = true;
        after.forbidden_change(&before).is_none()
    };
    assert_eq!([1, u64::MAX].map(may_switch), [true, false]);
}

#[test]
fn a_slot_needs_its_service_and_has_one_volume_of_a_name() {
    let state = state_with(&[&bound(volume(1, "data", 1))], &[]);
    bound(volume(2, "logs", 2)).check(&state, None).unwrap();
    bound(volume(2, "data", 2)).check(&state, None).unwrap_err();
    let bound_slots = [SlotKey { service_id: ServiceId::from_bits(9), ..SLOT }].into();
    Volume { bound_slots, ..volume(2, "logs", 2) }.check(&state, None).unwrap_err();
}

#[test]
fn data_is_neither_sent_for_the_last_time_nor_replaced_under_a_task() {
    let data = volume(1, "data", 1);
    let state = state_with(&[&data], &[&user(&[&data])]);
    moving(Step::Stopping).check(&state, Some(&data)).unwrap();
    moving(Step::Finishing).check(&state, Some(&data)).unwrap_err();
    let mut awaiting = data.clone();
    awaiting.status.awaits_data = true;
    awaiting.check(&state, Some(&data)).unwrap_err();
}

#[test]
fn failover_is_armed_only_with_its_policy_and_with_fenced_tasks() {
    let is_allowed = |data: &Volume, on_partition| {
        let state = state_with(&[data], &[&Task { on_partition, ..user(&[data]) }]);
        data.check(&state, Some(data)).is_ok()
    };
    let mut data = armed();
    assert!(is_allowed(&data, OnPartition::Stop) && !is_allowed(&data, OnPartition::Keep));
    data.policy.copies = None;
    assert!(!is_allowed(&data, OnPartition::Stop));
}

#[test]
fn a_volume_and_one_that_is_on_its_way_never_share_a_name_on_a_node() {
    let (resting, namesake) = (volume(1, "data", 1), volume(2, "data", 2));
    let state = state_with(&[&resting, &namesake], &[]);
    moving(Step::Staging).check(&state, Some(&resting)).unwrap_err();
    namesake.check(&state_with(&[&moving(Step::Staging)], &[]), None).unwrap_err();
}

#[test]
fn the_one_writer_of_a_volume_admits_only_readers_and_its_own_successor() {
    let mut data = volume(1, "data", 1);
    data.policy.one_writer = true;
    let first = user(&[&data]);
    let has_rival = |first: &Task, next: &Task| {
        state_with(&[&data], &[first]).rival_writer(next, node(1), &[]).is_some()
    };
    assert!(!has_rival(&first, &writer(1)) && has_rival(&first, &writer(2)));
    let mut reader = first;
    Arc::make_mut(&mut reader.spec).container.mounts[0].read_only = true;
    assert!(!has_rival(&reader, &writer(2)));
}

#[test]
fn a_shared_volume_has_one_writer_on_all_nodes_together() {
    let [mut here, there] =
        [1, 2].map(|number| Volume { shared: true, ..volume(number, "data", number) });
    here.policy.one_writer = true;
    let state = state_with(&[&here, &there], &[&Task { slot: 0, ..user(&[&here]) }]);
    let has_rival = |number| {
        let global = Task { node_id: Some(node(number)), ..writer(0) };
        state.rival_writer(&global, node(number), &[]).is_some()
    };
    assert_eq!([1, 2].map(has_rival), [false, true]);
}

#[test]
fn a_one_off_task_is_the_one_writer_of_its_paths_within_its_service_and_node() {
    let binding = |path: &str| {
        let mut task = writer(1);
        Arc::make_mut(&mut task.spec).container.mounts[0].kind =
            MountKind::Bind { source: path.to_owned(), propagation: String::new() };
        task
    };
    let state = state_with(&[], &[]);
    let one_off = Task { one_off: Some(OneOff::default()), ..binding("/srv") };
    let meets = |task: &Task, placed: &Task, number| {
        state.rival_writer(task, node(1), &[(placed, node(number))]).is_some()
    };
    assert!(meets(&one_off, &binding("/srv"), 1) && meets(&binding("/srv"), &one_off, 1));
    assert!(!meets(&one_off, &binding("/srv"), 2) && !meets(&one_off, &binding("/etc"), 1));
    assert!(!meets(&one_off, &Task { service_id: ServiceId::from_bits(2), ..binding("/srv") }, 1));
    assert!(!meets(&binding("/srv"), &binding("/srv"), 1));
}

fn node(number: u128) -> NodeId {
    NodeId::from_bits(number)
}

fn volume(id: u128, name: &str, holder: u128) -> Volume {
    Volume::new(VolumeId::from_bits(id), name.to_owned(), node(holder))
}

fn bound(volume: Volume) -> Volume {
    Volume { bound_slots: [SLOT].into(), ..volume }
}

/// The volume `data` while it is being moved from node 1 to node 2.
fn moving(step: Step) -> Volume {
    let mut data = volume(1, "data", 1);
    data.status.operation = Some(fixture::operation(DataSource::Holder, node(2), step));
    data
}

/// The volume `data` on node 1, with automatic failover.
fn armed() -> Volume {
    let mut data = bound(volume(1, "data", 1));
    data.policy.copies = Some(CopyPolicy {
        count: 2,
        every: Duration::from_secs(1),
        size_bytes: None,
        bytes_per_second_max: None,
        failover_within: Some(Duration::from_secs(60)),
    });
    data.status.is_failover_armed = true;
    data
}

/// A new task that mounts the volume `data` for writing.
fn writer(slot: u64) -> Task {
    with_volume(fixture::task(2, slot), "data")
}

/// A task of [`SLOT`] that runs on node 1 and writes these volumes.
fn user(volumes: &[&Volume]) -> Task {
    let status = fixture::status(TaskState::Running);
    let mut task = Task { node_id: Some(node(1)), status, ..fixture::task(1, SLOT.slot) };
    for Volume { id, name, .. } in volumes {
        task = with_volume(task, name);
        task.volumes.push(VolumeAttachment {
            volume_id: *id,
            name: name.clone(),
            must_exist: true,
            epoch: None,
        });
    }
    task
}

/// Builds a state with three workers, a service and the given objects, without validating them.
fn state_with(volumes: &[&Volume], tasks: &[&Task]) -> State {
    let mut state = Log::with_nodes().state;
    let nodes = (1..=3).map(|number| Entity::Node(Arc::new(fixture::node(number))));
    let volumes = volumes.iter().map(|volume| Entity::Volume(Arc::new(Volume::clone(volume))));
    let tasks = tasks.iter().map(|task| Entity::Task(Arc::new(Task::clone(task))));
    for entity in nodes.chain(volumes).chain(tasks) {
        state.put(entity);
    }
    state
}
