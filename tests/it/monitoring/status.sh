# shellcheck shell=bash
# What `shoal status` says, and how it exits. The argument names the part.
. "${0%/*}/../harness/story.sh"

# The exit code, and each condition as KIND:NAME.
verdict() {
    local code=0 list
    list=$(shoal status --format '{{range .Conditions}}{{.Kind}}:{{.Subject.Name}} {{end}}') || code=$?
    echo $code "$list"
}
since() { shoal status --format "{{range .Conditions}}{{if eq .Kind \"$1\"}}{{.Since}}{{end}}{{end}}" || true; }
api() { curl -fsSN --unix-socket "$HOSTS/manager1/run/$1" "http://shoal$2"; }

everyday() {
    curl -fsN -m 60 --unix-socket "$HOSTS/manager1/run/shoal.sock" http://shoal/shoal/v1/status/watch >stream 8>&- 9<&- &
    create web --replicas 2 --update-failure-action rollback --update-monitor 100ms --label com.docker.stack.namespace=shop \
        busybox sleep 600
    create idle --replicas 0 busybox sleep 600
    soon has '2 of 2 complete, with 2 of 2 replicas' shoal status
    has 'Nothing is wrong' shoal status
    on worker1 has 'which is not a manager' shoal status

    create crasher --restart-delay 10ms busybox sh -c 'exit 7'
    update --entrypoint /hunter2 web
    soon is '2 crash_loop:crasher update_rolled_back:web' verdict
    refused 'exited with code 7' shoal status
    refused 'Problems:  1 critical, 1 warning' shoal status
    refused 'No replica stays up' shoal status
    has hunter2 api shoal.sock /shoal/v1/status
    api read-only/shoal.sock /shoal/v1/status >reader
    has 'was rolled back' cat reader
    no_match hunter2 reader
    soon has '"Kind":"crash_loop"' cat stream
    api shoal.sock /metrics >metrics
    has 'stack="shop"} 1' grep '^shoal_condition{kind="update_rolled_back"' metrics
    has 'shoal_service_replicas_desired{service="web",stack="shop"} 2' cat metrics
    docker service rm crasher
    soon is '1 update_rolled_back:web' verdict
    docker service rm web

    on worker1 docker swarm leave
    soon is '0 node_down:worker1' verdict
    use worker1
    has 'in no cluster' shoal status
    docker run -d --name sick --stop-signal KILL --health-cmd false --health-interval 50ms --health-retries 1 busybox sleep 600
    docker run -d --name flaky --restart always busybox false
    soon is '1 crash_loop:flaky unhealthy:sick' verdict
    docker rm -f sick flaky
    is 0 verdict
    DOCKER_HOST=unix://$PWD/nobody.sock is 3 verdict
    kill $!
}

outages() {
    docker network create -d overlay net
    create agent --mode global --network net busybox sleep 600
    soon has 'with 4 of 4 replicas' shoal status
    mesh() { nsenter --net="$NETNS/worker1" ip rule "$1" ipproto udp dport 4789 blackhole; }
    mesh add
    soon is '1 mesh_path_broken:cluster' verdict
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    refused '`worker1`' shoal status
    mesh del
    soon is 0 verdict

    create big --reserve-memory 1000g busybox sleep 600
    soon is '2 replicas_missing:big' verdict
    began=$(since replicas_missing)
    first=$(leader)
    host kill "$first"
    use "$(printf 'manager%s\n' 1 2 3 | grep -v "$first" | head -1)"
    soon is "2 replicas_missing:big quorum_fragile:cluster node_down:$first" verdict
    soon refused 'Problems:  1 critical, 1 warning' shoal status
    soon refused ' - warning: there is no response from' shoal status
    is "${began:?}" since replicas_missing
    docker service rm big

    # Raft lets a follower that is left alone keep its leader, so this is the harder case.
    second=$(leader)
    last=$(printf 'manager%s\n' 1 2 3 | grep -v -e "$first" -e "$second")
    use "$last"
    soon is "1 quorum_fragile:cluster node_down:$first" verdict
    host kill "$second"
    soon is "2 quorum_lost:cluster quorum_fragile:cluster node_down:$first" verdict
    refused 'reaches only 1 of 3 managers' shoal status
    soon is '2 disconnected:worker1' on worker1 verdict
    host reboot "$first"
    host reboot "$second"
    soon is 0 verdict
    soon is 0 on worker1 verdict
}

scraped() {
    rules=${0%/*}/../../../examples/prometheus/alerts.yml
    promtool check rules --lint-fatal "$rules" >&2
    cat >prometheus.yml <<END
global: {scrape_interval: 500ms, evaluation_interval: 500ms}
rule_files: [$rules]
scrape_configs: [{job_name: shoal, static_configs: [{targets: ["127.0.0.1:9323"]}]}]
END
    timeout 120 nsenter --net="$NETNS/manager1" prometheus --config.file=prometheus.yml --storage.tsdb.path=tsdb \
        --web.listen-address=127.0.0.1:9090 2>prometheus.log 8>&- 9<&- &
    shoal svc create -d --name web --stop-signal KILL -l 'com.docker.stack.namespace=a"} \b' --route shop.test:80 \
        --mount type=volume,src=data,dst=/data busybox httpd -f
    create tick --mode replicated-job -l 'shoal.schedule=@every 5s' busybox true
    create hog --limit-memory 16m --restart-delay 1h busybox sh -c 'dd if=/dev/zero of=/dev/null bs=64M count=1'
    # shellcheck disable=SC2329 # Another function runs it by its name.
    query() { page manager1 "9090/api/v1/query?query=$1"; }
    for metric in service_replicas_ready task_ready task_restarts_total node_up job_last_success_timestamp_seconds \
        route_ready_tasks certificate_expiry_timestamp_seconds conditions; do
        soon has '"value"' query shoal_$metric
    done
    # shellcheck disable=SC2329 # Another function runs it by its name.
    firing() { page manager1 9090/api/v1/alerts | sed 's/{"labels"/\n/g' | grep '"state":"firing"'; }
    soon has 'memory_low: node manager1' firing
    soon has 'out_of_memory: service hog' firing
    page manager1 9323/metrics | promtool check metrics >&2
    docker service rm hog
    soon eval 'firing >alerts; has memory_low cat alerts && no_match hog alerts'
    kill $!
    wait
}

$1
