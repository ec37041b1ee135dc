//! A stack is deployed, changed and rolled back as a whole.

use crate::harness::story::tell;
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_a_release_on_one_small_server_spares_the_database() {
        with_cluster(1, 0, async |test| tell(test, "releases/capacity", &[]).await);
    }

    #[test]
    fn root_builds_and_volumes_go_where_there_is_space() {
        with_cluster(1, 2, async |test| tell(test, "releases/capacity_elsewhere", &[]).await);
    }

    #[test]
    fn root_a_directory_knows_where_it_goes_and_another_checkout_changes_nothing() {
        with_cluster(1, 0, async |test| tell(test, "releases/checkouts", &[]).await);
    }

    #[test]
    fn root_deploy_finds_the_project_names_its_releases_and_says_only_what_changes() {
        with_cluster(1, 1, async |test| tell(test, "releases/deploy", &[]).await);
    }

    #[test]
    fn root_containers_see_the_same_as_under_real_compose() {
        with_cluster(1, 2, async |test| tell(test, "releases/like_compose", &[]).await);
    }

    #[test]
    fn root_a_stack_goes_back_as_a_whole_and_keeps_its_guards_and_secrets() {
        with_cluster(1, 0, async |test| tell(test, "releases/whole_stack going_back", &[]).await);
    }

    #[test]
    fn root_a_version_has_one_number_and_a_second_rollback_goes_further_back() {
        with_cluster(1, 0, async |test| tell(test, "releases/whole_stack numbers", &[]).await);
    }

    #[test]
    fn root_the_canary_of_a_stack_is_aborted_or_promoted_as_a_whole() {
        with_cluster(1, 0, async |test| tell(test, "releases/whole_stack canary", &[]).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_stack_is_deployed_changed_pruned_and_removed() {
        with_cluster(3, 2, async |test| tell(test, "releases/stack", &[]).await);
    }
}
