//! Tests of starting tasks on nodes that are short of memory.

use super::scripts::step;
use super::stacks::{LONG, PRUNE, deploy, service};
use super::volume_steps::find;
use super::world::World;
use crate::loops::forecast::Forecast;
use shoal_model::StackId;
use shoal_model::monitoring::readings::{MemoryReading, TaskMemory};
use shoal_model::route::RouteSpec;
use shoal_model::spec::route_defaults::Defaults;
use shoal_model::stack::DeployOptions;
use shoal_model::store::command::{Object, StoreAction};
use shoal_rules::task::capacity;
use std::sync::Arc;

#[test]
fn a_release_starts_first_only_with_capacity_or_if_its_spec_says_so() {
    for (free_mib, options, containers, said) in [
        (300, "", 2, ""),
        (150, "", 1, "so the old task stops first"),
        (150, "start-first", 2, "as configured"),
    ] {
        let mut world = sites(&["web"], options);
        measure(&mut world, &[("a", free_mib)]);
        play(&mut world, &format!("update web, wait 1, containers {containers}"));
        play(&mut world, "wait 6, state web completed, containers 1");
        let note = note(&world, "web");
        assert!(note.contains(said) && note.is_empty() == said.is_empty(), "{note}");
    }
}

#[test]
fn a_release_goes_to_a_node_with_capacity_and_else_stays_where_it_can_make_some() {
    for (free_mib, containers, node) in [(300, 2, "b"), (200, 1, "a")] {
        let mut world = sites(&["web"], "");
        play(&mut world, "node b, mesh b");
        measure(&mut world, &[("a", 100), ("b", free_mib)]);
        play(&mut world, &format!("update web, wait 1, containers {containers}"));
        play(&mut world, &format!("wait 6, state web completed, = web.1@{node}/2"));
    }
}

#[test]
fn two_releases_take_turns_with_capacity_for_one() {
    let mut world = sites(&["api", "web"], "");
    measure(&mut world, &[("a", 300)]);
    step(&mut world, "update api");
    play(&mut world, "update web, wait 2, containers 3, wait 6, containers 3, wait 6");
    play(&mut world, "state api completed, state web completed");
    assert_eq!(note(&world, "api") + &note(&world, "web"), "");
}

#[test]
fn replicas_without_capacity_are_replaced_one_by_one() {
    let mut world = sites(&["web"], "");
    play(&mut world, "scale web 3");
    measure(&mut world, &[("a", 100)]);
    play(&mut world, "update web");
    for _ in 0..20 {
        play(&mut world, "wait 1, containers 3");
    }
    play(&mut world, "state web completed");
}

#[test]
fn a_replacement_prefers_capacity_and_starts_without_it() {
    for cause in ["drain a", "kill a"] {
        for (free_mib, node, is_noted) in [(300, "c", false), (50, "b", true)] {
            let mut world = World::new();
            play(&mut world, "node a, service web 1, node b, node c");
            measure(&mut world, &[("a", 300), ("b", 100), ("c", free_mib)]);
            play(&mut world, &format!("{cause}, wait 30, containers 1"));
            assert_eq!(world.running().next().unwrap().node_id, Some(world.node(node)));
            assert_eq!(note(&world, "web").contains("on that node anyway"), is_noted, "{cause}");
        }
    }
}

#[test]
fn tasks_of_one_pass_do_not_count_on_the_same_capacity() {
    let mut world = World::new();
    play(&mut world, "node a, service web 1, node b");
    measure(&mut world, &[("a", 750), ("b", 300)]);
    assert_eq!(capacity::further_replicas(&world.state, &world.service("web")), Some(4));
    play(&mut world, "scale web 5, = web.1@a web.2@b web.3@a web.4@a web.5@a");
    assert_eq!(capacity::further_replicas(&world.state, &world.service("web")), Some(0));
}

#[test]
fn no_task_is_moved_to_a_node_without_capacity() {
    for (free_mib, moved) in [(300, 1), (200, 0)] {
        let mut world = World::new();
        play(&mut world, "node a, service web 2, node b");
        measure(&mut world, &[("a", 300), ("b", free_mib)]);
        let now = world.wall();
        world.change_service("web", |service| service.rebalance.requested_at = Some(now));
        play(&mut world, "wait 60");
        let web = world.service("web");
        assert_eq!((web.rebalance.moved, &web.rebalance.failure), (moved, &None));
        assert_eq!(capacity::avoided(&world.state, &web).is_some(), moved == 0);
    }
}

#[test]
fn a_forecast_makes_the_same_compromise() {
    let mut world = sites(&["web"], "");
    measure(&mut world, &[("a", 150)]);
    step(&mut world, "update web");
    let web = world.service("web");
    let mut copy = Forecast::new(world.state.clone(), world.wall(), Arc::new(world.ids));
    copy.apply(vec![shoal_rules::service::written(shoal_model::Service::clone(&web))]).unwrap();
    while copy.step().unwrap() {}
    assert_eq!(copy.serving_min[&web.id], 0);
}

