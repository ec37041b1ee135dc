//! A site that has no setting but its route survives every kind of release. `release_table.sh` has
//! the table.

use crate::harness::story::tell;
use crate::harness::with_cluster;

const ALL_KINDS: &str = "good slow-to-start exits-at-once exits-after-3s never-listens ignores-sigterm answers-500 \
                         answers-503-at-first migration-fails \
                         worker-exits renames-its-script is-aimed-at";

#[test]
fn root_a_good_release_fails_no_request_and_one_that_crashes_is_taken_back() {
    release("good exits-at-once", 1);
}

fn release(kinds: &str, replicas: u8) {
    with_cluster(1, 1, async |test| {
        tell(
            test,
            &format!("releases/release_table {kinds}"),
            &[("REPLICAS", replicas.to_string())],
        )
        .await;
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_release_that_refuses_everything_is_taken_back_and_one_broken_path_is_reported() {
        release(
            "answers-400 answers-400-at-night redirects-to-itself redirects-forever \
             redirects-to-a-page adds-a-login breaks-one-path database-is-slow",
            1,
        );
    }

    #[test]
    fn root_each_kind_of_release_of_one_replica_ends_unattended_with_the_right_version() {
        release(ALL_KINDS, 1);
    }

    #[test]
    fn root_each_kind_of_release_of_three_replicas_ends_unattended_with_the_right_version() {
        release(ALL_KINDS, 3);
    }
}
