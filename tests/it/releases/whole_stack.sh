# shellcheck shell=bash
# A stack goes forward or back as a whole. The argument names the part of the test script.
. "${0%/*}/../harness/story.sh"

# The version `bad` of `web` exits at once, and the migration `broken` fails. The password `wrong` fails `web` and `cron`.
cat >compose.yaml <<'END'
x-app: &app
  image: busybox
  command: sleep 600
  stop_signal: SIGKILL
  environment: {V: $V}
  deploy: {update_config: {monitor: 100ms}}
services:
  db:
    <<: *app
    environment: {V: $DB}
    secrets: [password]
    volumes: ["data:/data"]
  migrate:
    <<: *app
    command: test $MIGRATION != broken
    environment: {}
    secrets: [password]
  worker: *app
  cron:
    <<: *app
    command: grep -v wrong /run/secrets/password
    secrets: [password]
    deploy: {mode: replicated-job, labels: {shoal.schedule: "@yearly"}}
  web:
    <<: *app
    command: sh -c 'test $V != bad && grep -v wrong /run/secrets/password && mkdir /www && echo $V >/www/index.html && exec httpd -f -h /www'
    secrets: [password]
    x-routes: ["shop.test:80,tls=off${GUARD:-}"]
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy:
      labels: {shoal.readiness: "tcp:80"}
      update_config: {monitor: 1s, order: start-first, failure_action: rollback}
secrets: {password: {content: $PASSWORD}}
volumes: {data: }
END
export DB=1 MIGRATION=1 PASSWORD=old GUARD=
deploy() { V=$1 shoal stack deploy --resolve-image never -c compose.yaml "${@:2}" shop; }
versions() { docker service inspect -f '{{index .Spec.TaskTemplate.ContainerSpec.Env 0}}' shop_{web,worker,cron,db}; }
history() { shoal stack history --format '{{.State}},' shop; }
of_web() { shoal svc history --format '{{.Version}}' shop_web; }
get() { nsenter --net="$NETNS/manager1" curl -sS --noproxy '*' -m 20 -H 'Host: shop.test' "$@"; }
seen() { (set -o pipefail; get 'http://127.0.0.1/?[1-20]' | sort -u); }
tasks() { sorted docker service ps -q "$@"; }
# `says TEXT…`: the output of the last `deploy_fails` has each text.
says() { local text; for text in "$@"; do has "$text" cat said; done; }
deploy_fails() { ! deploy "$@" >said 2>&1; }

going_back() {
    deploy 1

    # The worker and the scheduled job follow `web`. The database does not, and the new guard stays.
    DB=2 GUARD=,allow=192.0.2.0/24 deploy_fails bad
    says 'rolled back, because shop_web has failed' 'new version: shop_db (it has data' 'shoal stack rollback shop'
    # Only a recognised database gets this warning.
    lacks 'restarts while' cat said
    lacks 'keeps the password' cat said
    is 'V=1 V=1 V=1 V=2' versions
    soon is 403 get -o /dev/null -w '%{http_code}' http://127.0.0.1/
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    soon has 'service `shop_db` keeps version 2' eval 'shoal status || true'

    # A migration that fails takes back those that did not wait for it.
    DB=2 MIGRATION=broken deploy_fails 3
    says 'because shop_migrate has failed' 'shop_web (not deployed)'
    is 'V=1 V=1 V=1 V=2' versions

    # After a migration, only what has failed goes back.
    MIGRATION=2 PASSWORD=new deploy_fails bad
    says 'A database keeps the password'
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    says 'may not work with the changes made by job `shop_migrate`'
    is 'V=1 V=bad V=bad V=1' versions
    # The database keeps the new password, so the old one would be of no use.
    soon is new within shop_web cat /run/secrets/password
    is 'completed, rolled back, rolled back, rolled back,' history
    # Each failed version keeps its reason.
    curl -fsS --unix-socket "$HOSTS/manager1/run/shoal.sock" http://shoal/shoal/v1/stacks/shop >stack.json
    is 'shop_web shop_migrate shop_web' grep -oP '"Failure":".\K\w+(?=.: )' stack.json

    # A rollback skips the failed versions, and touches neither the password nor the migration.
    local before
    before=$(tasks shop_db shop_migrate)
    has 'keeps its current data' shoal stack rollback shop
    is 'V=1 V=1 V=1 V=1' versions
    is "$(one_line "$before")" tasks shop_db shop_migrate
    is new within shop_db cat /run/secrets/password

    # A password that the migration has failed with may be a typo, so a rollback does not hand it out.
    MIGRATION=broken PASSWORD=typo deploy_fails 4
    has 'has failed with the newer data' shoal stack rollback shop
    soon is new within shop_web cat /run/secrets/password
    # Nor does a restart.
    has 'has failed with the newer data' shoal svc restart shop_web
    soon is new within shop_web cat /run/secrets/password

    # A password that an update has failed with goes to no cron job, and a rollback does not bring it back.
    PASSWORD=good deploy 1
    PASSWORD=wrong deploy_fails 1
    shoal svc run-now shop_cron
    has 'has failed with the newer data' shoal stack rollback shop
    soon is good within shop_web cat /run/secrets/password
    # Nor does a rollback that changes the cron job.
    before=$(shoal stack history --format '{{.Version}}' shop | sort -n | tail -1)
    PASSWORD=good deploy 2
    MIGRATION=broken PASSWORD=wrong deploy_fails 3
    shoal stack rollback --to "$before" shop
    shoal svc run-now shop_cron

    # A rollback that would only keep a mistyped password says so.
    PASSWORD=good deploy 1
    PASSWORD=mistyped deploy 1
    refused 'differs only in its secrets' shoal stack rollback shop
    refused 'shop_db: it has data' shoal stack rollback --restore-secrets shop
    soon is good within shop_web cat /run/secrets/password
}

numbers() {
    deploy 1; deploy_fails bad; deploy 3
    is '1 2 1 3' of_web
    # A change by hand has a number that no release gets.
    shoal svc update --env-add Z=1 shop_web
    deploy 5
    is '1 2 3 5' shoal stack history --format '{{.Version}}' shop
    has Env.Z shoal svc diff shop_web 3 4

    shoal stack rollback shop
    is 3 seen
    refused 'would return to version 5' shoal svc rollback shop_web
    shoal stack rollback shop
    is 1 seen
    refused 'rolled back already' shoal stack rollback shop
    is '1 2 1 3 4 5 6 7' of_web
}

canary() {
    refused "can't have a canary" deploy 1 --canary 50%
    deploy 1
    local before
    before=$(tasks -f desired-state=running shop_{web,worker,db})

    DB=2 MIGRATION=2 has 'shoal stack promote shop' deploy 2 --canary 50%
    soon is '1 2' seen
    is 'V=2 V=1 V=1 V=1' versions
    is 'completed, canary,' history
    refused 'shoal stack abort shop' deploy 2
    has 'was aborted' shoal stack abort shop
    soon is 1 seen

    deploy_fails bad --canary 50%
    says 'because shop_web has failed'
    is 'V=1 V=1 V=1 V=1' versions
    is "$(one_line "$before")" tasks -f desired-state=running shop_{web,worker,db}

    DB=2 has 'It is promoted automatically after 3600s' deploy 3 --canary 50% --promote-after 1h
    has shoal.promote-after docker service inspect -f '{{json .Spec.Labels}}' shop_web
    shoal stack promote shop
    is 'V=3 V=3 V=3 V=2' versions
    soon is 3 seen
    is 'completed, rolled back, rolled back, completed,' history
}

"$1"
