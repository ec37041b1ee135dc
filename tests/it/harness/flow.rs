//! Runs the test program `flow` on hosts and in containers, as a server or as a client that
//! collects traffic statistics.

use crate::harness::{TestCluster, eventually};
use serde_json::Value;
use shoal_playground::Host;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};

/// The port that servers listen at.
pub(crate) const PORT: u16 = 9_000;
/// The image with nothing but the program.
pub(crate) const IMAGE: &str = "flow:latest";
/// Timeout for a client to connect, and to report its results after a stop request.
const ANSWER_MAX: Duration = Duration::from_secs(40);

/// The program, which cargo builds beside the tests.
const PROGRAM: &str = env!("CARGO_BIN_EXE_flow");

/// Imports the `flow` image on every host that has a daemon.
pub(crate) async fn import(test: &TestCluster) {
    let archive = test.dir().join("flow.tar");
    std::fs::write(&archive, image_root()).unwrap();
    let archive = archive.display().to_string();
    for host in &test.cluster().state.hosts {
        if host.daemon_pid.is_some() {
            host.shoal(["import", &archive, IMAGE]).await.unwrap();
        }
    }
}

fn image_root() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    let program = std::fs::read(PROGRAM).unwrap();
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o755);
    header.set_size(program.len() as u64);
    tar.append_data(&mut header, "flow", program.as_slice()).unwrap();
    tar.into_inner().unwrap()
}

/// Creates a service of `flow` servers, and waits until `count` of them run.
pub(crate) async fn serve(test: &TestCluster, name: &str, count: usize, words: &[&str]) {
    let port = PORT.to_string();
    let replicas = count.to_string();
    let begin = ["svc", "create", "-d", "--name", name, "--replicas", &replicas];
    let end = [IMAGE, "/flow", "serve", &port];
    let host = test.cluster().host("manager1").unwrap();
    host.shoal(begin.iter().chain(words).chain(&end)).await.unwrap();
    test.wait_running("manager1", name, count).await;
}

/// A running `flow` client.
pub(crate) struct Flow {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: Lines<BufReader<ChildStdout>>,
    what: String,
}

impl Flow {
    /// Starts a client on a host, in the network of a container if one is named; it lives on
    /// without any daemon. Waits until it is connected.
    pub(crate) async fn start(host: &Host, container: Option<&str>, words: &[&str]) -> Self {
        let netns = container.map(|id| host.dir.join("run/netns").join(id));
        let enter = netns.map(|path| ["nsenter".to_owned(), format!("--net={}", path.display())]);
        let argv = enter.into_iter().flatten().chain([PROGRAM.to_owned()]);
        let argv = argv.chain(words.iter().map(|word| (*word).to_owned()));
        let mut child = host
            .command(argv)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let stdin = child.stdin.take();
        let what = format!("{words:?} on {}", host.name);
        let mut flow = Self { child, stdin, lines, what };
        assert_eq!(flow.line().await, "connected", "{}", flow.what);
        flow
    }

    async fn line(&mut self) -> String {
        let line = tokio::time::timeout(ANSWER_MAX, self.lines.next_line()).await;
        let line = line.unwrap_or_else(|_| panic!("{} says nothing", self.what));
        line.unwrap().unwrap_or_else(|| panic!("{} ended", self.what))
    }

    /// Waits for a client that exits without being stopped, and returns its report.
    pub(crate) async fn finish(mut self) -> Value {
        let text = self.line().await;
        self.child.wait().await.unwrap();
        serde_json::from_str(&text).unwrap()
    }

    /// Stops the client and returns its report.
    pub(crate) async fn end(mut self) -> Value {
        drop(self.stdin.take());
        self.finish().await
    }

    /// Stops a client with a long-lived TCP connection, and checks that no data was lost or
    /// duplicated.
    pub(crate) async fn end_whole(self) -> Value {
        let what = self.what.clone();
        let seen = self.end().await;
        assert_eq!(seen["error"], "", "{what}: {seen}");
        assert_eq!(seen["sent"], seen["received"], "{what}: {seen}");
        assert_eq!(seen["wrong"], 0, "{what}: {seen}");
        assert!(seen["sent"].as_u64() > Some(0), "{what}: {seen}");
        seen
    }

    /// Stops a client that sends datagrams, and checks that none was lost or duplicated.
    pub(crate) async fn end_complete(self) -> Value {
        let what = self.what.clone();
        let seen = self.end().await;
        for counter in ["lost", "doubled", "errors"] {
            assert_eq!(seen[counter], 0, "{what}: {seen}");
        }
        assert!(seen["sent"].as_u64() > Some(0), "{what}: {seen}");
        seen
    }
}

/// Opens a series of connections with the given concurrency, and returns the report.
pub(crate) async fn connections(
    host: &Host,
    container: Option<&str>,
    to: IpAddr,
    count: u32,
    parallel: u32,
) -> Value {
    let words = [&to.to_string(), &PORT.to_string(), &count.to_string(), &parallel.to_string()];
    let words: Vec<&str> = std::iter::once("connect").chain(words.map(String::as_str)).collect();
    Flow::start(host, container, &words).await.finish().await
}

/// Waits until the server at `to` answers one connection.
pub(crate) async fn answers(host: &Host, container: Option<&str>, to: Ipv4Addr) {
    eventually(&format!("{to} answers on {}", host.name), async || {
        let seen = connections(host, container, to.into(), 1, 1).await;
        if seen["answered"] == 1 { Ok(()) } else { Err(seen.to_string()) }
    })
    .await;
}

/// Returns the PID of a host's `shoal netd`, in this machine's PID namespace.
pub(crate) fn netd_pid(host: &Host) -> i32 {
    let run_root = host.dir.join("run");
    let mut found = processes().filter(|pid| is_netd(*pid, &run_root));
    let pid = found.next().unwrap_or_else(|| panic!("{} has no netd", host.name));
    assert_eq!(found.next(), None, "{} has a second netd", host.name);
    pid
}

fn processes() -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir("/proc").unwrap();
    entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
}

fn is_netd(pid: i32, run_root: &Path) -> bool {
    let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let words: Vec<&[u8]> = words.split(|byte| *byte == 0).collect();
    words.contains(&b"netd".as_slice()) && words.contains(&run_root.as_os_str().as_encoded_bytes())
}
