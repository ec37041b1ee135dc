# shellcheck shell=bash
# The scripts of replica_groups.rs.
# shellcheck disable=SC2329 # The last line calls these functions.
# shellcheck disable=SC2119,SC2120 # The checks pass arguments to `deploy`.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
here=$(realpath "${BASH_SOURCE%/*}")
. "$here/../harness/story.sh"

examples=$here/../../../examples
shoal() { timeout 400 "$SHOAL" --host "$DOCKER_HOST" "$@" 8>&- 9<&-; }
deploy() { shoal stack deploy --resolve-image never -c stack.yaml "$@" s; }
conditions() { shoal status --all || true; }
image() { CLIENT=$SHOAL SHOAL_HOST=$DOCKER_HOST sh "$examples/compose/images.sh" "$@" 8>&- 9<&-; }
node_of() { docker service ps -f desired-state=running --format '{{.Node}}' "$@" | sort -u; }
serving() { docker service ls --format '{{.Name}} {{.Replicas}}' | awk '/^[a-z]*_db/ { sum += $2 } END { print sum }'; }
is_ready() { is Ready docker node ls -f "name=$1" --format '{{.Status}}'; }

# A member is ready once it has reached both of its peers by name, and logs when it starts and stops.
one_at_a_time() {
    cat >member.sh <<'END'
trap 'echo stop; exit' TERM
[ "$V" != bad ] || exit 1
echo start; echo "$V" >/tmp/index.html; httpd -p 81 -h /tmp
for peer in db1 db2 db3; do until timeout 2 wget -qO /dev/null $peer:81; do sleep 0.1; done; done 2>/dev/null
httpd -p 80 -h /tmp; sleep 600 & wait
END
    cat >stack.yaml <<'END'
x-db: &db
  image: busybox
  command: sh /member.sh
  configs: [{source: member, target: /member.sh}]
  environment: {V: "${V:-1}"}
  x-readiness: {check: "tcp:80", interval: 100ms}
  deploy: {update_config: {monitor: 1s}}
services:
  db1: {<<: *db, volumes: ["d1:/data"]}
  db2: {<<: *db, volumes: ["d2:/data"]}
  db3: {<<: *db, volumes: ["d3:/data"]}
volumes: {d1: {}, d2: {}, d3: {}}
configs: {member: {file: member.sh}}
END
    addresses() { local db; for db in db1 db2 db3; do shoal svc exec "s_$db" hostname -i; done; }
    history() { local db; for db in db1 db2 db3; do shoal svc logs --raw -t "s_$db"; done | sort | cut -d ' ' -f 2; }
    has 'the replica group of `s_db1`, `s_db2`, `s_db3`' deploy --plan
    deploy
    is 'manager1 worker1 worker2' node_of s_db1 s_db2 s_db3
    local before
    before=$(one_line "$(addresses)")

    V=2 deploy
    is 'start start start stop start stop start stop start' history
    is "$before" addresses
    V=bad refused 'in the same replica group, has failed' deploy
    got_has 'previous version: s_db'
    is 2 serving
    V=3 deploy

    has 'keeps 2 of 3 members' shoal node what-if worker1
    got_has 'If they are shards or separate databases'
    shoal node drain --force worker1
    refused 'whose node `worker1` is drained' shoal node drain --force worker2
    V=4 refused 'parallelism: 0' deploy
    docker node update --availability drain worker2
    soon has '--timeout 0 worker2' conditions
    is 2 serving
    docker node update --availability active worker1
    soon is '' on worker2 docker ps -q
    is 2 serving
    soon lacks 'waits for' conditions

    shoal svc create -q --name trio --no-resolve-image --stop-signal KILL --replicas 3 --replica-group trio \
        --constraint node.role==manager busybox sleep 600
    soon has 'node `manager1` has 3 of the 3 members of replica group `trio`' conditions
    shoal svc update -q --replica-group off trio
    soon lacks 'members of replica group `trio`' conditions
}

# `members ENTRY…` prints the services of three members with these entries. `%` stands for a member's number.
members() {
    local n
    if [ "$form" = one ]; then
        printf '  db:\n'
        printf '    %s\n' "${@//%/\{\{.Task.Slot\}\}}" 'hostname: "db{{.Task.Slot}}"' "volumes: [\"data:$data\"]" \
            'deploy: {replicas: 3, placement: {constraints: [node.role==worker]}}'
        printf 'volumes: {data: {name: "data{{.Task.Slot}}"}}\n'
        return
    fi
    for n in 1 2 3; do
        printf '  db%s:\n' $n
        printf '    %s\n' "${@//%/$n}" "volumes: [\"data$n:$data\"]" 'deploy: {placement: {constraints: [node.role==worker]}}'
    done
    printf 'volumes: {data1: {}, data2: {}, data3: {}}\n'
}

etcd_stack() {
    data=/data
    echo services:
    members 'image: quay.io/coreos/etcd:v3.5.21' 'command: etcd ${FLAG:-}' 'x-readiness: http:2379/health' \
        'environment: {V: "${V:-1}", ETCD_NAME: "db%", ETCD_DATA_DIR: /data/etcd, ETCD_LISTEN_PEER_URLS: "http://0.0.0.0:2380",
      ETCD_LISTEN_CLIENT_URLS: "http://0.0.0.0:2379", ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://db%:2380",
      ETCD_ADVERTISE_CLIENT_URLS: "http://db%:2379", ETCD_INITIAL_CLUSTER: "db1=http://db1:2380,db2=http://db2:2380,db3=http://db3:2380"}'
}

