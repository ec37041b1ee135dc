//! Runs the scripts in `stories/team`.

use crate::harness::with_cluster;
use crate::stories::tell;

/// Plays the script that the first word of `line` names, with the other words as its arguments.
pub(super) fn story(managers: u8, workers: u8, line: &str) {
    with_cluster(managers, workers, async |test| tell(test, &format!("team/{line}"), &[]).await);
}
