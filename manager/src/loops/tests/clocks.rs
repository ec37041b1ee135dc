//! Tests of wall clock jumps: nothing is stopped or deleted early, and no short wait lasts for a
//! day.

use super::scripts::step;
use super::world::World;
use std::time::Duration;

pub(super) const DAY_S: i64 = 24 * 3_600;

/// The ways in which the leader's clock changes, as lines of a script.
const JUMPS: [&str; 4] = ["ahead", "behind", "ahead; behind", "behind; ahead"];

/// Plays a script whose lines end with `;`. `ahead` and `behind` set the clock by a day, and
/// `elect ahead` lets a manager take over whose clock is a day ahead.
fn play(script: &str) -> World {
    println!("{script}");
    let mut world = World::new();
    // Advance the clock first, so that setting it back never gives a time before 1970.
    world.skip(Duration::from_secs(2 * DAY_S.unsigned_abs()));
    for line in script.split(';').map(str::trim) {
        match line {
            "ahead" => world.jump(DAY_S),
            "behind" => world.jump(-DAY_S),
            "elect ahead" => {
                world.jump(DAY_S);
                world.restart_loops();
            }
            line => step(&mut world, line),
        }
        world.settle();
    }
    world
}

#[test]
fn the_tasks_of_a_silent_node_are_given_up_only_after_a_real_day() {
    for jump in JUMPS.into_iter().chain(["elect ahead"]) {
        let mut world =
            play(&format!("node a; node b; service web 2; cut b; wait 5; delete web; {jump}"));
        world.skip(Duration::from_secs(23 * 3_600));
        assert_eq!(world.state.tasks_len(), 1);
        // If the leader's clock is behind, it reaches the stored time a second time, and the wait
        // counts from then.
        world.skip(Duration::from_secs(26 * 3_600));
        assert_eq!(world.state.tasks_len(), 0);
    }
}

#[test]
fn an_old_task_stays_until_its_successor_has_really_proved_itself() {
    for jump in JUMPS {
        play(&format!(
            "node a; service web 1 start-first monitor=4; wait 9; update web; {jump};
             wait 0.5; = web.1@a web.1@a/2; wait 2; state web updating;
             wait 4; = web.1@a/2; state web completed"
        ));
    }
}

#[test]
fn the_delay_between_two_batches_keeps_its_length() {
    for jump in JUMPS {
        play(&format!(
            "node a; service web 2 checked update-delay=20; wait 9; update web; wait 1; {jump};
             wait 15; state web updating; wait 10; = web.1@a/2 web.2@a/2; state web completed"
        ));
    }
}

#[test]
fn an_update_fails_at_its_deadline_and_no_earlier() {
    for jump in JUMPS {
        play(&format!(
            "node a; service web 2 checked deadline=10; starting web; update web; wait 5; {jump};
             wait 4; state web updating; wait 7; state web paused"
        ));
    }
}

#[test]
fn an_update_counts_the_failures_that_come_after_a_jump() {
    for jump in JUMPS {
        play(&format!(
            "node a; service web 3 checked update-delay=5; wait 9; update web; wait 1; {jump};
             sick web failed; wait 8; state web paused"
        ));
    }
}

#[test]
fn a_failed_task_is_replaced_after_its_delay() {
    for jump in ["behind", "behind; leader"] {
        play(&format!(
            "node a; service web 1 delay=10; fail web.1; {jump};
             wait 9; containers 0; wait 2; = web.1@a"
        ));
    }
}

#[test]
fn a_longer_fence_timeout_of_the_past_holds_through_a_jump() {
    play(
        "node a; node b; fence 10; wait 16; service db 2 stop; cut b; wait 5; fence 4; ahead;
         wait 5.5; = db.1@a db.2@b; wait 1; = db.1@a db.2@a",
    );
}

#[test]
fn a_move_is_not_given_up_and_its_old_data_stays_until_the_new_has_run() {
    for jump in JUMPS.into_iter().chain(["elect ahead"]) {
        play(&format!(
            "node a; service db 1 volume=data checked; node b; wait 3; move data b; wait 0.25; slow b;
             volume data = a/1 Finishing; {jump}; wait 1; volume data = a/1 Finishing;
             starting db; quick b; wait 3; healthy db; {jump};
             wait 1; volume data = b/2 -a:KeepUntilRun; wait 3; volume data = b/2"
        ));
    }
}

#[test]
fn a_schedule_has_no_storm_no_second_run_and_no_silent_day() {
    play(
        "node a; service work 1 job=1 every=100 replace; wait 101; runs work Running;
         ahead; wait 1; runs work Replaced Running;
         behind; wait 1; runs work Replaced Running;
         behind; wait 101; runs work Replaced Replaced Running",
    );
}
