//! `shoal doctor` on hosts with real faults, and without them.

use crate::daemon::full_disk::{fill, inside, on_small_disk};
use crate::harness::{TestCluster, eventually, shoal_program, with_cluster, with_hosts};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;

/// The checks that depend on the machine that runs the tests, and may therefore report problems.
const SHARED_WITH_THE_MACHINE: [&str; 3] = ["clock", "cgroups", "security"];

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    findings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Finding {
    check: String,
    status: String,
    message: String,
    fix: Option<String>,
}

/// Runs `doctor` inside a host, and checks that its exit code fits its findings.
async fn doctor(test: &TestCluster, host: &str, flags: &[&str]) -> Vec<Finding> {
    let host = test.cluster().host(host).unwrap();
    let mut command = host.command([shoal_program()]);
    command.arg(format!("--host=unix://{}", host.socket().display()));
    let output = command.args(["doctor", "--format", "json"]).args(flags).output().await.unwrap();
    let report: Report = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    let has_errors = report.findings.iter().any(|finding| finding.status == "error");
    assert_eq!(output.status.code(), Some(has_errors.into()), "{report:#?}");
    report.findings
}

/// The text that `doctor --report` writes inside a host. Only its owner may read the file, and it
/// is never overwritten.
pub(crate) async fn bug_report(test: &TestCluster, host: &str) -> String {
    let path = test.dir().join("report.txt");
    let host = test.cluster().host(host).unwrap();
    let mut command = host.command([shoal_program()]);
    command.arg(format!("--host=unix://{}", host.socket().display()));
    command.args(["doctor", "--report"]).arg(&path);
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!command.output().await.unwrap().status.success());
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::remove_file(path).unwrap();
    text
}

/// Checks that the bug report of a host has each of `parts`.
async fn reports(test: &TestCluster, host: &str, parts: &[&str]) {
    let report = bug_report(test, host).await;
    for part in parts {
        assert!(report.contains(part), "{part}: {report}");
    }
}

/// Waits until the warnings and errors on `host` are exactly these. Each is the start of
/// `STATUS CHECK: MESSAGE; FIX`, with `…` for any text.
async fn finds(test: &TestCluster, host: &str, flags: &[&str], expected: &[&str]) {
    eventually(&format!("doctor finds {expected:?}"), async || {
        let mut found = Vec::new();
        for Finding { check, status, message, fix } in doctor(test, host, flags).await {
            let is_machines = status == "warning" && SHARED_WITH_THE_MACHINE.contains(&&*check);
            if ["warning", "error"].contains(&&*status) && !is_machines {
                found.push(format!("{status} {check}: {message}; {}", fix.unwrap_or_default()));
            }
        }
        let fits = |(line, pattern): (&String, &&str)| {
            let mut parts = pattern.split('…');
            parts.next().is_some_and(|start| line.starts_with(start))
                && parts.all(|part| line.contains(part))
        };
        let is_as_expected = found.len() == expected.len() && found.iter().zip(expected).all(fits);
        is_as_expected.then_some(()).ok_or(format!("{found:#?}"))
    })
    .await;
}

/// Hides this machine's default data root and configuration, which `doctor` inspects when no daemon
/// answers. They may be on overlayfs, or belong to a real daemon.
async fn hide_the_machines_daemon(test: &TestCluster, host: &str) {
    let script = "for dir in /var/lib /etc/shoal /etc/docker; do \
        [ ! -d $dir ] || mount -t tmpfs -o size=20g empty $dir; done";
    test.cluster().host(host).unwrap().run(["sh", "-ec", script]).await.unwrap();
}

