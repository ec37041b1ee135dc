# shellcheck shell=bash
# A password and a templated config, from their creation through new versions to their removal.
. "${0%/*}/../harness/story.sh"

printf first-pw | on manager2 docker secret create -l team=shop pw -
printf other | docker secret create other -
printf '{{.Service.Name}}@{{.Node.Hostname}}:{{env "TIER"}}:{{secret "pw"}}' |
    on manager3 docker config create --template-driver golang conf -
is pw docker secret ls -f label=team=shop --format '{{.Name}}'
docker secret inspect pw >inspected
no_match -e Data -e first-pw -e Zmlyc3QtcHc inspected
has '{{.Node.Hostname}}' docker config inspect --pretty conf

create db --mode global --constraint node.role==worker -e TIER=gold --update-monitor 100ms \
    --secret src=pw,uid=7,gid=8,mode=0460 --config src=conf,target=/etc/conf \
    busybox sh -c 'trap "cat /run/secrets/pw >/tmp/seen" HUP; while :; do sleep 600 & wait; done'
soon is 2/2 replicas db
is 'db@worker1:gold:first-pw db@worker2:gold:first-pw' everywhere within db cat /etc/conf
is '7:8:460 tmpfs' on worker2 within db sh -c 'stat -c %u:%g:%a /run/secrets/pw; stat -fc %T /run/secrets/pw'
refused 'in use' docker secret rm pw
refused 'in use' docker config rm conf
for node in $nodes; do
    # Only the nodes that need the files have them, and no disk does.
    case $node in worker*) wanted=1 ;; *) wanted=0 ;; esac
    shoal playground exec --dir "$HOSTS/.." "$node" cat /proc/mounts >mounts
    is $wanted lines sed -n '\|/secrets/|p' mounts
    no_match -rlE 'first-pw|Zmlyc3QtcHc' "$HOSTS/$node"/{data,daemon.log}
done

# A new version rolls the service, and a rollback brings the old one back.
printf second-pw | on manager2 shoal secret update pw -
soon is completed state db
is 'db@worker1:gold:second-pw db@worker2:gold:second-pw' everywhere within db cat /etc/conf
docker service rollback -d db
soon is rollback_completed state db
is 'first-pw first-pw' everywhere within db cat /run/secrets/pw

update --secret-add src=other,target=extra --config-rm conf --force db
soon is completed state db
is 'other other' everywhere within db sh -c 'test ! -e /etc/conf && cat /run/secrets/extra'
docker config rm conf

before=$(everywhere containers db)
printf third-pw | shoal secret update --on-change signal=HUP pw -
soon is 'third-pw third-pw' everywhere within db cat /tmp/seen
is "$(one_line "$before")" everywhere containers db

update --secret-rm pw db
docker secret rm pw
soon is 'extra extra' everywhere within db ls /run/secrets
docker service rm db
docker secret rm other
soon is 'create update update remove' on manager3 docker events --since 1 --until 0s -f secret=pw --format '{{.Action}}'
