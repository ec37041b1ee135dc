//! Crashes and slow starts are shown where people look.

use crate::harness::with_cluster;

/// `has TEXT FILE` and `lacks TEXT FILE` print the file if they fail.
const PRELUDE: &str = r#"
    has() { grep -qE -e "$1" $2 || { echo "no '$1' in:"; cat $2; false; }; }
    lacks() { ! grep -qE -e "$1" $2 || { echo "'$1' in:"; cat $2; false; }; }
    gate="--stop-signal KILL --mount type=bind,source=$PWD,target=/gate"
"#;

fn check(script: &str) {
    with_cluster(1, 0, async |test| drop(test.shoal_script(&format!("{PRELUDE}{script}")).await));
}

#[test]
fn root_crashes_are_failed_tasks_for_docker_and_keep_their_last_words() {
    check(
        r#"
        program='echo >>/gate/runs; n=$(wc -l </gate/runs); echo run $n; echo bye $n; [ $n -gt 6 ] || exit $n; sleep 999'
        shoal svc create -d --name web -l com.docker.stack.namespace=shop --restart-delay 10ms $gate busybox sh -c "$program"
        soon eval 'shoal svc logs web | grep -q "bye 7"'
        soon eval 'shoal svc ls | grep -q "1/1 (1 in a crash loop)"'
        docker service logs --raw web | xargs >out
        has '^run 2 bye 2 run 3 bye 3 run 4 bye 4 run 5 bye 5 run 6 bye 6 run 7 bye 7$' out

        for list in 'docker service ps web' 'docker stack ps shop' 'docker node ps' 'shoal svc ps web'; do
            $list --no-trunc --format '{{.DesiredState}} {{.CurrentState}} {{.Error}}' | tr -d '\n' >out
            failed='Shutdown Failed [^"]*"task: non-zero exit'
            has "^Running Running [^\"]*$failed \(6\)\"($failed \([345]\)\"){3}$failed \(2\)\"$" out
        done
        [ $(docker service ps -q -f desired-state=running web | wc -l) = 1 ]
        [ "$(docker service ls --format '{{.Replicas}}')" = 1/1 ]
        row=$(docker service ps --format '{{.ID}}' web | sed -n 3p)
        [ $(docker inspect -f '{{.Status.ContainerStatus.ExitCode}}' $row) = 5 ]
        docker service logs -f $row | xargs >out
        has "^web.1.$row@manager1 \| run 5 web.1.$row@manager1 \| bye 5$" out

        shoal svc explain web >out
        has 'crash loop: it has crashed at least 5 times; the last time: it exited with code 6' out
        docker service update --update-monitor 100ms web >out
        has converged out
        lacks 'non-zero|failure' out

        shoal svc rm web
        soon eval '[ -z "$(shoal ps -aq)" ]'
        "#,
    );
}

#[test]
fn root_kill_for_memory_is_explained_with_the_way_out() {
    check(
        r#"
        program='[ -e /gate/once ] && exec sleep 999; touch /gate/once; exec tail /dev/zero'
        shoal svc create -d --name web --limit-memory 16MiB $gate busybox sh -c "$program"
        soon eval 'shoal svc explain web | tee out | grep -q "it runs again"' || cat out
        has 'ran out of memory and was killed' out
        has 'limit of 16 MiB with `shoal svc update --limit-memory SIZE web`' out
        shoal svc ls >out
        lacks 'crash loop' out
        "#,
    );
}

#[test]
fn root_waiting_command_follows_a_slow_start_into_a_crash() {
    check(
        r#"
        program='[ -e /gate/dead ] && { until [ -e /gate/up ]; do sleep 0.1; done; exec httpd -f; }
            until [ -e /gate/die ]; do sleep 0.1; done; touch /gate/dead; echo no such table; exit 9'
        shoal svc create --name web --readiness tcp:80 $gate busybox sh -c "$program" 2>out &
        soon grep -q 'web.1 (starting): it is still starting (not ready: connection refused)' out || { cat out; false; }
        lacks 'to fix|wanted|logs' out
        touch die
        soon grep -q 'it has crashed: it exited with code 9; now it is still starting' out || { cat out; false; }
        has 'web.1 failed: task: non-zero exit \(9\); the last lines of its log' out
        has '^  \| no such table$' out
        touch up
        wait $!
        "#,
    );
}

#[test]
fn root_failed_update_of_a_service_or_stack_shows_the_last_words() {
    check(
        r#"
        cat >stack.yml <<'END'
services:
  web:
    image: busybox
    stop_signal: KILL
    tty: ${TTY:-false}
    command: [sh, -c, '[ -z "$$BAD" ] || { echo "bad $$BAD"; exit 3; }; sleep 999']
    environment: {BAD: "${BAD:-}"}
END
        shoal stack deploy --detach=false -c stack.yml shop
        if TTY=true BAD=file shoal stack deploy --detach=false -c stack.yml shop 2>out; then false; fi
        has '^  \| bad file$' out
        if shoal svc update --env-add BAD=flag shop_web 2>out; then false; fi
        has '^  \| bad flag$' out
        "#,
    );
}
