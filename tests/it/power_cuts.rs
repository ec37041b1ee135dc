//! The playground's power cut, on which the tests of volumes rely. The script is `stories/power_cuts.sh`.

use crate::harness::with_cluster;
use crate::stories::tell;

#[test]
fn root_a_power_cut_keeps_what_was_synced_and_drops_the_rest_also_in_an_image() {
    with_cluster(1, 0, async |test| tell(test, "power_cuts", &[]).await);
}
