# shellcheck shell=bash
# The upgrade records the stacks of the objects that an older version has made. The argument names the part of the test script.
. "${0%/*}/lib.sh"

stack=com.docker.stack.namespace

before() {
    local name
    for name in shop blog; do
        docker network create -d overlay --label $stack=$name ${name}_default
        echo words | docker secret create --label $stack=$name ${name}_password -
        create ${name}_web --label $stack=$name --network ${name}_default --replicas 0 busybox sleep 600
    done
}

after() {
    # From now on, a label moves nothing.
    update --label-add $stack=shop blog_web
    open_port
    new_token ci --role deployer --stack shop
    is shop_web as ci docker service ls --format '{{.Name}}'
    is shop_password as ci docker secret ls --format '{{.Name}}'
    is 'ingress shop_default' sorted as ci docker network ls --format '{{.Name}}'
    as ci docker service rm shop_web
    refused blog_web as ci docker service rm blog_web
    # Docker 20.10 replaces the daemon's message with its own.
    got_has 'not found' || got_has 'No such service'
}

"$1"
