//! A wall clock that jumps, under a cluster with backups and a preview.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
#[ignore = "it sets the clock, so it runs only in `cargo xtask guest clock`"]
fn root_a_clock_that_jumps_by_a_day_stops_no_task_and_deletes_no_data() {
    with_cluster(1, 1, async |test| tell(test, "volumes/clock", &[]).await);
}
