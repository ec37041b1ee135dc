# shellcheck shell=dash
# The scripts of daemons.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # `eval` sets the process ids.
set -e

daemon_settings() {
    serve web -p 8000:80 --add-host gate:host-gateway
    is web get host 10.9.9.0; is web get host '[fd09::2]'; is 127.0.0.1:8000 docker port web 80
    has 'via 10.9.0.9' at web ip route; has 'mtu 1400' at web ip link; is '' ip route show 172.17.0.0/16
    has 10.9.0.53 docker exec web cat /etc/resolv.conf
    is '10.9.0.1 gate fd09::1 gate' docker exec web grep gate /etc/hosts
    docker network create net; has 10.8.0.2/26 inside 'ip addr' --network net
}

daemons_side_by_side() {
    subnets() { ip -4 route show root 172.16.0.0/12 | cut -d' ' -f1 | sort -u | wc -l; }
    for n in 1 2 3; do
        "$0" daemon --data-root "$PWD"/d$n --run-root "$PWD"/r$n --socket "$PWD"/$n.sock --cgroup-parent "$PARENT"/$n >$n.log 2>&1 &
        eval pid$n=$!
    done
    for n in 1 2 3; do soon docker -H unix://"$PWD"/$n.sock ps; done
    for n in 2 3; do docker -H unix://"$PWD"/$n.sock network create net; done
    is 6 subnets
    kill "$pid1"; kill -9 "$pid2" "$pid3"; wait; is 5 subnets
    # The third may come back, so its own network stays.
    rm -r d2; docker network create net; is 3 subnets
    is 2 sh -c 'nft list tables ip | wc -l'
}
