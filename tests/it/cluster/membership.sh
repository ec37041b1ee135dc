# shellcheck shell=dash
# The scripts of membership.rs.
# shellcheck disable=SC2154 # The test or its prelude sets `socket`.
set -e

leave_while_watched() {
    post /swarm/init '{"ForceNewCluster":true,"AdvertiseAddr":"127.0.0.1:2377","DataPathAddr":"127.0.0.1"}'
    post /swarm/init '{"ForceNewCluster":true}'
    is '{"UnlockKey":""}' curl -s --unix-socket "$socket" http://x/swarm/unlockkey
    curl -gsv -m 60 --unix-socket "$socket" 'http://x/events?filters={"type":["service"]}' >./head 2>&1 &
    timeout 30 sh -c 'until grep -qs "200 OK" head; do sleep 0.02; done'
    shoal leave --force
    shoal init
}
