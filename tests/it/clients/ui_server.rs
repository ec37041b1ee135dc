//! Tests the server of `shoal ui` without a browser: authentication, requests that the daemon
//! refuses, streams, the terminal and stacks.

use crate::harness::story::tell;
use crate::harness::with_cluster;

#[test]
fn root_the_dashboard_admits_only_its_page_and_gets_no_secrets() {
    with_cluster(1, 1, async |test| tell(test, "clients/ui_server", &[]).await);
}
