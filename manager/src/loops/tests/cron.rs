//! Tests of scheduled jobs. The simulated clock starts at a multiple of ten seconds.

use super::scripts::{check, step};
use super::world::World;
use std::time::Duration;

#[test]
fn a_job_runs_at_its_times_only_and_once_whoever_leads() {
    check(
        "node a
         service work 2 job=1 every=10
         wait 9
         =
         wait 1
         leader
         = work.1@a/2
         complete work.1
         complete work.2
         leader
         wait 9
         runs work Completed
         containers 0
         wait 1
         = work.1@a/3",
    );
}

#[test]
fn an_overlapping_run_is_skipped_queued_or_takes_over() {
    for (overlap, runs) in [
        ("", "Completed Skipped Skipped"),
        ("queue", "Completed Running Skipped"),
        ("replace", "Replaced Replaced Completed"),
    ] {
        check(&format!(
            "node a
             service work 1 job=1 every=10 {overlap}
             wait 31
             containers 1
             complete work.1
             runs work {runs}"
        ));
    }
}

#[test]
fn a_run_that_takes_over_waits_for_every_task_of_the_last_one() {
    check(
        "node a
         service work 2 job=2 every=10 replace
         wait 10
         complete work.1
         stuck a
         wait 10
         =
         unstuck a
         = work.1@a/3 work.2@a/3",
    );
}

#[test]
fn a_global_run_ends_without_a_lost_node_and_is_not_repeated_on_a_new_one() {
    check(
        "node a
         service work global job=1 every=10
         wait 10
         kill a
         wait 5
         runs work Failed
         node b
         containers 0
         wait 5
         = work.0@b/3",
    );
}

#[test]
fn missed_times_make_one_run_and_a_clock_that_goes_back_repeats_none() {
    let mut world = World::new();
    let play = |world: &mut World, script: &str| {
        for line in script.split(", ") {
            step(world, line);
            world.settle();
        }
    };
    play(&mut world, "node a, service work 1 job=1 every=10 replace");
    world.skip(Duration::from_secs(35));
    play(&mut world, "runs work Running");
    world.set_back(Duration::from_secs(30));
    play(&mut world, "wait 34, runs work Running, wait 1, runs work Replaced Running");
    // Simulate a leader whose clock is far ahead, followed by one whose clock is correct.
    world.skip(Duration::from_secs(100_000));
    world.set_back(Duration::from_secs(100_000));
    play(&mut world, "wait 10, runs work Replaced Replaced Running");
    play(&mut world, "wait 10, runs work Replaced Replaced Replaced Running");
}

#[test]
fn a_run_that_finds_no_node_gets_the_corrected_spec() {
    let mut world = World::new();
    for line in ["node a", "service work 1 job=1 every=10"] {
        step(&mut world, line);
        world.settle();
    }
    for (constraint, running) in [("node.labels.typo==1", 0), ("node.labels.typo!=1", 1)] {
        world.change_service("work", |service| {
            service.spec.task.placement.constraints = vec![constraint.to_owned()];
        });
        step(&mut world, "wait 11");
        world.settle();
        assert_eq!(world.running().count(), running);
    }
}

#[test]
fn a_change_of_the_job_does_not_replace_a_task_that_is_being_assigned() {
    let mut world = World::new();
    for line in ["service work 1 job=1 every=10", "wait 10"] {
        step(&mut world, line);
        world.settle();
    }
    let pending = world.state.tasks().next().unwrap().id;
    world.add_node("a", &[]);
    world.change_service("work", |service| service.spec.task.container.image = "new".to_owned());
    world.schedule_before_orchestrating();
    world.settle();
    assert_eq!(Vec::from_iter(world.running().map(|task| task.id)), [pending]);
}