#[test]
fn a_new_preview_needs_what_its_namesake_does() {
    for (free_mib, node, is_noted) in [(300, "c", false), (50, "b", true)] {
        let mut world = World::new();
        play(&mut world, "node a, service live_web 1, node b, node c");
        measure(&mut world, &[("a", 60), ("b", 200), ("c", free_mib)]);
        let preview = DeployOptions { expires_after_ms: Some(3_600_000), ..PRUNE };
        deploy(&mut world, vec![service("shop_web", "1", &[])], preview);
        add_stack(&mut world, "live");
        world.wait(LONG);
        let task = world.running().find(|task| task.service_name == "shop_web").unwrap();
        assert_eq!(task.node_id, Some(world.node(node)));
        assert_eq!(note(&world, "shop_web").contains("about 220 MiB"), is_noted);
    }
}

#[test]
fn a_volume_and_its_standby_copy_go_where_its_task_has_capacity() {
    for (full, roomy) in [("b", "c"), ("c", "b")] {
        let [moved, copied] = ["move data", "copies data 1"].map(|request| {
            let mut world = database();
            measure(&mut world, &[("a", 300), (full, 200), (roomy, 300)]);
            play(&mut world, &format!("{request}, wait 10"));
            world
        });
        assert_eq!(find(&moved, "data").node_id, moved.node(roomy));
        assert_eq!(find(&copied, "data").status.copies[0].node_id, copied.node(roomy));
    }
}

#[test]
fn two_moves_do_not_count_on_the_same_capacity() {
    let mut world = World::new();
    play(
        &mut world,
        "node a, service db 1 volume=data, service shop 1 volume=files, node b, wait 1",
    );
    measure(&mut world, &[("a", 300), ("b", 300)]);
    let (files, target) = (find(&world, "files"), world.node("b"));
    assert!(capacity::fits_users(&world.state, std::iter::once(&files), target));
    play(&mut world, "slow b, move data b");
    assert!(!capacity::fits_users(&world.state, std::iter::once(&files), target));
}

#[test]
fn a_restore_test_prefers_capacity_even_on_the_holder_and_runs_without_it() {
    for ([a, b, c], node) in
        [([300, 200, 300], "c"), ([300, 200, 200], "a"), ([200, 200, 200], "b")]
    {
        let mut world = database();
        play(&mut world, "secret, schedule data 86400, backup data, wait 5");
        measure(&mut world, &[("a", a), ("b", b), ("c", c)]);
        let mut volume = find(&world, "data");
        volume.policy.backup.as_mut().unwrap().verify = Some("true".to_owned());
        world.apply(vec![StoreAction::Update(Object::Volume(Box::new(volume)))]);
        play(&mut world, "wait 10");
        let restore_tests = find(&world, "data").status.restore_tests;
        assert_eq!(restore_tests.node_id(), Some(world.node(node)), "{restore_tests:?}");
    }
}

/// Three nodes, of which `a` has a task with the volume `data`.
fn database() -> World {
    let mut world = World::new();
    play(&mut world, "node a, node b, node c, btrfs a, btrfs b, btrfs c");
    play(&mut world, "service db 1 volume=data, wait 1");
    world
}

/// Adds the record of a stack whose deployment has ended.
fn add_stack(world: &mut World, name: &str) {
    let mut other = World::new();
    deploy(&mut other, Vec::new(), PRUNE);
    other.wait(LONG);
    let mut stack = shoal_model::stack::Stack::clone(other.state.stack_by_name("shop").unwrap());
    (stack.id, stack.name) = (StackId::MAX, name.to_owned());
    world.apply(vec![StoreAction::Create(Object::Stack(Box::new(stack)))]);
}

fn play(world: &mut World, lines: &str) {
    for line in lines.split(", ") {
        step(world, line);
        world.settle();
    }
}

/// Services with a route, each with one task on the node `a`.
fn sites(names: &[&str], options: &str) -> World {
    let mut world = World::new();
    play(&mut world, "node a, mesh a, network front 10.9.0.0/16");
    for name in names {
        play(&mut world, &format!("service {name} 0 net=front monitor=0 {options}"));
        world.change_service(name, |service| {
            service.spec.routes = vec![RouteSpec::new(format!("{name}.test").parse().unwrap(), 80)];
            service.defaults = Defaults::BySpec { has_label_routes: false };
        });
        play(&mut world, &format!("scale {name} 1"));
    }
    world
}

/// Each node has this many MiB available, of 1,000, and each running task uses 220.
fn measure(world: &mut World, nodes: &[(&str, i64)]) {
    let mut readings = world.state.readings().clone();
    for (name, free_mib) in nodes {
        let id = world.node(name);
        let used = TaskMemory { bytes: 220 << 20, is_warming_up: false };
        let here = world.running().filter(|task| task.node_id == Some(id));
        let tasks = here.map(|task| (task.id, used)).collect();
        let reading = MemoryReading {
            total_bytes: 1_000 << 20,
            available_bytes: *free_mib << 20,
            tasks,
            ..MemoryReading::default()
        };
        readings.nodes.insert(id, Arc::new(reading));
    }
    capacity::learn(&world.state, &mut readings);
    world.state = world.state.with_readings(Arc::new(readings));
}

fn note(world: &World, service: &str) -> String {
    world.service(service).automation.room.clone().map(|note| note.text).unwrap_or_default()
}
