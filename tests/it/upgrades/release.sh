# shellcheck shell=bash
# `make ARCHIVE` packs the data roots of a manager and a worker that use every kind of object, after a power cut.
# `read ARCHIVE` boots from such an archive, and finds all of it at work.
#
# An archive never changes, so `read` must suit those of all releases. Its keys belong to no real cluster. Its image has
# no program: containers borrow this machine's busybox.
. "${0%/*}/../security/team/lib.sh"
nodes='manager1 worker1'
archive=$2
busybox=/bin/busybox

power_off() { local node; for node in $nodes; do host kill "$node"; rm -rf "$HOSTS/$node"/run/*; done; }
routed() { nsenter --net="$NETNS/manager1" curl -fsSk --noproxy '*' -m 10 --connect-to ::127.0.0.1: "https://${2:-shop.test}/$1"; }

make() {
    # Every later run then finds the certificates expired, whether it comes a day or ten years from now.
    docker swarm update --cert-expiry 1h
    docker swarm ca --rotate --quiet
    everywhere docker rmi busybox
    mkdir app && echo layer >app/page && printf 'FROM scratch\nCOPY page /www/\n' >app/Dockerfile
    shoal build -t app app
    echo hush >word && echo motto >motto
    cat >compose.yaml <<END
services:
  web:
    image: app
    command: [/busybox, httpd, -f, -h, /www]
    stop_signal: KILL
    volumes: ['$busybox:/busybox:ro']
    ports: ['8080:80']
    secrets: [{source: word, target: /www/word}]
    configs: [{source: motto, target: /www/motto}]
    deploy: {mode: global}
  db:
    image: app
    command: [/busybox, sh, -c, 'test -e /data/row || echo first >/data/row; exec /busybox httpd -f -h /data']
    stop_signal: KILL
    volumes: ['$busybox:/busybox:ro', 'data:/data']
    deploy: {placement: {constraints: [node.role==worker]}}
volumes: {data: }
secrets: {word: {file: word}}
configs: {motto: {file: motto}}
END
    shoal stack deploy -c compose.yaml shop
    shoal svc update --env-add EDITION=2 --route-add shop.test:80 shop_web
    soon is layer routed page
    on worker1 within shop_db /busybox sh -c 'echo second >>/data/row'
    shoal svc create -d --name yearly --schedule '0 0 1 1 *' --mount type=bind,src=$busybox,dst=/busybox app /busybox true
    shoal alert add --name hook http://127.0.0.1:9/
    docker node update --label-add rack=2 worker1

    docker network create --subnet 172.30.0.0/24 local
    docker run -d --name server --restart always --stop-signal KILL --network local --ip 172.30.0.9 -p 8081:80 \
        -v $busybox:/busybox:ro -v notes:/notes app /busybox httpd -f -h /notes
    docker exec server /busybox sh -c 'echo note >/notes/page'
    docker run --name ended -v $busybox:/busybox:ro app /busybox sh -c 'echo said; echo upper >/file; exit 7' || [ $? = 7 ]

    make_team
    make_project
    # What 0.3.0 did not have.
    shoal svc create -q --name trio --replicas 0 --replica-group trio --no-resolve-image app

    mkdir backup && shoal swarm backup --key-file backup/key backup/state
    power_off
    tar -czf "$archive" --sparse --xattrs --xattrs-include='*' backup -C "$HOSTS" manager1/data worker1/data
}

# What 0.1.0 did not have. Tokens and logins expire, so `read_team` relies on neither.
make_team() {
    open_port
    invite anna --role deployer --stack blog
    new_token robot --role viewer --stack blog >/dev/null
    shoal stack allow blog --image app
    echo note | as anna shoal config create --label com.docker.stack.namespace=blog blog_note -
    shoal audit send udp://127.0.0.1:514
}

read_team() {
    invite anna
    is blog_note as anna shoal config ls --format '{{.Name}}'
    has app as anna shoal stack allowances blog
    has udp://127.0.0.1 shoal audit status
}

# What 0.2.0 did not have: a stack that behaves as under Compose, with stored variables, two versions of its files, and a data directory.
make_project() {
    mkdir wiki && echo GREETING=hello >wiki/.env
    cat >wiki/compose.yaml <<END
services:
  wiki:
    image: app
    command: [/busybox, httpd, -f, -h, /www]
    stop_signal: KILL
    restart: always
    environment: {GREETING: '\$GREETING'}
    volumes: ['$busybox:/busybox:ro', './page:/www/page:ro', './uploads:/www/uploads']
    x-routes: ['wiki.test:80']
    deploy: {placement: {constraints: [node.role==worker]}}
END
    for edition in first second; do
        echo $edition >wiki/page
        (cd wiki && shoal deploy)
    done
    on worker1 within wiki_wiki /busybox sh -c 'echo photo >/www/uploads/photo'
    soon is photo routed uploads/photo wiki.test
}

read_project() {
    soon is second routed page wiki.test
    is photo routed uploads/photo wiki.test
    has hello shoal env ls -p wiki --show-values
    shoal stack rollback --include wiki wiki
    soon is first routed page wiki.test
    is photo routed uploads/photo wiki.test
}

read_archive() {
    power_off
    rm -r "$HOSTS"/{manager1,worker1}/data
    tar -xzf "$archive" --xattrs --xattrs-include='*' --numeric-owner -C "$HOSTS"

    # Without a manager, the worker has only its own records.
    host reboot worker1
    soon is 'first second' on worker1 within shop_db /busybox cat /data/row
    host reboot manager1
    soon is 'Ready Ready' docker node ls --format '{{.Status}}'
    is 2 docker node inspect -f '{{.Spec.Labels.rack}}' worker1
    for node in $nodes; do
        soon is layer page "$node" 8080/page
        soon is hush page "$node" 8080/word
    done
    soon is motto routed motto
    soon is 'first second' within shop_web /busybox wget -qO- http://db/row
    has '0 0 1 1 *' shoal svc inspect yearly
    has hook shoal alert ls
    has 'EDITION: 2' shoal svc diff shop_web
    has shop shoal stack ls

    soon is note page manager1 8081/page
    is 172.30.0.9 docker inspect -f '{{.NetworkSettings.Networks.local.IPAddress}}' server
    is 'exited 7' docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' ended
    is said docker logs ended
    docker cp ended:/file file && is upper cat file
    has shop_db on worker1 shoal swarm restore --dry-run --key-file "$HOSTS/backup/key" "$HOSTS/backup/state"

    [[ $archive == */0.[12].0/* ]] || read_project
    [[ $archive == */0.[123].0/* ]] || has 'replica-group' shoal svc inspect trio

    # A cluster from before the setting keeps the cloud's metadata service open, and is advised until it has chosen.
    advice() { shoal doctor | grep ' metadata ' || true; }
    [[ $archive != */0.1.0/* ]] || has "every task can reach the cloud's metadata service" advice
    soon shoal swarm update --cloud-metadata closed
    has 'is closed to tasks' advice

    # The objects have got their stacks from the labels that they had at the upgrade, and a later label moves none.
    open_port
    [[ $archive == */0.1.0/* ]] || read_team
    new_token vera --role viewer --stack shop >/dev/null
    shoal svc update -d --label-add com.docker.stack.namespace=shop yearly
    is 'shop_db shop_web' sorted as vera shoal svc ls --format '{{.Name}}'
    has shop_db.1 as vera shoal svc ps shop_db
    is shop_data as vera shoal volume ls -q
    has shop_word as vera shoal secret ls
    has shop_motto as vera shoal config ls
    has shop_default as vera shoal network ls

    shoal svc rollback shop_web
    soon is layer page worker1 8080/page
    shoal stack rm shop
}

if [ "$1" = make ]; then make; else read_archive; fi
