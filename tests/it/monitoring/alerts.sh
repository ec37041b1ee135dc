# shellcheck shell=bash
# Conditions are provoked and fixed, and a real server receives both alerts. The first argument names the host of that
# server, and the others the parts to run.
. "${0%/*}/../harness/story.sh"
. "${0%/*}/../harness/failing_site.sh"

trap 'failed=$?; trap - ERR; set +e; [ $failed = 0 ] || { shoal status; shoal alert ls; tail -n 40 *.alerts ./*.log; } >&2
    kill ${started[*]} 2>/dev/null; exit $failed' EXIT
beside=$NETNS/$1
background_in=(nsenter --net="$beside")
ask() { nsenter --net="$beside" curl -fsS --noproxy '*' -m 10 "$@"; }
address=$(docker node inspect -f '{{.Status.Addr}}' "$1")
server=$address:9000
background server python3 "${0%/*}/../harness/alert_receiver.py"

# Some conditions need more than a minute.
patiently() { (soon "$@") 2>/dev/null || (soon "$@") 2>/dev/null || soon "$@"; }
count() { grep -c "$1" "$2" || test $? = 1; }
last_change() { grep " $1 $2 " team.alerts | tail -n 1; }
began() { patiently grep -q "^began $1 $2 " team.alerts; }
ended() { patiently has "ended $1 $2 " last_change "$1" "$2"; }
receiver() { shoal alert ls --format "{{if eq .Name \"$1\"}}$2{{end}}"; }
failing_job() { create "$1" --mode replicated-job --restart-condition none --constraint node.role==worker busybox false; }
mkdir out
out=(--mount "type=bind,src=$PWD/out,dst=/out")

touch team.alerts team.texts
shoal alert add - --name team --wait 0s --severity notice <<<"http://me:hush@$server/team/hush" >team.key
soon shoal alert test team

