# shellcheck shell=dash
# The scripts of trouble.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# `file_has PATTERN FILE` and `file_lacks PATTERN FILE` print the file if they fail.
define_helpers() {
    file_has() { grep -qE -e "$1" "$2" || { echo "no '$1' in:"; cat "$2"; false; }; }
    file_lacks() { ! grep -qE -e "$1" "$2" || { echo "'$1' in:"; cat "$2"; false; }; }
    gate="--stop-signal KILL --mount type=bind,source=$PWD,target=/gate"
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2086 # `gate` is a list of words.
crash_loop() {
    program='echo >>/gate/runs; n=$(wc -l </gate/runs); echo run $n; echo bye $n; [ $n -gt 6 ] || exit $n; sleep 999'
    shoal svc create -d --name web -l com.docker.stack.namespace=shop --restart-delay 10ms $gate busybox sh -c "$program"
    soon eval 'shoal svc logs web | grep -q "bye 7"'
    soon eval 'shoal svc ls | grep -q "1/1 (1 in a crash loop)"'
    docker service logs --raw web | xargs >out
    file_has '^run 2 bye 2 run 3 bye 3 run 4 bye 4 run 5 bye 5 run 6 bye 6 run 7 bye 7$' out

    for list in 'docker service ps web' 'docker stack ps shop' 'docker node ps' 'shoal svc ps web'; do
        $list --no-trunc --format '{{.DesiredState}} {{.CurrentState}} {{.Error}}' | tr -d '\n' >out
        failed='Shutdown Failed [^"]*"task: non-zero exit'
        file_has "^Running Running [^\"]*$failed \(6\)\"($failed \([345]\)\"){3}$failed \(2\)\"$" out
    done
    [ "$(docker service ps -q -f desired-state=running web | wc -l)" = 1 ]
    [ "$(docker service ls --format '{{.Replicas}}')" = 1/1 ]
    row=$(docker service ps --format '{{.ID}}' web | sed -n 3p)
    [ "$(docker inspect -f '{{.Status.ContainerStatus.ExitCode}}' "$row")" = 5 ]
    docker service logs -f "$row" | xargs >out
    file_has "^web.1.$row@manager1 \| run 5 web.1.$row@manager1 \| bye 5$" out

    shoal svc explain web >out
    file_has 'crash loop: it has crashed at least 5 times; the last time: it exited with code 6' out
    docker service update --update-monitor 100ms web >out
    file_has converged out
    file_lacks 'non-zero|failure' out

    shoal svc rm web
    soon eval '[ -z "$(shoal ps -aq)" ]'
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
# shellcheck disable=SC2086 # `gate` is a list of words.
out_of_memory() {
    program='[ -e /gate/once ] && exec sleep 999; touch /gate/once; exec tail /dev/zero'
    shoal svc create -d --name web --limit-memory 16MiB $gate busybox sh -c "$program"
    (soon eval 'shoal svc explain web | tee out | grep -q "it runs again"') || { cat out; false; }
    file_has 'ran out of memory and was killed' out
    file_has 'limit of 16 MiB with `shoal svc update --limit-memory SIZE web`' out
    shoal svc ls >out
    file_lacks 'crash loop' out
}

# shellcheck disable=SC2086 # `gate` is a list of words.
slow_start() {
    program='[ -e /gate/dead ] && { until [ -e /gate/up ]; do sleep 0.1; done; exec httpd -f; }
            until [ -e /gate/die ]; do sleep 0.1; done; touch /gate/dead; echo no such table; exit 9'
    shoal svc create --name web --readiness tcp:80 $gate busybox sh -c "$program" 2>out &
    (soon grep -q 'web.1 (starting): it is still starting (not ready: connection refused)' out) || { cat out; false; }
    file_lacks 'to fix|wanted|logs' out
    touch die
    (soon grep -q 'it has crashed: it exited with code 9; now it is still starting' out) || { cat out; false; }
    file_has 'web.1 failed: task: non-zero exit \(9\); the last lines of its log' out
    file_has '^  \| no such table$' out
    touch up
    wait $!
}

failed_update() {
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
    file_has '^  \| bad [$][{]BAD[}]$' out
    if shoal svc update --env-add BAD=flag shop_web 2>out; then false; fi
    file_has '^  \| bad flag$' out
}
