# shellcheck shell=dash
# The scripts of mod.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

new_versions() {
    echo one | shoal secret create pw -
    echo '{{.Service.Name}}.{{.Task.Slot}} {{secret "pw"}}' | shoal config create --template-driver golang pw -
    refused 'no secret or config with that target' service web --config pw busybox true
    service web --secret pw --config pw --read-only --update-monitor 1s --update-failure-action rollback \
        busybox sh -c 'grep bad /pw && exit 1; trap "cat /pw >>/dev/shm/seen" HUP; while sleep 0.1; do :; done'
    state() { shoal svc inspect -f '{{.UpdateStatus.State}}' web; }
    is 'web.1 one' within web cat /pw
    echo two | shoal secret update pw -
    soon is completed state
    is 'web.1 two' within web cat /pw
    # The bad version fails while it is watched, however late it gets CPU time.
    shoal svc update -d --update-monitor 10m --rollback-monitor 1s web
    echo bad | shoal secret update pw -
    soon is rollback_completed state
    shoal svc update -d --label-add a=b web
    is 'web.1 two' within web cat /pw
    before=$(shoal ps -q)
    echo 4 | shoal secret update --on-change signal=HUP pw -
    soon is 'web.1 4' within web cat /dev/shm/seen
    echo five | shoal secret update --on-change none pw -
    soon is 'five web.1 4' within web cat /run/secrets/pw /dev/shm/seen
    is "${before:?}" shoal ps -q
    is 'pw 5' shoal secret ls -f name=p --format '{{.Name}} {{.Revision}}'
    shoal svc update -d --config-rm pw web
    shoal config rm --force pw
    refused 'config not found: pw' shoal svc rollback web
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
odd_file() {
    cat >odd.yaml <<'END'
services:
  db:
    image: busybox
    command: [
      sleep, "1000",
    ]
    stop_signal: SIGKILL
    container_name: shop-db
    environment: {A: '{{if eq .Task.Slot "1"}}first{{end}}'}
    configs: [choice]
    tmpfs: ["/t:uid=1"]
    volumes: ["/var/run/docker.sock:/socket"]
    deploy:
      restart_policy: {delay: 30s, max_attempts: 15, window: 15s}
  idle: {image: busybox, links: [db, "db:other"], deploy: {placement: {constraints: [node.id==none]}}}
configs:
  choice: {template_driver: golang, content: '{{if env "A"}}yes{{end}}'}
END
    shoal stack deploy -d -c odd.yaml s 2>said
    no_match container_name said
    is 'WARNING: odd.yaml:14: `restart_policy`' sh -c 'grep "never reached" said | cut -d: -f1-4'
    soon is yes within s_db cat /choice
    is first within s_db sh -c 'echo $A'
    is 1 within s_db stat -c %u /t
    within s_db test -S /socket
    for name in shop-db other; do soon within s_db nslookup -type=a $name; done

    replicas() { shoal svc inspect -f '{{.Spec.Mode.Replicated.Replicas}}' s_idle; }
    shoal svc scale -d s_idle=3
    sed -i 's/idle: {/idle: {user: "1", /' odd.yaml
    shoal stack deploy -d -c odd.yaml s
    is 3 replicas
    sed -i 's/deploy: {placement/deploy: {replicas: 1, placement/' odd.yaml
    shoal stack deploy -d -c odd.yaml s
    is 1 replicas

    refused '--env-rm `B` matches nothing; present: `A`' shoal svc update -d --env-rm B s_db
    shoal svc update -d --config-rm /choice --restart-window 1s s_db 2>said
    grep 'never reached' said
    shoal config rm --force s_choice
}

mounted_image() {
    mkdir -p site/www; echo hello >site/www/page
    tar -C site -cf site.tar www
    shoal import site.tar site:1
    echo 'services: {web: {image: busybox, command: sleep 1000, stop_signal: SIGKILL,
            deploy: {placement: {constraints: [node.role==worker]}},
            volumes: [{type: image, source: "site:1", target: /site, image: {subpath: www}}]}}' | tr -d '\n' >site.yaml
    shoal stack deploy -c site.yaml s
    is hello shoal svc exec s_web cat /site/page
    refused Read-only shoal svc exec s_web sh -c 'echo >/site/new'
}

# shellcheck disable=SC2016 # Single quotes hold plain backticks, or text that is expanded later.
repeated_jobs() {
    mkdir out
    service work --mode replicated-job --replicas 3 --max-concurrent 1 --mount "type=bind,src=$PWD/out,dst=/out" \
        -e 'N={{.Task.Slot}}' busybox sh -c 'echo $N >>/out/log'
    is 'replicated job 0/0 (3/3 completed)' shoal svc ls --format '{{.Mode}} {{.Replicas}}'
    shoal svc update --label-add a=b work
    shoal svc update --force work
    is '1 2 3 1 2 3' cat out/log
    refused '1 of 1 tasks failed' service bad --mode global-job --restart-condition none busybox false
}

missed_restart() {
    mkdir out
    cat >compose.yaml <<'END'
x-paths: {./out: host}
x-quick: &quick {image: busybox, stop_signal: SIGKILL}
services:
  migrate:
    <<: *quick
    command: test -e /out/ok
    environment: {V: $V}
    volumes: ["./out:/out"]
  db:
    <<: *quick
    command: sleep 1000
    environment: {V: $V}
    deploy: {update_config: {monitor: 100ms}}
  web:
    <<: *quick
    command: sleep 1000
    depends_on: {db: {condition: service_started, restart: true}, migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}}
END
    deploy() { echo "V=$1" >.env; shoal stack deploy --variables local -c compose.yaml shop; }
    restarts() { shoal svc inspect -f '{{.Spec.TaskTemplate.ForceUpdate}}' shop_web; }
    touch out/ok; deploy 1
    rm out/ok; refused 'shop_web (not deployed)' deploy 2
    is 0 restarts
    touch out/ok; deploy 2
    is 1 restarts
    deploy 2
    is 1 restarts
}

planned_jobs() {
    mkdir out
    cat >compose.yaml <<'END'
x-paths: {./out: host}
x-job: &job
  image: busybox
  command: sh -c 'cat /run/secrets/key /page >>/out/$$NAME'
  secrets: [key]
  configs: [page]
  volumes: ["./out:/out"]
services:
  web: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, secrets: [key], deploy: {update_config: {monitor: 100ms}}}
  once: {<<: *job, environment: {NAME: once}, deploy: {mode: replicated-job}}
  bills:
    <<: *job
    environment: {NAME: bills}
    depends_on: {web: {condition: service_started, restart: true}}
    deploy: {mode: replicated-job, labels: {shoal.schedule: "@yearly"}}
secrets: {key: {environment: V}}
configs: {page: {environment: V}}
END
    deploy() { echo "V=$1" >.env; shift; shoal stack deploy --variables local -c compose.yaml "$@" shop; }
    has 'the job runs now' deploy 1 --plan
    deploy 1
    has 'replace   shop_web.1' deploy 2 --plan
    has 'service shop_once: no change' deploy 2 --plan
    has 'service shop_bills: no change' deploy 2 --plan
    deploy 2
    is 2 within shop_web cat /run/secrets/key
    is 11 cat out/once
    has 'the job runs now' shoal svc update --plan --force shop_bills
    shoal svc run-now shop_bills
    is 22 cat out/bills
}
