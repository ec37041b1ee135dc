# shellcheck shell=dash
# The scripts of ipv6.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

traffic_over_ipv6() {
    docker network create -d overlay net
    create() { docker service create -d --no-resolve-image --stop-signal KILL --network net "$@"; }
    create --name web -p 80:80 --constraint node.role==worker busybox \
        sh -c 'echo started; seq 50000 >/tmp/index.html; exec httpd -f -h /tmp'
    create --name client --constraint node.hostname==manager2 busybox sleep 600
    fetches() { shoal svc exec client timeout 5 wget -qO- http://web | grep -qx 50000; }
    soon fetches
    shoal svc logs web | grep started
    shoal net check
}
