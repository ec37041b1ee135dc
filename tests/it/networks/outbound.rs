//! Tasks and builds can download wherever their host can. The script is `outbound.sh`.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_tasks_and_builds_get_out_of_a_host_with_a_small_mtu_or_only_ipv6() {
    with_cluster(1, 0, async |test| tell(test, "networks/outbound", &[]).await);
}
