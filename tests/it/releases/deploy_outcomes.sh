# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks and variables in single quotes are plain text.
# Exit code 0 means that what was asked for has happened. `PART` names the part to run.
. "${0%/*}/../harness/story.sh"
export GIT_CONFIG_GLOBAL=/dev/null
commit() { git add -A; git -c user.name=Ann -c user.email=ann@example.com commit -qm "$1"; }
visit() { nsenter --net="$NETNS/manager1" curl -fsS --noproxy '*' -m 10 -H "Host: $1" http://127.0.0.1/"${2:-}"; }
on_terminal() { timeout 90 script -qec "$SHOAL --host $DOCKER_HOST ${*:2}" /dev/null <<<"$1" 8>&- 9<&-; }
conditions() { shoal status --format '{{range .Conditions}}{{.Kind}}:{{.Severity}} {{end}}' || (($? <= 2)); }
fast='stop_signal: SIGKILL, deploy: {update_config: {monitor: 100ms}}'
idle="image: busybox, command: sleep 1000, $fast"
site="image: busybox, command: 'sh -c \"echo up >/index.html; exec httpd -f -h /\"', $fast"
route='[{host: shop.test, port: 80, tls: off}]'
in_project shop

destructive_changes() {
    write() { echo "{services: {$1: {$site, $2: $route}, db: {$idle, volumes: [$3]}}, volumes: {data: {}, other: {}}}" >compose.yaml; }
    write web x-routes data:/data
    shoal deploy
    shoal svc exec db sh -c 'echo orders >/data/row'

    write web x-route data:/data
    refused 'would lose its last route' shoal deploy
    refused '--prune does not override this check' shoal deploy --prune
    write web x-notes data:/data
    refused 'add --prune' shoal deploy
    refused 'add --prune' shoal deploy --plan
    refused 'nothing was changed' on_terminal n deploy
    is up visit shop.test

    for mounts in other:/data '' '{type: volume, source: data, target: /data, volume: {subpath: x}}'; do
        write web x-routes "$mounts"
        refused 'add --ignore-existing-data' shoal deploy --prune
    done
    is orders shoal svc exec db cat /data/row

    # Renaming a service with a route is an ordinary edit.
    write app x-routes data:/data
    has 'Removing service shop_web' shoal deploy
    is up visit shop.test
    write app x-notes other:/data
    has 'would start without' on_terminal y deploy
    is '' shoal route ls --format '{{.Name}}'

    echo "{services: {app: {$site}}}" >compose.yaml
    has 'keep running: shop_db' shoal deploy
    has 'keep running: shop_db' shoal deploy
    soon has service_orphaned:notice conditions
    lacks 'keep running' shoal deploy --prune
    soon lacks service_orphaned conditions
}

variables() {
    git init -q -b main
    echo '.env*' >.gitignore
    write() { echo "{x-targets: {production: {default: true}, staging: {stack: trial$1}}, services: {web: {$idle, env_file: .env, environment: {$2}}}}" >compose.yaml; }
    printf '%s\n' COMPOSE_PROJECT_NAME=shop DATABASE_URL=live KEY=live >.env
    echo DATABASE_URL=test >.env.staging
    write '' 'PASSWORD: hunter22'
    commit 'Open the shop'
    has 'Add `name: shop`' shoal deploy
    shoal deploy --target staging

    write ', env_file: .env.staging' 'PASSWORD: hunter22'
    refused 'would lose COMPOSE_PROJECT_NAME, KEY' shoal deploy --target staging
    shoal deploy --target staging --variables local
    is test. shoal svc exec trial_web sh -c 'echo "$DATABASE_URL.$KEY"'
    mv .env.staging ../staging
    has 'Nothing has changed' shoal deploy --target staging
    mv ../staging .env.staging
    echo ADDED=1 >>.env.staging
    has 'Variables to store: ADDED' shoal deploy --target staging
    echo '{services: {web: {volumes: ["./.env:/bound:ro"], secrets: [env]}}, secrets: {env: {file: .env}}}' >../more.yaml
    shoal deploy --target staging -c compose.yaml -c ../more.yaml
    lacks live shoal svc exec trial_web cat /bound /run/secrets/env

    write ', env_file: .env.staging' 'PASSWORD: "${DB_PASSWORD}"'
    refused 'the variable DB_PASSWORD is not set' shoal deploy
    write ', env_file: .env.staging' 'PASSWORD: other'
    lacks hunter22 shoal deploy --plan
    has hunter22 shoal deploy --plan --show-values

    shoal svc rm trial_web
    refused 'stack `trial` has no service `web`' shoal --target staging svc ps web

    commit "A colleague's change"
    shoal deploy
    git checkout -q HEAD~1
    has 'would undo that release' shoal deploy --plan
    git checkout -q main
    git -c user.name=Ann -c user.email=ann@example.com commit -q --amend -m 'The same change'
    lacks 'would undo that release' shoal deploy --plan
}

broken_sites() {
    # The front page fails while the file `/state/broken` exists, and refuses the name `other.test`.
    cat >index.cgi <<'END'
#!/bin/sh
status='200 OK'
[ -e /state/broken ] && status='500 Broken'
[ "$HTTP_HOST" = other.test ] && status='400 Bad'
printf 'HTTP/1.0 %s\r\n\r\n' "$status"
END
    printf '%s\n' 'FROM busybox' 'COPY --chmod=755 index.cgi /www/cgi-bin/' 'CMD ["httpd", "-f", "-h", "/www"]' >Dockerfile
    write() {
        echo "{volumes: {state: {}}, services: {web: {build: ., $fast, volumes: ['state:/state:ro'], x-routes: [$1], ports: [${3:-}]},
            migrate: {image: busybox, command: '$2', volumes: ['state:/state'], deploy: {mode: replicated-job}}}}" >compose.yaml
        echo compose.yaml >.dockerignore
    }
    local first='{host: shop.test, port: 80, tls: off}'
    write "$first" true
    shoal deploy
    write "$first, {host: other.test, port: 80, tls: off}" true
    refused '`other.test`, for which `shop_web` responds with status 400' shoal deploy
    write "$first" 'touch /state/broken'
    refused '`shop.test`, for which `shop_web` responds with status 500' shoal deploy
    got_has 'Stack shop runs version 3'
    # The failure is stored: a retry fails too, and no rollback leads to that version.
    refused 'responds with status 500' shoal deploy
    has 'to version 1' shoal rollback --plan
    write "$first" 'rm /state/broken'
    lacks WARNING shoal deploy

    shoal run -d --network host busybox httpd -f -p 8099
    write "$first" 'rm /state/broken' '"8099:80"'
    refused 'another program uses that port' shoal deploy
    got_has 'What runs now'
    got_has 'Next: deploy again'
    refused 'another program uses that port' shoal deploy
}

