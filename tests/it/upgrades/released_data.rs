//! This version boots from the data of every release. See docs/explanations/formats.md.

use crate::harness::story::{play, tell};
use crate::harness::{with_cluster, with_hosts};

const ARCHIVE: &str = "data-roots.tar.gz";

mod ci {
    use super::*;

    #[test]
    fn root_the_data_of_every_release_is_taken_over() {
        if let Some(path) = shoal_formats::missing(ARCHIVE) {
            let line = format!("upgrades/release make {}", path.display());
            with_cluster(1, 1, async |test| tell(test, &line, &[]).await);
        }
        for path in shoal_formats::released(ARCHIVE) {
            let line = format!("upgrades/release read {}", path.display());
            with_hosts(1, 1, &[], async |test| play(test, &line, &[]).await);
        }
    }
}
