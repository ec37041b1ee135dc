//! Log drivers, against rsyslog and journald. Debian has no collector for GELF or Fluentd, so
//! sockets take their place.

use crate::harness::host_script::play;
use crate::harness::{SOON, eventually, inside, script, with_hosts};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};

const RSYSLOG: &str = script!("log_drivers.sh", "prepare_rsyslog");

#[test]
fn root_files_are_rotated_compressed_and_show_details() {
    play(script!("log_drivers.sh", "rotated_files"));
}

#[test]
fn root_rsyslog_understands_each_transport_and_format() {
    play(&[RSYSLOG, script!("log_drivers.sh", "transports_and_formats")].concat());
}

#[test]
fn root_no_line_is_lost_while_collector_and_daemon_are_dead() {
    play(&[RSYSLOG, script!("log_drivers.sh", "dead_collector")].concat());
}

#[test]
fn root_journald_gets_dockers_fields() {
    play(script!("log_drivers.sh", "journald_fields"));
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
