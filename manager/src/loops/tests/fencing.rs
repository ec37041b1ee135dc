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
