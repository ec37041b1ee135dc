//! Nodes, volumes and their tasks.

use shoal_model::task::VolumeAttachment;
use shoal_model::volume::status::StandbyCopy;
use shoal_model::volume::{BtrfsSupport, CopyPolicy, SlotKey};
use shoal_model::{
    Availability, ClusterSpec, Node, NodeDescription, NodeId, NodeSpec, ServiceId, Task, TaskId,
    TaskState, Timestamp, Volume, VolumeId, testing,
};
use shoal_store::{Entity, State};
use std::sync::Arc;
use std::time::Duration;

pub(super) const NOW: Timestamp = Timestamp(1_000_000_000_000);
const SLOT: SlotKey = SlotKey { service_id: ServiceId::from_bits(1), slot: 1 };

pub(super) fn node(number: u128) -> NodeId {
    NodeId::from_bits(number)
}

pub(super) fn volume(id: u128, name: &str, holder: u128) -> Volume {
    Volume::new(VolumeId::from_bits(id), name.to_owned(), node(holder))
}

pub(super) fn bound(volume: Volume) -> Volume {
    Volume { bound_slots: [SLOT].into(), ..volume }
}

/// Returns the volume `data` on node 1, with automatic failover. Each standby copy is given by its
/// node and its age in seconds.
pub(super) fn armed(within_s: u64, copies: &[(u128, i64)]) -> Volume {
    let mut data = bound(volume(1, "data", 1));
    data.policy.copies = Some(CopyPolicy {
        count: 2,
        every: Duration::from_secs(1),
        size_bytes: None,
        bytes_per_second_max: None,
        failover_within: Some(Duration::from_secs(within_s)),
    });
    data.status.is_failover_armed = true;
    data.status.copies.extend(copies.iter().map(|(number, age_s)| StandbyCopy {
        node_id: node(*number),
        as_of: Some(Timestamp(NOW.0 - age_s * 1_000_000_000)),
        problem: None,
        snapshots: Vec::new(),
        serial: None,
        images: Vec::new(),
    }));
    data
}

pub(super) fn with_btrfs(number: u128) -> Node {
    let mut description =
        NodeDescription { hostname: format!("host-{number}"), ..NodeDescription::default() };
    description.volumes.btrfs = BtrfsSupport::Native;
    Node {
        spec: NodeSpec { availability: Availability::Active, ..NodeSpec::default() },
        description: Some(description),
        ..testing::ready_node(node(number))
    }
}

/// A task of [`SLOT`] that runs on node 1 and writes these volumes.
pub(super) fn user(volumes: &[&Volume]) -> Task {
    let targets = Vec::from_iter(volumes.iter().map(|volume| format!("/{}", volume.name)));
    let mounts = volumes.iter().zip(&targets).map(|(volume, target)| (&*volume.name, &**target));
    let service =
        testing::service(SLOT.service_id, testing::mounting("web", &Vec::from_iter(mounts)));
    let attached = volumes.iter().map(|volume| VolumeAttachment {
        volume_id: volume.id,
        name: volume.name.clone(),
        must_exist: true,
        epoch: None,
    });
    Task {
        slot: SLOT.slot,
        node_id: Some(node(1)),
        status: testing::status(TaskState::Running),
        volumes: attached.collect(),
        ..testing::task_of(TaskId::from_bits(1), &service)
    }
}

pub(super) fn in_use(volume: &Volume) -> State {
    state_with(&[volume], &[&user(&[volume])])
}

/// Builds a state with three workers, the service `web`, and these volumes and tasks.
pub(super) fn state_with(volumes: &[&Volume], tasks: &[&Task]) -> State {
    let mut all = vec![
        Entity::Cluster(Arc::new(testing::cluster(ClusterSpec::default()))),
        Entity::Service(Arc::new(testing::service(SLOT.service_id, testing::mounting("web", &[])))),
    ];
    all.extend((1..=3).map(|number| Entity::Node(Arc::new(with_btrfs(number)))));
    all.extend(volumes.iter().map(|volume| Entity::Volume(Arc::new(Volume::clone(volume)))));
    all.extend(tasks.iter().map(|task| Entity::Task(Arc::new(Task::clone(task)))));
    State::unchecked(all)
}

/// The same state with one object added or replaced.
pub(super) fn with(state: &State, entity: Entity) -> State {
    State::unchecked(state.entities().chain([entity]).collect())
}
