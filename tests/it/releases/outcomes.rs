//! `deploy` is quiet when the deployment succeeds, and fails when it does not.

use crate::harness::story::tell;
use crate::harness::with_cluster;

fn run(part: &'static str) {
    with_cluster(1, 0, async |test| {
        tell(test, "releases/deploy_outcomes", &[("PART", part.to_owned())]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_the_output_of_healthy_deployments_is_golden() {
        with_cluster(1, 0, async |test| tell(test, "releases/deploy_output", &[]).await);
    }

    #[test]
    fn root_a_deployment_that_loses_a_route_or_data_needs_consent() {
        run("destructive_changes");
    }

    #[test]
    fn root_no_deployment_silently_takes_wrong_variables_or_undoes_a_commit() {
        run("variables");
    }

    #[test]
    fn root_a_deployment_that_breaks_a_route_or_a_port_fails() {
        run("broken_sites");
    }

    #[test]
    fn root_a_retry_uses_the_new_version_and_a_one_off_task_its_own_command() {
        run("jobs");
    }

    #[test]
    fn root_an_application_with_uploads_is_released_without_a_gap_and_rolled_back() {
        run("uploads");
    }
}
