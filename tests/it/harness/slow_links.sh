# shellcheck shell=bash
# Links with delay, jitter and loss. They are made with vde's wirefilter, because not every kernel has netem.

in_net() { nsenter --net="$NETNS/$1" "${@:2}" 8>&- 9<&-; }
address_of() { in_net "$1" ip -4 -o address show eth0 | awk -F '[ /]+' '{ print $4 }'; }

# `slow_cable HOST DELAY LOSS` puts a filter between a host and the switch, until this script ends. In each direction it
# delays packets by DELAY milliseconds, give or take a tenth, and loses LOSS percent of them.
slow_cable() {
    local near=near-$1 far=far-$1 delay
    # wirefilter rounds each delay down to whole milliseconds. Half a millisecond more makes the average right.
    delay=$(awk -v ms="$2" 'BEGIN { print ms + 0.5 "+" (ms < 5 ? 0.5 : ms / 10) }')
    in_net switch ip -batch - <<END
tuntap add $near mode tap
tuntap add $far mode tap
link add br-$1 up type bridge
link set p-$1 master br-$1
link set $near master br-$1 up
link set $far master br0 up
END
    # Real-time priority keeps the delay right on a busy machine. The process namespace ends all three programs together.
    setpriv --pdeathsig KILL nsenter --net="$NETNS/switch" chrt --fifo 1 unshare --pid --kill-child \
        dpipe vde_plug "tap://$near" = wirefilter --delay "$delay" --loss "$3" = vde_plug "tap://$far" \
        2>>wirefilter.log 8>&- 9<&- &
    disown
}

# Far hosts talk through routers, so no ARP crosses the long way. Here it would, and a lost request would cost a second.
spare_arp() {
    local node other address mac
    # shellcheck disable=SC2154 # story.sh sets `nodes`.
    for node in $nodes; do
        address=$(address_of "$node")
        mac=$(in_net "$node" ip -brief link show eth0 | awk '{ print $3 }')
        for other in $nodes; do in_net "$other" ip neighbour replace "$address" lladdr "$mac" dev eth0 nud permanent; done
    done
}

# `link_is FROM TO ROUND_TRIP LOSS` checks with 2,000 pings that the way between two hosts is as bad as it should be.
link_is() {
    local to
    to=$(address_of "$2")
    soon in_net "$1" busybox ping -c 1 -W 2 "$to"
    in_net "$1" busybox ping -q -c 2000 -i 0.002 -W 1 "$to" | awk -F '[ /]' -v name="$1 to $2" -v ms="$3" -v loss="$4" '
        /transmitted/ { lost = $1 - $4; expected = $1 * (1 - (1 - loss / 100) ^ 2) }
        /round-trip/ { min = $6; mean = $7; max = $8 }
        END {
            printf "%s: round trips of %s to %s ms, %s on average; %d of 2000 pings lost\n", name, min, max, mean, lost
            is_slow = mean >= 0.8 * ms && min <= 1.1 * ms && max - min >= ms / 20
            exit !(is_slow && lost >= expected / 4 && lost <= expected * 2.5)
        }' >&2
}

# `move_away HOST|all ROUND_TRIP LOSS` gives that round trip, and that loss in each direction, to the ways between one
# host and the others, or to all ways.
move_away() {
    local node
    spare_arp
    if [ "$1" = all ]; then
        # Each way leads through two cables.
        for node in $nodes; do slow_cable "$node" "$(awk "BEGIN { print $2 / 4 }")" "$(awk "BEGIN { print $3 / 2 }")"; done
        link_is manager1 worker1 "$2" "$3"
    else
        slow_cable "$1" "$(awk "BEGIN { print $2 / 2 }")" "$3"
        link_is "$1" manager2 "$2" "$3"
    fi
}