# What a receiver is told outlives its leader, which dies before it learns the answer.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
leaders() {
    has 'Basic bWU6aHVzaA==' cat team.log
    shoal alert add "http://$server/chat/hush" --type slack --cluster shop --wait 0s
    shoal alert add "http://$server/pulse/hush" --type heartbeat --interval 1s
    refused 'exists already' shoal alert add "http://$server/chat" --type slack
    refused 'only a heartbeat' shoal alert add "http://$server/chat" --interval 1s
    refused 'expected one of' shoal alert silence --kind typo
    echo 503 >chat.status
    refused 'it answers `503 Service Unavailable`' on manager2 shoal alert test slack
    silence=$(shoal alert silence 'qui*' --comment moving)
    has 'qui* moving' shoal alert silences --format '{{.Subject}} {{.Comment}}'

    touch team.hold
    failing_job quiet
    failing_job loud
    soon has 'job `quiet` has failed' eval 'shoal status || true'
    began job_failed loud
    soon is failing receiver slack '{{.State}}'
    local old
    old=$(leader)
    host kill "$old"
    use "$(printf '%s\n' manager{1,2} | grep -v "$old" | head -n 1)"
    soon is 2 count '^began job_failed loud' team.alerts
    rm team.hold chat.status
    docker service rm loud
    ended job_failed loud
    is 1 lines eval "grep '^began job_failed loud' team.alerts | uniq"
    is 2 count '^began job_failed loud' team.alerts
    no_match quiet team.alerts
    shoal alert unsilence "${silence:0:12}"
    began job_failed quiet

    soon grep -q ' 200 .*\[shop\] warning: job failed' chat.log
    soon is ok receiver slack '{{.State}}'
    : >pulse.log
    soon grep -q '^GET ' pulse.log
    shoal alert ls --format json >shown
    no_match hush shown "$HOSTS"/*/daemon.log
    shoal alert rm slack heartbeat
    is team shoal alert ls -q
}

quorum() {
    shoal alert add "http://$server/pulse" --type heartbeat --interval 1s
    create tick --mode replicated-job -l 'shoal.schedule=@every 5s' --constraint node.role==worker busybox true
    host kill manager3
    began quorum_fragile cluster
    host kill manager2
    began quorum_lost cluster
    : >pulse.log
    # The survivor remembers through a restart what it has told, and tells it only once.
    host crash manager1
    soon has 'has no leader' eval 'shoal status || true'
    no_match . pulse.log
    is 1 count quorum_lost team.alerts
    host reboot manager2
    ended quorum_lost cluster
    soon grep -q '^GET ' pulse.log
    began job_missed tick
    ended job_missed tick
    host reboot manager3
    ended quorum_fragile cluster
    is 2 count quorum_lost team.alerts

    # The end comes after a recovery too.
    host kill manager2
    host kill manager3
    soon is 2 count '^began quorum_lost' team.alerts
    shoal init --force-new-cluster
    ended quorum_lost cluster
}

clone() {
    snapshot worker1
    boot_beside worker1 copy
    began node_cloned worker1
    on copy shoal leave --force
    ended node_cloned worker1
}

damaged_log() {
    host kill manager3
    rm -r "$HOSTS/manager3/data/raft"
    host reboot manager3
    began manager_log_damaged manager3
    soon docker node demote manager3
    ended manager_log_damaged manager3
}

nodes() {
    docker node update --availability pause worker1
    create db --mount src=data,dst=/data busybox sleep 9999
    soon is 1/1 replicas db
    docker node update --availability active worker1
    create web --constraint node.role==worker busybox sleep 9999
    soon is true shoal volume inspect --cluster -f '{{.Materialized}}' data
    shoal volume update data --copies 1 --copy-every 1s --size 128m
    soon is not_backed_up shoal status --format '{{range .Conditions}}{{.Kind}} {{end}}'
    : >team.alerts
    shoal alert add "http://$server/phone" --type ntfy --wait 0s
    host unplug worker1
    began node_down worker1
    began replicas_missing web
    began copy_late data
    # People get one problem, also when its effects come later than its cause.
    soon is 'critical 2' eval "shoal status -f '{{range .Problems}}{{if .Effects}}{{.Severity}} {{len .Effects}}{{end}}{{end}}' || true"
    soon grep -q 'critical: node down .*node .worker1. is down.* - critical: service .web. has 0 of 1.*Next step: shoal svc explain web' phone.log
    docker service scale -d web=0
    soon grep -q 'RESOLVED .*service .web.*Still wrong: node .worker1. is down' phone.log
    shoal alert rm ntfy
    host plug worker1
    ended node_down worker1
    ended replicas_missing web
    ended copy_late data

    docker network create -d overlay net
    create agent --mode global --network net busybox sleep 9999
    soon is 2/2 replicas agent
    nsenter --net="$NETNS/worker1" ip rule add ipproto udp dport 4789 blackhole
    began mesh_path_broken cluster
    nsenter --net="$NETNS/worker1" ip rule del ipproto udp dport 4789 blackhole
    ended mesh_path_broken cluster
}

shortages() {
    sed 's/^MemAvailable:.*/MemAvailable:       1024 kB/' /proc/meminfo >meminfo
    inside worker1 mount --bind "$PWD/meminfo" /proc/meminfo
    began memory_low worker1
    inside worker1 umount -l /proc/meminfo
    ended memory_low worker1

    host shrink worker1
    host fill worker1
    began disk_low worker1
    host clear worker1
    ended disk_low worker1
}

# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
services() {
    echo 500 >broken.status
    echo 500 >records.status
    shoal alert add "http://$server/broken" --name broken --wait 0s
    shoal audit send "http://$server/records"
    create slow --mode replicated-job -l 'shoal.schedule=@every 2s' "${out[@]}" busybox sh -c 'until test -e /out/go; do sleep 1; done'
    create bad --mode replicated-job -l 'shoal.schedule=@every 5s' --restart-condition none "${out[@]}" busybox test -e /out/go
    create crasher --restart-delay 100ms "${out[@]}" busybox sh -c 'test -e /out/go && exec sleep 9999'
    create greedy --limit-memory 16m busybox sh -c 'test -n "$CALM" && exec sleep 9999; tail /dev/zero'
    create follower -l shoal.follow-image=1s --replicas 0 127.0.0.1:1/web:1
    for action in pause rollback; do
        create $action --update-failure-action $action --update-monitor 5s busybox sh -c 'test -z "$BAD" && exec sleep 9999'
        soon is 1/1 replicas $action
        update --env-add BAD=1 $action
    done
    shoal cert config --directory https://127.0.0.1:1/directory --skip-check
    shoal svc create -d --name shop --route shop.example.com:8080 --no-resolve-image --stop-signal KILL \
        --mount src=data,dst=/data busybox sleep 9999
    echo RESTIC_PASSWORD=word | shoal secret create backup -
    soon is true shoal volume inspect --cluster -f '{{.Materialized}}' data
    refused '' shoal volume backup data --to "$PWD/repository" --before false

    began job_failed bad
    began job_missed slow
    began job_hanging slow
    began crash_loop crasher
    began out_of_memory greedy
    began update_stuck pause
    began update_rolled_back rollback
    began automation_stalled follower
    began certificate_not_renewed shop.example.com
    began backup_late data
    began alerts_undelivered cluster
    began audit_failing cluster

    touch out/go
    rm broken.status records.status
    update --env-add CALM=1 greedy
    update --env-rm BAD pause
    update --env-add GOOD=1 rollback
    update --label-rm shoal.follow-image follower
    openssl req -x509 -nodes -subj /CN=shop -days 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256 \
        -addext subjectAltName=DNS:shop.example.com -keyout shop.key -out shop.crt 2>/dev/null
    cat shop.crt shop.key | shoal secret create --label shoal.certificate=true tls -
    shoal volume backup data --before true --min-size 0

    ended job_failed bad
    ended job_missed slow
    ended job_hanging slow
    ended crash_loop crasher
    ended out_of_memory greedy
    ended update_stuck pause
    ended update_rolled_back rollback
    ended automation_stalled follower
    ended certificate_not_renewed shop.example.com
    ended backup_late data
    ended alerts_undelivered cluster
    ended audit_failing cluster
    # The receiver that was broken is told what it has missed.
    soon grep -q '^began crash_loop crasher' broken.alerts
}

