//! How routes are declared, and what their options and defaults do.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_traefiks_labels_open_only_what_is_known_to_be_safe() {
    with_cluster(1, 0, async |test| tell(test, "ingress/traefik", &[]).await);
}

#[test]
fn root_the_defaults_of_a_route_come_and_go_with_it_and_yield_to_the_spec() {
    with_cluster(1, 0, async |test| tell(test, "ingress/route_defaults choice", &[]).await);
}

#[test]
fn root_an_upload_fails_soon_when_its_machine_dies_and_waits_for_a_slow_reader() {
    with_cluster(1, 2, async |test| tell(test, "ingress/proxy_tasks", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_routes_are_declared_in_each_way_and_refused_with_a_fix() {
        with_cluster(1, 0, async |test| tell(test, "ingress/routes", &[]).await);
    }

    #[test]
    fn root_a_route_sets_headers_compresses_limits_and_shows_pages_for_errors() {
        with_cluster(1, 1, async |test| tell(test, "ingress/route_options", &[]).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_task_is_ready_only_when_the_port_of_its_route_is_open() {
        with_cluster(1, 0, async |test| tell(test, "ingress/route_defaults ports", &[]).await);
    }

    #[test]
    fn root_a_task_is_stopped_only_when_its_requests_have_ended() {
        with_cluster(1, 1, async |test| tell(test, "ingress/route_defaults drain", &[]).await);
    }
}
