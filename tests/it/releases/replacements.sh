# shellcheck shell=bash
# The scripts of replacements.rs. The tasks begin on worker1, and can move to manager1.
# shellcheck disable=SC2329 # The last line calls these functions.
. "${BASH_SOURCE%/*}/../harness/story.sh"

# The programs wait for the file /tmp/go, which `release NODE SERVICE` makes. It detaches, because a job that ends kills its execs.
awaits='until [ -e /tmp/go ]; do sleep 0.1; done'
release() { on "$1" docker exec --detach "$(on "$1" containers "$2")" touch /tmp/go; }
runs_on() { is 1 lines on "$1" containers "$2"; }
is_gone_from() { is 0 lines on "$1" containers "$2"; }
pause_manager() { docker node update --availability pause manager1; }
activate_manager() { docker node update --availability active manager1; }
job() {
    create "$1" --mode replicated-job --restart-condition "$2" busybox sh -c "$awaits"
    soon runs_on worker1 "$1"
}
site() {
    create web -p 80:8080 --update-order start-first --update-monitor 1s \
        busybox sh -c "$awaits; hostname >/tmp/index.html; exec httpd -f -p 8080 -h /tmp"
    soon runs_on worker1 web
    release worker1 web
    soon page manager1 80
}

drain() {
    pause_manager
    site
    job batch on-failure
    activate_manager
    create agent --mode global busybox sleep 600
    soon is 2/2 replicas agent
    old=$(page manager1 80)

    shoal node drain worker1 2>drain.log &
    soon has 'not ready: it does not listen on port 8080' shoal svc ps --no-trunc web
    is "$old" page manager1 80
    release manager1 web
    soon is_gone_from worker1 web
    lacks "$old" page manager1 80

    runs_on worker1 batch
    runs_on worker1 agent
    kill -0 $!
    release worker1 batch
    wait $!
    is '' on worker1 docker ps -q
    is_gone_from manager1 batch
    has 'worker1: running: agent.' cat drain.log
}

timeout_of_drain() {
    pause_manager
    site
    job migrate none
    activate_manager
    refused "can't be restarted, and still run: migrate.1" shoal node drain --timeout 2s worker1
    got_has 'the timeout has passed'
    is_gone_from worker1 web
    runs_on worker1 migrate

    shoal node drain --timeout 0 worker1
    is '' on worker1 docker ps -q
    is 1 lines docker service ps -q migrate
}

failing_tasks() {
    pause_manager
    create batch --mode replicated-job busybox false
    # shellcheck disable=SC2016 # The container expands it.
    create web --replicas 2 --update-monitor 1s -e 'SLOT={{.Task.Slot}}' busybox sh -c '[ $SLOT = 2 ] && sleep 600'
    soon has 'crash loop' shoal svc explain web
    soon has 'crash loop' shoal svc explain batch
    activate_manager
    shoal node drain --timeout 1h worker1
    is '' on worker1 docker ps -q
}

late_crash() {
    create web --constraint node.role==worker --update-order start-first --update-monitor 8s \
        --update-failure-action rollback busybox sleep 600
    soon is 1/1 replicas web
    good=$(on worker1 containers web)
    update --args "sh -c '$awaits; exit 1'" web
    soon is 2/1 replicas web

    host kill-daemon manager1
    on worker1 docker exec --detach "$(on worker1 containers web | grep -vx "$good")" touch /tmp/go
    # The outage must outlast the monitor window, which a leader once counted as time served.
    sleep 9
    host start-daemon manager1
    soon is rollback_completed state web
    is "$good" on worker1 containers web
}

migration() {
    pause_manager
    job migrate none
    job batch on-failure
    activate_manager
    host unplug worker1
    soon runs_on manager1 batch
    is 1 lines docker service ps -q migrate

    docker node rm worker1
    soon has 'it is not started again' shoal svc ps --no-trunc migrate
    is 1 lines docker service ps -q migrate
    update --force migrate
    soon runs_on manager1 migrate
}

"$@"