patroni_stack() {
    data=/var/lib/postgresql/data
    cat <<END
configs: {patroni: {file: $examples/patroni/patroni.yml}}
services:
  etcd1:
    image: quay.io/coreos/etcd:v3.5.21
    command: etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://etcd1:2379
    deploy: {placement: {constraints: [node.role==manager]}}
END
    members 'image: postgres-patroni:17' 'command: patroni ${FLAG:-} /etc/patroni.yml' 'user: postgres' 'stop_signal: SIGTERM' \
        'stop_grace_period: 1m' 'configs: [{source: patroni, target: /etc/patroni.yml}]' 'x-readiness: http:8008/readiness' \
        'environment: {V: "${V:-1}", PATRONI_NAME: "db%", PATRONI_POSTGRESQL_CONNECT_ADDRESS: "db%:5432", PATRONI_ETCD3_HOSTS: "etcd1:2379",
      PATRONI_RESTAPI_CONNECT_ADDRESS: "db%:8008", PATRONI_SUPERUSER_PASSWORD: secret, PATRONI_REPLICATION_PASSWORD: secret}'
}

start_writer() {
    docker config create writer "$here/replica_groups_writer.py"
    create writer --network "$1" --constraint node.role==manager --config writer postgres-patroni:17 python3 /writer "$database" write
    soon writer gap
}
writer() { shoal svc exec writer python3 /writer "$database" "$1"; }
# shellcheck disable=SC2046 # Each id is one argument.
is_whole() { is 3 serving && lacks updating state $(docker service ls -q); }
# Waits until all members serve and writes succeed, and reports the longest gap since the last call.
after() {
    soon is_whole
    soon has ' s' writer gap
    echo "longest gap, $database as $form, $1: $got" >&2
}
# Changes all members through Docker's API, which is never refused.
update_all() { local db; for db in $(docker service ls -qf name=s_db); do update --env-add "V=$1" "$db"; done; }

under_a_writer() {
    database=$1 form=$2 soon_seconds=240
    image quay.io/coreos/etcd:v3.5.21 postgres-patroni:17
    "${database}_stack" >stack.yaml
    deploy
    start_writer s_default

    V=2 deploy
    after 'a good release'
    FLAG=--no-such-flag refused failed deploy
    V=3 deploy
    after 'a bad release and its fix'
    shoal node drain --force worker1
    refused 'is drained' shoal node drain --force worker2
    docker node update --availability active worker1
    after 'a drain'
    host reboot worker2
    soon is_ready worker2
    after 'a reboot'

    host kill worker3
    soon is_down worker3
    V=4 refused '`worker3` is down' deploy
    update_all 4
    soon has 'waits for' conditions
    host reboot worker3
    after 'a release while a node is dead'
    host kill worker1
    soon is_down worker1
    docker node update --availability drain worker2
    soon has '--timeout 0 worker2' conditions
    host reboot worker1
    soon is '' on worker2 docker ps -q
    docker node update --availability active worker2
    after 'a drain while a node is dead'
    update_all 5
    docker node update --availability drain worker3
    soon is '' on worker3 docker ps -q
    docker node update --availability active worker3
    after 'a drain during a release'
    soon has 'none lost' writer check
    echo "$got" >&2
}

# The commands of docs/guides/patroni.md. manager1 is the fourth machine, which replaces the lost one.
patroni_example() {
    database=patroni form=example soon_seconds=240
    export PASSWORD=secret BACKUP_PASSWORD=for-backups BACKUP_TO=$PWD/repository MONITOR=8s
    sql() { shoal svc exec writer psql -qAtc "$1" "postgresql://postgres:secret@db1,db2,db3/postgres?target_session_attrs=read-write"; }
    release() { shoal stack deploy --resolve-image never --no-build -c "$examples/patroni/compose.yaml" pg; }
    image quay.io/coreos/etcd:v3.5.21 postgres-patroni:17
    docker node update --availability pause manager1
    lacks WARNING release
    docker node update --availability active manager1
    start_writer pg_default

    shoal svc update --env-add V=2 -d pg_db1
    release
    after 'a release'

    local lost db etcd other id
    lost=$(node_of pg_db1) db=pg_db1
    for other in 1 2 3; do [ "$(node_of pg_etcd$other)" != "$lost" ] || etcd=etcd$other; done
    other=pg_etcd$((${etcd#etcd} % 3 + 1))
    host kill "$lost"
    soon is_down "$lost"
    has '2 of 3 members of replica group `db` remain' shoal machine replace --plan "$lost"
    shoal volume reset --node manager1 --node-is-off $db
    id=$(shoal svc exec $other etcdctl member list | grep "$etcd" | cut -d , -f 1)
    soon shoal svc exec $other etcdctl member remove "$id"
    soon shoal svc exec $other etcdctl member add "$etcd" --peer-urls "http://$etcd:2380"
    shoal svc update -d --env-add ETCD_INITIAL_CLUSTER_STATE=existing "pg_$etcd"
    shoal volume reset --node manager1 --node-is-off "pg_$etcd"
    shoal node rm "$lost"
    soon is 1/1 replicas "pg_$etcd"
    after 'a lost server'
    soon has 'none lost' writer check

    sql 'create table orders as select generate_series(1, 1000) as id'
    soon is 1000 shoal svc exec pg_db2 psql -qAtc 'select count(*) from orders'
    soon shoal volume backup pg_db2
    sql 'drop table orders'
    shoal svc scale pg_db1=0 pg_db2=0 pg_db3=0
    shoal svc exec pg_etcd1 etcdctl del --prefix /service/pg/
    shoal volume restore pg_db2
    shoal volume reset pg_db1
    shoal volume reset pg_db3
    shoal svc scale pg_db2=1
    shoal svc scale pg_db1=1 pg_db3=1
    soon is 1000 sql 'select count(*) from orders'
    after 'a restore'
}

"$@"
