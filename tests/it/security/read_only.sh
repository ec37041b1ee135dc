# shellcheck shell=dash
# The scripts of read_only.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
# shellcheck disable=SC2154 # The test or its prelude sets `pid` and `folder`.
set -e

# Puts the password into every place where users put one. Every object is called `web`.
make_objects() {
    echo hunter2 | docker secret create web -; echo hunter2 | docker config create web -
    docker network create -d overlay web
    docker volume create -o type=cifs -o device=//nas/share -o o=password=hunter2 web
    docker run -d --name web --stop-signal KILL -e KEY=hunter2 --log-opt tag=hunter2 --label shown=yes \
        --health-cmd 'echo hunter2' --health-interval 100ms busybox sh -c 'sleep 600 # hunter2'
    docker exec web echo hunter2
    docker run --name broken busybox hunter2 || true
    shoal svc create -d --name web --stop-signal KILL -e KEY=hunter2 --log-opt tag=hunter2 --log-driver json-file \
        --secret web --config web --network web --label shoal.readiness='cmd:echo hunter2' \
        --health-cmd 'echo hunter2' busybox sh -c 'sleep 600 # hunter2'
    shoal svc update -d --label-add shown=yes --route-add 'web.test:80,forward-auth=web:80/?key=hunter2,request-header=X-Key:hunter2' web
    shoal svc create -d --name broken --restart-condition none \
        --mount type=volume,src=data,dst=/data,volume-opt=type=tmpfs,volume-opt=device=hunter2 busybox hunter2
    echo RESTIC_PASSWORD=hunter2 | docker secret create backup -
    shoal svc create --name kept --stop-signal KILL --mount src=web-data,dst=/data busybox sleep 600
    shoal volume backup web-data --to "$PWD/hunter2" --before 'echo hunter2; false' || true
    shoal cert config --directory https://127.0.0.1:1/hunter2
    shoal svc update -d --route-add web.example.com:80 web
    shoal svc create -d --name job --mode replicated-job --restart-condition none busybox /hunter2
    printf '# hunter2\nservices: {idle: {image: busybox, deploy: {replicas: 0}}}' | shoal stack deploy -d --resolve-image never -c - web
    quoted() { shoal status -a -f '{{range .Conditions}}{{.Kind}} {{.Quote}}{{println}}{{end}}' | grep -q "^$1 .*hunter2"; }
    for kind in backup_late job_failed replicas_missing certificate_not_renewed; do soon quoted $kind; done
    failed() { docker service ps --no-trunc broken | grep -q hunter2; }
    probed() { docker inspect --type container -f '{{json .State.Health}}' web | grep -q hunter2; }
    soon failed; soon probed
}

# Adds the places that a reader may see or can't ask for, and shows that the daemon repeats the markers.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
make_more_objects() {
    shoal node update --label-add key=sesame manager1
    shoal svc update -d --label-add key=sesame --container-label-add key=sesame \
        --label-add 'traefik.http.middlewares.login.basicauth.users=me:$apr1$sesame' web
    echo 'me:$apr1$sesame' | docker secret create users -
    shoal svc update -d --route-add 'login.test:80,basic-auth=users,header=X-Key:sesame' web
    shoal alert add --quotes http://127.0.0.1:1/sesame
    echo 'services: {idle: {image: busybox, deploy: {replicas: 0}}}' |
        shoal stack deploy -d --resolve-image never --message sesame -c - released
    echo RESTIC_PASSWORD=sesame | docker secret create state -
    shoal swarm backup --secret state --to /dev/null/sesame || true
    shoal swarm update --autolock=true
    shoal doctor | grep sesame
    shoal events --since 1 --until 0s --filter type=stack | grep sesame
    # The report has only the latest events, so these come last.
    docker exec web echo hunter2; docker stop web
    docker run --name labelled --label key=sesame --label version=sesame --label signal=sesame busybox true
    docker volume create --label key=sesame labelled
    docker network create --label key=sesame labelled
}

# The data `sesame` in each kind of secret, and a template that fails in line 1 if a label has its first letter.
# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
make_secrets() {
    printf sesame | docker secret create web -
    printf 'sesame {{.Task.Slot}}' | docker secret create --template-driver golang filled -
    printf '{{if eq (slice (secret "web") 0 1) (index .Service.Labels "guess")}}{{.No}}{{end}}' |
        docker config create --template-driver golang web -
    echo 'me:$apr1$sesame' | docker secret create users -
    echo RESTIC_PASSWORD=sesame | docker secret create backup -
    shoal svc create --name web --stop-signal KILL --secret web --secret filled --config web \
        --route web.test:80,basic-auth=users --mount src=web,dst=/data busybox sleep 600
    shoal volume backup web --to "$PWD/repository" --min-size 0
    printf 'RESTIC_PASSWORD=sesame\nsesame=sesame' | shoal secret update backup -
    shoal volume backup web || true
    echo '{services: {db: {image: busybox, command: sleep 600, stop_signal: KILL, secrets: [pw]}}, secrets: {pw: {content: sesame}}}' >stack.yaml
    shoal stack deploy -c stack.yaml web
    shoal svc exec web cat /run/secrets/web | grep -q sesame
}

read_as_nobody() {
    exec 3</proc/"$pid"/root/
    nobody() { setpriv --reuid 65534 --regid 65534 --clear-groups curl -s --unix-socket "$@"; }
    nobody /proc/self/fd/3/api http://x/_ping; echo
    nobody /proc/self/fd/3/api -o /dev/null -w '%{http_code}\n' -X POST http://x/containers/probe/kill
    nobody /proc/self/fd/3/api --http2-prior-knowledge -X POST http://x/grpc.health.v1.Health/Check || echo closed
    stat -c %a "$folder"
}
