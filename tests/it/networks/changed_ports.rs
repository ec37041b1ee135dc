//! Published ports during updates.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_a_published_port_follows_the_spec_of_each_task() {
    with_cluster(1, 1, async |test| tell(test, "networks/changed_ports own_spec", &[]).await);
}

#[test]
fn root_an_old_task_stays_until_the_new_one_listens_on_its_published_port() {
    with_cluster(1, 1, async |test| tell(test, "networks/changed_ports slow_start", &[]).await);
}
