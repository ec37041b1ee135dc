# shellcheck shell=bash
# `shoal` beside Docker's client: the same standard output and exit code. Ages move on, so they are left out.
differences=0
said() {
    local code=0
    "$@" >out 2>"$1.err" </dev/null || code=$?
    sed -E '/ (second|minute)|STATUS|CREATED/{s/(Less than a|About a|[0-9]+) (second|minute)s?/AGE/g; s/ +/ /g}' out
    echo "exit code $code"
}
same() {
    said docker "$@" >expected
    said shoal "$@" ${own:+"$own"} | diff -a expected - >&2 || { echo "^ $* $(cat ./*.err)" >&2; differences=1; }
}
both() { same "$@"; prints 'exit code 0' tail -n 1 expected; }
export TZ=Asia/Kolkata
shoal network create --label a=b --subnet 10.44.0.0/24 --aux-address router=10.44.0.9 net10
shoal volume create --label a=b vol10
shoal run -d --name web -l com.example.the-tier=front -v vol9:/v --expose 90-92/udp -p 127.0.0.1:80-81:80-81 \
    -p 127.0.0.1:8443:443 busybox sleep 1000
shoal run --name old busybox sh -c 'echo "hi"; echo 123 >/tmp/new; rm /bin/wc'
shoal rename old ended
shoal commit -m note -c 'ENV A=b' -c 'CMD ["env"]' ended made:1
shoal save -o made.tar made:1
shoal rmi made:1
both load -i made.tar
prints '*A=b*' shoal run --rm made:1
shoal export ended | tar -xO tmp/new | prints 123 cat

both ps -a
both container ls -as --no-trunc
both ps -lq
both ps -a --format raw
both ps -as --format raw
both ps -aq --format raw
both ps --format 'table {{upper .Names}}\t{{.Label "com.example.the-tier"}}\t{{.LocalVolumes}}\t{{.CreatedAt}}'
both ps -a --format '{{.Labels}}|{{.Mounts}}|{{.Networks}}|{{.Size}}'
both inspect -f '{{.ID}} {{.HostConfig.NanoCPUs}} {{printf "%s\n" .Name}}' web
both inspect -f '{{.Name}}' net10 vol10
both image inspect -f '{{.ID}} {{json .Config.Cmd}}' made:1
both image ls --digests made
both image ls --digests --format raw made
both image ls -q --format raw made
both history made:1
both history -H=false --no-trunc made:1
both volume ls
both network ls
both network ls --format '{{.Name}} {{.Label "a"}} {{.Internal}}'
both port web 443
both top web -o pid,comm
both logs -t --since 2020-01-01 ended
both logs --until 2020-01-01T10:00 ended
both update --cpu-shares 200 --restart on-failure:2 web
both stats --no-stream --format 'table {{.Container}}\t{{.ID}}\t{{.Name}}\t{{.PIDs}}' web
both system df --format 'table {{.Type}}\t{{.TotalCount}}\t{{.Active}}\t{{.Size}}'
# Without `--local`, `shoal events` shows the whole cluster, with authors and nodes.
own=--local both events --since 2020-01-01 --until "$(this_moment)" -f container=ended
own=--local both events --since 1h --until "$(this_moment)" -f type=volume --format '{{.Action}} {{.Actor.ID}} {{.Time}}'
prints "$(docker diff ended | sort)" sort <(shoal diff ended)
for wrong in 'port web 9' 'attach ended' 'pause ended' 'rename web ended' 'update web' 'inspect absent' 'cp a b' \
    'volume inspect absent' 'rm -f absent' 'rmi -f absent' 'stats --no-stream absent' 'ps --nothing' nothing; do
    # shellcheck disable=SC2086 # `wrong` is a command line.
    same $wrong
done

# The same flags make the same container.
echo from=file >labels
flags=(--label-file labels --domainname example.org -c 300 --cpu-period 50000 --cpu-quota 20000 --cpuset-mems 0
    --ipc shareable --cgroupns private --device-cgroup-rule 'c 42:* r' --security-opt systempaths=unconfined
    --read-only=true -t=false -p 7000-7005:70 --network net10 --ip 10.44.0.7 --stop-timeout -1 -e UNSET
    --mount 'src=vol10,"dst=/a,b",volume-nocopy' busybox true)
made() {
    docker inspect "$($1 create -h same "${flags[@]}")" -f '{{json .Config}}{{with .HostConfig}}{{.CpuShares}}
        {{.CpuPeriod}} {{.CpuQuota}} {{.CpusetMems}} {{.IpcMode}} {{.CgroupnsMode}} {{.DeviceCgroupRules}}
        {{.MaskedPaths}} {{.ReadonlyRootfs}} {{.PortBindings}}
        {{range .Mounts}}{{.Source}} {{.Target}} {{.VolumeOptions.NoCopy}}{{end}}{{end}}
        {{.NetworkSettings.Networks.net10.IPAMConfig}}' >"$1.made"
}
made docker
made shoal
diff docker.made shoal.made

prints web shoal pause web
prints paused docker inspect -f '{{.State.Status}}' web
prints web shoal container unpause web
echo n | prints '' shoal system prune
echo y | prints $'Deleted Containers:\n*Networks:\nnet10\n*untagged: made:1*Total reclaimed space: *B' shoal system prune -a
prints $'Deleted Volumes:\nvol10\n*' shoal volume prune -af
prints web docker ps -a --format '{{.Names}}'
((differences == 0))
