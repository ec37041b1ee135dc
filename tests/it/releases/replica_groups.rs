//! Replicated databases keep their quorum through releases, drains and the loss of a node.

use crate::harness::story::tell;
use crate::harness::with_cluster;

fn story(workers: u8, script: &str) {
    let line = format!("releases/replica_groups {script}");
    with_cluster(1, workers, async |test| tell(test, &line, &[]).await);
}

#[test]
fn root_a_replica_group_is_released_and_drained_one_member_at_a_time() {
    story(2, "one_at_a_time");
}

mod long {
    use super::story;

    #[test]
    fn root_etcd_as_one_service_keeps_its_quorum_and_its_writes() {
        story(3, "under_a_writer etcd one");
    }

    #[test]
    fn root_etcd_as_three_services_keeps_its_quorum_and_its_writes() {
        story(3, "under_a_writer etcd three");
    }

    #[test]
    fn root_patroni_as_one_service_keeps_its_quorum_and_its_writes() {
        story(3, "under_a_writer patroni one");
    }

    #[test]
    fn root_patroni_as_three_services_keeps_its_quorum_and_its_writes() {
        story(3, "under_a_writer patroni three");
    }

    #[test]
    fn root_the_patroni_example_survives_a_release_a_lost_server_and_a_restore() {
        story(3, "patroni_example");
    }
}
