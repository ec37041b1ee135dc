//! Runs the scripts in this directory.

use crate::harness::story::tell;
use crate::harness::with_cluster;

/// Plays the script that the first word of `line` names, with the other words as its arguments.
pub(super) fn story(managers: u8, workers: u8, line: &str) {
    with_cluster(managers, workers, async |test| {
        tell(test, &format!("security/team/{line}"), &[]).await
    });
}
