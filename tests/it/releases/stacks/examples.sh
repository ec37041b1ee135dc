# shellcheck shell=dash
# Deploys each file of examples/stacks on three nodes, uses it, updates it, and removes it. $examples is that directory's parent.
CLIENT=$0 sh "${examples:?}/compose/images.sh" nginx redis postgres registry php prometheus haproxy mosquitto >/dev/null
export PASSWORD=first no_proxy='*'
program=$0
get() { curl -sS --fail-with-body -m 5 "$@"; }
versions() { shoal svc ls -q | sort | xargs -r "$program" svc inspect -f '{{.Spec.Name}} {{json .Spec}}'; shoal stack ps -q "$name" | sort; }
# deploy [VARIABLE=VALUE…] [-- FLAG…]: twice, and the second time changes nothing.
deploy() {
    settings=; while [ $# != 0 ] && [ "$1" != -- ]; do settings="$settings $1"; shift; done; [ $# = 0 ] || shift
    # shellcheck disable=SC2086 # `settings` is a list of variables.
    env $settings "$program" stack deploy --timeout 5m -c "$examples/stacks/$name/compose.yaml" "$@" $name
    before=$(versions | xargs -d '\n')
    # shellcheck disable=SC2086 # `settings` is a list of variables.
    env $settings "$program" stack deploy --timeout 5m -c "$examples/stacks/$name/compose.yaml" "$@" $name
    is "$before" versions
}

market() {
    deploy
    soon has 'herring: 9 left' get -d buy=herring 127.0.0.1:8081
    deploy MARKET_NAME=Nets
    has '<h1>Nets</h1>' get 127.0.0.1:8081
    has 'herring: 9 left' get 127.0.0.1:8081
}
forum() {
    deploy
    soon has 'Harbour talk: Be kind' get -d body=ahoy 127.0.0.1:8082
    deploy MOTTO=Ebb -- --profile backup
    has 'Harbour talk: Ebb' get 127.0.0.1:8082
    has '<p>ahoy' get 127.0.0.1:8082
    has '1/1 completed' shoal stack services forum
}
monitoring() {
    deploy
    soon has '"3"]' get 127.0.0.1:8083/api/v1/query -d 'query=count(node_load1)'
    tasks=$(shoal stack ps -q monitoring | xargs)
    deploy INTERVAL=7s
    soon has 'scrape_interval: 7s' get 127.0.0.1:8083/api/v1/status/config
    is "$tasks" shoal stack ps -q monitoring
}
database() {
    sql() { PGPASSWORD=$PASSWORD psql -h 127.0.0.1 -U postgres -At -p "$1" -c "$2"; }
    deploy REPLICAS=1
    sql 8084 'create table fish as select 42'
    soon is 42 sql 8094 'table fish'
    deploy
    soon is 2 sql 8084 "select count(*) from pg_stat_replication where state = 'streaming'"
}
cache() {
    # shellcheck disable=SC2329 # Another function runs it by its name.
    ask() { REDISCLI_AUTH=$1 redis-cli -p "$2" "$3" key ${4:+"$4"}; }
    for password in first second; do
        deploy PASSWORD=$password
        is OK ask $password 8085 set $password
        soon is $password ask $password 8095 get
    done
}
website() {
    deploy
    has 'A draft' get 127.0.0.1:8086
    deploy -- -c "$examples/stacks/website/production.yaml"
    has 'Served by ' get 127.0.0.1:8086
    is 4/4 shoal stack services --format '{{.Replicas}}' website
}
registry() {
    deploy
    shoal save -o busybox.saved busybox
    skopeo copy -q --dest-tls-verify=false --dest-creds admin:first docker-archive:busybox.saved docker://127.0.0.1:8087/busybox
    deploy PASSWORD=second
    refused 401 get -u admin:first 127.0.0.1:8087/v2/_catalog
    has busybox get -u admin:second 127.0.0.1:8087/v2/_catalog
}
balancer() {
    # shellcheck disable=SC2329 # Another function runs it by its name.
    servers() { get '127.0.0.1:8088/stats;csv' | grep -c '^web,web[0-9].*,UP,'; }
    deploy
    soon has 'Welcome to nginx' get 127.0.0.1:8088
    deploy REPLICAS=4
    soon is 4 servers
}
broker() {
    for site in home boat; do
        deploy SITE=$site
        has "$site/worker2/load" mosquitto_sub -h 127.0.0.1 -p 8089 -t "$site/worker2/#" -v -C 1 -W 30
    done
}
batch() {
    deploy
    has 'add up to 385' redis-cli -p 8090 get report
    deploy COUNT=20
    has 'add up to 2870' redis-cli -p 8090 get report
}

for name in ${ONLY:-$(cd "$examples/stacks" && dirname -- */compose.yaml)}; do
    echo "--- $name" >&2
    $name
    shoal stack rm "$name"
    is '' shoal stack ls --format '{{.Name}}'
    for kind in secret config network; do is '' shoal $kind ls -q -f label=com.docker.stack.namespace; done
done
