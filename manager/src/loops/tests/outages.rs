//! Tests with nodes that become unreachable while their tasks keep running.

use super::scripts::{check, step};
use super::world::World;
use shoal_model::{TaskId, TaskState};
use std::time::Duration;

fn play(world: &mut World, script: &str) {
    for line in script.lines().map(str::trim) {
        step(world, line);
        world.settle();
    }
}

fn running(world: &World) -> Vec<TaskId> {
    world.running().map(|task| task.id).collect()
}

/// Checks that the same tasks run after the script `outage` as after `setup`, and that the store
/// contains no other task.
fn check_unharmed(setup: &str, outage: &str) {
    let mut world = World::new();
    play(&mut world, setup);
    let before = (running(&world), world.show(), world.state.tasks_len());
    play(&mut world, outage);
    assert_eq!((running(&world), world.show(), world.state.tasks_len()), before, "{setup}");
}

#[test]
fn a_task_with_nowhere_else_to_go_outlives_the_silence_of_its_node() {
    for service in ["1 volume=data", "1 constraint=node.labels.fast==yes", "2 port=80", "global"] {
        let setup = format!("node a fast=yes\nnode b\nservice db {service}");
        check_unharmed(&setup, "cut a\nwait 30\nleader\nwait 30\nheal a\nwait 5");
    }
}

#[test]
fn a_fenced_task_outlives_a_silence_that_is_shorter_than_its_timeout() {
    check_unharmed("node a\nnode b\nservice db 1 stop", "cut a\nwait 9\nheal a\nwait 20");
}

#[test]
fn a_fenced_global_task_is_given_up_once_it_is_dead_and_replaced_when_its_node_returns() {
    let setup = "node a\nnode b\nservice db global stop volume=data";
    check_unharmed(setup, "cut a\nwait 9\nheal a\nwait 20");
    let mut world = World::new();
    play(&mut world, setup);
    for (script, expected) in [
        ("cut a\nwait 20", 1),
        ("heal a\nwait 20\ncontainers 2", 2),
        ("pause a\ncut a\nwait 20", 2),
    ] {
        play(&mut world, script);
        let wanted = world.state.tasks().filter(|task| task.desired == TaskState::Running);
        assert_eq!(wanted.count(), expected, "{script}");
    }
}

#[test]
fn a_task_that_a_rollback_has_kept_outlives_the_silence_of_its_node() {
    let setup = "node a\nservice db 1 volume=data\nupdate db monitor=1\nwait 5";
    check_unharmed(setup, "cut a\nwait 5\nheal a\nwait 5");
}

#[test]
fn a_task_without_a_replacement_is_not_given_up_after_a_day() {
    let mut world = World::new();
    play(&mut world, "node a\nnode b\nservice db 1 volume=data\nservice all global");
    let before = running(&world);
    play(&mut world, "cut a\nwait 5");
    world.skip(Duration::from_secs(7 * 24 * 3_600));
    play(&mut world, "heal a");
    assert_eq!(running(&world), before);
}

#[test]
fn a_stranded_task_ends_as_soon_as_its_replacement_serves() {
    check(
        "node a
         service web 1
         cut a
         wait 5
         = web.1@- web.1@a
         node b
         = web.1@b
         containers 2
         heal a
         containers 1",
    );
}

/// The only replica is on an unreachable node, and its replacement takes long to start.
fn slow_failover() -> World {
    let mut world = World::new();
    play(&mut world, "node a\nservice web 1\nnode b");
    world.warm = running(&world).into_iter().collect();
    play(&mut world, "starting web\ncut a\nwait 5\ncontainers 2");
    world
}

#[test]
fn a_task_that_has_survived_serves_on_and_its_slow_replacement_is_dropped() {
    let mut world = slow_failover();
    play(&mut world, "wait 60\nleader\nheal a\nwait 5\ncontainers 2\nwait 10\n= web.1@a");
    assert_eq!(running(&world), Vec::from_iter(world.warm.clone()));
}

#[test]
fn a_replacement_keeps_its_head_start_if_the_returning_task_must_start_again_too() {
    let mut world = slow_failover();
    play(&mut world, "heal a\nwait 2");
    world.warm.clear();
    play(&mut world, "wait 20\nhealthy web\n= web.1@b\ncontainers 1");
}

#[test]
fn replacements_that_fail_cost_a_stranded_task_nothing() {
    let setup = "node a\nhistory 0\nservice web 1\nnode b";
    check_unharmed(setup, "sick web failed\ncut a\nwait 30\nheal a\nwait 20");
}

