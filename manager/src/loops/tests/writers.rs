//! Tests that the loops prevent a second writer on a volume, even one that did not result from a
//! request.

use super::scripts::check;

#[test]
fn a_volume_with_one_writer_gets_one_of_the_tasks_that_are_placed_together() {
    check(
        "node a
         service db 3 volume=data one-writer
         containers 1
         leader
         containers 1",
    );
}

#[test]
fn a_second_writer_waits_until_the_first_has_gone() {
    check(
        "node a
         service db 1 volume=data one-writer
         service other 1 volume=data
         refused other.1 may have only one writer, and `db.1` is already its writer
         update db
         wait 10
         refused other.1 may have only one writer, and `db.1` is already its writer
         containers 1
         delete db
         = other.1@a",
    );
}

#[test]
fn a_global_service_waits_for_the_writer_of_a_removed_one() {
    check(
        "node a
         service db global volume=data
         stuck a
         delete db
         service postgres global volume=data
         refused postgres.0 the removed service `db` is still using volume `data`
         unstuck a
         containers 1",
    );
}

#[test]
fn a_successor_waits_for_a_writer_that_is_scaled_to_zero() {
    check(
        "node a
         service db 1 volume=data
         stuck a
         scale db 0
         service postgres 1 volume=data
         refused postgres.1 the stopped service `db` is still using volume `data`
         unstuck a
         = postgres.1@a",
    );
}
