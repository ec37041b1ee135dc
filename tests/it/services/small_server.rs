//! Which processes are killed or throttled first on an overloaded server.

mod ci {
    use crate::harness::story::tell;
    use crate::harness::with_cluster;

    #[test]
    fn root_a_database_outlives_every_hog_on_a_small_server() {
        with_cluster(1, 0, async |test| tell(test, "services/small_server", &[]).await);
    }
}
