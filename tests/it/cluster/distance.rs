//! Clusters whose hosts are far apart, on links with delay, jitter and loss. The script is
//! `distance.sh`.

use crate::harness::story::play;
use crate::harness::with_hosts;

/// Everything that a cluster must be able to do at a distance.
const ALL_PARTS: &str = "rest release big_config move reach writes failover";

/// Runs these parts of the script with the default time limits. The distant hosts lose 1 % of their
/// packets.
fn far(hosts: &str, round_trip_ms: u32, parts: &str) {
    let line = format!("cluster/distance {hosts} {round_trip_ms} 1 {parts}");
    with_hosts(3, 2, &[], async |test| play(test, &line, &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_a_cluster_with_round_trips_of_150_ms_stays_calm_and_fails_over() {
        far("all", 150, "release big_config failover");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_everything_works_with_round_trips_of_1_ms() {
        far("all", 1, ALL_PARTS);
    }

    #[test]
    fn root_everything_works_with_round_trips_of_30_ms() {
        far("all", 30, ALL_PARTS);
    }

    #[test]
    fn root_everything_works_with_round_trips_of_150_ms() {
        far("all", 150, ALL_PARTS);
    }

    #[test]
    fn root_everything_works_with_one_manager_150_ms_away() {
        far("manager3", 150, ALL_PARTS);
    }

    #[test]
    fn root_everything_works_with_one_worker_300_ms_away() {
        far("worker2", 300, ALL_PARTS);
    }

    #[test]
    fn root_everything_works_with_round_trips_of_300_ms_and_a_longer_election_timeout() {
        let line = format!("cluster/distance all 300 1 {ALL_PARTS}");
        let variables = [("ELECTION_TICK", "30".to_owned())];
        with_hosts(3, 2, &[], async |test| play(test, &line, &variables).await);
    }

    #[test]
    fn root_a_manager_that_is_too_far_away_gets_no_vote() {
        far("manager3", 300, "no_vote");
    }
}
