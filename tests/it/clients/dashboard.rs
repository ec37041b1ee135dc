//! The dashboard in Chromium. `dashboard.sh` gives it something to show, and `web/test` drives it.

use crate::harness::story::play;
use crate::harness::with_hosts;
use serde_json::json;

/// Daemon flags that sample usage every second, because a chart needs two samples.
const QUICK_SAMPLES: &[&str] = &["--usage-period", "1"];

/// Runs these parts of `web/test/applications.ts`.
fn applications(parts: &str) {
    with_hosts(1, 2, QUICK_SAMPLES, async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(3).await;
        play(test, &format!("clients/dashboard applications {parts}"), &[]).await;
    });
}

#[test]
fn root_the_dashboard_serves_a_single_engine_and_a_reader() {
    with_hosts(1, 0, QUICK_SAMPLES, async |test| play(test, "clients/dashboard engine", &[]).await);
}

mod ci {
    use super::*;

    #[test]
    fn root_the_dashboard_does_its_ten_jobs_and_outlives_a_worker_and_the_leader() {
        with_hosts(3, 2, QUICK_SAMPLES, async |test| {
            test.cluster().join_all().await.unwrap();
            test.wait_ready(5).await;
            // Raise the lease and the node timeout, because the browser keeps the machine busy. The
            // values of `allow_slow_restarts` would make the test too long.
            test.set_labels(json!({ "shoal.lease": "6s", "shoal.down-limit": "7s" })).await;
            play(test, "clients/dashboard cluster", &[]).await;
        });
    }

    #[test]
    fn root_the_dashboard_shows_applications_and_changes_them() {
        applications("overview stack service logs");
    }

    #[test]
    fn root_the_dashboard_brings_data_back_and_lets_a_team_in() {
        applications("volumes team failover");
    }
}
