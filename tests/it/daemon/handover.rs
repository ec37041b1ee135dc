//! Docker's client keeps its streams and gets its exit codes across graceful restarts of the
//! daemon.

use crate::harness::{SOON, TestCluster, docker_program, eventually, with_cluster, with_hosts};
use nix::sys::signal::Signal;
use serde_json::Value;
use std::process::Stdio;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use tokio::time::timeout;

const HOST: &str = "manager1";
/// Shell code that blocks a program until [`open_gate`] is called, which works without a daemon.
const GATE: &str = "until [ -e /gate/open ]; do busybox usleep 20000; done";

#[test]
fn root_exec_and_run_lose_no_byte_when_every_buffer_is_full() {
    with_hosts(1, 0, &[], async |test| {
        test.shoal(HOST, "run -d --name box busybox sleep 1000").await;
        let text = numbered_lines(8_000);
        let mut clients = Vec::new();
        for line in ["exec -i box", "run -i --rm busybox", "run -i busybox"] {
            let mut client = Client::start(test, line, "cat; echo done >&2; exit 7");
            let mut stdin = client.0.stdin.take().unwrap();
            let text = text.clone();
            shoal_spawn::spawn(async move { stdin.write_all(text.as_bytes()).await });
            clients.push(client);
        }
        read_across_restarts(test, &mut clients, &text).await;
        for client in clients {
            assert_eq!(client.end().await, (7, "done\n".to_owned()));
        }
        assert_eq!(test.shoal(HOST, "ps -aq").await.lines().count(), 2);
        expect_streams_processes(test, 0).await;
    });
}

#[test]
fn root_logs_lose_no_line_when_the_client_lags() {
    with_hosts(1, 0, &[], async |test| {
        let text = numbered_lines(4_000);
        let line = format!(
            "run -d --name box --log-opt max-size=1m --log-opt max-file=9 {}",
            gated_image(test)
        );
        std::fs::write(test.dir().join("gate/text"), &text).unwrap();
        Client::start(test, &line, &format!("cat /gate/text; {GATE}; echo last")).end().await;
        let mut clients = [Client::start(test, "logs -f box", "")];
        read_across_restarts(test, &mut clients, &text).await;
        open_gate(test);
        let [client] = clients;
        assert_eq!(client.end().await, (0, "last\n".to_owned()));
        expect_streams_processes(test, 0).await;
    });
}

#[test]
fn root_programs_that_end_between_two_daemons_report_their_codes() {
    with_hosts(1, 0, &[], async |test| {
        let image = gated_image(test);
        test.shoal(HOST, &format!("run -d --name box {image} sleep 1000")).await;
        let script = format!("echo -n before; {GATE}; echo -n after; exit 9");
        let lines =
            ["exec box", "exec -t box", &format!("run --rm {image}"), &format!("run -t {image}")];
        let mut clients = lines.map(|line| Client::start(test, line, &script));
        for client in &mut clients {
            client.expect("before").await;
        }
        stop(test).await;
        open_gate(test);
        for client in &mut clients {
            client.expect("after").await;
        }
        start(test).await;
        for client in clients {
            assert_eq!(client.end().await, (9, String::new()));
        }
    });
}

#[test]
fn root_detached_execs_keep_their_ids_terminals_and_codes() {
    with_hosts(1, 0, &[], async |test| {
        test.shoal(HOST, &format!("run -d --name box {} sleep 1000", gated_image(test))).await;
        let rows = format!("{GATE}; busybox seq 30000; set -- $(busybox stty size); exit $1");
        Client::start(test, "exec -d -t box", &rows).end().await;
        Client::start(test, "exec -d box", &format!("{GATE}; exit 42")).end().await;
        for _ in 0..2 {
            stop(test).await;
            start(test).await;
        }
        expect_streams_processes(test, 1).await;
        let ids = api(test, "GET /containers/box/json").await["ExecIDs"].take();
        let ids: [String; 2] = serde_json::from_value(ids).unwrap();
        for id in &ids {
            assert_eq!(api(test, &format!("GET /exec/{id}/json")).await["Running"], true);
            api(test, &format!("POST /exec/{id}/resize?h=42&w=99")).await;
        }
        open_gate(test);
        expect_streams_processes(test, 0).await;
        for _ in 0..2 {
            for id in &ids {
                assert_eq!(api(test, &format!("GET /exec/{id}/json")).await["ExitCode"], 42);
            }
            stop(test).await;
            start(test).await;
        }
    });
}

#[test]
fn root_streams_process_ends_when_its_last_client_leaves() {
    with_hosts(1, 0, &[], async |test| {
        Client::start(test, "run -d --name box busybox", "echo up; sleep 1000").end().await;
        let mut clients = [
            Client::start(test, "logs -f box", ""),
            Client::start(test, "run -i busybox", "echo up; sleep 1000"),
        ];
        for client in &mut clients {
            client.expect("up\n").await;
        }
        stop(test).await;
        expect_streams_processes(test, 1).await;
        drop(clients);
        expect_streams_processes(test, 0).await;
    });
}

