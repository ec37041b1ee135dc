//! `shoal status`, its stream and its metrics. The rules of conditions have their tests beside the
//! manager's loops.

use crate::harness::story::{play, tell};
use crate::harness::{with_cluster, with_hosts};

#[test]
fn root_status_fails_only_while_something_is_wrong_in_a_cluster_and_outside() {
    with_cluster(1, 1, async |test| tell(test, "monitoring/status everyday", &[]).await);
}

mod long {
    use super::*;

    #[test]
    fn root_a_condition_outlives_its_leader_and_a_lone_follower_reports_the_lost_quorum() {
        with_cluster(3, 1, async |test| play(test, "monitoring/status outages", &[]).await);
    }

    #[test]
    fn root_prometheus_scrapes_the_cluster_and_fires_the_example_rules() {
        let flags = ["--metrics-addr", "127.0.0.1:9323", "--min-free-memory", "99"];
        with_hosts(1, 0, &flags, async |test| {
            test.cluster().join_all().await.unwrap();
            test.wait_ready(1).await;
            tell(test, "monitoring/status scraped", &[]).await;
        });
    }
}
