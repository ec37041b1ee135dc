//! The access port: its listeners, unauthenticated clients, the end of a login, and the dashboard
//! there.

use super::story::story;
use crate::harness::story::tell;
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_every_manager_serves_the_port_and_ends_the_streams_of_a_lost_login() {
        story(3, 1, "port_managers");
    }

    #[test]
    fn root_outsiders_learn_nothing_at_the_port_and_lock_nobody_out() {
        story(1, 0, "port_unauthenticated");
    }

    #[test]
    fn root_a_browser_logs_in_to_the_dashboard_on_the_port() {
        story(1, 0, "port_dashboard");
    }

    #[test]
    fn root_acme_certifies_the_name_of_the_port_and_no_proxy_gets_its_key() {
        with_cluster(1, 1, async |test| tell(test, "ingress/acme access_port", &[]).await);
    }
}
