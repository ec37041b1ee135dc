# shellcheck shell=dash
# The scripts of names.rs.
# shellcheck disable=SC2154 # The test or its prelude sets `socket`.
set -e

# shellcheck disable=SC2086 # `docker` is a list of words.
network_modes() {
    docker="docker -H unix://$socket"
    for mode in none host container:later; do
        refused 'user defined networks only' $docker create --net $mode --ip 10.1.2.3 busybox true
        refused 'user defined networks only' $docker create --net $mode --ip6 fd00::3 busybox true
    done
    refused 'port exposing' $docker create --net container:later --expose 80 busybox true
    refused 'hostname and the network mode' $docker create --net container:later -h x busybox true
    has 'ports are discarded' $docker create --net none -p 80 busybox true
    refused 'No such container: later' shoal create --pid container:later busybox true
    refused 'No such container: later' shoal create --ipc container:later busybox true
    shoal create --name early --net container:later busybox hostname
    refused 'No such container: later' shoal start early
    refused 'cannot join own network' shoal run --name me --net container:me busybox true
    refused 'non running container' shoal run --net container:early busybox true
    idle later --hostname donor
    is donor shoal start -a early
    shoal commit -c 'EXPOSE 80' early exposing
    shoal create --net container:later --expose 80 exposing
}
