# shellcheck shell=bash
# An older version sets up a shop with a route, standby copies, backups and alerts. All hosts are upgraded while requests
# arrive and the database writes. OLD is the older `shoal`, and LEVEL is the feature level of the new one.
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
. "${0%/*}/../harness/story.sh"
here=${0%/*}

old() { SHOAL=$OLD "$@"; }
# Runs a program in a host's network until this script ends.
beside() { setpriv --pdeathsig KILL nsenter --net="$NETNS/$1" "${@:2}" 8>&- 9<&- & }
backups() { lines ls repository/snapshots; }
copied_at() { volume data '{{range .Copies}}{{.AsOf}}{{end}}' | grep ^2 | date -f - +%s%N; }
# shellcheck disable=SC2046 # Each id is an argument.
processes() { sorted docker inspect -f '{{.Name}} {{.State.Pid}} {{.State.StartedAt}}' $(containers web) $(containers db); }
alerts_about() { cut -d ' ' -f 1,3 team.alerts | sed -n "s/ $1\$//p"; }
# `has_rows NUMBER FILE`: the file counts from 1 without a gap, at least up to that number.
has_rows() { head -n "$1" "$2" | cmp - <(seq "$1") >&2; }
site() { nsenter --net="$NETNS/$1" curl -fsS --noproxy '*' -m 10 --cacert root.pem https://shop.localhost/; }

# The database notes each row in `out/rows` once it is on the disk. Each page of the site comes from the database.
set_up() {
    mkdir -p out www/cgi-bin
    printf '#!/bin/sh\necho Content-Type: text/plain; echo; wget -qO- http://db/name\n' >www/cgi-bin/index.cgi
    chmod +x www/cgi-bin/index.cgi
    docker network create -d overlay backend
    shoal svc create -q --name db --network backend --constraint node.role==worker --stop-signal KILL \
        --mount src=data,dst=/data --mount "type=bind,src=$PWD/out,dst=/out" busybox sh -ec '
            cd /data; echo shop >name; touch rows; cp rows /out/found; httpd; n=$(wc -l <rows)
            while sleep 0.2; do echo $((n += 1)) >>rows; sync rows; echo $n >>/out/rows; done'
    shoal volume update data --copies 1 --copy-every 2s --size 128m --failover-within 5m
    shoal svc create -q --name web --network backend --mode global --route shop.localhost:80 --stop-signal KILL \
        --mount "type=bind,src=$PWD/www,dst=/www" busybox httpd -f -h /www
    soon trust

    grows lines cat out/rows
    rows_of_old_backup=$(lines cat out/rows)
    printf 'RESTIC_PASSWORD=secret\n' | shoal secret create backup -
    shoal volume backup data --to "$PWD/repository" --schedule '* * * * *'
    old_backup=$(shoal volume backups -q data | head -n 1)

    # One alert begins under the old version, and lasts through the upgrade.
    touch team.alerts
    for node in manager1 manager2 manager3; do beside $node python3 "$here/../harness/alert_receiver.py" 2>>receiver.log; done
    shoal alert add http://127.0.0.1:9000/team --name team --wait 5s
    create homeless --constraint node.labels.rack==none busybox sleep 9999
    soon_seconds=180 soon is began alerts_about homeless
}
touch team.is-old
old set_up

entrances='manager1 manager3'
visitors=()
for node in $entrances; do
    soon is shop site "$node"
    mkdir "at-$node"
    cp root.pem "at-$node"
    beside "$node" env -C "at-$node" python3 "$here/../harness/site_clients.py" $$ shop
    visitors+=($!)
    soon test -s "at-$node/shop.visits"
done
everywhere processes >processes.before
holder=$(volume data '{{.Node}}')
standby=$(volume data '{{range .Copies}}{{.Node}}{{end}}')

# Copies go on in each mixture of the versions.
for node in manager2 "$holder" manager1 manager3 "$standby"; do
    host upgrade "$node"
    soon is 'Ready Ready Ready Ready Ready' docker node ls --format '{{.Status}}'
    soon is 'Leader Reachable Reachable' sorted docker node ls -f role=manager --format '{{.ManagerStatus}}'
    soon more_than "$(date +%s%N)" copied_at
done
soon is "$LEVEL" shoal info --format '{{.Swarm.FeatureLevel}}'
rm team.is-old
soon_seconds=150 grows backups

for node in $entrances; do grows lines cat "at-$node/shop.visits"; touch "at-$node/enough"; done
wait "${visitors[@]}"
no_match -v ' 200 shop$' at-*/shop.visits
everywhere processes | diff processes.before - >&2
echo "$(lines cat at-*/shop.visits) requests, and none has failed" >&2

# The upgrade itself has alarmed nobody, and the old alert still gets its end.
no_match -Ev ' homeless |^began not_backed_up cluster ' team.alerts
is began alerts_about homeless
update --constraint-rm node.labels.rack==none homeless
soon is 'began ended' alerts_about homeless

# The data comes back from a backup of the old version, and from the copy that the old version has begun.
shoal volume restore data --snapshot "$old_backup" --as earlier --node manager1
docker run --rm -v earlier:/data busybox cat /data/rows >restored
has_rows "$rows_of_old_backup" restored
rows_of_copy=$(lines cat out/rows)
soon more_than "$(date +%s%N)" copied_at
host kill "$holder"
soon_seconds=120 soon is "$standby" volume data '{{.Node}}'
soon has_rows "$rows_of_copy" out/found
soon is shop site manager1