#[test]
fn a_shutdown_moves_a_task_before_it_has_stopped() {
    // An anonymous volume is never shared with the replacement.
    for options in ["", "volume="] {
        check(&format!(
            "node a
             service web 1 {options}
             node b
             stuck a
             shutdown a
             = web.1@b
             containers 2"
        ));
    }
}

#[test]
fn a_task_that_may_not_run_twice_or_has_nowhere_to_go_outlives_a_shutdown() {
    let services = [
        "1 stop",
        "1 volume=data",
        "1 bind=/srv/data",
        "1 job=1",
        "1 down-limit=600",
        "1 constraint=node.labels.fast==yes",
        "global",
    ];
    for service in services {
        let setup = format!("node a fast=yes\nservice db {service}\nnode b");
        check_unharmed(&setup, "shutdown a\nwait 30\nleader\nwait 30\nboot a\nwait 5");
    }
}

#[test]
fn a_standby_that_is_rejected_is_tried_again_with_back_off() {
    check(
        "node a
         node b
         service web 1
         sick web rejected
         cut a
         wait 5
         = web.1@- web.1@a
         well web
         wait 10
         = web.1@b",
    );
}

#[test]
fn a_failing_task_backs_off_also_without_a_history() {
    let mut world = World::new();
    // The tasks fail at once, so without a back-off the loops would replace them endlessly.
    play(&mut world, "node a\nhistory 0\nservice web 1\nsick web failed\nfail web.1\nwait 20");
    play(&mut world, "well web\nwait 20\n= web.1@a");
    assert_eq!(world.state.tasks().count(), 1);
}

#[test]
fn scaling_down_keeps_the_replica_that_is_known_to_serve() {
    check(
        "node a
         node b
         service db 2 volume=data
         cut a
         wait 5
         scale db 1
         = db.2@b",
    );
}

#[test]
fn a_job_that_finishes_on_a_silent_node_does_not_run_again() {
    check(
        "node a
         service once 1 job=1
         cut a
         wait 5
         = once.1@- once.1@a
         complete once.1
         heal a
         = once.1@a:complete
         containers 0",
    );
}

#[test]
fn a_paused_update_leaves_the_standby_of_a_stranded_task_alone() {
    check(
        "node a
         node b
         service db 2 volume=data
         sick db rejected
         update db
         state db paused
         well db
         cut b
         wait 5
         = db.1@a db.2@- db.2@b
         heal b
         = db.1@a db.2@b",
    );
}

/// The world checks after every entry that no slot has two writers.
#[test]
fn a_slot_that_was_ended_on_a_silent_node_starts_again_only_after_its_last_writer() {
    check(
        "node a
         service db 1 volume=data
         cut a
         wait 5
         scale db 0
         scale db 1
         stuck a
         heal a
         = db.1@-
         unstuck a
         = db.1@a",
    );
}

#[test]
fn a_broken_update_does_not_end_a_stranded_task() {
    let mut world = World::new();
    play(&mut world, "node a\nservice db 1 volume=data\ncut a\nwait 5");
    let before = running(&world);
    play(&mut world, "sick db rejected\nupdate db\nwait 5\nheal a\nwait 5\nstate db paused");
    assert_eq!(running(&world), before);
}

#[test]
fn other_mounts_start_no_second_copy_beside_a_silent_writer() {
    let mut world = World::new();
    play(&mut world, "node a\nnode b\nservice db 1 volume=data\ncut a\nwait 5");
    world.change_service("db", |service| {
        service.spec.task.container.mounts.clear();
        service.spec_version += 1;
    });
    play(&mut world, "scale db 0\nscale db 1");
    world.skip(Duration::from_secs(7 * 24 * 3_600));
    play(
        &mut world,
        "wait 60
         containers 1
         refused db.1 may still be running with volume `data` on node `a`
         refused db.1 shoal node rm a
         forget a
         = db.1@b/2",
    );
}

/// The world checks after every entry that no fenced slot runs twice.
#[test]
fn a_fenced_service_is_updated_stop_first_whatever_it_asks_for() {
    check(
        "node a
         node b
         service db 2 stop start-first per-node=1
         update db
         wait 5
         state db completed
         containers 2",
    );
}

#[test]
fn a_global_task_does_not_start_beside_its_predecessor_when_their_node_returns() {
    check(
        "node a
         service db global volume=data
         stuck a
         update db
         cut a
         wait 4
         heal a
         containers 1
         unstuck a
         = db.0@a/2",
    );
}
