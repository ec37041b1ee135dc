# shellcheck shell=bash
# Volumes that every node reaches: a directory that the hosts share, and rclone's volume plugin.
. "$(dirname "$0")/../harness/story.sh"

# The one host name that a service's running task has.
place() { docker service ps -f desired-state=running --format '{{.Node}} {{.CurrentState}}' "$1" | sed -n 's/ Running.*//p'; }
placed_elsewhere() { local now; now=$(place "$1"); [ -n "$now" ] && [ "$now" != "$2" ]; }
# Writes its container's name again and again, so that two writers would show as turns in the file.
writer='while :; do hostname >>/data/log; usleep 20000; done'
worker=(--constraint node.role==worker)

moves() {
    mkdir storage
    local device=volume-opt=type=none,volume-opt=o=bind,volume-opt=device=$PWD/storage first
    has 'on-partition stop' create db "${worker[@]}" --mount "src=data,dst=/data,$device,volume-label=shoal.shared=true" \
        busybox sh -c "$writer"
    soon test -s storage/log
    soon placed_elsewhere db none
    first=$(place db)
    host unplug "$first"
    soon placed_elsewhere db "$first"
    soon is 2 lines uniq storage/log
    host plug "$first"
    soon is '' on "$first" containers db
    is 2 lines uniq storage/log

    # A mark without storage behind it would scatter the data over the nodes' disks.
    create lost --mount src=plain,dst=/data,volume-label=shoal.shared=true busybox sleep 999
    soon has 'does not refer to the shared storage' docker service ps --no-trunc lost
    refused one-writer create bad --mount src=plain,dst=/data,volume-label=shoal.shared=yes busybox true
}

# Starts rclone's plugin on a host. It ends with that host.
start_rclone() {
    inside "$1" mkdir -p /run/docker/plugins
    inside "$1" setsid -f sh -c "echo \$\$ >rclone-$1.pid; exec \"\$@\"" sh \
        rclone serve docker --base-dir "$PWD/rclone-$1" --cache-dir "$PWD/rclone-cache-$1" \
        --config "$PWD/rclone.conf" --log-file "$PWD/rclone-$1".log 2>"rclone-$1.errors"
    soon has rclone on "$1" docker info -f '{{.Plugins.Volume}}'
}

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
plugins() {
    mkdir remote
    touch rclone.conf
    refused /run/docker/plugins docker volume create -d rclone files
    refused /run/docker/plugins docker plugin install --grant-all-permissions rclone/docker-volume-rclone
    create files --mount "src=files,dst=/data,volume-driver=rclone,volume-opt=remote=$PWD/remote" \
        busybox sh -c 'echo task >/data/task; sleep 999'
    soon has 'plugin `rclone` is missing' shoal svc explain files
    start_rclone worker1
    soon is task cat remote/task
    is worker1 place files
    # Its scope is `local`, so the slot stays with the node.
    start_rclone worker2
    docker node update --availability drain worker1
    soon has 'is on node `worker1`' shoal svc explain files

    use worker2
    docker volume create -d rclone -o "remote=$PWD/remote" own
    is rclone docker volume inspect -f '{{.Driver}}' own
    refused 'driver `rclone`' docker volume create -d local own
    docker run -d --name reader -v own:/data busybox sleep 999
    host restart worker2
    is task docker exec reader cat /data/task
    refused 'in use' docker volume rm own
    docker rm -f reader
    is 0 lines inside worker2 sed -n '/ fuse.rclone /p' /proc/self/mountinfo

    local plugin
    plugin=$(cat rclone-worker2.pid)
    inside worker2 kill -STOP "$plugin"
    docker run --rm -v own:/data busybox cat /data/task >late &
    is fine docker run --rm -v other:/data busybox echo fine
    is 'other own' docker volume ls -q
    inside worker2 kill -CONT "$plugin"
    wait $!
    is task cat late
    shoal volume prune -af
    is own docker volume ls -q
    docker volume rm own
    is '' docker volume ls -q
}

late_plugin() {
    start_plugin() { inside worker1 setsid -f python3 "${0%/*}/plain_plugin.py" "$PWD/plain" 2>>plugin.errors; }
    start_plugin
    use worker1
    soon has plain docker info -f '{{.Plugins.Volume}}'
    refused 'the quota is used up' docker volume create -d plain huge
    local name note='echo started >>/data/log; exec sleep 999'
    for name in own bare; do docker volume create -d plain $name; done
    docker run -d --name own --restart always -v own:/data busybox sh -c "$note"
    use manager1
    # The second mount leaves it to the node's record to name the plugin.
    create named "${worker[@]}" --mount src=named,dst=/data,volume-driver=plain busybox sh -c "$note"
    create bare "${worker[@]}" --restart-condition on-failure --restart-max-attempts 1 --mount src=bare,dst=/data busybox sh -c "$note"
    for name in own named bare; do soon is started cat plain/$name/log; done

    host reboot worker1
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    for name in named bare; do soon has 'plugin `plain`' docker service ps --no-trunc $name; done
    soon has 'plugin "plain" not found' on worker1 docker inspect -f '{{.State.Error}}' own
    start_plugin
    for name in own named bare; do soon is 'started started' cat plain/$name/log; done
}

for part in "$@"; do $part; done
