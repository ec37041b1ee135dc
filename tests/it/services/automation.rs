//! Autoscaling under real load, and automatic image updates from a real registry. The script is
//! `automation.sh`.

use crate::harness::story::tell;
use crate::harness::with_hosts;

#[test]
fn root_real_load_adds_replicas_and_a_deployment_keeps_them() {
    story(1, 1, "services/automation rise");
}

fn story(managers: u8, workers: u8, line: &str) {
    with_hosts(managers, workers, &["--usage-period", "1"], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(usize::from(managers + workers)).await;
        tell(test, line, &[]).await;
    });
}

mod long {
    use super::*;

    #[test]
    fn root_the_count_outlasts_rollbacks_and_a_leader_and_falls_when_the_load_ends() {
        story(3, 1, "services/automation fall");
    }

    #[test]
    fn root_a_service_follows_its_tag_but_not_to_an_image_that_was_rolled_back() {
        story(1, 0, "services/automation follow");
    }
}
