//! Getting data back from backups. The script is `stories/restores.sh`.

use crate::harness::with_cluster;
use crate::stories::tell;

#[test]
fn root_a_restore_takes_only_a_backup_that_the_cluster_knows_and_one_file_can_be_fetched() {
    story(0, "choice files");
}

fn story(workers: u8, parts: &str) {
    with_cluster(1, workers, async |test| tell(test, &format!("restores {parts}"), &[]).await);
}
