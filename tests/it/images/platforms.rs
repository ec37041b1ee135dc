//! Images for several platforms, in a cluster whose nodes differ.

use crate::harness::story::tell;
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_a_mixed_cluster_builds_and_runs_each_platform_on_its_own_nodes() {
        with_cluster(1, 2, async |test| tell(test, "images/platforms builds placement", &[]).await);
    }

    #[test]
    fn root_the_platforms_of_a_built_image_outlive_its_manager() {
        with_cluster(3, 1, async |test| tell(test, "images/platforms survival", &[]).await);
    }
}
