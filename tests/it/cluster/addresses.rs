//! Servers get new addresses. The script is `addresses.sh`.

mod ci {
    use crate::harness::story::tell;
    use crate::harness::with_cluster;

    #[test]
    fn root_the_only_manager_comes_back_at_a_new_address() {
        with_cluster(1, 0, async |test| tell(test, "cluster/addresses one_manager", &[]).await);
    }

    #[test]
    fn root_one_of_three_managers_moves_automatically_and_all_nodes_with_one_command() {
        with_cluster(3, 1, async |test| tell(test, "cluster/addresses three_managers", &[]).await);
    }
}
