//! Projects are imported from a real dockerd. The scripts are in `from_docker`.

use crate::harness::story::tell;
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_a_compose_project_moves_in_after_a_failure_and_kills_and_loses_no_row() {
        with_cluster(1, 1, async |test| tell(test, "volumes/from_docker/compose", &[]).await);
    }

    #[test]
    fn root_a_swarm_keeps_its_port_and_its_stack_moves_in_and_back() {
        with_cluster(1, 1, async |test| tell(test, "volumes/from_docker/swarm", &[]).await);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_wordpress_moves_in_under_a_writer_and_loses_no_row() {
        with_cluster(1, 2, async |test| tell(test, "volumes/from_docker/wordpress", &[]).await);
    }
}
