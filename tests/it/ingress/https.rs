//! Clients are served over HTTPS while tasks, daemons and nodes come and go.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_a_route_answers_over_https_on_each_ingress_node_from_tasks_in_any_network() {
    https(1, 1, "ingress/https reach");
}

fn https(managers: u8, workers: u8, line: &str) {
    with_cluster(managers, workers, async |test| {
        crate::harness::flow::import(test).await;
        tell(test, line, &[]).await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_load_balancer_hears_which_nodes_are_in_service() {
        https(3, 1, "ingress/in_service balancer");
    }

    #[test]
    fn root_no_new_connection_fails_while_each_ingress_node_leaves_and_reboots() {
        https(3, 1, "ingress/in_service visitors reboots");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_no_new_connection_to_a_floating_ip_fails_while_each_ingress_node_reboots() {
        https(3, 1, "ingress/in_service visitors floating reboots");
    }

    #[test]
    fn root_a_node_with_a_hung_proxy_or_without_the_mesh_is_out_of_service() {
        https(3, 1, "ingress/in_service faults");
    }

    #[test]
    fn root_no_request_of_a_route_fails_in_twenty_rolling_updates() {
        https(3, 2, "ingress/https updates");
    }

    #[test]
    fn root_no_request_of_a_route_fails_while_daemons_restart_and_few_when_a_worker_dies() {
        https(3, 2, "ingress/https restarts worker_dies");
    }
}
