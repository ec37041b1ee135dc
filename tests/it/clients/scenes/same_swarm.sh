# shellcheck shell=bash
# `shoal` beside Docker's client on a manager: the same flags make the same specs, and the same commands print the same.
shoal init --advertise-addr 127.0.0.1
echo a | shoal secret create -l a=b key -
echo b | shoal config create page -

# The lines of `changes` update one service in turn. The clients order lists differently.
changes='--publish-rm 80
--publish-add 8090:90 --publish-add 8091:90
--publish-add 8092:90 --publish-rm mode=host,target=80
--cap-add chown --cap-drop net_admin
--cap-add sys_time --cap-drop mknod
--cap-add RESET --cap-drop ALL
--host-add a:1.2.3.4 --host-rm b --env-add A=3 --env-rm B
--no-healthcheck
--health-retries 3'
spec='{{range .Spec.EndpointSpec.Ports}}{{.PublishedPort}}:{{.TargetPort}}/{{.Protocol}} {{end}}
    {{with .Spec.TaskTemplate.ContainerSpec}}{{.CapabilityAdd}} {{.CapabilityDrop}} {{.Hosts}} {{.Env}} {{json .Healthcheck}}{{end}}'
for client in docker shoal; do
    $client service create -d --no-resolve-image --name s --replicas 0 --cap-add CAP_NET_ADMIN --cap-drop CAP_CHOWN -e A=1 -e B=2 \
        --host a:1.2.3.4 --host b:1.2.3.4 -p 8080:80 -p 8082:80/udp -p mode=host,target=80,published=8083 busybox
    while read -r change; do
        # shellcheck disable=SC2086 # `change` is a list of flags.
        $client service update -d --no-resolve-image $change s >&2
        echo "after $change"
        docker service inspect -f "$spec" s | tr -s ' \n' '\n' | sort
    done <<<"$changes" >$client.specs 2>errors || fail "$(cat errors)"
    docker service rm s
done
diff -U20 docker.specs shoal.specs >&2

shoal svc create -q --no-resolve-image --name web --down-limit 5m --stop-signal KILL -p 8070-8072:70-72 -p 53:53/udp --secret key --config page \
    --constraint node.role==manager --limit-memory 100m --reserve-cpu 0.25 --update-delay 90s -e A=1 -l a=b \
    --mount type=tmpfs,dst=/t busybox sh -c 'echo hi; sleep 1000'
shoal svc create -q --no-resolve-image --name talk --down-limit 5m --stop-signal KILL --container-label x='y z' --log-driver json-file \
    --log-opt labels=x busybox sh -c 'echo hi; sleep 1000'
shoal svc create -q --no-resolve-image --name term --down-limit 5m --stop-signal KILL -t busybox sh -c 'echo hi; sleep 1000'
for name in talk term; do soon prints 'hi*' docker service logs --raw $name; done

# Blanks at the ends of lines may differ.
said() {
    local code=0
    "$@" >out 2>err </dev/null || code=$?
    sed 's/ *$//' out
    echo "exit code $code"
}
while read -ra line; do
    said shoal "${line[@]}" >shoal.said
    said docker "${line[@]}" | diff - shoal.said >&2 || fail "^ ${line[*]}"
done <<'END'
secret inspect --pretty key
config inspect --pretty page
node inspect --pretty self
service inspect --pretty web
service inspect -f {{.Spec.Name}} web absent
node inspect -f {{.ManagerStatus.Leader}} self absent
node ls --format {{.Self}}{{.TLSStatus}}
node update --label-rm absent self
service ls --format {{.Name}}{{.Ports}}
service ps -q web
service ps --no-resolve --format {{.Name}}{{.Node}} web absent
service logs -t --details talk
service logs --no-task-ids talk
service logs --no-resolve --no-trunc talk
service logs --raw term
service logs term
END

shoal swarm update --task-history-limit -1
prints -1 docker info -f '{{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}'
shoal svc rm web talk term
