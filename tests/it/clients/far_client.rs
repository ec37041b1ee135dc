//! A client with a high-latency link to its daemon. The relay `delay.py` counts its round trips and
//! its bytes.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_a_build_sends_only_what_has_changed_in_its_context() {
    with_cluster(1, 0, async |test| tell(test, "clients/far_client builds", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_a_deployment_takes_at_most_ten_round_trips_whatever_its_size_and_time() {
        with_cluster(1, 0, async |test| tell(test, "clients/far_client deployments", &[]).await);
    }
}
