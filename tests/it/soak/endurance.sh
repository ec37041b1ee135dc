# shellcheck shell=bash
# endurance.sh MINUTES RELEASES [leaky]: a shop that is released again and again, while HTTP clients and other clients come and go.
# It needs two managers and a worker whose daemons have `--image-keep-hours 0`. After each release, endurance.py appends a
# sample to the file $SAMPLES. Evaluating that file is left to the caller.
#
# The releases are spread evenly over the minutes. A machine that is too slow for that makes fewer, but at least $releases_min.
# With 0 minutes, all releases are made, without a pause.
. "${0%/*}/../harness/story.sh"

minutes=$1 releases=$2 leaky=${3:-}
releases_min=$((minutes == 0 || releases < 90 ? releases : 90))
managers=(manager1 manager2)
here=$(realpath "${0%/*}")
# shellcheck disable=SC2034 # `soon` reads them.
soon_seconds=300 soon_pause=1
# A release may take long on a busy machine.
shoal() { timeout 600 "$SHOAL" --host "$DOCKER_HOST" "$@" 8>&- 9<&-; }
socket() { echo "${DOCKER_HOST#unix://}"; }
# shellcheck disable=SC2046 # Each id is a word of its own.
trap 'failed=$?; trap - ERR; set +e; kill $(jobs -p) 2>/dev/null; exit $failed' EXIT

# Raft's log is also in memory. With the defaults it would take longer than this run to reach its limit.
# No node is taken for dead because the machine is busy.
curl -fsS --unix-socket "$(socket)" http://shoal/swarm >swarm.json
python3 - <<'END'
import json
swarm = json.load(open("swarm.json"))
swarm["Spec"]["Raft"].update(SnapshotInterval=100, LogEntriesForSlowFollowers=100)
swarm["Spec"]["Labels"] = {"shoal.lease": "60s", "shoal.down-limit": "120s"}
json.dump(swarm["Spec"], open("spec.json", "w"))
print(swarm["Version"]["Index"], file=open("version", "w"))
END
curl -sS --fail-with-body --unix-socket "$(socket)" --json @spec.json "http://shoal/swarm/update?version=$(cat version)" >&2

# Two bounded stores in memory would also fill for most of the run, and hide a leak or look like one. So they are filled now:
# each node's last 1,024 events, and the state that QUIC keeps for each of the 4,096 streams from a manager to its leader.
repeat() { curl -fsS --fail-early --unix-socket "$HOSTS/$1/run/shoal.sock" "${@:2}" >/dev/null; }
for node in "${managers[@]}" worker1; do repeat "$node" -X POST 'http://shoal/images/busybox/tag?repo=busybox&n=[1-1024]'; done
repeat manager2 'http://shoal/configs?n=[1-4096]'
# Each manager's agent has a connection of its own, over which it asks the leader what the name of an image stands for.
for node in "${managers[@]}"; do repeat "$node" 'http://shoal/distribution/busybox/json?n=[1-4096]'; done

mkdir shop
cat >shop/Dockerfile <<'END'
FROM busybox
COPY index.html /www/
END
# Each service stays on its node, or what a node holds would depend on the scheduler's last choices.
cat >compose.yaml <<END
x-app: &app
  build: shop
  stop_signal: SIGKILL
  configs: [settings]
  secrets: [password]
services:
  web:
    <<: *app
    command: httpd -f -v -h /www
    x-routes: ["shop.localhost:80"]
    deploy:
      replicas: 2
      labels: {shoal.readiness: "http:80/"}
      update_config: {monitor: 1s, order: start-first}
      placement: {constraints: [node.role==worker]}
  report:
    <<: *app
    command: timeout 20 wget -qO- http://web/
    x-schedule: "@every 30s"
    deploy: {placement: {constraints: [node.hostname==manager2]}}
  db:
    image: busybox
    command: sh -c 'while :; do seq 200; seq \$\$RANDOM 40000 | head -n 2000 >/data/table; nslookup web >/dev/null; sleep 5; done'
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    healthcheck: {test: test -e /data/table, interval: 20s, timeout: 5m}
    logging: {options: {max-size: 32k, max-file: "2"}}
    deploy: {placement: {constraints: [node.role==worker]}}
