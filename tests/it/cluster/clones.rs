//! A snapshot of a node is booted beside the original. The script is `clones.sh`.

use crate::harness::story::tell;
use crate::harness::with_cluster;

fn story(managers: u8, workers: u8, part: &str) {
    with_cluster(managers, workers, async |test| {
        tell(test, &format!("cluster/clones {part}"), &[]).await
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_workers_clone_gets_nothing_until_it_is_chosen() {
        story(1, 1, "worker");
    }

    #[test]
    fn root_the_only_managers_clone_yields_to_its_original_until_it_is_told() {
        story(1, 0, "only_manager");
    }
}

mod long {
    use super::*;

    #[test]
    fn root_a_leaders_clone_has_no_vote() {
        story(3, 0, "one_of_three");
    }

    #[test]
    fn root_a_snapshot_in_place_of_the_only_manager_takes_over() {
        story(1, 0, "manager_in_place");
    }

    #[test]
    fn root_a_snapshot_in_place_of_a_dead_worker_is_no_clone() {
        story(1, 1, "in_place");
    }
}
