//! Alerts reach a real server when conditions begin and end. The script is `alerts.sh`.

use crate::harness::story::tell;
use crate::harness::with_cluster;
use shoal_model::monitoring::condition::ConditionKind;

#[test]
fn root_alerts_are_signed_retried_and_silenced_and_keep_their_id_when_the_leader_dies() {
    story(3, "worker1 leaders");
}

#[test]
fn the_alerts_of_every_kind_of_condition_are_awaited_by_a_test_script() {
    let script = include_str!("alerts.sh");
    // No manager knows of these conditions, so no receiver gets alerts for them.
    let local = [ConditionKind::Disconnected, ConditionKind::Unhealthy];
    // Other test scripts cover these conditions, because they need version 0.1.0, a dockerd, a
    // snapshot, a small host, a resolver or a team.
    let elsewhere = [
        ConditionKind::NetworkStale,
        ConditionKind::DnsRecordStale,
        ConditionKind::RoutesUnreviewed,
        ConditionKind::MoveUnfinished,
        ConditionKind::BackupsReduced,
        ConditionKind::CopyUnknown,
        ConditionKind::DiskFilled,
        // `replica_groups.sh` and `faulty_nodes.sh` cover these conditions.
        ConditionKind::ReplicaGroupColocated,
        ConditionKind::ReplicaGroupWaiting,
        ConditionKind::TaskUnkillable,
        ConditionKind::ServiceOrphaned,
        // `release_table.sh` covers this condition.
        ConditionKind::PathFailing,
    ];
    for kind in
        ConditionKind::ALL.iter().filter(|it| !local.contains(it) && !elsewhere.contains(it))
    {
        for change in ["began", "ended"] {
            assert!(
                script.contains(&format!("  {change} {kind} ")),
                "`{change} {kind}` is missing"
            );
        }
    }
}

fn story(managers: u8, parts: &str) {
    with_cluster(managers, 1, async |test| {
        tell(test, &format!("monitoring/alerts {parts}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_alerts_tell_of_backups_that_are_missing_or_not_good() {
        story(1, "manager1 backups");
    }

    #[test]
    fn root_alerts_tell_of_a_router_that_stays_closed() {
        story(1, "manager1 labels");
    }

    #[test]
    fn root_alerts_tell_of_a_published_port_that_another_program_uses() {
        story(1, "manager1 ports");
    }

    #[test]
    fn root_alerts_tell_of_routes_without_an_answer_and_of_closed_ports() {
        story(1, "manager1 routes");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_manager_without_a_leader_alerts_automatically_and_the_heartbeat_stops() {
        story(3, "worker1 quorum");
    }

    #[test]
    fn root_alerts_tell_of_a_manager_with_a_damaged_log() {
        story(3, "worker1 damaged_log");
    }

    #[test]
    fn root_alerts_tell_of_a_clone() {
        story(1, "manager1 clone");
    }

    #[test]
    fn root_alerts_tell_of_a_lost_node_and_a_broken_mesh() {
        story(1, "manager1 nodes");
    }

    #[test]
    fn root_alerts_tell_of_a_node_that_is_short_of_memory_or_disk() {
        story(1, "manager1 shortages");
    }

    #[test]
    fn root_alerts_tell_of_services_jobs_certificates_backups_and_other_receivers() {
        story(1, "manager1 services");
    }

    #[test]
    fn root_alerts_tell_of_a_route_that_fails_its_requests() {
        story(1, "manager1 requests");
    }

    #[test]
    fn root_alerts_report_failing_dns_records_and_floating_ips() {
        story(1, "manager1 records");
    }

    #[test]
    fn root_alertmanager_has_exactly_the_lasting_alerts_even_after_its_restart() {
        story(1, "manager1 alertmanager");
    }

    #[test]
    fn root_alerts_tell_of_volumes_whose_data_is_at_risk() {
        story(1, "manager1 volumes");
    }
}
