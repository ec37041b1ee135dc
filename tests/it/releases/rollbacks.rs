//! Updates and canaries are paused, promoted or rolled back, manually or by release analysis.

use crate::harness::story::{play, tell};
use crate::harness::with_cluster;

mod long {
    use super::*;

    #[test]
    fn root_updates_are_paused_aborted_and_rolled_back_by_their_own_settings() {
        with_cluster(3, 2, async |test| tell(test, "releases/rollbacks", &[]).await);
    }

    #[test]
    fn root_a_canary_gets_its_share_of_the_routes_only_until_it_is_aborted_or_promoted() {
        with_cluster(3, 2, async |test| tell(test, "releases/canary", &[]).await);
    }

    #[test]
    fn root_a_version_that_hangs_in_the_middle_of_its_pages_is_taken_back_or_reported() {
        with_cluster(1, 0, async |test| play(test, "releases/stalled_pages", &[]).await);
    }

    #[test]
    fn root_requests_roll_an_update_back_and_abort_or_promote_a_canary() {
        with_cluster(1, 1, async |test| tell(test, "releases/release_analysis", &[]).await);
    }
}
