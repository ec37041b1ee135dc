# shellcheck shell=bash
# The history of usage and the disks of nodes. The daemons take a sample every second.
. "${0%/*}/../harness/story.sh"
# `peak COLUMN FLAG…` prints the largest number in a column of the total, and `parts FLAG…` the names of the parts.
history() { shoal usage --since 5m --format json "${@:2}" | python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }
peak() { history "max(value or 0 for value in it['Total']['$1'])" "${@:2}"; }
parts() { history "*[part['Name'] for part in it['Parts']]" "$@"; }
# shellcheck disable=SC2015 # `wrong` is meant for a failure of either.
above() { local got; got=$("${@:2}") && ((got > $1)) || wrong "more than $1" "${@:2}"; }

# shellcheck disable=SC2016 # Single quotes hold plain backticks, and commands that are expanded later.
cluster() {
    cat >shop.yaml <<'END'
services:
  web:
    image: busybox
    command: sh -c 'head -c 20000000 /dev/zero >/dev/shm/held; head -c 3000000 /dev/zero >/data/file; while :; do :; done'
    stop_signal: SIGKILL
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.role==worker]}, resources: {limits: {cpus: "0.1", memory: 64M}}}
volumes: {data: {}}
END
    shoal stack deploy -c shop.yaml shop
    on worker1 shoal run -d --name plain busybox sh -c 'head -c 5000000 /dev/zero >/own; exec ping -s 50000 -i 0.2 $(ip route | cut -d" " -f3 | head -1)'
    soon above 20000000 peak MemoryBytes --service shop_web
    soon above 20 peak MilliCPUs --stack shop
    is 67108864 peak MemoryLimitBytes --task "$(shoal svc ps -q shop_web)"
    soon above 50000 peak SentBytesPerSecond --node worker1 --container plain
    above 0 peak DiskTotalBytes
    is 'manager1 worker1' parts
    is 'plain shop_web' parts --node worker1
    has 'shop_web.1 ' shoal usage --service shop_web --since 1m
    refused 'no usage of `nothing`' shoal usage --service nothing
    refused 24h shoal usage --since 25h
    refused 'not a swarm manager' on worker1 shoal usage --service shop_web

    on worker1 shoal kill plain
    on worker1 shoal run --rm -v loose:/v -v kept:/k busybox sh -c 'head -c 2000000 /dev/zero >/v/file'
    on worker1 shoal commit plain spare
    # shellcheck disable=SC2329 # Another function runs it by its name.
    largest() { shoal node df -v --format '{{.Kind}} {{.Name}} {{.Size}} {{.InUse}}' worker1; }
    has 'containers plain 5MB no' largest
    has 'volumes shop_data 3MB yes' largest
    has 'volumes loose 2MB no' largest
    is 'manager1 0B worker1 5MB' shoal node df --format '{{.Node}} {{.Volumes}}'
    shoal svc scale shop_web=0
    # Without its containers, only the cluster knows that the volume and the image are needed.
    on worker1 shoal container prune -f --filter label=com.docker.swarm.task.id
    refused 'volume `shop_data`: a service needs it' shoal node prune -f worker1 --volume loose --volume shop_data
    shoal node prune -f worker1
    is 'kept loose shop_data' sorted on worker1 shoal volume ls -q
    is 'busybox spare' sorted on worker1 shoal images --format '{{.Repository}}'
    has 'images: 1, containers: 1, volumes: 1' shoal node prune -f worker1 --all --containers --volume loose
    is 'kept shop_data' sorted on worker1 shoal volume ls -q
    is busybox on worker1 shoal images --format '{{.Repository}}'
    soon has root@manager1 shoal events --since 1h --until 0s -f volume=loose -f event=destroy

    # The history outlives its service and its daemon.
    shoal stack rm shop
    host crash worker1
    soon above 20000000 peak MemoryBytes --service shop_web
}

# Without a quorum, the history can be read and a disk can be freed.
no_quorum() {
    soon is 'manager1 manager2 worker1' parts
    host kill manager2
    soon refused '' shoal node ls
    is 'manager1 worker1' parts
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    has 'the usage of `manager2` is missing' shoal usage --since 1m
    has 'worker1: freed' shoal node prune -f worker1
}

full_disk() {
    host shrink manager1
    shoal run -d --name idle busybox sleep 1000
    soon above 0 peak MemoryBytes --container idle
    host fill manager1
    # The file's last block has space for some more samples.
    soon refused 'no usage' shoal usage --since 5s --container idle
    above 0 peak MemoryBytes --container idle
    is running shoal inspect -f '{{.State.Status}}' idle
    is manager1 parts
    is 0B shoal node df --format '{{.Free}}' self
    has 'self: freed' shoal node prune -f self
    host clear manager1
    soon shoal usage --since 5s --container idle
}

# All that the daemon computes counts as the cost of its samples. With one in 10 s, 50 ms are 0.5 % of a core.
cost() {
    for number in $(seq 100); do shoal run -d --name "idle$number" busybox sleep 1000; done
    soon above 0 peak MemoryBytes --container idle100
    # shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
    used_us() { inside manager1 sh -c 'cat /proc/$(pgrep -of "shoal.* daemo[n]")/stat' | awk '{print ($14 + $15) * 10000}'; }
    bytes() { inside manager1 sh -c "cat $HOSTS/manager1/data/history/usage/*" | wc -c; }
    local before size
    before=$(used_us)
    size=$(bytes)
    sleep 30
    local sample_us=$((($(used_us) - before) / 30))
    echo "100 containers: $sample_us microseconds and $((($(bytes) - size) / 30)) bytes for each sample" >&2
    ((sample_us > 0 && sample_us <= 50000))
}

"$1"
