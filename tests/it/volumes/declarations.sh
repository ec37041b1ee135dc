# shellcheck shell=bash
# What the specs of services do to volumes: second writers, and protection that outlives a spec.
# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
. "$(dirname "$0")/../harness/story.sh"

deploy() { shoal stack deploy --resolve-image never "$@"; }
docker_deploy() { docker stack deploy --resolve-image never "$@"; }

# `shop SERVICE [KEY…]` writes a stack whose service notes its name in the volume, and goes on for a second when it is stopped.
shop() {
    cat >"$1.yaml" <<END
version: "3.8"
services:
  $1:
    image: busybox
    command: [sh, -c, 'left=-1; trap left=20 TERM; while [ \$\$left != 0 ]; do echo $1 >>/data/log; usleep 50000; left=\$\$((left - 1)); done']
    volumes: ["data:/data"]
volumes:
  data:
END
    [ $# = 1 ] || printf '    %s\n' "${@:2}" >>"$1.yaml"
}

# shellcheck disable=SC2016 # The backticks in single quotes are plain text.
renaming() {
    shop db && shop postgres
    deploy -c db.yaml shop
    local log
    log=$(shoal volume inspect -f '{{.Mountpoint}}' shop_data)/log
    refused 'add `--prune`' deploy --plan -c postgres.yaml shop
    refused 'add `--prune`' deploy -c postgres.yaml shop
    is shop_db docker service ls --format '{{.Name}}'
    lacks 'second writer' deploy --prune -c postgres.yaml shop
    soon is 'db postgres' uniq "$log"

    refused 'add `--prune`' shoal stack rollback shop
    refused '`--include shop_postgres`' shoal stack rollback --prune shop
    shoal stack rollback --prune --include postgres shop
    soon is 'db postgres db' uniq "$log"
    lacks 'second writer' docker_deploy --prune -c postgres.yaml shop
    soon is 'db postgres db postgres' uniq "$log"

    # Docker's client sends each service separately, so the leader can't tell this from sharing. Its `stack deploy` prints no
    # warning about a new service, and its `service create` does.
    docker_deploy -c db.yaml shop
    has '`more` is a second writer of volume `shop_data`, in addition to `shop_db` and `shop_postgres`' \
        create more --mount source=shop_data,target=/data busybox sleep 999
    shoal svc rm more
    soon has 'service `shop_db` is a second writer of volume `shop_data`, in addition to `shop_postgres`' shoal status
    soon is 1/1 replicas shop_db
    refused 'the services `shop_' shoal volume update --one-writer shop_data
    shoal svc rm shop_db
}

# The second version gives the database another volume, as an upgrade to a new major version does.
upgrade() {
    local version idle='image: busybox, command: sleep 999, stop_signal: SIGKILL, deploy: {update_config: {monitor: 100ms}}'
    for version in 1 2; do
        cat >upgrade.yaml <<END
services:
  db: {$idle, volumes: ["v$version:/data"], configs: [tuning]}
  web: {$idle, environment: {V: $version}, depends_on: [db]}
configs: {tuning: {content: "for-$version"}}
volumes: {v$version: }
END
        deploy --ignore-existing-data -c upgrade.yaml bank
        within bank_db touch /data/rows-$version
    done
    refused 'shoal stack rollback --to 1 --include bank_db bank' shoal stack rollback bank
    has V=1 within bank_web env
    refused 'serve older data' shoal svc rollback bank_db
    refused 'serve older data' shoal svc rollback --plan bank_db
    refused 'serve older data' shoal svc rollback --to 1 bank_db
    is 'rows-2 for-2' within bank_db sh -c 'ls /data; cat /tuning'
    refused 'has no service' shoal stack rollback --to 1 --include bd bank
    shoal stack rollback --to 1 --include bank_db bank
    is 'rows-1 for-1' within bank_db sh -c 'ls /data; cat /tuning'
}

one_writer() {
    local mount=source=shop_data,target=/data
    soon refused 'second writer' shoal svc create --plan --name more --mount $mount busybox sleep 999
    refused 'second writer' shoal svc create --name more --mode global --mount $mount busybox sleep 999
    refused 'shoal volume update --one-writer=false shop_data' shoal svc scale shop_postgres=2
    for source in source=rows "type=bind,source=$PWD"; do
        refused 'servers on the same files corrupt' create mysql --replicas 2 --mount "$source,target=/var/lib/mysql" busybox
    done
    create mysql --replicas 2 --mount "$source,target=/var/lib/mysql" --label shoal.bind./var/lib/mysql=each,many-writers busybox
    shoal svc rm mysql
    shop other 'name: shop_data'
    refused 'x-one-writer: false' deploy -c other.yaml second
    shoal volume update --one-writer=false shop_data
    soon lacks 'several tasks' shoal svc update --plan --replicas 2 shop_postgres
    shoal volume update --one-writer shop_data
    refused 'only one writer' create more --mount $mount busybox sleep 999
    refused 'only one writer' create more --mode global --mount $mount busybox sleep 999
    refused 'only one writer' docker service scale -d shop_postgres=2
    refused 'only one writer' docker_deploy -c db.yaml shop
    soon refused 'only one writer' docker run --rm -v shop_data:/data busybox true
    docker run --rm -v shop_data:/data:ro busybox true
    lacks writer create reader --mount $mount,readonly busybox sleep 999
    soon is 1/1 replicas reader
    shoal svc update --force shop_postgres

    # While no task runs, a container may repair the data. The task then waits for it.
    shoal svc scale shop_postgres=0
    soon docker run -d --rm --stop-signal KILL --name repair -v shop_data:/data busybox sleep 999
    docker service scale -d shop_postgres=1
    soon has 'another container writes it' docker service ps --no-trunc shop_postgres
    docker stop repair
    soon is 1/1 replicas shop_postgres

    # An automatic rollback is no request, so it is the assignment that waits.
    shoal svc create --name old --stop-signal KILL --update-failure-action rollback --mount source=uploads,target=/data busybox sleep 999
    shoal svc update -d --mount-rm /data --readiness 'cmd:test ! -e /tmp/fail' --update-monitor 10m old
    soon is unmounted within old sh -c 'test -e /data || echo unmounted'
    soon is 1/1 replicas old
    create new --label shoal.volume.uploads.one-writer=true --mount source=uploads,target=/data busybox sleep 999
    soon is 1/1 replicas new
    within old touch /tmp/fail
    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    soon has 'may have only one writer, and `new.1` is already its writer' shoal svc explain old
    update --label-add shoal.volume.uploads.one-writer=false new
    soon is rollback_completed state old
}

protection() {
    local copies='x-copies: {count: 1, every: 1s, size: 32m'
    # shellcheck disable=SC2329 # Another function runs it by its name.
    settings() {
        volume shop_data '{{with .Policy}}{{with .Backup}}{{.Schedule}} {{.KeepLast}}{{end}}
            {{with .Copies}}copies {{if .FailoverWithinMs}}failover{{end}}{{end}}
            {{if .Apart}}apart{{end}} {{if .OneWriter}}one-writer{{end}}{{end}}'
    }
    protect() {
        shop db "x-backup: {to: $PWD/repository, schedule: '@yearly', keep_last: $1}" "$copies, failover_within: 1h}" \
            'x-apart: true' 'x-one-writer: true'
        sed -i 's/^    image: .*/&\n    secrets: [backup]/' db.yaml
        printf 'secrets:\n  backup: {file: credentials}\n' >>db.yaml
    }
    local all='@yearly 9 copies failover apart one-writer'
    # The leader follows declarations in the background. This label shows that it has seen all earlier ones.
    stays() {
        update --label-add shoal.volume.shop_data.apart=false shop_db
        soon is "${1/ apart/}" settings
        shoal volume update --apart shop_data
        update --label-rm shoal.volume.shop_data.apart shop_db
        is "$1" settings
    }

    shop db 'x-backup: off' 'x-copies: 0'
    deploy -c db.yaml shop
    echo RESTIC_PASSWORD=old >credentials
    protect 1
    deploy -c db.yaml shop
    echo RESTIC_PASSWORD=old >credentials
    echo AWS_ACCESS_KEY_ID=new >>credentials
    protect 9
    deploy --variables local -c db.yaml shop
    soon is "$all" settings
    soon is true volume shop_data '{{range .Copies}}{{if .AsOf}}true{{end}}{{end}}'

    # shellcheck disable=SC2016 # The backticks in single quotes are plain text.
    has 'secret `shop_backup` keeps its current data' shoal stack rollback --include db --to 2 shop
    stays "$all"
    has 'a rollback does not change them' shoal stack rollback --include db --prune --to 1 shop
    stays "$all"
    shoal svc rollback --to 1 shop_db 2>rollback.errors || has 'does not change' cat rollback.errors
    stays "$all"
    deploy -c db.yaml shop
    has 'keeps settings that this deployment does not declare: backups' docker_deploy -c db.yaml shop
    stays "$all"

    shop db
    has 'keeps settings that this deployment does not declare' deploy --plan -c db.yaml shop
    has 'keeps settings that this deployment does not declare' deploy --prune -c db.yaml shop
    stays "$all"
    shoal volume backup shop_data
    is true volume shop_data '{{range .Copies}}{{if .AsOf}}true{{end}}{{end}}'

    shop db "x-backup: {to: $PWD/repository, secret: shop_backup, keep_last: 9}" "$copies}"
    has 'the schedule of backups, automatic failover' deploy -c db.yaml shop
    stays "$all"

    shop db "x-backup: {to: $PWD/repository, secret: shop_backup, keep_last: 9}" "$copies, failover_within: off}" 'x-one-writer: false'
    has 'turns off these settings of volume `shop_data`: automatic failover, the single-writer limit' deploy -c db.yaml shop
    soon is '@yearly 9 copies apart' settings
    has 'turns off these settings of volume `shop_data`: backups' update --label-add shoal.volume.shop_data.backup.to=off shop_db
    soon is 'copies apart' settings
    shop db 'x-copies: off'
    deploy -c db.yaml shop
    soon is apart settings
}

for part in "$@"; do $part; done
