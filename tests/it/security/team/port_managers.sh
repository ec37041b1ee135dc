# shellcheck shell=bash
# Every manager serves the access port, and ends a followed log and a terminal when their login no longer holds.
. "${0%/*}/lib.sh"

# `at NODE COMMAND…` runs a client on that machine, so that it still gets there when the cable is pulled.
at() { nsenter --net="$NETNS/$1" "${@:2}" 8>&- 9<&-; }
get() { at "$1" curl -sSN --noproxy '*' -m 80 --cacert "$team/ca.pem" -H "Authorization: Bearer $token" "https://127.0.0.1:7443$2" "${@:3}"; }
listeners() { at "$1" ss -Hltn 'sport = :7443' | wc -l; }
task_on() { docker service ps -q --no-trunc -f "node=$1" -f desired-state=running shop_web; }
log_in() { token=$(new_token "$1" --role deployer --stack shop); }

# `streams MANAGER NODE` follows the log of the task on NODE and opens a terminal there, both through MANAGER.
streams() {
    local task
    task=$(task_on "$2")
    rm -f log.* terminal.*
    soon is OK get "$1" /_ping
    { get "$1" "/tasks/$task/logs?follow=1&stdout=1&tail=0" >log.out 2>&1 && touch log.whole; touch log.ended; } 8>&- 9<&- &
    {
        SHOAL_TOKEN=$token SHOAL_HOST=tcp://127.0.0.1:7443 at "$1" timeout 80 "$SHOAL" svc exec -t "$task" \
            sh -c 'while sleep 0.2; do echo tick; done' >terminal.out 2>&1 && touch terminal.whole
        touch terminal.ended
    } 8>&- 9<&- &
    flowing
}
ticks() { grep -ac tick "$1.out"; }
has_more() { [ "$(ticks "$1")" -gt "$2" ]; }
# Both get another second of output.
flowing() {
    local stream before
    for stream in log terminal; do
        (soon grep -aq tick $stream.out) || { cat $stream.out >&2; false; }
        before=$(ticks $stream)
        soon_seconds=20 soon has_more $stream $((before + 5))
    done
}
# `ended SECONDS`: both end within that time, and neither looks complete.
ended() {
    soon_seconds=$1 soon test -e log.ended -a -e terminal.ended
    test ! -e log.whole -a ! -e terminal.whole
}

cat >compose.yaml <<'END'
services:
  web:
    image: busybox
    command: sh -c 'while sleep 0.2; do echo tick; done'
    stop_signal: SIGKILL
    deploy: {mode: global, update_config: {monitor: 100ms}}
END
shoal stack allow shop --image busybox
shoal stack deploy --resolve-image never -c compose.yaml shop
open_port
for node in manager1 manager2 manager3; do is 1 listeners $node; done
is 0 listeners worker1
first=$(leader)
read -r follower third <<<"$(docker node ls -f role=manager --format '{{.Hostname}}' | grep -vx "$first" | xargs)"
use "$third"

# A further grant and an election interrupt nothing. The loss of a role does.
log_in anna
streams "$follower" worker1
shoal user grant anna --role viewer --stack blog
host crash "$first"
soon is OK get "$first" /_ping
flowing
soon shoal user revoke anna --stack shop
ended 5
is OK get "$follower" /_ping

# The client says why its terminal has ended. Right after an election the reason could also be the lost quorum.
shoal user grant anna --role deployer --stack shop
soon get "$follower" /services/shop_web -f
streams "$follower" worker1
shoal user revoke anna --stack shop
ended 5
has 'needs the role' cat terminal.out

log_in bert
streams "$follower" worker1
shoal token rm bert
ended 5
has 'this login is not known' cat terminal.out
has 'not known' get "$follower" /_ping

# No stream of the port is carried over a restart, because nobody would end it then.
log_in carl
streams "$follower" "$follower"
host restart "$follower"
soon_seconds=5 soon test -e log.ended -a -e terminal.ended

# A manager that is cut off may have missed a removal.
streams "$follower" "$follower"
host unplug "$follower"
ended 15
has 'lost contact with the leader' get "$follower" /_ping
has 'lost its quorum' get "$follower" /_ping
host plug "$follower"
soon is OK get "$follower" /_ping

soon docker node promote worker1
soon is OK get worker1 /_ping
soon docker node demote worker1
soon is 0 listeners worker1

streams "$third" worker1
soon shoal access close
ended 5
for node in manager1 manager2 manager3; do is 0 listeners $node; done
