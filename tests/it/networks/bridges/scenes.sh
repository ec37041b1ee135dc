# shellcheck shell=dash
# The scripts of scenes.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
containers_meet() {
    serve one --expose 80 -e COLOUR=red; serve two
    is one get two "$(end one bridge)"
    unknown two one
    serve three --link one:first
    is one by_name three first
    is "tcp://$(end one bridge):80 red" docker exec three sh -c 'echo $FIRST_PORT $FIRST_ENV_COLOUR'
    docker network create --subnet 10.5.0.0/16 --gateway 10.5.0.1 mine
    serve four --network mine; serve five --network mine
    is five by_name four five
    silent one "$(end four mine)"
    docker network connect mine one
    is 10.5.0.4 end one mine
    is four by_name one four; is one by_name four one; is two get one "$(end two bridge)"
    refused 'has active endpoints' docker network rm mine
    docker network disconnect mine one
    silent four 10.5.0.4; unknown four one
    refused '' docker exec one grep 10.5.0.4 /etc/hosts
    is 'create connect connect connect disconnect' \
        docker events --since 1 --until "$(this_moment)" -f network=mine --format '{{.Action}}'
    # A link follows its container to another address.
    docker network disconnect bridge one
    soon inside 'ip addr | grep 172.17.0.2/'; soon refused '' docker exec three grep first /etc/hosts
    docker network connect bridge one
    soon is one by_name three first
    docker rm --link three/first; unknown three first
    docker rm -f four five
    is mine docker network ls -f dangling=true --format '{{.Name}}'
    has mine docker network prune -f
    is '' ip route show 10.5.0.0/16
}

resolved_names() {
    docker network create --ipv6 --subnet 10.5.0.0/24 --subnet fd05::/64 net
    serve web --network net --network-alias both --hostname www.example.com
    serve other --network net --network-alias both --link web:private
    ask() { at other dig +short @127.0.0.11 "$@" | sort; }
    for name in web WEB.net www.example.com private $(docker ps -qf name=web); do is 10.5.0.2 ask "$name"; done
    is '10.5.0.2 10.5.0.3' ask both; is fd05::2 ask web AAAA; is web.net. ask -x 10.5.0.2
    unknown web private
    has 'www.example.com www' docker exec web cat /etc/hosts
    docker rename web shop; is 10.5.0.2 ask shop
    docker kill shop; is 10.5.0.3 ask both
}

inspected_networks() {
    docker network create --subnet 10.5.0.0/24 net
    serve old --network net --ip 10.5.0.9 --mac-address 02:00:00:00:00:09 --network-alias www
    docker network connect bridge old
    body=$(shoal inspect old -f '{"Image": "busybox", "Cmd": ["sleep", "99"], "HostConfig": {{json .HostConfig}},
            "NetworkingConfig": {"EndpointsConfig": {{json .NetworkSettings.Networks}} }}')
    docker rm -f old; post '/containers/create?name=new' "$body"
    docker network disconnect bridge new; docker network connect bridge new; docker start new
    is 02:00:00:00:00:09 docker exec new cat /sys/class/net/eth0/address
    has 10.5.0.9 inside 'ping -c1 www' --network net
    inside "ping -c1 $(end new bridge)"
}

bridge_and_overlay() {
    docker network create near; docker network create -d overlay --attachable far
    refused 'already exists' docker network create far
    refused 'already exists' docker network create -d overlay near
    refused MacAddress docker create --network far --mac-address 02:00:00:00:00:09 busybox true
    serve local --network near; serve remote --network far; serve both --network far -p 8000:80
    docker network connect near both
    is local by_name both local; soon is remote by_name both remote; is both get host 127.0.0.1:8000
    silent local "$(end remote far)"; silent remote "$(end local near)"
    dropped() { nft list counters | grep -A1 daemon_port; }
    at local bash -c "echo >/dev/udp/$(end local near Gateway)/2377"; has 'packets 1 ' dropped
    docker network disconnect near both
    has 'dev eth0' at both ip route show default; is remote by_name both remote
    docker network connect near both; docker swarm leave -f
    is local by_name both local
}

redis_cluster() {
    docker import redis.tar redis; docker network create --subnet 172.38.0.0/16 redis
    for n in 1 2 3 4 5 6; do
        mkdir data$n
        printf '%s\n' 'cluster-enabled yes' 'cluster-node-timeout 1500' 'appendonly yes' 'dir /data' \
            'protected-mode no' 'repl-diskless-sync-delay 0' "cluster-announce-ip 172.38.0.1$n" >$n.conf
        docker run -d --name r$n --network redis --ip 172.38.0.1$n -p 637$n:6379 \
            -v "$PWD"/data$n:/data -v "$PWD"/$n.conf:/redis.conf redis redis-server /redis.conf
        soon is PONG redis-cli -p 637$n ping
    done
    docker exec r1 redis-cli --cluster create $(seq -f 172.38.0.1%g:6379 6) --cluster-replicas 1 --cluster-yes
    for n in 1 2 3; do soon has cluster_state:ok redis-cli -p 637$n cluster info; done
    soon has state=online redis-cli -p 6371 info replication
    for n in 2 3; do soon is 3 sh -c "redis-cli -p 637$n cluster nodes | grep -c slave"; done
    each() { seq 300 | sed "s/.*/$1/" | docker exec -i r2 redis-cli -c | grep -c "^$2"; }
    is 300 each 'set key& value&' OK
    docker stop r1
    soon is 4 sh -c 'redis-cli -p 6372 cluster nodes | grep -c master'
    soon is 300 each 'get key&' value
    docker start r1
    soon has role:slave redis-cli -p 6371 info replication
}