jobs() {
    write() {
        echo "{services: {worker: {image: busybox, entrypoint: [], command: sleep 1000, $fast},
            report: {image: busybox, command: '$1', restart: on-failure, x-schedule: '@yearly'}}}" >compose.yaml
    }
    write false
    shoal deploy
    is hello shoal svc run worker echo hello
    shoal svc run-now -d report
    soon has 'exited with code 1' shoal svc explain report
    refused 'shoal svc update --overlap replace' shoal svc run-now report
    write true
    shoal deploy
    soon has completed shoal svc runs report
}

uploads() {
    printf '%s\n' 'FROM busybox' 'COPY . /www/' 'CMD ["sh", "/www/run"]' >Dockerfile
    # A task notes whether the one before it still runs.
    printf '%s\n' 'cd /www/uploads; ls alive-* >>overlaps; touch alive-$(cat ../index.html)' \
        'trap "rm alive-$(cat ../index.html); exit" TERM; sleep 2; httpd -f -h /www & wait' >run
    git init -q -b main
    echo '.env*' >.gitignore
    write() {
        echo "$1" >index.html
        echo "{volumes: {uploads: {$2}, data: {}}, services: {db: {$idle, environment: {V: $1}, volumes: ['data:/data']},
            web: {build: ., x-routes: $route, volumes: ['uploads:/www/uploads'], deploy: {update_config: {order: start-first, monitor: 100ms}}}}}" >compose.yaml
    }
    write one ''
    has 'write `x-one-writer: false`' shoal deploy
    shoal svc exec web sh -c 'echo cat >/www/uploads/photo'
    write two 'x-one-writer: false'
    echo SECRET=1 >.env.local
    (while [ ! -e ../done ]; do visit shop.test uploads/photo || echo failed; done >../answers 2>&1) &
    has 'without `.env.local`' shoal deploy
    touch ../done; wait $!
    is cat sort -u ../answers
    is 'two' visit shop.test
    refused 404 visit shop.test .env.local
    is alive-one visit shop.test uploads/overlaps

    # The application goes back, and the other service with data needs the user's word.
    refused 'shop_db: it has data' shoal rollback
    is one visit shop.test
    has 'a copy of version 1' shoal rollback --include db
    is one shoal svc exec db sh -c 'echo $V'

    write three 'x-one-writer: false'
    echo '!.env.local' >.dockerignore
    shoal deploy
    mv .dockerignore ../ignore
    refused 'may have been built with `.env.local`' shoal deploy
    mv ../ignore .dockerignore
    shoal svc exec web sh -c '{ printf "SQLite format 3\0"; head -c 496 /dev/zero; } >/www/uploads/app'
    has 'start-first: it has an SQLite file' shoal deploy --plan
    refused 'shop_web: it has an SQLite file' shoal rollback
    is three visit shop.test
    has 'Roll shop_web back too?' on_terminal y rollback --to 1 --include db
    is one visit shop.test
}

"$PART"
