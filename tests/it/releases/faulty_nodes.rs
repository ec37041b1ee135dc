//! Nodes that answer the leader but can't serve, and nodes that serve but have lost the leader.

use crate::harness::story::{play, tell};
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_a_node_that_the_mesh_does_not_reach_takes_no_site_down() {
        with_cluster(1, 1, async |test| tell(test, "releases/faulty_nodes closed_port", &[]).await);
    }

    #[test]
    fn root_a_manager_without_tasks_relays_between_two_workers() {
        with_cluster(1, 2, async |test| tell(test, "releases/faulty_nodes relay", &[]).await);
    }

    #[test]
    fn root_a_follower_that_has_lost_only_the_leader_serves_the_next_version() {
        with_cluster(3, 0, async |test| play(test, "releases/faulty_nodes lost_leader", &[]).await);
    }

    #[test]
    fn root_tasks_that_crash_on_one_node_or_do_not_stop_are_replaced_and_named() {
        with_cluster(1, 1, async |test| tell(test, "releases/faulty_nodes bad_tasks", &[]).await);
    }

    #[test]
    fn root_the_name_of_a_node_that_has_joined_again_means_the_live_one() {
        with_cluster(1, 1, async |test| tell(test, "releases/faulty_nodes rejoin", &[]).await);
    }
}
