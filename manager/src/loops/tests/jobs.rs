//! Tests that a job runs each slot to completion exactly once.

use super::scripts::check;

#[test]
fn a_job_keeps_to_its_concurrency_and_repeats_nothing_that_completed() {
    check(
        "history 0
         node a
         service work 3 job=2
         = work.1@a work.2@a
         fail work.1
         = work.1@a work.2@a
         complete work.2
         leader
         = work.1@a work.2@a:complete work.3@a
         complete work.1
         complete work.3
         node b
         kill a
         wait 10
         containers 0
         update work
         = work.1@b/2 work.2@b/2",
    );
}

#[test]
fn a_new_run_waits_for_the_tasks_of_the_last_one() {
    check(
        "node a
         service work 2 job=1
         complete work.1
         stuck a
         update work
         containers 1
         unstuck a
         = work.1@a/2",
    );
}

#[test]
fn a_global_job_is_not_repeated_after_a_drain() {
    check(
        "node a
         service work global job=1
         complete work.0
         drain a
         active a
         containers 0
         node b
         containers 1",
    );
}
