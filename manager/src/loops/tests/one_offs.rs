//! Tests of how one-off tasks interact with the loops that manage replicas.

use super::world::World;
use shoal_model::control::request::CreateOneOff;
use shoal_model::spec::{Mount, MountKind};
use shoal_model::store::command::StoreAction;
use shoal_model::task::ContainerStatus;
use shoal_model::task::one_off::{OneOffSpec, VolumeAccess};
use shoal_model::{Availability, ContainerId, ServiceSpec, Task, TaskId, TaskState, TaskStatus};
use shoal_rules::service::one_off::{WAIT_MAX, clean_up, creation};
use shoal_rules::task::in_rotation;
use std::collections::BTreeMap;

const ID: TaskId = TaskId::from_bits(7);

#[test]
fn a_one_off_task_is_no_replica() {
    let mut world = world_with(None);
    run(&mut world, VolumeAccess::Exclusive);
    assert_eq!(world.containers(), 2);
    assert!(!in_rotation(&world.state, &one_off(&world)));
    world.scale("db", 0);
    world.settle();
    assert_eq!((world.containers(), one_off(&world).desired), (1, TaskState::Running));
    world.scale("db", 1);
    world.settle();
    assert_eq!(world.containers(), 2);
}

#[test]
fn it_joins_the_writer_of_its_data_only_if_its_user_says_so() {
    for kind in data() {
        for (access, containers) in [
            (VolumeAccess::Exclusive, 1),
            (VolumeAccess::Shared, 2),
            (VolumeAccess::ReadOnly, 2),
            (VolumeAccess::None, 2),
        ] {
            let mut world = world_with(Some(kind.clone()));
            run(&mut world, access);
            assert_eq!(world.containers(), containers, "{access:?} of {kind:?}");
        }
    }
}

#[test]
fn a_replica_waits_while_it_writes() {
    for kind in data() {
        let mut world = world_with(Some(kind));
        world.scale("db", 0);
        world.settle();
        run(&mut world, VolumeAccess::Exclusive);
        let holder = one_off(&world).node_id.unwrap();
        let other = if holder == world.node("a") { "b" } else { "a" };
        world.set_availability(other, Availability::Pause);
        world.scale("db", 1);
        world.settle();
        assert_eq!(Vec::from_iter(world.running().map(|task| task.id)), [ID]);
        world.apply(vec![StoreAction::SetDesired { task_id: ID, desired: TaskState::Remove }]);
        world.settle();
        assert_eq!(Vec::from_iter(world.running().map(|task| task.name())), ["db.1"]);
    }
}

#[test]
fn only_a_task_without_a_process_has_a_time_limit() {
    for (pid, actions) in [(0, 1), (42, 0)] {
        let mut world = world_with(None);
        run(&mut world, VolumeAccess::Exclusive);
        let container_id = ContainerId::from_bytes([1; 32]);
        let container = ContainerStatus { container_id, pid, exit_code: 0, has_volumes: false };
        let status = TaskStatus { container: Some(container), ..one_off(&world).status };
        world.apply(vec![StoreAction::SetTaskStatus { task_id: ID, status: Box::new(status) }]);
        let due =
            |world: &World| clean_up(&world.state, world.wall().into(), &BTreeMap::new()).actions;
        assert_eq!(due(&world), []);
        world.skip(WAIT_MAX);
        assert_eq!(due(&world).len(), actions, "pid {pid}");
    }
}

fn data() -> [MountKind; 2] {
    let volume = MountKind::Volume {
        name: "data".to_owned(),
        driver: String::new(),
        options: BTreeMap::new(),
        labels: BTreeMap::new(),
        no_copy: false,
    };
    [volume, MountKind::Bind { source: "/srv/data".to_owned(), propagation: String::new() }]
}

/// Two nodes, and the service `db` with one replica.
fn world_with(data: Option<MountKind>) -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    world.add_node("b", &[]);
    let mut spec = ServiceSpec { name: "db".to_owned(), ..ServiceSpec::default() };
    spec.task.container.image = "postgres".to_owned();
    spec.task.container.mounts.extend(data.map(|kind| Mount {
        kind,
        target: "/data".to_owned(),
        read_only: false,
        options: Default::default(),
    }));
    world.add_service(spec);
    world.settle();
    world
}

fn run(world: &mut World, volumes: VolumeAccess) {
    let spec = OneOffSpec { args: vec!["sh".to_owned()], volumes, ..OneOffSpec::default() };
    let service_id = world.service("db").id;
    let request =
        CreateOneOff { id: ID, service_id, slot: None, node_id: None, spec: Box::new(spec) };
    let actions = creation(&world.state, &request, world.wall(), &world.ids).unwrap();
    world.apply(actions);
    world.settle();
}

fn one_off(world: &World) -> Task {
    Task::clone(world.state.task(ID).unwrap())
}
