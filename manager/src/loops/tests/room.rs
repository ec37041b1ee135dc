//! Starts on nodes that are short of memory.

use super::scripts::step;
use super::world::World;
use crate::loops::forecast::Forecast;
use shoal_model::readings::{MemoryReading, TaskMemory};
use shoal_model::route::RouteSpec;
use shoal_model::route_defaults::Defaults;
use shoal_rules::room;
use std::sync::Arc;

#[test]
fn a_release_starts_first_only_with_room_or_if_its_spec_says_so() {
    for (free_mib, options, containers, said) in [
        (300, "", 2, ""),
        (150, "", 1, "so the old task stops first"),
        (150, "start-first", 2, "as the service asks"),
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
fn a_release_goes_to_a_node_with_room_and_else_stays_where_it_can_make_some() {
    for (free_mib, containers, node) in [(300, 2, "b"), (200, 1, "a")] {
        let mut world = sites(&["web"], "");
        play(&mut world, "node b, mesh b");
        measure(&mut world, &[("a", 100), ("b", free_mib)]);
        play(&mut world, &format!("update web, wait 1, containers {containers}"));
        play(&mut world, &format!("wait 6, state web completed, = web.1@{node}/2"));
    }
}

#[test]
fn two_releases_take_turns_with_room_for_one() {
    let mut world = sites(&["api", "web"], "");
    measure(&mut world, &[("a", 300)]);
    step(&mut world, "update api");
    play(&mut world, "update web, wait 2, containers 3, wait 6, containers 3, wait 6");
    play(&mut world, "state api completed, state web completed");
    assert_eq!(note(&world, "api") + &note(&world, "web"), "");
}

#[test]
fn replicas_without_room_are_replaced_one_by_one() {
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
fn a_replacement_prefers_room_and_starts_without_it() {
    for cause in ["drain a", "kill a"] {
        for (free_mib, node, is_noted) in [(300, "c", false), (50, "b", true)] {
            let mut world = World::new();
            play(&mut world, "node a, service web 1, node b, node c");
            measure(&mut world, &[("a", 300), ("b", 100), ("c", free_mib)]);
            play(&mut world, &format!("{cause}, wait 30, containers 1"));
            assert_eq!(world.running().next().unwrap().node_id, Some(world.node(node)));
            assert_eq!(note(&world, "web").contains("all the same"), is_noted, "{cause}");
        }
    }
}

#[test]
fn tasks_of_one_pass_do_not_count_on_the_same_room() {
    let mut world = World::new();
    play(&mut world, "node a, service web 1, node b");
    measure(&mut world, &[("a", 750), ("b", 300)]);
    assert_eq!(room::further_replicas(&world.state, &world.service("web")), Some(4));
    play(&mut world, "scale web 5, = web.1@a web.2@b web.3@a web.4@a web.5@a");
    assert_eq!(room::further_replicas(&world.state, &world.service("web")), Some(0));
}

#[test]
fn no_task_is_moved_to_a_node_without_room() {
    for (free_mib, moved) in [(300, 1), (200, 0)] {
        let mut world = World::new();
        play(&mut world, "node a, service web 2, node b");
        measure(&mut world, &[("a", 300), ("b", free_mib)]);
        let now = world.wall();
        world.change_service("web", |service| service.rebalance.requested_at = Some(now));
        play(&mut world, "wait 60");
        let web = world.service("web");
        assert_eq!((web.rebalance.moved, &web.rebalance.failure), (moved, &None));
        assert_eq!(room::avoided(&world.state, &web).is_some(), moved == 0);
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
    room::learn(&world.state, &mut readings);
    world.state = world.state.with_readings(Arc::new(readings));
}

fn note(world: &World, service: &str) -> String {
    world.service(service).automation.room.clone().map(|note| note.text).unwrap_or_default()
}
