//! Secrets and configs reach their tasks, and nothing else.

use crate::harness::story::tell;
use crate::harness::with_cluster;

mod ci {
    use super::*;

    #[test]
    fn root_secrets_and_configs_reach_only_their_nodes_in_each_version() {
        with_cluster(3, 2, async |test| tell(test, "services/secrets", &[]).await);
    }

    #[test]
    fn root_a_secret_as_a_variable_reaches_every_process_and_no_disk() {
        with_cluster(1, 1, async |test| tell(test, "services/secret_variables", &[]).await);
    }
}