backups() {
    create db --constraint node.role==manager --mount src=data,dst=/data --mount src=wal,dst=/wal busybox sleep 9999
    echo RESTIC_PASSWORD=word | shoal secret create backup -
    echo RESTIC_PASSWORD=another | shoal secret create cluster-backup -
    began not_backed_up data
    shoal volume backup data --to "$PWD/repository" --min-size 1k
    ended not_backed_up data
    began backup_too_small data
    began backup_split data
    shoal volume update wal --apart
    shoal volume backup data --min-size 0
    ended backup_too_small data
    ended backup_split data

    shoal volume backup data --check --max-pause 1ms
    began backup_pause_long data
    shoal volume backup data --check --max-pause 10m
    ended backup_pause_long data

    rm repository/snapshots/*
    RESTIC_PASSWORD=word restic --no-cache -r repository backup team.key \
        --tag "volume-id=$(shoal volume inspect --cluster -f '{{.ID}}' data)"
    shoal volume backup data
    began backups_missing data
    began backups_unknown data
    shoal volume backup data --accept
    ended backups_missing data
    ended backups_unknown data

    shoal swarm backup --to "$PWD/cluster" --check-every 1s --verify-every 1s
    mv cluster/config config
    began repository_unchecked cluster
    began cluster_rehearsal_failed cluster
    mv config cluster/config
    ended repository_unchecked cluster
    ended cluster_rehearsal_failed cluster
    cp -r cluster/data sound
    find cluster/data -type f -exec dd if=/dev/zero of={} bs=64 count=1 conv=notrunc status=none \;
    began repository_damaged cluster
    cp -r sound/. cluster/data
    ended repository_damaged cluster

    shoal swarm backup --off
    shoal swarm backup --key-file state.key state.bak
    shoal leave --force
    shoal swarm restore --key-file state.key state.bak
    began cluster_restored cluster
    shoal swarm backup --accept
    ended cluster_restored cluster
}

labels() {
    shoal swarm update --traefik-labels --force
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    create site -l 'traefik.http.routers.site.rule=Host(`site.test`)' -l traefik.http.services.site.loadbalancer.server.port=80 \
        busybox sleep 9999
    began route_closed site
    update --label-add traefik.enable=true site
    ended route_closed site
}

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
ports() {
    background other socat TCP-LISTEN:8053,fork,reuseaddr 'SYSTEM:echo other'
    local other=${started[-1]}
    soon is other "${background_in[@]}" socat -u "TCP:$address:8053" -
    create shadowed -p 8053:80 busybox httpd -f -h /etc
    began port_taken shadowed
    has 'service `shadowed` is not served at port 8053/tcp of `manager1`,' eval 'shoal status || true'
    kill "$other"
    ended port_taken shadowed
    ask "http://$address:8053/hostname"
}

requests() {
    open_shop
    begin_visits manager1 /
    shoal svc exec shop touch /tmp/down
    began route_failing shop
    refused 'fails most of its requests' shoal status
    end_visits
    shoal svc exec shop rm /tmp/down
    ended route_failing shop
}

# No request arrives while something is wrong.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
routes() {
    site() { shoal svc create -d --name "$1" --stop-signal KILL --constraint node.role==worker --route "$1.test:80" "${@:2}"; }
    rules() { nsenter --net="$NETNS/$1" nft "${@:2}"; }
    firewall() { rules "$1" "add table inet own; add chain inet own gate { type filter hook $2 priority 0; }; add rule inet own gate $3"; }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    status() { shoal status || true; }
    shoal node update --label-add shoal.ingress=true worker1
    for name in fine deaf frozen; do
        site $name --mount "src=$name,dst=/data" busybox sh -c 'httpd -p 80 -h /etc; exec sleep 9999'
    done
    site stopped --replicas 0 busybox true
    # An answer shows the proxy that these have started.
    for name in deaf frozen; do
        soon nsenter --net="$NETNS/manager1" curl -fksS --noproxy '*' -m 10 --connect-to ::127.0.0.1: "https://$name.test/hostname"
    done
    # This one is meant: a rule names the clients.
    firewall manager1 input 'ip saddr != 192.0.2.0/24 tcp dport 80 drop'
    rules manager1 add rule inet own gate tcp dport 443 drop
    # Only another node can notice this one.
    firewall worker1 prerouting 'tcp dport 443 drop'
    shoal svc exec deaf busybox killall -KILL httpd
    shoal svc exec frozen busybox killall -STOP httpd

    began route_ports_closed cluster
    began route_unanswered deaf
    began route_unanswered frozen
    has 'route `deaf.test`: service `deaf` does not listen on port 80' status
    has 'service `frozen` hangs' status
    has 'service `frozen` hangs' shoal svc explain frozen
    has 'service `frozen` hangs' shoal route ls
    is down shoal route ls -f service=frozen --format '{{.State}}'
    has 'port 443' shoal svc explain fine
    soon has 'blocks clients from port 443 of `manager1`; neither clients nor other nodes can reach port 443 of `worker1`' status

    rules manager1 delete table inet own
    rules worker1 delete table inet own
    shoal svc scale -d deaf=0
    shoal svc exec frozen busybox killall -CONT httpd
    ended route_ports_closed cluster
    ended route_unanswered deaf
    ended route_unanswered frozen
    no_match -E '^began (route_|replicas_)[a-z_]* (fine|stopped) ' team.alerts
}

# shellcheck disable=SC2329 # providers.sh calls `outside`.
records() {
    outside() { nsenter --net="$beside" "$@"; }
    . "${0%/*}/../ingress/providers.sh"
    echo 'old 60 A 192.0.2.9' >example.org.zone
    name_server example.org
    use_provider rfc2136 "$address"
    shoal svc create -d --name shop --route old.example.org:80,tls=off --route new.example.org:80,tls=off --replicas 0 \
        --no-resolve-image busybox true
    shoal ingress dns enable
    began dns_records_failing cluster
    shoal ingress address manager1 "$address"
    ended dns_records_failing cluster
    began dns_name_taken cluster
    shoal ingress dns adopt old.example.org
    ended dns_name_taken cluster

    shoal cert config --dns-algorithm hmac-sha512
    shoal ingress address manager1 203.0.113.1
    patiently is 2 count '^began dns_records_failing' team.alerts
    shoal cert config --dns-algorithm hmac-sha256
    ended dns_records_failing cluster

    shoal node update --label-add shoal.ingress=true worker1
    shoal node update --availability drain manager1
    patiently is 3 count '^began dns_records_failing' team.alerts
    shoal ingress address worker1 203.0.113.2
    ended dns_records_failing cluster

    # No node has an interface in this network.
    shoal ingress floating add --detach 192.0.2.100
    began floating_address_failing cluster
    shoal ingress floating rm 192.0.2.100
    ended floating_address_failing cluster
}

volumes() {
    mkdir image
    printf '%s\n' 'FROM busybox' 'VOLUME /data/inner' >image/Dockerfile
    shoal build -t nesting image
    create nested --constraint node.role==manager --mount src=outer,dst=/data nesting sleep 9999
    began anonymous_volume nested
    create second --constraint node.role==manager --mount src=outer,dst=/data busybox sleep 9999
    began second_writer second
    docker service rm nested second
    ended anonymous_volume nested
    ended second_writer second

    mkdir -p wiki/conf; touch wiki/conf/settings
    cat >wiki/compose.yaml <<END
x-paths: {./conf: files}
services: {app: {image: busybox, command: "sh -c 'echo row >/conf/page; exec sleep 9999'", stop_signal: SIGKILL, volumes: ["./conf:/conf"]}}
END
    shoal stack deploy -d -c wiki/compose.yaml wiki
    began project_files_written wiki_app
    soon shoal svc exec wiki_app rm /conf/page
    shoal stack rm -d wiki
    ended project_files_written wiki_app

    docker node update --availability pause manager1
    create db --mount src=data,dst=/data --mount src=wal,dst=/wal busybox sh -c 'echo row >>/data/rows; exec sleep 9999'
    soon is 1/1 replicas db
    docker node update --availability active manager1
    soon is true shoal volume inspect --cluster -f '{{.Materialized}}' data
    shoal volume update -d data --copies 1 --copy-every 1s --size 16m --failover-within 10m
    began copies_split data
    began failover_not_armed data
    shoal volume update wal --apart
    ended copies_split data
    ended failover_not_armed data

    refused 'No space' shoal svc exec db dd if=/dev/zero of=/data/ballast bs=1M count=400 conv=fsync
    began volume_room_low data
    shoal svc exec db rm /data/ballast
    ended volume_room_low data

    echo RESTIC_PASSWORD=word | shoal secret create backup -
    # btrfs takes a moment to free the ballast.
    soon shoal volume backup data --to "$PWD/repository" --verify false
    began rehearsal_failed data
    shoal volume backup data --verify true
    ended rehearsal_failed data

    # A generation marker that a node forges raises a warning, and does not affect the task.
    local task
    task=$(shoal svc ps -q -f desired-state=running db)
    shoal volume create forged
    touch "$HOSTS/manager1/data/volumes/forged/stamp.$(shoal volume inspect --cluster -f '{{.ID}}' data).99"
    host restart manager1
    began volume_in_doubt data
    is "$task" shoal svc ps -q -f desired-state=running db
    shoal volume rm forged
    ended volume_in_doubt data

    soon is true shoal volume inspect --cluster -f '{{.FailoverArmed}}' data
    host kill worker1
    began writes_set_aside data
    shoal volume acknowledge data
    ended writes_set_aside data

    create lost --mount src=lost,dst=/data busybox sleep 9999
    soon is true shoal volume inspect --cluster -f '{{.Materialized}}' lost
    mv "$HOSTS/manager1/data/volumes/lost/_data" moved
    host restart manager1
    began volume_data_missing lost
    docker service rm lost
    ended volume_data_missing lost
}

alertmanager() {
    echo '{route: {receiver: none}, receivers: [{name: none}]}' >alertmanager.yml
    start() {
        background server prometheus-alertmanager --config.file=alertmanager.yml --storage.path=state --cluster.listen-address=
        soon ask "$address:9093/-/ready"
    }
    # shellcheck disable=SC2329 # Another function runs it by its name.
    firing() { ask "$address:9093/api/v2/alerts?filter=alertname%3D$1" | python3 -c 'import json, sys
for it in json.load(sys.stdin): print(*(it["labels"].get(name, "-") for name in ("cluster", "name", "severity")))'; }
    start
    shoal alert add "http://$address:9093" --type alertmanager --cluster shop --wait 0s
    shoal alert test alertmanager
    is 'shop - warning' firing test

    create web --replicas 2 --replicas-max-per-node 1 --constraint node.role==worker busybox sleep 9999
    soon is 'shop web warning' firing replicas_missing
    docker node update --availability drain worker1
    soon is 'shop web critical' firing replicas_missing
    kill "${started[-1]}"
    wait "${started[-1]}" || true
    start
    patiently is 'shop web critical' firing replicas_missing
    docker service rm web
    soon is '' firing replicas_missing
}

# Each alert that was sent has names and no ids. A beginning has a meaning, and a command that the client understands. An end gives no order.
check_texts() {
    local change meaning command
    cp team.texts texts
    # A task that has been replaced has no name of its own, so only its id leads to its log.
    cut -f 2,4 texts | sed -E 's/(shoal svc logs --tail [0-9]+) [0-9a-z]{25}$/\1/' >named
    no_match -E '\b[0-9a-z]{25}\b' named
    no_match $'^ended\t.*shoal ' texts
    while IFS=$'\t' read -r change _ meaning command; do
        [ "$change" = ended ] || { test -n "$meaning" && has Usage eval "$command --help"; }
    done <texts
}

for part in "${@:2}"; do $part; done
check_texts
