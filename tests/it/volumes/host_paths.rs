//! Binds of the servers' own paths. The script is `host_paths.sh`.

mod ci {
    use crate::harness::story::play;
    use crate::harness::with_cluster;

    #[test]
    fn root_a_task_stays_with_the_data_of_its_bind_and_a_missing_source_stops_nothing() {
        with_cluster(1, 2, async |test| {
            let parts = "first_deployment refusals going_over deployed_again lost_node";
            play(test, &format!("volumes/host_paths {parts}"), &[]).await;
        });
    }
}
