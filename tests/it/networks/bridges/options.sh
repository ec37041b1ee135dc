# shellcheck shell=dash
# The scripts of options.rs.
set -e

address_ranges() {
    docker network create --subnet 10.5.0.0/24 --ip-range 10.5.0.8/31 --gateway 10.5.0.254 --aux-address a=10.5.0.8 \
        -o com.docker.network.bridge.name=mine0 -o com.docker.network.driver.mtu=1300 net
    serve one --network net; is 10.5.0.9 end one net
    has 10.5.0.254/24 ip addr show mine0; has 'mtu 1300' at one ip link show eth0
    refused 'no available IPv4 addresses' inside true --network net
    refused 'Address already in use' inside true --network net --ip 10.5.0.9
    refused 'no configured subnet' inside true --network net --ip 10.6.0.9
    refused 'user defined networks only' inside true --ip 172.17.0.9
    refused 'only supported for user-defined' docker network connect --alias x bridge one
    refused 'network nope not found' inside true --network nope; refused 'not found' docker network connect nope one
    refused 'Pool overlaps' docker network create --subnet 10.5.0.0/16 other
    refused 'is not a bridge' docker network create -o com.docker.network.bridge.name=eth0 other
    # The next owner of an address answers at once, whatever its hardware address.
    for mac in '' '' --mac-address=02:00:00:00:00:07 ''; do
        serve next --network net --ip 10.5.0.7 $mac; is next get one 10.5.0.7 3; docker rm -f next
    done
}

gateway_modes() {
    neighbour; o=com.docker.network.bridge
    make() { name=$1; n=$2; shift 2; docker network create --ipv6 --subnet "10.$n.0.0/24" --subnet "fd0$n::/64" "$@" "$name"; }
    make nat 3; make routed 4 -o $o.gateway_mode_ipv4=routed -o $o.gateway_mode_ipv6=routed
    make open 5 -o $o.gateway_mode_ipv4=nat-unprotected -o $o.enable_ip_masquerade=false
    make inner 6 --internal; make snat 7 -o com.docker.network.host_ipv4=192.0.2.7 -o $o.trusted_host_interfaces=wan
    ip addr add 192.0.2.7/24 dev wan
    for net in nat routed inner snat; do serve in$net --network $net -p 80; done
    serve inopen --network open; serve shut --network routed
    has 192.0.2.1 get innat 192.0.2.2/cgi-bin/who; has fd02::1 get innat '[fd02::2]/cgi-bin/who'
    has 10.4.0.2 get inrouted 192.0.2.2/cgi-bin/who; has 10.5.0.2 get inopen 192.0.2.2/cgi-bin/who
    has 192.0.2.7 get insnat 192.0.2.2/cgi-bin/who
    is inrouted get wan 10.4.0.2; is inrouted get wan '[fd04::2]'; is inopen get wan 10.5.0.2; is insnat get wan 10.7.0.2
    for address in 10.3.0.2 '[fd03::2]' 10.4.0.3 10.6.0.2; do silent wan "$address"; done
    docker network connect routed innat; is innat get wan "$(end innat routed)"
    is ininner get host 10.6.0.2; is '' docker port ininner
    at ininner ip route add default via 10.6.0.1
    silent ininner 192.0.2.2; silent ininner 10.5.0.2
    # One rule that `nft` can't read back would keep an administrator's saved firewall from loading.
    nft list ruleset | unshare -n nft -f -
}

without_icc() {
    serve one --expose 80; serve two; serve three --link one
    is one get host "$(end one bridge)"; is one by_name three one
    silent two "$(end one bridge)"; silent one "$(end three bridge)"
    docker network create -o com.docker.network.bridge.enable_icc=false net
    serve four --network net; serve five --network net; silent four "$(end five net)"
    at four ip route add "$(end five net)" via "$(end four net Gateway)"
    before=$(resets five); silent four "$(end five net):81"; is "${before:?}" resets five
}

other_addresses() {
    docker network create --ipv6 --subnet 10.5.0.0/24 --subnet fd05::/64 net
    serve client --network net; serve plain --network net; serve router --network net --cap-add NET_ADMIN
    at plain sh -ec 'ip addr add 10.5.0.50/32 dev eth0; ip addr add fd05::50/128 dev eth0 nodad'
    at router sh -ec 'ip addr add 10.5.0.60/32 dev eth0; ip addr add fd05::60/128 dev eth0 nodad'
    is router get client 10.5.0.60; is router get client '[fd05::60]'; is plain get client '[fd05::3]'
    silent client 10.5.0.50; silent client '[fd05::50]'
}

endpoint_options() {
    docker network create --subnet 10.5.0.0/24 a; docker network create --subnet 10.6.0.0/24 b
    serve web --network a -p 8000:80; o=com.docker.network.endpoint
    join() { post /networks/b/connect "{\"Container\": \"web\", \"EndpointConfig\": {\"GwPriority\": 1,
            \"DriverOpts\": {\"$o.ifname\": \"up0\", \"$o.sysctls\": \"net.ipv4.conf.IFNAME.$1=1\"}}}"; }
    refused nonsense join nonsense; refused '' at web ip link show up0; is web get host 127.0.0.1:8000
    join log_martians
    is 'default via 10.6.0.1 dev up0' at web ip route show default
    is 1 docker exec web cat /proc/sys/net/ipv4/conf/up0/log_martians
    has 10.6.0.1 get host 127.0.0.1:8000/cgi-bin/who; has 10.6.0.1 get host '[::1]:8000/cgi-bin/who'
    docker network disconnect b web
    is 'default via 10.5.0.1 dev eth0' at web ip route show default; is web get host 127.0.0.1:8000
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
macvlan_on_the_wire() {
    neighbour
    docker network create -d macvlan -o parent=wan --subnet 192.0.2.0/24 --ip-range 192.0.2.8/29 --gateway 192.0.2.2 lan
    serve one --network lan; serve two --network lan
    is one get wan 192.0.2.8; is two by_name one two
    docker restart -t 0 one; soon is one get wan 192.0.2.8
    docker rm -f one two; docker network rm lan; ip link show wan
    refused '`nothing` does not exist' docker network create -d macvlan -o parent=nothing lan
    docker network create -d macvlan alone; serve three --network alone
    is three inside 'wget -qO- three' --network alone
}
