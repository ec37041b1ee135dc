//! Log drivers, against rsyslog and journald. Debian has no collector for GELF or Fluentd, so sockets take their place.

use crate::harness::host_script::play;
use crate::harness::{SOON, eventually, inside, with_hosts};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};

/// `collect` starts rsyslog, which writes a file for each tag. It runs as a copy, which no AppArmor profile confines.
const RSYSLOG: &str = r#"
    echo 'module(load="imtcp") input(type="imtcp" port="514")
        module(load="imudp") input(type="imudp" port="514")
        module(load="imuxsock" SysSock.Name="/run/log.sock")
        template(name="file" type="string" string="/run/got/%programname%")
        template(name="line" type="string" string="%pri-text% %msg:R,ERE,0:[^ ].*--end%\n")
        action(type="omfile" dynaFile="file" template="line")' >rsyslog.conf
    cp "$(command -v rsyslogd)" bin/collector
    collect() { collector -n -iNONE -f $PWD/rsyslog.conf & collector=$!; }
"#;

#[test]
fn root_files_are_rotated_compressed_and_show_details() {
    play(
        r#"
        up --log-driver local --log-opt max-size=20k --log-opt max-file=9
        docker run --name aa -l team='x y' -e APP_ID=7 --log-opt labels=team --log-opt env-regex=^APP \
            --log-opt 'tag={{.ImageName}}.{{upper .Name}}' busybox busybox seq 1000 >/dev/null
        is 'local 20k' docker inspect -f '{{.HostConfig.LogConfig.Type}} {{index .HostConfig.LogConfig.Config "max-size"}}' aa
        gzip -t $(docker inspect -f '{{.LogPath}}' aa).3.gz
        is "$(seq 1000)" docker logs aa
        is 'APP_ID=7,tag=busybox.AA,team=x+y 1000' docker logs --details -n 1 aa
        refused "unknown log opt 'x'" docker create --log-opt x=1 busybox true
        docker run --name bb --log-driver syslog --log-opt syslog-address=udp://:1 --log-opt cache-disabled=true busybox true
        refused 'does not support reading' docker logs bb
    "#,
    );
}

#[test]
fn root_rsyslog_understands_each_transport_and_format() {
    let script = r#"
        collect; up --log-driver syslog --log-opt 'tag={{.Name}}' --log-opt syslog-facility=local3
        while read name address format; do
            docker run --rm --name $name --log-opt syslog-address=$address --log-opt syslog-format=$format \
                busybox sh -c 'echo good news; echo bad news >&2'
            soon is $'local3.err bad news\nlocal3.info good news' sort /run/got/$name
        done <<<'aa unixgram:///run/log.sock
            bb udp://localhost rfc3164
            cc tcp://127.0.0.1 rfc5424
            dd tcp://localhost:514 rfc5424micro'

        certificate ca; certificate server ca; certificate client ca
        sleep 1000 | openssl s_server -quiet -port 6514 -cert server.pem -key server.key -CAfile ca.pem -Verify 1 >secret &
        docker run --rm --name ee --log-opt=syslog-{address=tcp+tls://localhost:6514,format=rfc5424} \
            --log-opt=syslog-tls-{ca-cert=$PWD/ca.pem,cert=$PWD/client.pem,key=$PWD/client.key} busybox echo hush
        soon grep -E '^[0-9]+ <158>1 .* ee - hush$' secret

        docker swarm init --advertise-addr eth0
        service() { docker service create -d --no-resolve-image --name web --log-driver syslog "$@" busybox sh -c 'echo task; sleep 1000'; }
        refused 'unknown log opt' service --log-opt max-size=1m
        service --log-opt syslog-address=tcp://localhost --log-opt tag=web
        soon is 'local3.info task' cat /run/got/web
        is task docker service logs --raw web
    "#;
    play(&[RSYSLOG, script].concat());
}

#[test]
fn root_no_line_is_lost_while_collector_and_daemon_are_dead() {
    let script = r#"
        flags='--live-restore --log-driver syslog --log-opt syslog-address=tcp://localhost --log-opt tag={{.Name}}'
        collect; up $flags
        mkfifo lines
        docker run -d --rm --name app -v $PWD/lines:/lines --log-opt cache-max-size=50k busybox cat /lines
        exec 7>lines
        got() { cut -d' ' -f2 /run/got/app; }
        seq 1 500 >&7
        soon is "$(seq 500)" got
        kill $collector; wait $collector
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
    "#;
    play(&[RSYSLOG, script].concat());
}

#[test]
fn root_journald_gets_dockers_fields() {
    play(
        r#"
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
    "#,
    );
}

#[test]
fn root_gelf_is_chunked_and_fluentd_is_sent_until_acknowledged() {
    with_hosts(1, 0, &[], async |test| {
        let (udp, tcp) = inside(&test.cluster().host("manager1").unwrap().netns, || {
            (
                UdpSocket::bind("127.0.0.1:12201").unwrap(),
                TcpListener::bind("127.0.0.1:24224").unwrap(),
            )
        });
        udp.set_read_timeout(Some(SOON)).unwrap();
        let gelf =
            "--log-opt gelf-address=udp://localhost:12201 --log-opt gelf-compression-type=none";
        test.shoal(
            "manager1",
            &format!(
                "run --rm --name aa --log-driver gelf {gelf} busybox busybox printf %02000d 0"
            ),
        )
        .await;
        let mut whole = Vec::new();
        let mut bytes = [0; 2000];
        for number in 0..2 {
            let length = udp.recv(&mut bytes).unwrap();
            assert_eq!([bytes[0], bytes[1], bytes[10], bytes[11]], [0x1e, 0x0f, number, 2]);
            whole.extend(&bytes[12..length]);
        }
        let message: serde_json::Value = serde_json::from_slice(&whole).unwrap();
        assert_eq!(message["short_message"], "0".repeat(2000));
        assert_eq!(message["_container_name"], "aa");

        let fluentd =
            "--log-opt fluentd-request-ack=true --log-opt fluentd-retry-wait=10ms --log-opt tag=t";
        test.shoal("manager1", &format!("run --rm --log-driver fluentd {fluentd} busybox echo hi"))
            .await;
        tcp.set_nonblocking(true).unwrap();
        for acknowledge in [false, true] {
            let (mut stream, _) =
                eventually("a connection", async || tcp.accept().map_err(|err| err.to_string()))
                    .await;
            stream.set_read_timeout(Some(SOON)).unwrap();
            let length = stream.read(&mut bytes).unwrap();
            assert!(bytes.starts_with(b"\x93\xa1t\xdd\0\0\0\x01\x92\xce"));
            assert!(bytes[14..].starts_with(b"\xdf\0\0\0\x04\xa3log\xa2hi\xa6source\xa6stdout"));
            if acknowledge {
                stream.write_all(&[b"\x81\xa3ack", &bytes[length - 25..length]].concat()).unwrap();
            }
        }
        let queues = test.cluster().host("manager1").unwrap().dir.join("data/log-queues");
        eventually("the queues are gone", async || {
            crate::daemon::crashes::names(&queues).pop_first().map_or(Ok(()), Err)
        })
        .await;
    });
}
