//! How Docker's client sees changes in the cluster: `events`, and the progress of `--detach=false`.

use crate::harness::with_cluster;

#[test]
fn root_events_tell_of_the_objects_of_the_cluster() {
    with_cluster(2, 1, async |test| {
        let script = r#"
            echo a | docker secret create key -; echo b | shoal secret update key -; docker secret rm key
            echo a | docker config create conf -; docker config rm conf
            docker network create -d overlay net; docker network rm net
            docker node update --availability drain worker1
            docker service create -d --no-resolve-image --name web --replicas 0 busybox sleep 600
            docker service scale -d web=1; docker service rm web
        "#;
        test.shoal_script(script).await;
        let other = test.cluster().host("manager2").unwrap().socket();
        // Each manager has them, also afterwards.
        let script = format!(
            r#"
            DOCKER_HOST=unix://{}
            events() {{ docker events --since 1 --until "$(this_moment)" "$@"; }}
            ended() {{ events -f event=remove | grep -q 'service remove'; }}
            soon ended
            events -f type=secret -f type=config -f type=service --format '{{{{.Scope}}}} {{{{.Type}}}} {{{{.Action}}}}'
            events -f scope=swarm -f network=net --format '{{{{.Action}}}}'
            events -f service=web -f event=update --format '{{{{json .Actor.Attributes}}}}'
            events -f node=worker1 | grep availability | sed 's/.* node update [a-z0-9]* //'
            events -f scope=local -f type=service; events -f secret=other
            "#,
            other.display()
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

    /// The client watches each result for five seconds, so the scenes run side by side.
    #[test]
    fn root_docker_client_follows_changes_to_their_end() {
        with_cluster(1, 2, async |test| {
            let script = r#"
            create() { docker service create --no-resolve-image --stop-signal KILL --name "$@"; }
            for name in grown updated undone failing; do
                create $name -d --replicas 2 --update-monitor 1s --update-failure-action rollback busybox sleep 600
            done >/dev/null
            docker service update -d --no-resolve-image --env-add A=b undone >/dev/null
            state() { test "$(docker service inspect -f '{{.UpdateStatus.State}}' $1)" = $2; }
            create new --replicas 2 busybox sleep 600 >new 2>&1 &
            create each --mode global busybox sleep 600 >each 2>&1 &
            create job --mode replicated-job --replicas 3 --max-concurrent 2 busybox true >job 2>&1 &
            create chore --mode global-job busybox true >chore 2>&1 &
            docker service scale grown=3 >grown 2>&1 &
            docker service update --no-resolve-image --env-add A=b updated >updated 2>&1 &
            docker service update --no-resolve-image --update-monitor 10m --args false failing >failing 2>&1 &
            soon state undone completed
            docker service rollback undone >undone 2>&1
            wait
            has() { grep -q "$2" $1 || { echo "$1 lacks $2"; tail -5 $1; }; }
            for name in new each grown updated undone; do has $name 'verify: Service.* converged'; done
            has new '2 out of 2 tasks'; has each '3 out of 3 tasks'; has grown '3 out of 3 tasks'
            for name in job chore; do
                has $name 'job complete'
                docker service ps $name --format '{{.CurrentState}}' | grep -c ^Complete >count; has count 3
            done
            has undone 'rollback: '; has failing 'rollback: update rolled back'
            state updated completed; state undone rollback_completed; state failing rollback_completed
        "#;
            assert_eq!(test.shoal_script(script).await, "");
        });
    }
}
