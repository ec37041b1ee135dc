//! Tests of services that behave as under Compose: implied jobs, slow starts and anonymous volumes.

use super::scripts::step;
use super::stacks::{LONG, PRUNE, deploy, service, stages};
use super::world::World;
use shoal_model::spec::PortConfig;
use shoal_model::spec::lifecycle::{AnonymousVolume, Lifecycle, StartGrace};
use shoal_model::stack::Content;
use shoal_model::store::command::StoreAction;
use shoal_model::task::ContainerStatus;
use shoal_model::{Availability, ContainerId, NodeId, ServiceSpec, Task, TaskState};
use shoal_rules::guards::nodes::check_drain_keeps_databases;
use std::time::Duration;

#[test]
fn a_new_service_that_exits_during_its_deployment_is_a_job_and_stays_one() {
    let mut world = deploying(|_| {});
    for version in ["2", "3"] {
        world.report_end("app.1", TaskState::Complete);
        world.wait(LONG);
        assert_eq!((stages(&world).as_str(), world.containers()), ("Completed Converged", 0));
        assert!(world.service("app").spec.job.is_some());
        release(&mut world, version, |_| {});
    }
}

#[test]
fn a_service_is_still_new_after_a_deployment_that_has_not_completed() {
    let mut world = deploying(|_| {});
    release(&mut world, "2", |_| {});
    world.report_end("app.1", TaskState::Complete);
    world.wait(LONG);
    assert_eq!((stages(&world).as_str(), world.containers()), ("Completed Converged", 0));
}

#[test]
fn a_service_that_has_outlived_its_first_deployment_is_always_restarted() {
    let mut world = deploying(|_| {});
    assert!(running(&world).terms.may_complete);
    world.wait(Duration::from_secs(3));
    assert!(!running(&world).terms.may_complete);
    release(&mut world, "2", |_| {});
    world.report_end("app.1", TaskState::Complete);
    world.wait(LONG);
    assert_eq!((world.service("app").spec.job, world.containers()), (None, 1));
}

#[test]
fn a_first_deployment_waits_ten_minutes_for_a_task_that_is_not_ready() {
    let mut world = deploying(|_| {});
    step(&mut world, "starting app");
    world.settle();
    assert_eq!(running(&world).terms.start_grace, StartGrace::Milliseconds(600_000));
    world.wait(Duration::from_secs(590));
    assert_eq!(stages(&world), "Releasing Released");
    world.wait(Duration::from_secs(45));
    assert!(stages(&world).contains("`app.1` is not ready after 600s"), "{}", stages(&world));
}

#[test]
fn a_release_stays_with_anonymous_volumes_even_if_the_old_task_is_in_its_way() {
    let with_port = |spec: &mut ServiceSpec| {
        spec.endpoint.ports.push(PortConfig { target: 80, published: 80, ..Default::default() });
    };
    let changes: [fn(&mut ServiceSpec); 2] = [|_| {}, with_port];
    for change in changes {
        let (mut world, old, _) = with_volume_on_the_fuller_node(change);
        release(&mut world, "2", change);
        world.wait(LONG);
        let new = running(&world);
        assert_eq!((new.node_id, new.terms.inherits_from), (old.node_id, Some(old.id)));
    }
}

#[test]
fn anonymous_volumes_outlast_a_version_that_cannot_start() {
    let (mut world, old, _) = with_volume_on_the_fuller_node(|_| {});
    world.set_history(2);
    world.sick.insert(old.service_id, TaskState::Failed);
    release(&mut world, "2", |_| {});
    world.wait(LONG);
    world.sick.clear();
    release(&mut world, "3", |_| {});
    world.wait(LONG * 3);
    let new = running(&world);
    assert_eq!((new.node_id, new.terms.inherits_from), (old.node_id, Some(old.id)));
}

#[test]
fn anonymous_volumes_pin_no_task() {
    let (mut world, _, other) = with_volume_on_the_fuller_node(|_| {});
    world.set_availability("a", Availability::Drain);
    world.wait(LONG);
    assert_eq!(running(&world).node_id, Some(other));
}

#[test]
fn a_drain_and_its_plan_refuse_to_start_a_database_without_its_anonymous_volume() {
    let (mut world, task, _) = with_volume_on_the_fuller_node(|_| {});
    let node = world.node("a");
    assert!(check_drain_keeps_databases(&world.state, node).is_ok());
    let mut status = Box::new(running(&world).status);
    status.anonymous_volumes[0].target = "/var/lib/postgresql/data".to_owned();
    world.apply(vec![StoreAction::SetTaskStatus { task_id: task.id, status }]);
    let refusal = check_drain_keeps_databases(&world.state, node).unwrap_err().error.message;
    assert!(refusal.contains("starts WITHOUT its data"), "{refusal}");
}

/// Returns the task that has the volume, and the other node, which is empty.
fn with_volume_on_the_fuller_node(change: fn(&mut ServiceSpec)) -> (World, Task, NodeId) {
    let mut world = deploying(change);
    step(&mut world, "service filler 3");
    world.wait(LONG);
    let task = running(&world);
    let mut status = Box::new(task.status.clone());
    let container_id = ContainerId::from_bytes([1; 32]);
    status.container =
        Some(ContainerStatus { container_id, pid: 1, exit_code: 0, has_volumes: true });
    status.anonymous_volumes =
        vec![AnonymousVolume { target: "/data".to_owned(), name: "0".repeat(64), has_data: true }];
    world.apply(vec![StoreAction::SetTaskStatus { task_id: task.id, status }]);
    let other = world.add_node("b", &[]);
    (world, task, other)
}

/// Returns a world in which the task of `app` has just started, during the first deployment.
fn deploying(change: fn(&mut ServiceSpec)) -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    release(&mut world, "1", change);
    world
}

fn release(world: &mut World, version: &str, change: fn(&mut ServiceSpec)) {
    let mut item = service("app", version, &[]);
    let Content::Service(app) = &mut item.content else { unreachable!() };
    (app.spec.task.lifecycle, app.spec.may_be_job) = (Lifecycle::Compose, true);
    change(&mut app.spec);
    deploy(world, vec![item], PRUNE);
    world.settle();
}

fn running(world: &World) -> Task {
    Task::clone(world.running().find(|task| task.service_name == "app").unwrap())
}
