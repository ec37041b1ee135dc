//! Updates to bad versions, and updates without capacity.

use super::scripts::{check, step};
use super::world::World;
use shoal_model::TaskStatus;
use shoal_model::service::UpdateStatus;
use shoal_model::spec::NodeNetwork;
use shoal_model::store::command::StoreAction;
use std::time::Duration;

/// Every combination of order, parallelism, failure action and shortage, as `service` lines for
/// three nodes.
fn services() -> Vec<String> {
    let choices: [&[&str]; 6] = [
        &["2", "4", "global"],
        &["", "start-first"],
        &["parallel=1", "parallel=4"],
        &["", "rollback", "continue", "tolerate=500 update-delay=3"],
        &["", "port=80", "per-node=1", "cpus=5", "volume=data"],
        &["", "checked"],
    ];
    choices.iter().fold(vec!["service web".to_owned()], |lines, words| {
        let longer = |line| words.iter().map(move |word| format!("{line} {word}"));
        lines.iter().flat_map(longer).collect()
    })
}

/// Runs an update to its end. Returns the versions that run then, and how many tasks ran before.
fn updated(service: &str, update: &str) -> (Vec<u64>, usize) {
    let mut world = World::new();
    let service = format!("{service} monitor=0");
    for line in ["history 0", "node a", "node b", "node c", &service] {
        step(&mut world, line);
        world.settle();
    }
    let before = world.containers();
    step(&mut world, update);
    for _ in 0..60 {
        world.skip(Duration::from_secs(1));
        if !world.service("web").update_status.as_ref().unwrap().state.is_moving() {
            return (world.running().map(|task| task.spec_version).collect(), before);
        }
    }
    panic!("the update of `{service}` does not end: {}", world.show());
}

#[test]
fn every_update_to_a_good_version_ends_with_as_many_tasks_as_before() {
    for service in
        services().iter().filter(|it| !it.contains("rollback") && !it.contains("continue"))
    {
        let (versions, before) = updated(service, "update web");
        assert_eq!(versions, vec![2; before], "{service}");
    }
}

#[test]
fn every_update_to_a_crashing_version_ends_and_keeps_a_good_task() {
    for service in services() {
        let (versions, _) = updated(&service, "update web run=crash");
        assert!(versions.contains(&1), "{service}: {versions:?}");
    }
}

#[test]
fn a_version_that_crashes_after_a_second_costs_one_replica() {
    check(
        "node a
         service web 4 monitor=0
         update web run=crash
         wait 1.5
         state web paused
         = web.1@a/2 web.2@a web.3@a web.4@a",
    );
}

#[test]
fn start_first_keeps_the_old_task_for_the_minimum_healthy_time() {
    check(
        "node a
         service web 2 start-first monitor=0
         update web
         wait 1.75
         leader
         = web.1@a web.1@a/2 web.2@a
         wait 0.5
         = web.1@a/2 web.2@a web.2@a/2",
    );
}

fn play(world: &mut World, lines: &str) {
    for line in lines.split(", ") {
        step(world, line);
        world.settle();
    }
}

#[test]
fn in_the_hosts_network_the_old_task_stops_first() {
    for (node_network, containers) in [(None, 2), (Some(NodeNetwork::Host), 1)] {
        let mut world = World::new();
        play(&mut world, "node a, service web 0 start-first monitor=5");
        world.change_service("web", |service| service.spec.task.node_network = node_network);
        play(&mut world, "scale web 1, update web");
        assert_eq!(world.containers(), containers, "{}", world.show());
    }
}

#[test]
fn a_task_that_flaps_does_not_start_the_delay_anew() {
    let mut world = World::new();
    play(&mut world, "node a, service web 2 update-delay=10, update web, wait 6");
    let new: Vec<_> = world.running().filter(|task| task.spec_version == 2).cloned().collect();
    assert_eq!(new.len(), 1, "{}", world.show());
    let message = TaskStatus::READY_AGAIN.to_owned();
    let status = Box::new(TaskStatus { message, at: world.wall(), ..new[0].status.clone() });
    world.apply(vec![StoreAction::SetTaskStatus { task_id: new[0].id, status }]);
    play(&mut world, "wait 5, = web.1@a/2 web.2@a/2");
}

#[test]
fn a_crash_after_the_monitor_window_does_not_cut_the_delay_short() {
    let mut world = World::new();
    let updated = |world: &World| world.running().filter(|task| task.spec_version == 2).count();
    play(&mut world, "node a, service web 3 update-delay=20, update web, wait 6");
    let new = world.running().find(|task| task.spec_version == 2).cloned().unwrap();
    let status = Box::new(TaskStatus { restarts: 1, at: world.wall(), ..new.status.clone() });
    world.apply(vec![StoreAction::SetTaskStatus { task_id: new.id, status }]);
    play(&mut world, "wait 13");
    assert_eq!(updated(&world), 1, "{}", world.show());
    play(&mut world, "wait 2");
    assert_eq!(updated(&world), 2, "{}", world.show());
}

#[test]
fn an_interrupted_update_keeps_the_task_that_has_proved_itself() {
    check(
        "node a
         service web 1 start-first monitor=5
         update web
         wait 1
         update web
         = web.1@a web.1@a/3",
    );
}

#[test]
fn parallelism_zero_replaces_all_tasks_at_once() {
    check(
        "node a
         service web 2 parallel=0 monitor=5
         update web
         = web.1@a/2 web.2@a/2",
    );
}

