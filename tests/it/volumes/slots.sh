# shellcheck shell=dash
# The scripts of slots.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

redeployed_stack() {
    echo 'services: {db: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, volumes: ["data:/data"]}}
volumes: {data: {}}' >shop.yaml
    shoal stack deploy -c shop.yaml shop
    shoal svc exec shop_db sh -c 'echo kept >/data/file'
    node() { shoal svc ps -f desired-state=running --format '{{.Node}}' shop_db; }
    home=$(node)
    waits() { shoal svc explain shop_db | grep -q "to fix: .*$home.*shoal volume move shop_data"; }
    again() {
        shoal stack rm shop
        shoal node update --availability drain "$home"
        docker stack deploy --resolve-image never -c shop.yaml shop
        soon waits
    }
    again
    shoal node update --availability active "$home"
    soon shoal svc exec shop_db grep kept /data/file
    again
    shoal volume reset shop_data --node "$(printf '%s\n' manager1 worker1 | grep -vx "$home")"
    soon shoal svc exec shop_db test ! -e /data/file
}
