//! The playground's power cut, on which the tests of volumes rely. The script is `power_cuts.sh`.

use crate::harness::story::tell;
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_a_power_cut_keeps_what_was_synced_and_drops_the_rest_also_in_an_image() {
        with_cluster(1, 0, async |test| tell(test, "volumes/power_cuts", &[]).await);
    }
}