volumes:
  data:
    x-backup: {to: $PWD/repository, schedule: "@every 5m", keep_last: 2, keep_all_for: 0s}
configs:
  settings: {content: "release \$RELEASE"}
secrets:
  password: {content: "password \$RELEASE"}
  backup: {content: RESTIC_PASSWORD=endurance}
END

# Each release has a new image, a new config and a new secret.
release() {
    echo "release $1" >shop/index.html
    RELEASE=$1 shoal stack deploy --quiet --prune -c compose.yaml shop
}

# `follow COMMAND…` starts a client that lasts until `dismiss`.
followers=()
follow() { "$@" >/dev/null 2>&1 8>&- 9<&- & followers+=($!); }
dismiss() { kill "${followers[@]}" 2>/dev/null || true; wait "${followers[@]}" || true; followers=(); }

# One release, with the clients that somebody has open meanwhile. The managers take turns at serving them.
round() {
    local manager=${managers[$1 % 2]} visitors
    use "$manager"
    follow "$SHOAL" --host "$DOCKER_HOST" events
    follow "$SHOAL" --host "$DOCKER_HOST" stack logs --follow --tail 5 shop
    follow curl -sN --unix-socket "$(socket)" http://shoal/shoal/v1/watch
    rm -f enough shop.visits
    nsenter --net="$NETNS/$manager" python3 "$here/../harness/site_clients.py" $$ shop 8>&- 9<&- &
    visitors=$!
    on manager1 release "$1" || failed_commands=$((failed_commands + 1))
    shoal svc exec shop_db true || failed_commands=$((failed_commands + 1))
    shoal stack ps shop || failed_commands=$((failed_commands + 1))
    # Shoal never removes what an admin has built, so the admin does. The copies on the other nodes must be removed automatically.
    on manager1 shoal image prune --force || failed_commands=$((failed_commands + 1))
    on manager1 shoal builder prune --force || failed_commands=$((failed_commands + 1))
    touch enough
    wait $visitors
    dismiss
}

# What a faulty daemon might forget at each release: a request of 1 MiB with its connection, a file, and a link.
leak() {
    python3 -c 'import socket, sys, time
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1])
client.sendall(b"POST /services/create HTTP/1.1\r\nHost: shoal\r\nContent-Length: 2000000\r\n\r\n" + b" " * (1 << 20))
time.sleep(3600)' "$HOSTS/manager2/run/shoal.sock" 8>&- 9<&- &
    head -c 100000 /dev/zero >"$HOSTS/manager2/data/containers/leak-$1"
    nsenter --net="$NETNS/manager2" ip link add "leak$1" type bridge
}

failed_commands=0
release 0
soon trust
for manager in "${managers[@]}"; do
    soon is 'release 0' nsenter --net="$NETNS/$manager" curl -fsS --noproxy '*' -m 20 --cacert root.pem https://shop.localhost
done
# One client stays for the whole run, as a dashboard does.
curl -sN --unix-socket "$(socket)" http://shoal/shoal/v1/watch >/dev/null 8>&- 9<&- &

: >"$SAMPLES"
SECONDS=0
for ((number = 1; number <= releases && (number <= releases_min || SECONDS < minutes * 60); number++)); do
    round $number
    [ -z "$leaky" ] || leak $number
    # The pause sets the pace, and is not there to wait for anything.
    rest=$((number * minutes * 60 / releases - SECONDS))
    [ $rest -le 0 ] || sleep $rest
    python3 "$here/endurance.py" sample $number $failed_commands >>"$SAMPLES"
done
