#!/usr/bin/env bash
# The desk keeps its cluster while the context's own machine falls silent, loses its quorum, leaves and founds another one.
. "$(dirname "$0")/lib.sh"
docker() { desk "${SHOAL_DOCKER:-docker}" "$@"; }
filter() { on 1 nft -f - <<<"table inet cut; delete table inet cut; table inet cut { chain cut { type filter hook input priority -500; $1; }; }"; }
last_tick() { sed -n '$s/^tick //p' "$LAB/ticks"; }
ticks_beyond() { [ "$(last_tick)" -gt "$1" ]; }
has_ended() { [ ! -d "/proc/$1" ]; }
page() {
    desk curl --silent --show-error --max-time 12 --header 'Origin: http://127.0.0.1:8099' \
        --header "Authorization: Bearer ${token:-}" "http://127.0.0.1:8099$1" "${@:2}"
}
up 1 2 3
make_stack 1

# Docker's client stays where it was, and reaches the cluster if it is asked to.
shoal context create laptop --docker host=unix:///laptop.sock
docker context use laptop
shoal machine init root@m1
is laptop docker context show
is m1 shoal context show
is m1 docker --context m1 node ls --format '{{.Hostname}}'

shoal machine add --role manager root@m2 root@m3
is 'ssh://root@m1 ssh://root@m2 ssh://root@m3 ' shoal context inspect --format '{{range .Cluster.Managers}}{{.Host}} {{end}}'
import_busybox 2
# shellcheck disable=SC2016 # The container expands it.
on 2 shoal service create --detach --name ticker --constraint node.hostname==m2 busybox \
    sh -c 'i=0; while sleep 0.2; do i=$((i + 1)); echo tick $i; done'
shoal service logs --follow --raw ticker >"$LAB/ticks" &
shoal events --filter type=secret --format 'name={{.Actor.Attributes.name}}' >"$LAB/events" &
shoal ui --no-open --port 8099 >"$LAB/link" &
eventually test -s "$LAB/link"
token=$(page /ui/login --data "{\"Code\": \"$(sed 's/.*[=#]//' "$LAB/link")\"}" | cut -d'"' -f4)
eventually ticks_beyond 0
echo x | shoal secret create before -
eventually grep -q name=before "$LAB/events"

# The machine falls silent in the middle of a build. No packet tells the desk of that.
echo 'RUN ["/bin/sleep", "3"]' >>"$LAB/busybox/Dockerfile"
shoal stack deploy --verbose -c "$LAB/compose.yaml" shop &>"$LAB/deploy" &
deploy=$!
eventually grep -q 'Building image' "$LAB/deploy"
filter 'policy drop'
start=${EPOCHREALTIME/./}
says 'using the manager .m[23]. .* instead of .m1.' shoal node ls
echo "Another manager has answered after $(((${EPOCHREALTIME/./} - start) / 1000)) ms"
# ssh gives up only after 15 s. The tests of the client's `race` hold the promise of 3 s, on a paused clock.
[ $((${EPOCHREALTIME/./} - start)) -lt 12000000 ] || fail 'the silent machine was waited for'
says '"Name":"ticker"' page /api/v1.51/services
echo x | shoal secret create after -
refuses 'still waiting for ssh://root@m1. This command applies to one machine' desk timeout 12 "$SHOAL" system prune --force

# The streams have gone on, without a gap and without a repetition.
eventually ticks_beyond $(($(last_tick) + 5))
# shellcheck disable=SC2016 # awk expands it.
is '' awk '$2 != NR' "$LAB/ticks"
eventually grep -q name=after "$LAB/events"
is $'name=before\nname=after' grep -Eo 'name=(before|after)' "$LAB/events"
eventually has_ended $deploy
wait $deploy || fail "the deployment has failed: $(cat "$LAB/deploy")"
grep -q 'deployment starts again' "$LAB/deploy"
is 1 on 2 shoal stack history --format '{{.Version}}' shop

# It answers ssh again, but reaches no other manager.
filter 'meta l4proto udp drop'
says 'instead of .m1.' shoal service ls

on 1 shoal leave --force
says 'instead of .m1. .*: it is not part of a cluster' shoal service ls
refuses 'points to a cluster that has other managers' shoal machine init root@m1

# Neither a read nor a change goes to another cluster at the same address.
on 1 nft delete table inet cut
on 1 shoal init
echo x | says 'a manager of a different cluster' shoal secret create ours -
is '' on 1 shoal secret ls --quiet
says ours on 2 shoal secret ls
on 1 shoal volume create theirs
refuses 'a manager of a different cluster' shoal volume rm theirs
says 'a manager of a different cluster' shoal ps
is theirs on 1 shoal volume ls --quiet --filter name=theirs

# A manager's word makes no host known, whatever the user's settings of ssh allow. Another $HOME shares no login.
cp "$LAB/known_hosts" "$LAB/all_hosts"
sed -i '/^10.98.0.[23] /d' "$LAB/known_hosts"
sed -i '1i StrictHostKeyChecking no' "$LAB/ssh_config"
HOME=$LAB refuses 'Host key verification failed' shoal node ls
grep -q 'ssh ssh://root@m2' <<<"$output"
is 1 grep -c '^[^#]' "$LAB/known_hosts"
cp "$LAB/all_hosts" "$LAB/known_hosts"

# Without any leader, a manager that is left still says so.
off 3
refuses 'quorum' shoal status

shoal context update m1 --docker host=ssh://root@m1
is m1 shoal node ls --format '{{.Hostname}}'
on 1 shoal uninstall
on 1 test ! -e /usr/local/bin/docker
