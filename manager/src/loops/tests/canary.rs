//! Tests of canary releases: two versions run side by side, until the trial ends.

use super::scripts::step;
use super::world::World;
use crate::netfeed;
use shoal_model::control::Phase;
use shoal_model::network::NetworkAttachment;
use shoal_model::route::RouteSpec;
use shoal_model::service::UpdateStatus;
use shoal_model::{ServiceMode, ServiceSpec, TaskId};
use shoal_rules::service::progress;
use shoal_rules::service::{try_out, update};
use std::collections::BTreeSet;

const FOUR: ServiceMode = ServiceMode::Replicated { replicas: 4 };

pub(super) fn play(world: &mut World, lines: &str) {
    for line in lines.split(';') {
        step(world, line.trim());
        world.settle();
    }
}

pub(super) fn shop(mode: ServiceMode) -> World {
    let mut world = World::new();
    play(&mut world, "node a; node b; node c; mesh a; mesh b; mesh c; network net 10.1.0.0/24");
    let routes = vec![RouteSpec::new("shop.test".parse().unwrap(), 80)];
    let mut spec = ServiceSpec { name: "web".to_owned(), mode, routes, ..ServiceSpec::default() };
    spec.task.container.image = "shop:1".to_owned();
    spec.task.container.args = vec!["old".to_owned()];
    spec.task.networks =
        vec![NetworkAttachment { network_id: world.network("net"), aliases: Vec::new() }];
    world.add_service(spec);
    play(&mut world, "wait 6");
    world
}

pub(super) fn start(world: &mut World, argument: &str, percent: u8) {
    let stored = world.service("web");
    let mut spec = stored.spec.clone();
    spec.task.container.args = vec![argument.to_owned()];
    world.apply(try_out(&world.state, &stored, spec, percent, world.wall()).unwrap());
    world.settle();
}

fn abort(world: &mut World) {
    let stored = world.service("web");
    let stable = stored.stable_spec().unwrap();
    world.apply(update(&world.state, &stored, stable, true, world.wall()).unwrap());
}

/// The running tasks with this argument.
pub(super) fn running(world: &World, argument: &str) -> BTreeSet<TaskId> {
    let own = world.running().filter(|task| task.spec.container.args == [argument]);
    own.map(|task| task.id).collect()
}

pub(super) fn counts(world: &World) -> (usize, usize) {
    (running(world, "old").len(), running(world, "new").len())
}

/// How many tasks the virtual IP leads to.
fn behind_address(world: &World) -> usize {
    let view = netfeed::view(&world.state, world.node("a"));
    view.endpoints.values().filter(|endpoint| endpoint.in_rotation || endpoint.last_resort).count()
}

fn phase(world: &World) -> Phase {
    progress::of(&world.state, &world.service("web"), world.wall().into()).phase
}

#[test]
fn a_canary_waits_beside_untouched_tasks_and_an_abort_ends_only_its_own() {
    for (mode, stable) in [(FOUR, 4), (ServiceMode::Global, 3)] {
        let mut world = shop(mode);
        let before = running(&world, "old");
        for (percent, tasks) in [(10, 1), (50, 2), (100, stable), (1, 1)] {
            start(&mut world, "new", percent);
            assert_eq!(counts(&world), (stable, tasks), "{percent}%: {}", world.show());
        }
        play(&mut world, "leader");
        world.skip(std::time::Duration::from_secs(86_400));
        assert_eq!((counts(&world), behind_address(&world)), ((stable, 1), stable));
        assert_eq!(phase(&world), Phase::Converged);
        abort(&mut world);
        assert_eq!(behind_address(&world), stable, "before any loop has run");
        play(&mut world, "wait 10; state web rollback_completed");
        assert_eq!((running(&world, "old"), world.containers()), (before, stable));
    }
}

#[test]
fn a_promotion_keeps_the_tasks_of_the_canary_and_replaces_the_rest() {
    for (mode, stable) in [(FOUR, 4), (ServiceMode::Global, 3)] {
        let mut world = shop(mode);
        start(&mut world, "new", 50);
        play(&mut world, "wait 6");
        let tried = running(&world, "new");
        let status = UpdateStatus::updating(world.wall());
        world.change_service("web", |service| service.update_status = Some(status));
        play(&mut world, "wait 30; state web completed");
        assert_eq!((counts(&world), behind_address(&world)), ((0, stable), stable));
        assert!(running(&world, "new").is_superset(&tried));
    }
}

#[test]
fn lost_and_added_tasks_get_the_version_of_their_side() {
    let mut world = shop(FOUR);
    start(&mut world, "new", 25);
    for (lines, expected) in [
        ("fail web.3; wait 2", (4, 1)),
        ("scale web 8", (8, 2)),
        ("kill b; wait 5", (8, 2)),
        ("heal b; drain a; drain c; wait 45", (8, 2)),
        ("scale web 2", (2, 1)),
    ] {
        play(&mut world, lines);
        assert_eq!(counts(&world), expected, "{lines}: {}", world.show());
    }
}

#[test]
fn a_slot_never_gets_the_version_of_an_aborted_canary() {
    for after_abort in ["wait 0", "wait 30"] {
        let mut world = shop(FOUR);
        start(&mut world, "new", 75);
        play(&mut world, "wait 10");
        abort(&mut world);
        play(&mut world, &format!("{after_abort}; release web run=unready; wait 1"));
        play(&mut world, "kill a; kill b; wait 20");
        assert_eq!(counts(&world), (4, 0), "{}", world.show());
    }
}

#[test]
fn a_crashing_canary_is_reported_costs_no_stable_task_and_can_be_corrected() {
    let mut world = shop(FOUR);
    let before = running(&world, "old");
    start(&mut world, "crash", 10);
    play(&mut world, "wait 20");
    assert!(matches!(phase(&world), Phase::Failed(why) if why.contains("rollout abort web")));
    start(&mut world, "new", 10);
    play(&mut world, "wait 6");
    assert_eq!((phase(&world), world.containers()), (Phase::Converged, 5));
    assert_eq!(running(&world, "old"), before);
}
