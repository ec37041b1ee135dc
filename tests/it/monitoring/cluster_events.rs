//! How Docker's client sees changes in the cluster: `events`, and the progress of `--detach=false`.

use crate::harness::{script, with_cluster};

#[test]
fn root_events_tell_of_the_objects_of_the_cluster() {
    with_cluster(2, 1, async |test| {
        let script = script!("cluster_events.sh", "change_objects");
        test.shoal_script(script).await;
        let other = test.cluster().host("manager2").unwrap().socket();
        // Every manager has the events, and can show them after they have happened.
        let script = format!(
            "DOCKER_HOST=unix://{}{steps}",
            other.display(),
            steps = script!("cluster_events.sh", "read_events")
        );
        let expected = r#"swarm secret create
swarm secret update
swarm secret remove
swarm config create
swarm config remove
swarm service create
swarm service update
swarm service remove
create
remove
{"author":"root@manager1","name":"web","replicas.new":"1","replicas.old":"0"}
(author=root@manager1, availability.new=drain, availability.old=active, name=worker1)
"#;
        assert_eq!(test.shoal_script(&script).await, expected);
        assert_eq!(
            test.docker("worker1", &["events", "--until", "0s", "-f", "type=service"]).await,
            ""
        );
    });
}

mod ci {
    use super::*;

    /// The cases run in parallel, because Docker's client watches each result for five seconds.
    #[test]
    fn root_docker_client_follows_changes_to_their_end() {
        with_cluster(1, 2, async |test| {
            let script = script!("cluster_events.sh", "follow_changes");
            assert_eq!(test.shoal_script(script).await, "");
        });
    }
}