#[test]
fn a_version_that_fits_nowhere_stops_nothing() {
    check(
        "node a
         service web 2 cpus=1
         update web cpus=9
         wait 10
         = web.1@-/2 web.1@a web.2@-/2 web.2@a",
    );
}

#[test]
fn capacity_freed_for_a_successor_goes_to_that_successor() {
    check(
        "node a
         service other 0 cpus=5
         service web 1 cpus=5
         scale other 1
         update web
         = other.1@- web.1@a/2",
    );
}

#[test]
fn start_first_at_the_limit_per_node_waits_until_the_old_task_has_stopped() {
    check(
        "node a
         service web 3 start-first per-node=1
         stuck a
         update web
         = web.1@a:ready/2 web.2@-/2 web.3@-/2
         unstuck a
         = web.1@a/2 web.2@-/2 web.3@-/2
         state web completed",
    );
}

#[test]
fn start_first_waits_for_capacity_that_is_about_to_be_free() {
    check(
        "node a
         service web 2 start-first per-node=3 parallel=2 monitor=2
         update web
         = web.1@a web.1@a/2 web.2@-/2 web.2@a
         wait 2.25
         = web.1@a/2 web.2@a web.2@a/2",
    );
}

#[test]
fn a_paused_node_does_not_hold_up_the_others() {
    check(
        "node a
         node b
         service all global
         pause a
         update all
         = all.0@a all.0@a/2 all.0@b/2
         active a
         state all completed",
    );
}

#[test]
fn continue_ends_when_the_image_is_missing() {
    check(
        "node a
         service web 2 continue
         sick web rejected
         update web
         wait 10
         state web paused
         = web.1@a web.2@a",
    );
}

#[test]
fn a_change_of_on_partition_replaces_the_tasks() {
    check(
        "node a
         service web 1
         update web stop
         = web.1@a/2",
    );
}

#[test]
fn zero_restart_attempts_mean_no_limit() {
    check(
        "node a
         service web 1 attempts=0
         fail web.1
         = web.1@a",
    );
}

#[test]
fn a_server_that_exits_cleanly_fails_the_update() {
    check(
        "node a
         service web 2 checked restart=on-failure monitor=5
         update web
         complete web.1
         state web paused",
    );
}

#[test]
fn the_last_good_task_stays_for_the_whole_default_window() {
    check(
        "node a
         service web 2 monitor=0
         update web
         wait 4
         fail web.1
         state web paused
         = web.1@a/2 web.2@a",
    );
}

#[test]
fn a_rollback_goes_by_its_own_settings_if_it_has_any() {
    for (options, replaced) in [("", 3), ("rollback-delay=100", 1)] {
        let mut world = World::new();
        for line in ["node a", &format!("service web 3 {options}")] {
            step(&mut world, line);
            world.settle();
        }
        step(&mut world, "update web");
        let status = UpdateStatus::rolling_back(world.wall(), String::new());
        world.change_service("web", |service| service.update_status = Some(status));
        step(&mut world, "wait 30");
        assert_eq!(world.running().filter(|task| task.spec_version == 2).count(), replaced);
    }
}

#[test]
fn a_task_that_names_its_node_stays_through_a_version_with_the_same_spec() {
    let mut world = World::new();
    step(&mut world, "node a");
    step(&mut world, "service web 1");
    world.settle();
    world.change_service("web", |service| {
        service.spec.task.container.env = vec!["NODE={{.Node.ID}}".to_owned()];
    });
    for line in ["update web", "wait 1", "update web parallel=2", "wait 1", "= web.1@a/2"] {
        step(&mut world, line);
        world.settle();
    }
}

#[test]
fn scaling_during_the_delay_replaces_no_task() {
    check(
        "node a
         service web 4 parallel=2 update-delay=100
         update web
         wait 10
         = web.1@a/2 web.2@a/2 web.3@a web.3@a:ready/2 web.4@a web.4@a:ready/2
         scale web 5
         wait 10
         = web.1@a/2 web.2@a/2 web.3@a web.3@a:ready/2 web.4@a web.4@a:ready/2 web.5@a/2",
    );
}

#[test]
fn the_delay_does_not_hold_back_a_late_place_of_the_same_batch() {
    check(
        "node a
         node b
         service all global parallel=2 update-delay=100
         pause a
         update all
         wait 1
         = all.0@a all.0@a/2 all.0@b/2
         active a
         wait 1
         = all.0@a/2 all.0@b/2",
    );
}

#[test]
fn tasks_whose_node_has_just_become_available_wait_for_their_turn() {
    let mut world = World::new();
    for line in ["node a", "pause a", "service web 2 checked", "starting web", "= web.1@- web.2@-"]
    {
        step(&mut world, line);
        world.settle();
    }
    // The orchestrator sees both changes before the scheduler has cleared its refusals.
    step(&mut world, "active a");
    step(&mut world, "release web run=next");
    world.settle();
    step(&mut world, "versions web.1 2");
    step(&mut world, "versions web.2 1");
}

#[test]
fn tasks_that_no_node_can_take_are_all_replaced_at_once() {
    check(
        "node a
         service web 2 checked cpus=100
         = web.1@- web.2@-
         starting web
         release web cpus=1
         versions web.1 2
         versions web.2 2",
    );
}