#[test]
fn root_doctor_finds_a_taken_port_and_a_full_disk_and_needs_no_daemon() {
    with_hosts(1, 0, &[], async |test| {
        hide_the_machines_daemon(test, "manager1").await;
        finds(test, "manager1", &[], &[]).await;

        let pid = test.cluster().host("manager1").unwrap().init_pid.unwrap();
        for (port, fix) in [(2377, "`listen`"), (51821, "`wg show`")] {
            let bind = move || std::net::UdpSocket::bind(("0.0.0.0", port)).unwrap();
            let _socket = crate::harness::inside(format!("/proc/{pid}/ns/net").as_ref(), bind);
            let expected = format!("warning ports: UDP port {port}…{fix}");
            finds(test, "manager1", &["--machine"], &[&expected]).await;
        }

        on_small_disk(test, "manager1", 32 << 20).await;
        fill(&inside(test, "manager1", ""), 1 << 19);
        finds(test, "manager1", &[], &["error disk: …out of disk space…system prune"]).await;

        test.cluster_mut().host_mut("manager1").unwrap().stop_daemon().await.unwrap();
        let found = doctor(test, "manager1", &[]).await;
        let status = |check| &*found.iter().find(|finding| finding.check == check).unwrap().status;
        assert_eq!(status("kernel"), "ok");
        assert_ne!(status("daemon"), "ok");
        reports(test, "manager1", &["ok       kernel", "Missing: the daemon can't be reached"])
            .await;
    });
}

#[test]
fn root_the_kernel_gives_no_port_of_the_mesh_to_a_socket_that_asks_for_any_port() {
    with_hosts(1, 0, &["--wireguard-port", "51820"], async |test| {
        // Simulate an administrator who has already reserved another port.
        let settings = "cd /proc/sys/net/ipv4; echo 51819 51823 >ip_local_port_range; \
            echo 51822 >ip_local_reserved_ports";
        let host = test.cluster_mut().host_mut("manager1").unwrap();
        host.stop_daemon().await.unwrap();
        host.run(["sh", "-ec", settings]).await.unwrap();
        let netns = host.netns.clone();
        test.cluster_mut().restart_daemon("manager1").await.unwrap();

        let given = crate::harness::inside(&netns, || {
            let sockets = (0..5).filter_map(|_| std::net::UdpSocket::bind("0.0.0.0:0").ok());
            let sockets = Vec::from_iter(sockets);
            BTreeSet::from_iter(sockets.iter().map(|socket| socket.local_addr().unwrap().port()))
        });
        assert_eq!(given, [51819, 51823].into());
    });
}

#[test]
fn root_doctor_names_a_blocked_mesh_port_and_a_dead_node() {
    with_cluster(1, 1, async |test| {
        test.shoal("manager1", "svc create --name web --mode global -p 80:80 busybox sleep 600")
            .await;
        finds(test, "manager1", &[], &[]).await;
        finds(test, "worker1", &[], &[]).await;
        let missing = "Missing: this information is only available on a manager";
        reports(test, "worker1", &["is-manager=false", "\nweb.", missing]).await;
        let found = doctor(test, "manager1", &[]).await;
        for check in ["quorum", "nodes", "versions", "certificates", "paths"] {
            assert!(found.iter().any(|it| it.check == check && it.status == "ok"), "{found:#?}");
        }

        // The rule is in prerouting, where it stands for a provider's firewall that the host can't
        // see.
        let rules = "add table inet outer; \
            add chain inet outer in { type filter hook prerouting priority -400; }; \
            add rule inet outer in udp dport 4789 drop";
        test.cluster().host("worker1").unwrap().run(["nft", rules]).await.unwrap();
        finds(test, "manager1", &[], &["error paths: no traffic passes…`worker1`…UDP 4789"]).await;

        test.shoal("manager1", "svc rm web").await;
        test.cluster_mut().host_mut("worker1").unwrap().kill().await.unwrap();
        test.wait_status("worker1", "Down").await;
        finds(test, "manager1", &[], &["error nodes: `worker1` is down…node rm worker1"]).await;
        reports(test, "manager1", &["`worker1` is down", "state=down  role=worker"]).await;
    });
}