/// Checks that the clients receive `text` across two daemon restarts: one part from each of the
/// three daemons, and one part each time no daemon runs.
async fn read_across_restarts(test: &mut TestCluster, clients: &mut [Client], text: &str) {
    let part = text.len() / 5;
    for step in 0..5 {
        match step {
            0 => {}
            1 | 3 => stop(test).await,
            _ => start(test).await,
        }
        for client in &mut *clients {
            client.expect(&text[step * part..][..part]).await;
        }
    }
}

fn numbered_lines(count: usize) -> String {
    (0..count).map(|number| format!("{number:8} ").repeat(111) + "\n").collect()
}

fn gated_image(test: &TestCluster) -> String {
    std::fs::create_dir(test.dir().join("gate")).unwrap();
    format!("-v {}/gate:/gate busybox", test.dir().display())
}

fn open_gate(test: &TestCluster) {
    std::fs::write(test.dir().join("gate/open"), "").unwrap();
}

async fn stop(test: &mut TestCluster) {
    test.cluster_mut().host_mut(HOST).unwrap().stop_daemon().await.unwrap();
}

async fn start(test: &mut TestCluster) {
    test.cluster_mut().restart_daemon(HOST).await.unwrap();
}

async fn expect_streams_processes(test: &TestCluster, count: usize) {
    let socket = test.cluster().host(HOST).unwrap().socket();
    let line = format!("shoal\0streams\0--\0{}\0", socket.display());
    eventually(&format!("{count} `shoal streams` run"), async || {
        let processes = std::fs::read_dir("/proc").unwrap().flatten();
        let lines =
            processes.flat_map(|entry| std::fs::read_to_string(entry.path().join("cmdline")));
        let found = lines.filter(|found| *found == line).count();
        if found == count { Ok(()) } else { Err(found.to_string()) }
    })
    .await;
}

/// Sends a raw request to the API and returns the JSON of its answer, for requests that Docker's
/// client has no command for.
async fn api(test: &TestCluster, request: &str) -> Value {
    let socket = test.cluster().host(HOST).unwrap().socket();
    let mut socket = tokio::net::UnixStream::connect(socket).await.unwrap();
    socket.write_all(format!("{request} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    timeout(SOON, socket.read_to_string(&mut answer)).await.unwrap().unwrap();
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap_or_default()
}

struct Client(Child);

impl Client {
    fn start(test: &TestCluster, line: &str, script: &str) -> Self {
        let socket = test.cluster().host(HOST).unwrap().socket();
        let mut command = Command::new(docker_program());
        command.env("DOCKER_HOST", format!("unix://{}", socket.display()));
        command.env("DOCKER_CONFIG", test.dir().join("docker-config")).args(line.split(' '));
        if !script.is_empty() {
            command.args(["sh", "-c", script]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self(command.kill_on_drop(true).spawn().unwrap())
    }

    async fn expect(&mut self, text: &str) {
        let mut found = vec![0; text.len()];
        timeout(SOON, self.0.stdout.as_mut().unwrap().read_exact(&mut found))
            .await
            .unwrap()
            .unwrap();
        let difference = text.bytes().zip(found).position(|(sent, found)| sent != found);
        assert_eq!(difference, None, "the output differs at this offset");
    }

    /// The exit code, and the unread output of both streams.
    async fn end(self) -> (i32, String) {
        let output = timeout(SOON, self.0.wait_with_output()).await.unwrap().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
        )
    }
}

mod ci {
    use super::*;

    #[test]
    fn root_stalled_client_neither_holds_the_daemon_nor_costs_the_lease() {
        with_cluster(1, 0, async |test| {
            test.shoal(HOST, "svc create -d --name db --on-partition stop busybox sleep 1000")
                .await;
            test.wait_running(HOST, "db", 1).await;
            let id = test.shoal(HOST, "ps -q").await.trim().to_owned();
            Client::start(test, &format!("exec {id}"), "busybox seq 900000 >/big").end().await;
            let mut copy = Client::start(test, &format!("cp {id}:/big -"), "");
            copy.0.stdout.as_mut().unwrap().read_u8().await.unwrap();
            let host = test.cluster().host(HOST).unwrap();
            let bundle = host
                .dir
                .join("data/containers")
                .read_dir()
                .unwrap()
                .next()
                .unwrap()
                .unwrap()
                .path()
                .join("bundle");
            host.signal_daemon(Signal::SIGTERM).unwrap();
            eventually("the API has stopped", async || {
                if host.socket().exists() { Err("its socket exists".to_owned()) } else { Ok(()) }
            })
            .await;
            assert!(!bundle.join("exit.json").exists(), "the task was killed");
            stop(test).await;
        });
    }
}
