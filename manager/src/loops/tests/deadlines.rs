//! Tests of update deadlines: which updates a deadline ends, and which it must not affect.

use super::scripts::{check, step};
use super::world::World;

#[test]
fn an_update_without_progress_fails_at_its_deadline() {
    check(
        "node a
         service web 2 checked deadline=10
         starting web
         update web
         wait 9
         state web updating
         wait 2
         status web update paused: no progress within the deadline of 10s: `web.1` is not serving",
    );
}

#[test]
fn delays_and_monitor_windows_do_not_count_against_the_deadline() {
    for order in ["", "start-first"] {
        check(&format!(
            "node a
             service web 3 deadline=1 monitor=5 update-delay=8 {order}
             update web
             wait 60
             state web completed"
        ));
    }
}

/// Begins an update of `web` whose tasks run but are not ready, and goes on with `rest`.
fn check_slow_start(options: &str, rest: &str) {
    check(&format!(
        "node a
         service web 2 checked rollback {options}
         starting web
         update web
         {rest}"
    ));
}

#[test]
fn a_version_that_never_becomes_ready_is_rolled_back_after_ten_minutes() {
    check_slow_start(
        "",
        "wait 599
         state web updating
         wait 2
         healthy web
         wait 1
         state web rollback_completed",
    );
}

#[test]
fn a_deadline_of_zero_or_a_long_start_period_lets_a_start_take_its_time() {
    for options in ["deadline=0", "start-period=900"] {
        check_slow_start(options, "wait 1200\n healthy web\n wait 1\n state web completed");
    }
}

#[test]
fn a_database_that_recovers_for_twenty_minutes_is_reported_but_not_stopped() {
    check_slow_start(
        "volume=data",
        "wait 1200
         state web paused
         = web.1@a/2 web.2@a
         healthy web
         wait 1
         state web completed",
    );
}

#[test]
fn a_recovering_database_is_not_rolled_back_when_its_node_is_silent_for_a_moment() {
    check_slow_start(
        "volume=data",
        "wait 700\n cut a\n wait 5\n state web paused\n heal a\n state web paused",
    );
}

#[test]
fn a_database_that_fails_after_the_deadline_is_rolled_back() {
    check_slow_start("volume=data", "wait 700\n fail web.1\n state web rollback_started");
}

#[test]
fn the_users_own_deadline_also_stops_a_database() {
    check_slow_start("volume=data deadline=10", "wait 11\n state web rollback_started");
}

#[test]
fn a_new_leader_begins_the_count_again() {
    check_slow_start("", "wait 500\n leader\n wait 500\n state web updating");
}

#[test]
fn long_delays_monitor_windows_and_stops_do_not_count_against_the_default() {
    for options in ["update-delay=700", "monitor=700", "monitor=700 start-first"] {
        check(&format!(
            "node a
             service web 2 rollback {options}
             wait 700
             update web
             wait 1410
             state web completed"
        ));
    }
    check(
        "node a
         service web 1 rollback grace=900
         stuck a
         update web
         wait 899
         unstuck a
         wait 1
         state web completed",
    );
}

#[test]
fn the_users_pause_outlasts_the_deadline_and_a_slow_start() {
    let mut world = World::new();
    let run = |world: &mut World, lines: &str| {
        for line in lines.split(", ") {
            step(world, line);
            world.settle();
        }
    };
    run(&mut world, "node a, service web 2 checked rollback volume=data");
    run(&mut world, "starting web, update web, wait 601, state web paused");
    world.change_service("web", |service| service.update_status.as_mut().unwrap().held = true);
    run(&mut world, "healthy web, wait 700, state web paused, = web.1@a/2 web.2@a");
}
