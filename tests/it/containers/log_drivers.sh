# shellcheck shell=bash
# The scripts of log_drivers.rs.
# shellcheck disable=SC2329 # Checks such as `is` and `soon` call the inner functions.
set -e

# `collect` starts rsyslog, which writes a file for each tag. It runs as a copy, which no AppArmor profile confines.
prepare_rsyslog() {
    printf '%s\n' 'module(load="imtcp") input(type="imtcp" port="514")
        module(load="imudp") input(type="imudp" port="514")
        module(load="imuxsock" SysSock.Name="/run/log.sock")
        template(name="file" type="string" string="/run/got/%programname%")
        template(name="line" type="string" string="%pri-text% %msg:R,ERE,0:[^ ].*--end%\n")
        action(type="omfile" dynaFile="file" template="line")' >rsyslog.conf
    cp "$(command -v rsyslogd)" bin/collector
    collect() { collector -n -iNONE -f "$PWD/rsyslog.conf" & collector=$!; }
}

rotated_files() {
    up --log-driver local --log-opt max-size=20k --log-opt max-file=9
    docker run --name aa -l team='x y' -e APP_ID=7 --log-opt labels=team --log-opt env-regex=^APP \
        --log-opt 'tag={{.ImageName}}.{{upper .Name}}' busybox busybox seq 1000 >/dev/null
    is 'local 20k' docker inspect -f '{{.HostConfig.LogConfig.Type}} {{index .HostConfig.LogConfig.Config "max-size"}}' aa
    gzip -t "$(docker inspect -f '{{.LogPath}}' aa).3.gz"
    is "$(seq 1000)" docker logs aa
    is 'APP_ID=7,tag=busybox.AA,team=x+y 1000' docker logs --details -n 1 aa
    refused "unknown log opt 'x'" docker create --log-opt x=1 busybox true
    docker run --name bb --log-driver syslog --log-opt syslog-address=udp://:1 --log-opt cache-disabled=true busybox true
    refused 'does not support reading' docker logs bb
}

transports_and_formats() {
    collect; up --log-driver syslog --log-opt 'tag={{.Name}}' --log-opt syslog-facility=local3
    while read -r name address format; do
        docker run --rm --name "$name" --log-opt "syslog-address=$address" --log-opt "syslog-format=$format" \
            busybox sh -c 'echo good news; echo bad news >&2'
        soon is $'local3.err bad news\nlocal3.info good news' sort "/run/got/$name"
    done <<<'aa unixgram:///run/log.sock
            bb udp://localhost rfc3164
            cc tcp://127.0.0.1 rfc5424
            dd tcp://localhost:514 rfc5424micro'

    certificate ca; certificate server ca; certificate client ca
    sleep 1000 | openssl s_server -quiet -port 6514 -cert server.pem -key server.key -CAfile ca.pem -Verify 1 >secret &
    docker run --rm --name ee --log-opt=syslog-{address=tcp+tls://localhost:6514,format=rfc5424} \
        --log-opt=syslog-tls-{ca-cert="$PWD"/ca.pem,cert="$PWD"/client.pem,key="$PWD"/client.key} busybox echo hush
    soon grep -E '^[0-9]+ <158>1 .* ee - hush$' secret

    docker swarm init --advertise-addr eth0
    service() { docker service create -d --no-resolve-image --name web --log-driver syslog "$@" busybox sh -c 'echo task; sleep 1000'; }
    refused 'unknown log opt' service --log-opt max-size=1m
    service --log-opt syslog-address=tcp://localhost --log-opt tag=web
    soon is 'local3.info task' cat /run/got/web
    is task docker service logs --raw web
}

# shellcheck disable=SC2086 # `flags` is a list of words.
dead_collector() {
    flags='--live-restore --log-driver syslog --log-opt syslog-address=tcp://localhost --log-opt tag={{.Name}}'
    collect; up $flags
    mkfifo lines
    docker run -d --rm --name app -v "$PWD/lines:/lines" --log-opt cache-max-size=50k busybox cat /lines
    exec 7>lines
    got() { cut -d' ' -f2 /run/got/app; }
    seq 1 500 >&7
    soon is "$(seq 500)" got
    kill "$collector"; wait "$collector"
    seq 501 1000 >&7
    soon is 1000 docker logs -n 1 app
    soon grep 'failed to forward' daemon.log
    crash
    seq 1001 2000 >&7
    exec 7>&-
    up $flags
    soon is '' docker ps -aq
    crash; up $flags; collect
    soon is "$(seq 2000)" got
    soon is '' ls /var/lib/shoal/log-queues
}

journald_fields() {
    mount -t tmpfs empty /var/log
    openssl rand -hex 16 >/etc/machine-id
    printf '[Journal]\nStorage=volatile\nAudit=\n' >/etc/systemd/journald@test.conf
    /lib/systemd/systemd-journald test &
    mkdir -p /run/systemd; ln -s journal.test /run/systemd/journal
    up
    docker run --name app -l com.team=$'x\nPRIORITY=0' --log-driver journald --log-opt labels=com.team \
        busybox sh -c 'echo bad >&2; printf %016385d 7' >/dev/null
    journal() { journalctl -q --namespace test -o cat CONTAINER_NAME=app "$@"; }
    soon is bad journal PRIORITY=3 COM_TEAM=$'x\nPRIORITY=0'
    soon is 7 journal CONTAINER_PARTIAL_ORDINAL=2 CONTAINER_PARTIAL_LAST=true
    docker logs app 2>&1 | grep -q bad
}
