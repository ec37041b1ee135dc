//! Tests that a task is placed on the node that has its data, whatever has happened to its service.

use super::scripts::check;

#[test]
fn a_service_that_is_created_again_waits_for_its_data() {
    let ways = [
        ("drain", "active", "move data NODE"),
        ("pause", "active", "move data NODE"),
        ("kill", "heal", "reset data --node-is-off"),
    ];
    for (away, back, way_out) in ways {
        check(&format!(
            "node a
             node b
             service db 1 volume=data
             = db.1@a
             delete db
             {away} a
             wait 10
             leader
             service db 1 volume=data
             = db.1@-
             refused db.1 volume `data` of slot `db.1` is on node `a`
             refused db.1 shoal volume {way_out}
             {back} a
             = db.1@a"
        ));
    }
}

#[test]
fn the_data_of_a_removed_node_is_waited_for_until_the_user_gives_it_up() {
    check(
        "node a
         node b
         service db 1 volume=data
         delete db
         forget a
         wait 60
         service db 1 volume=data
         = db.1@-
         refused db.1 `shoal volume reset data`
         reset data
         wait 1
         = db.1@b",
    );
}

#[test]
fn a_service_that_was_removed_while_its_node_was_down_can_start_afresh() {
    check(
        "node a
         node b
         service db 1 volume=data
         kill a
         wait 20
         delete db
         service db 1 volume=data
         refused db.1 volume `data` of slot `db.1` is on node `a`
         reset data
         wait 1
         = db.1@b",
    );
}

#[test]
fn each_slot_returns_to_its_own_data_and_takes_no_other() {
    check(
        "node a
         node b
         node c
         service db 3 volume=data
         = db.1@a db.2@b db.3@c
         delete db
         drain a
         service db 2 volume=data
         = db.1@- db.2@b
         active a
         = db.1@a db.2@b
         delete db
         drain c
         service renamed 3 volume=data
         = renamed.1@a renamed.2@b renamed.3@-
         refused renamed.3 volume `data` already exists on node `c`",
    );
}

#[test]
fn another_service_goes_to_the_data_or_waits_until_that_is_moved() {
    check(
        "node a
         node b zone=2
         service db 1 volume=data
         service backup 1 volume=data
         = backup.1@a db.1@a
         service other 1 volume=data constraint=node.labels.zone==2
         = backup.1@a db.1@a other.1@-
         refused other.1 volume `data` already exists on node `a`
         refused other.1 shoal volume move data NODE
         wait 1
         move data b
         wait 2
         = backup.1@b db.1@b other.1@b",
    );
}

#[test]
fn services_that_share_a_lost_volume_meet_again_at_the_fresh_one() {
    check(
        "node a
         node b
         node c
         service db 1 volume=data
         service backup 1 volume=data
         kill a
         wait 20
         reset data
         wait 1
         = backup.1@b db.1@b",
    );
}

#[test]
fn a_mount_that_is_added_again_finds_its_data() {
    check(
        "node a
         node b
         service db 1 volume=data
         update db no-volumes
         drain a
         = db.1@b/2
         update db volume=data
         refused db.1 volume `data` of slot `db.1` is on node `a`",
    );
}

#[test]
fn the_volumes_of_a_global_service_do_not_keep_another_from_growing() {
    check(
        "node a
         node b
         service logs global volume=data
         pause b
         service web 2 volume=data
         = logs.0@a logs.0@b web.1@a web.2@a",
    );
}

#[test]
fn a_new_task_waits_until_the_removed_service_has_closed_the_volume() {
    check(
        "node a
         node b
         service db 1 volume=data
         stuck a
         delete db
         service db 1 volume=data
         refused db.1 the removed service `db` is still using volume `data`
         unstuck a
         = db.1@a",
    );
}
