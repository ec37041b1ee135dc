//! The DNS records of the routes' names, verified with Knot, Unbound and curl. The scripts are
//! `dns_records.sh` and `stale_records.sh`.

use crate::harness::story::tell;
use crate::harness::with_cluster;

fn story(managers: u8, parts: &str) {
    with_cluster(managers, 1, async |test| {
        tell(test, &format!("ingress/dns_records {parts}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_name_that_leads_to_a_dead_or_removed_node_is_reported_with_the_records_to_change() {
        with_cluster(1, 1, async |test| tell(test, "ingress/stale_records", &[]).await);
    }

    #[test]
    fn root_clients_get_only_nodes_that_answer_when_the_leader_dies_or_a_node_leaves() {
        story(3, "follows");
    }

    #[test]
    fn root_other_records_stay_until_they_are_adopted_and_a_removed_route_keeps_its_own() {
        story(1, "ownership");
    }

    #[test]
    fn root_records_are_kept_at_cloudflare_and_hetzner_and_outlast_their_limits() {
        story(1, "apis");
    }

    #[test]
    fn root_the_first_certificate_of_a_name_waits_for_its_records() {
        story(1, "certificate");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_records_name_a_floating_ip_and_a_restored_copy_must_adopt_them() {
        story(1, "floating restored");
    }
}
