# shellcheck shell=dash
# The scripts of names.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

etcd_members() {
    docker import etcd.tar etcd
    docker stack deploy --resolve-image never -c etcd.yml kv
    is_ready() { docker service ls --format '{{.Name}} {{.Replicas}}' | grep -q 'kv_etcd 3/3'; }
    ask() { shoal svc exec kv_client wget -qO- --post-data "$2" "http://$1"; }
    soon is_ready
    soon ask member-1:2379/v3/kv/put '{"key": "YQ==", "value": "c2hvYWw="}'
    ask member-3:2379/v3/kv/range '{"key": "YQ=="}' | grep c2hvYWw=
}

twin_stacks() {
    docker network create -d overlay common
    CACHE_IN=common docker stack deploy --resolve-image never -c twin.yml blog
    CACHE_IN=default docker stack deploy --resolve-image never -c twin.yml shop
    for name in shop_db shop_cache blog_db blog_cache; do
        soon shoal svc exec shop_app wget -qO- http://$name
    done
    for name in shop_cache blog_app; do soon shoal svc exec $name true; done
    for pair in shop_cache:db shop_app:cache blog_cache:db blog_app:cache; do
        from=${pair%:*} name=${pair#*:}
        seen=$(shoal svc exec "$from" sh -c "for n in \$(seq 20); do wget -qO- http://$name; done")
        test "$(echo "$seen" | uniq)" = "${from%_*}_$name" || { echo "$pair: $seen"; false; }
    done
}
