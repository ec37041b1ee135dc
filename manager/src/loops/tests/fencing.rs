//! No command lets a fenced task's replacement start before the fence has expired. The world checks
//! after every entry that no fenced slot runs twice.

use super::scripts::check;

#[test]
fn a_higher_down_limit_does_not_shorten_the_wait_for_a_fence() {
    check(
        "node a
         node b
         service db 1 stop
         cut a
         wait 4
         down-limit 10
         down-limit 15
         wait 5
         scale db 1
         wait 6.75
         = db.1@a
         wait 0.5
         = db.1@b",
    );
}

#[test]
fn a_new_leader_knows_that_the_down_limit_has_risen() {
    check(
        "node a
         node b
         service db 1 stop
         cut a
         wait 4
         down-limit 15
         leader
         wait 12
         = db.1@a
         wait 1.5
         = db.1@b",
    );
}

#[test]
fn a_higher_down_limit_does_not_shorten_the_wait_that_a_service_has_asked_for() {
    check(
        "node a
         node b
         service web 1 down-limit=60
         cut a
         wait 4
         down-limit 30
         wait 55
         scale web 1
         = web.1@a
         wait 4.5
         = web.1@b",
    );
}

#[test]
fn the_removal_of_a_node_that_is_down_does_not_shorten_the_wait_for_its_fence() {
    check(
        "node a
         node b
         history 0
         service db 1 stop
         cut a
         wait 4
         remove a
         wait 11.75
         =
         wait 0.5
         = db.1@b",
    );
}

#[test]
fn a_node_that_is_removed_while_it_is_ready_gets_its_whole_fence_under_each_leader() {
    check(
        "node a
         node b
         service db 1 stop
         cut a
         remove a
         wait 5
         leader
         wait 15.75
         =
         wait 0.5
         = db.1@b
         leader
         update db
         = db.1@b/2",
    );
}

#[test]
fn a_slot_that_is_scaled_away_and_back_still_waits_for_the_fence_of_a_removed_node() {
    check(
        "node a
         node b
         service db 1 stop
         cut a
         wait 4
         scale db 0
         remove a
         scale db 1
         wait 11.75
         =
         wait 0.5
         = db.1@b",
    );
}

#[test]
fn a_removal_delays_neither_unfenced_tasks_nor_those_whose_fence_has_expired() {
    check(
        "node a
         service db 1 stop
         service web 1
         node b
         cut a
         wait 17
         remove a
         update db
         = db.1@b/2 web.1@b
         node c
         cut b
         remove b
         = web.1@c",
    );
}

#[test]
fn the_fenced_tasks_of_a_node_that_is_declared_off_are_replaced_at_once() {
    check(
        "node a
         node b
         service db 1 stop
         kill a
         wait 4
         off a
         remove a
         = db.1@b",
    );
}
