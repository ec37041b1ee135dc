//! Floating IPs, with curl on another host. The script is `floating.sh`.

use crate::harness::story::{play, tell};
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_a_floating_ip_of_each_family_is_handed_over_without_a_failed_request() {
        with_cluster(3, 1, async |test| tell(test, "ingress/floating both_families", &[]).await);
    }

    #[test]
    fn root_a_floating_ip_answers_within_five_seconds_after_its_owner_the_leader_dies() {
        with_cluster(3, 1, async |test| play(test, "ingress/floating death_of_leader", &[]).await);
    }

    #[test]
    fn root_an_owner_without_a_leader_keeps_its_address_until_another_announces_it() {
        with_cluster(3, 1, async |test| play(test, "ingress/floating partition", &[]).await);
    }

    #[test]
    fn root_a_hook_routes_a_floating_ip_and_is_asked_until_it_does() {
        with_cluster(3, 1, async |test| tell(test, "ingress/floating hook", &[]).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_an_address_of_another_machine_is_not_taken_and_a_free_one_outlives_its_owner() {
        with_cluster(3, 1, async |test| play(test, "ingress/floating refusals death", &[]).await);
    }

    #[test]
    fn root_hetzner_assigns_a_floating_ip_and_its_failure_is_a_condition() {
        with_cluster(3, 1, async |test| play(test, "ingress/floating hetzner", &[]).await);
    }
}
