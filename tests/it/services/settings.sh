# shellcheck shell=bash
# The settings of a container are given, changed and taken away, and seen where the task runs.
. "${0%/*}/../harness/story.sh"

docker node update --label-add disk=ssd worker1
docker node update --label-add disk=hdd worker2
docker network create -d overlay front
docker network create -d overlay back
serve='mkdir -p /tmp/www; hostname >/tmp/www/index.html; exec httpd -f -p 8080 -h /tmp/www'
create app --constraint node.labels.disk==ssd --update-monitor 100ms --init --isolation default \
    --hostname '{{.Service.Name}}-{{.Node.Hostname}}' -e 'SLOT={{.Task.Slot}}' -e OLD=1 -u web -w /etc --group 7 \
    --mount 'type=volume,src=data-{{.Task.Slot}},dst=/data' --mount type=tmpfs,dst=/tmp --read-only \
    --cap-add NET_ADMIN --cap-drop MKNOD --ulimit nofile=512:1024 --sysctl net.core.somaxconn=512 \
    --dns 192.0.2.1 --dns-search old.example --dns-option ndots:3 --host old:192.0.2.2 --container-label old=1 \
    --limit-memory 64M --limit-cpu 0.5 --limit-pids 50 --stop-grace-period 7s --log-driver json-file --log-opt max-size=1m \
    --network name=front,alias=www -p 8001:8080 -l shoal.shm-size=8m -l shoal.devices=/dev/zero:/dev/nothing \
    busybox sh -c "$serve"
shows() { docker inspect -f "$1" "$(containers app)"; }
inside() { within app sh -c "$1"; }
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
networks='{{range $name, $_ := .NetworkSettings.Networks}}{{if eq $name "front" "back"}}{{$name}}{{end}}{{end}}'
soon is 1/1 replicas app
use worker1
is 'app-worker1 web /etc 7 1' shows '{{with .Config}}{{.Hostname}} {{.User}} {{.WorkingDir}} {{.StopTimeout}} {{.Labels.old}}{{end}}'
is 'true true [CAP_NET_ADMIN] [CAP_MKNOD] [7] 67108864 500000000 50 8388608 1m' shows '{{with .HostConfig}}{{.Init}} {{.ReadonlyRootfs}}
    {{.CapAdd}} {{.CapDrop}} {{.GroupAdd}} {{.Memory}} {{.NanoCpus}} {{.PidsLimit}} {{.ShmSize}} {{index .LogConfig.Config "max-size"}}{{end}}'
is '[192.0.2.1] [old.example] [ndots:3]' shows '{{with .HostConfig}}{{.DNS}} {{.DNSSearch}} {{.DNSOptions}}{{end}}'
is front shows "$networks"
is data-1 docker volume ls -q
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
soon is '1 1 1000 7 512 512 192.0.2.2 old app-worker1' inside 'echo $SLOT $OLD; id -G; ulimit -n; cat /proc/sys/net/core/somaxconn
    grep old /etc/hosts; test -c /dev/nothing && test -d /data && cat /tmp/www/index.html'
soon is app-worker1 inside 'wget -qO- www.:8080'
soon is app-worker1 page manager3 8001

use manager2
update --constraint-rm node.labels.disk==ssd --constraint-add node.labels.disk==hdd --env-rm OLD --env-add NEW=2 \
    --group-rm 7 --group-add 8 --mount-rm /data --mount-add type=tmpfs,dst=/scratch --cap-drop NET_ADMIN --cap-add SYS_TIME \
    --ulimit-rm nofile --ulimit-add core=0 --sysctl-rm net.core.somaxconn --sysctl-add net.ipv4.ip_default_ttl=33 \
    --dns-rm 192.0.2.1 --dns-add 192.0.2.3 --dns-search-rm old.example --dns-search-add new.example \
    --dns-option-rm ndots:3 --dns-option-add ndots:2 --host-rm old:192.0.2.2 --host-add new:192.0.2.4 \
    --container-label-rm old --container-label-add new=2 --limit-memory 32M --network-rm front --network-add back \
    --publish-rm 8080 --publish-add 8002:8080 --label-rm shoal.devices --placement-pref-add spread=node.labels.disk app
soon is completed state app
use worker2
is '2 [CAP_SYS_TIME] [8] 33554432 [core=0:0] map[net.ipv4.ip_default_ttl:33] [192.0.2.3] [new.example] [ndots:2]' shows '{{index .Config.Labels "old"}}
    {{.Config.Labels.new}} {{with .HostConfig}}{{.CapAdd}} {{.GroupAdd}} {{.Memory}} {{.Ulimits}} {{.Sysctls}} {{.DNS}} {{.DNSSearch}} {{.DNSOptions}}{{end}}'
is back shows "$networks"
# shellcheck disable=SC2016 # Each `$` in single quotes is expanded later, or by another program.
is '2 1000 8 33 192.0.2.4 new' inside 'echo $OLD $NEW; id -G; cat /proc/sys/net/ipv4/ip_default_ttl
    grep -E "old|new" /etc/hosts; test ! -e /dev/nothing -a ! -e /data -a -d /scratch'
soon is app-worker2 page manager3 8002
soon refused 'Failed to connect' page manager3 8001
soon is '' on worker1 containers app

# Older clients have no flags for swap. A kernel may lack its limit, and cgroup v2 has no swappiness.
use manager1
shoal svc create -d --no-resolve-image --name swap --stop-signal KILL --constraint node.hostname==worker1 \
    --limit-memory 64M --memory-swap 16M --memory-swappiness 7 --host gate:host-gateway busybox sleep 600
soon is 1/1 replicas swap
use worker1
case $(docker info -f '{{.SwapLimit}} {{.CgroupVersion}}') in
    'true 1') swap='83886080 7' ;; true*) swap='83886080 <nil>' ;; *1) swap='-1 7' ;; *) swap='-1 <nil>' ;;
esac
is "$swap" docker inspect -f '{{.HostConfig.MemorySwap}} {{.HostConfig.MemorySwappiness}}' "$(containers swap)"
within swap grep -E '^[0-9.]+.gate$' /etc/hosts

# Probes, and the way into a task from a manager that does not run it.
use manager3
create web --mode global --constraint node.role==worker --hostname '{{.Node.Hostname}}' -p 8003:8080 \
    -l shoal.readiness=http:8080/ready -l shoal.readiness.interval=100ms -l shoal.readiness.timeout=20s \
    -l 'shoal.liveness=cmd:test ! -e /tmp/dead' -l shoal.liveness.interval=300ms -l shoal.liveness.timeout=20s -l shoal.liveness.retries=1 \
    busybox sh -c "$serve"
errors() { docker service ps web --no-trunc --format '{{.Error}}'; }
answers() { for _ in $(seq 24); do page manager1 8003 || echo failed; done | sort -u; }
soon is 2 lines eval 'errors | grep "not ready: HTTP status 404"'
before=$(everywhere containers web)
echo yes >ready
shoal svc cp ready web.worker2:/tmp/www
soon is worker2 answers
shoal svc exec web.worker1 touch /tmp/www/ready
shoal svc exec web.worker2 rm /tmp/www/ready
soon is worker1 answers
is "$(one_line "$before")" everywhere containers web
doomed=$(on worker2 containers web)
on worker2 within web touch /tmp/dead || true
soon is '' on worker2 docker ps -qf "id=$doomed"
soon is 1 lines on worker2 containers web
