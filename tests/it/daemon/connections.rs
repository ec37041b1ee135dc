//! Clients of the API that are silent, slow to read, or still sending when their program ends.

use crate::harness::socket::{connect, request, status};
use crate::harness::{SOON, TestCluster, eventually, inside, with_hosts};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;

/// More connections than the daemon keeps open.
const CROWD: usize = 4200;

#[test]
fn root_silent_connections_lock_no_one_out() {
    allow_many_descriptors();
    with_hosts(1, 0, &[], async |test| {
        let mut silent: Vec<_> = (0..CROWD).map(|_| connect(test)).collect();
        silent[CROWD - 1].write_all(b"GET /_pi").unwrap();
        assert_eq!(request(test, "GET /_ping", "").0, 200);
        assert_eq!(silent[0].read(&mut [0]).unwrap(), 0);
        // A half-sent request does not keep the daemon from stopping either.
        test.cluster_mut().host_mut("manager1").unwrap().stop_daemon().await.unwrap();
    });
}

#[test]
fn root_silent_connections_do_not_block_metrics() {
    const ADDR: &str = "127.0.0.1:9323";
    with_hosts(1, 0, &["--metrics-addr", ADDR], async |test| {
        request(test, "GET /_ping", "");
        let daemon = test.cluster().host("manager1").unwrap().daemon_pid.unwrap();
        let answer = inside(format!("/proc/{daemon}/ns/net").as_ref(), || {
            let mut open: Vec<_> = (0..40).map(|_| TcpStream::connect(ADDR).unwrap()).collect();
            let last = open.last_mut().unwrap();
            last.set_read_timeout(Some(SOON)).unwrap();
            last.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
            std::io::read_to_string(last).unwrap()
        });
        assert!(answer.contains("shoal_images 1"), "{answer}");
    });
}

#[test]
fn root_a_full_api_says_so_and_recovers() {
    allow_many_descriptors();
    with_hosts(1, 0, &[], async |test| {
        let follow = |_| {
            let mut stream = connect(test);
            stream.write_all(b"GET /events HTTP/1.1\r\n\r\n").unwrap();
            (status(&mut stream) == 200).then_some(stream)
        };
        let mut followers: Vec<_> = (0..CROWD).map_while(follow).collect();
        let (code, text) = request(test, "GET /info", "");
        assert_eq!(code, 503);
        assert!(text.contains(&format!("limit of {} open requests", followers.len())), "{text}");
        followers.pop();
        eventually("a request is served", async || match request(test, "GET /_ping", "") {
            (200, _) => Ok(()),
            (_, text) => Err(text),
        })
        .await;
    });
}

#[test]
fn root_output_waits_until_the_upgrade_headers_are_read() {
    with_hosts(1, 0, &[], async |test| {
        test.shoal("manager1", "run -d --name box busybox sleep 1000").await;
        let mut stream = exec(test, "echo early; touch /done");
        test.docker_script("docker exec box sh -c 'until test -e /done; do sleep 0.01; done'")
            .await;
        let mut buffer = [0; 4096];
        let count = stream.read(&mut buffer).unwrap();
        let first = String::from_utf8_lossy(&buffer[..count]);
        assert!(first.ends_with("\r\n\r\n"), "{first}");
        assert!(std::io::read_to_string(stream).unwrap().ends_with("early\n"));
    });
}

#[test]
fn root_unread_input_does_not_reset_the_connection() {
    with_hosts(1, 0, &[], async |test| {
        test.shoal("manager1", "run -d --name box busybox sleep 1000").await;
        let input = "line\n".repeat(4 << 20);
        let mut stream = exec(test, "head -n 1");
        assert_eq!(status(&mut stream), 101);
        stream.write_all(input.as_bytes()).unwrap();
        assert!(std::io::read_to_string(stream).unwrap().ends_with("line\n"));
        std::fs::write(test.dir().join("input"), input).unwrap();
        for _ in 0..5 {
            let script = "docker run --rm -i busybox head -n 1 <input 2>&1; docker exec -i box head -n 1 <input 2>&1";
            assert_eq!(test.docker_script(script).await, "line\nline\n");
        }
    });
}

/// Starts a script in the container `box`, and leaves the response unread.
fn exec(test: &TestCluster, script: &str) -> UnixStream {
    let config = json!({"Cmd": ["sh", "-c", script], "AttachStdin": true, "AttachStdout": true});
    let (_, created) = request(test, "POST /containers/box/exec", config.to_string());
    let created: Value = serde_json::from_str(&created).unwrap();
    let id = created["Id"].as_str().unwrap();
    let mut stream = connect(test);
    write!(stream, "POST /exec/{id}/start HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
        .unwrap();
    stream
}

fn allow_many_descriptors() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
}
