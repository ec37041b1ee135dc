//! Tests of the default update behaviour of a service that has a route, no data, and no update
//! settings in its spec.

use super::scripts::step;
use super::world::World;
use shoal_model::control::Phase;
use shoal_model::route::RouteSpec;
use shoal_model::spec::route_defaults::Defaults;
use shoal_rules::service::progress;

fn play(world: &mut World, lines: &str) {
    for line in lines.split(", ") {
        step(world, line);
        world.settle();
    }
}

/// The service `web` with a route, and no tasks yet.
fn site(options: &str) -> World {
    let mut world = World::new();
    play(&mut world, "node a, mesh a, network front 10.9.0.0/24");
    play(&mut world, &format!("service web 0 net=front monitor=0 {options}"));
    world.change_service("web", |service| {
        service.spec.routes = vec![RouteSpec::new("shop.test".parse().unwrap(), 80)];
        service.defaults = Defaults::BySpec { has_label_routes: false };
    });
    world
}

#[test]
fn the_old_task_stays_until_the_new_one_has_outlived_its_window() {
    for options in ["", "checked"] {
        let mut world = site(options);
        play(&mut world, "scale web 1, update web, wait 4.5, containers 2, wait 1, containers 1");
        play(&mut world, "state web completed");
    }
}

#[test]
fn without_capacity_for_two_the_old_task_stops_first() {
    let mut world = site("per-node=1");
    play(&mut world, "scale web 1, update web, wait 6, containers 1, state web completed");
}

#[test]
fn a_version_that_never_listens_is_rolled_back_after_two_minutes() {
    let mut world = site("");
    play(&mut world, "scale web 1, starting web, update web, wait 119, state web updating");
    play(&mut world, "wait 2, healthy web, wait 6, state web rollback_completed, containers 1");
    let message = world.service("web").update_status.clone().unwrap().message;
    assert!(message.contains("`web.1` is not serving after 120s"), "{message}");
}

#[test]
fn a_start_period_or_a_deadline_gives_a_slow_program_more_time() {
    for options in ["deadline=300", "checked start-period=180"] {
        let mut world = site(options);
        play(&mut world, "scale web 1, starting web, update web, wait 290, healthy web, wait 6");
        play(&mut world, "state web completed");
    }
}

#[test]
fn a_first_version_that_does_not_listen_has_failed_and_follows_a_corrected_route() {
    let mut world = site("");
    let phase = |world: &World| {
        progress::of(&world.state, &world.service("web"), world.wall().into()).phase
    };
    play(&mut world, "starting web, scale web 1, wait 119");
    assert_eq!(phase(&world), Phase::Converging);
    play(&mut world, "wait 2, containers 1");
    assert!(matches!(phase(&world), Phase::Failed(why) if why.contains("is not serving")));

    world.change_service("web", |service| service.spec.routes[0].port = 8080);
    world.settle();
    assert_eq!(world.state.tasks().next().unwrap().route_ports, [8080]);
    assert_eq!(phase(&world), Phase::Converging);
}
