# shellcheck shell=dash
# The scripts of own_api.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# Something for each route to answer about.
make_objects() {
    echo a | docker secret create web -; echo a | docker config create web -
    docker network create -d overlay net
    shoal svc create --name web --stop-signal KILL --network net --mount type=volume,src=data,dst=/data \
        --label com.docker.stack.namespace=site busybox sh -c 'echo up; exec sleep 600'
    has_logged() { shoal svc logs web | grep up; }; soon has_logged
    shoal svc update -d --label-add a=b --route-add web.test:80 web
    soon shoal cert root
    shoal svc create -d --name stuck --constraint node.hostname==none busybox true
    shoal svc create -d --name job --schedule @yearly busybox true
}
