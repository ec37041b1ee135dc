//! A machine that shuts down cleanly, and boots again. `systemd/shutdown.sh` covers systemd's
//! part.

use crate::harness::flow::{self, Flow, PORT};
use crate::harness::netcheck;
use crate::harness::on_host::on_host;
use crate::harness::{TestCluster, eventually, script, with_cluster};
use nix::sys::signal::Signal;

/// A script that logs its starts and its stop signal to the file `$1`. After that signal it keeps
/// running until `/gate/$0` exists.
const SLOW_TO_STOP: &str =
    "trap 'echo INT >>$1; until [ -e /gate/$0 ]; do sleep 0.05; done; exit' INT
    echo start >>$1; sleep 9999 & wait";

/// Runs `shoal WORDS` with a container called `name` that runs [`SLOW_TO_STOP`].
async fn create(test: &TestCluster, host: &str, words: &str, name: &str) {
    let gate = format!("type=bind,src={},dst=/gate,readonly", test.dir().display());
    let flags = ["-d", "--name", name, "--stop-signal", "INT", "--mount", &gate];
    let program = ["busybox", "sh", "-c", SLOW_TO_STOP, name, "/data/notes"];
    let words = words.split_whitespace().chain(flags).chain(program);
    test.cluster().host(host).unwrap().shoal(words).await.unwrap();
}

fn let_exit(test: &TestCluster, name: &str) {
    std::fs::write(test.dir().join(name), "").unwrap();
}

async fn wait_notes(test: &TestCluster, volume: &str, expected: &str) {
    let data = test.cluster().host("worker1").unwrap().dir.join("data/volumes");
    let path = data.join(volume).join("_data/notes");
    eventually(&format!("`{volume}` has noted {expected:?}"), async || {
        let notes = std::fs::read_to_string(&path).unwrap_or_default();
        (notes == expected).then_some(()).ok_or(notes)
    })
    .await;
}

async fn wait_node_of(test: &TestCluster, service: &str, node: &str) {
    eventually(&format!("`{service}` runs on {node}"), async || {
        let rows = test.running("manager1", service).await;
        matches!(&rows[..], [(_, on)] if on == node).then_some(()).ok_or(format!("{rows:?}"))
    })
    .await;
}

/// Waits until the node has rebooted and has a new session with the managers.
async fn wait_back(test: &TestCluster, node: &str) {
    let format = "{{.Status.State}}/{{.Spec.Availability}}/{{json .Status}}";
    let host = test.cluster().host("manager1").unwrap();
    eventually(&format!("{node} is ready and active"), async || {
        let shown = host.shoal(["node", "inspect", node, "--format", format]).await;
        let shown = shown.map_err(|err| err.to_string())?;
        (shown.starts_with("ready/active/") && !shown.contains("shut")).then_some(()).ok_or(shown)
    })
    .await;
}

#[test]
fn root_services_stop_in_the_reverse_order_of_their_dependencies() {
    with_cluster(1, 0, async |test| {
        on_host(test, script!("shutdown.sh", "remove_and_deploy")).await;
        test.cluster_mut().host_mut("manager1").unwrap().shut_down().await.unwrap();
        assert_eq!(
            std::fs::read_to_string(test.dir().join("stops")).unwrap(),
            "reached\nweb\ndb\n"
        );
    });
}

#[test]
fn root_a_shutdown_moves_what_can_move_and_gives_every_container_its_signal_and_grace() {
    with_cluster(1, 1, async |test| {
        // The worker is never declared down, so a task can move only because the worker itself
        // reports its shutdown.
        test.allow_slow_restarts().await;
        test.shoal("manager1", "node drain manager1").await;
        for (name, flags) in [
            ("web", "--mount type=tmpfs,dst=/data"),
            ("fenced", "--mount type=tmpfs,dst=/data --on-partition stop"),
            ("db", "--mount src=db,dst=/data"),
        ] {
            let words = format!("svc create --stop-grace-period 1m {flags}");
            create(test, "manager1", &words, name).await;
            wait_node_of(test, name, "worker1").await;
        }
        let run = "run --restart unless-stopped --stop-timeout 60 -v plain:/data";
        create(test, "worker1", run, "plain").await;
        test.shoal("manager1", "node activate manager1").await;
        let db_task = test.shoal("manager1", "svc ps -q db").await;
        for volume in ["db", "plain"] {
            wait_notes(test, volume, "start\n").await;
        }

        test.cluster().host("worker1").unwrap().signal_daemon(Signal::SIGPWR).unwrap();
        wait_node_of(test, "web", "manager1").await;
        for volume in ["db", "plain"] {
            wait_notes(test, volume, "start\nINT\n").await;
        }
        assert_eq!(test.shoal("worker1", "ps -q").await.lines().count(), 4);
        assert_eq!(test.shoal("manager1", "ps -q").await.lines().count(), 1, "only `web` moves");
        let_exit(test, "fenced");
        wait_node_of(test, "fenced", "manager1").await;
        assert_eq!(test.shoal("worker1", "ps -q").await.lines().count(), 3);
        for name in ["web", "db", "plain"] {
            let_exit(test, name);
        }
        test.cluster_mut().host_mut("worker1").unwrap().shut_down().await.unwrap();

        test.cluster_mut().reboot("worker1").await.unwrap();
        wait_back(test, "worker1").await;
        for volume in ["db", "plain"] {
            wait_notes(test, volume, "start\nINT\nstart\n").await;
        }
        let tasks = test.shoal("manager1", "svc ps -q db --filter desired-state=running").await;
        assert_eq!(tasks, db_task);
        assert_eq!(test.shoal("worker1", "ps -q").await.lines().count(), 2);
    });
}

#[test]
fn root_a_machine_shuts_down_and_brings_its_database_back_without_managers() {
    with_cluster(1, 1, async |test| {
        let words = "svc create --constraint node.role==worker --mount src=db,dst=/data";
        create(test, "manager1", words, "db").await;
        wait_node_of(test, "db", "worker1").await;
        wait_notes(test, "db", "start\n").await;
        let_exit(test, "db");
        test.cluster_mut().host_mut("manager1").unwrap().kill().await.unwrap();
        test.cluster_mut().host_mut("worker1").unwrap().shut_down().await.unwrap();
        test.cluster_mut().reboot("worker1").await.unwrap();
        wait_notes(test, "db", "start\nINT\nstart\n").await;
    });
}

/// Reboots `hosts` one by one. Meanwhile a client connects to a published port: on `first_entry`,
/// and then always on the host that has booted last.
async fn reboot_under_load(
    test: &mut TestCluster,
    replicas: usize,
    hosts: &[&str],
    first_entry: &str,
) {
    test.cluster_mut().add_host("client", 200).await.unwrap();
    flow::import(test).await;
    flow::serve(test, "echo", replicas, &["--publish", &format!("{PORT}:{PORT}")]).await;
    let entry = test.cluster().host(first_entry).unwrap().address;
    flow::answers(test.cluster().host("client").unwrap(), None, entry).await;
    let mut client = connect(test, first_entry).await;
    for host in hosts {
        test.cluster_mut().host_mut(host).unwrap().shut_down().await.unwrap();
        test.cluster_mut().reboot(host).await.unwrap();
        wait_back(test, host).await;
        let earlier = std::mem::replace(&mut client, connect(test, host).await);
        eventually("all replicas are in rotation", async || {
            let serving = netcheck::rotation(test, "echo").await?;
            (serving.len() == replicas).then_some(()).ok_or(format!("{serving:?}"))
        })
        .await;
        assert_unharmed(earlier, host).await;
    }
    assert_unharmed(client, "the last host").await;
}

async fn connect(test: &TestCluster, entry: &str) -> Flow {
    let address = test.cluster().host(entry).unwrap().address.to_string();
    let words = ["connect", &address, &PORT.to_string(), "0", "1"];
    Flow::start(test.cluster().host("client").unwrap(), None, &words).await
}

async fn assert_unharmed(client: Flow, rebooted: &str) {
    let seen = client.end().await;
    println!("after the reboot of {rebooted}: {seen}");
    assert!(seen["answered"].as_u64() > Some(0), "{seen}");
    assert!(seen["failed"] == 0 && seen["stopping"] == 0, "{seen}");
}

mod ci {
    use super::*;

    #[test]
    fn root_no_request_fails_while_the_leader_reboots() {
        netcheck::with_cluster(3, 0, async |test| {
            let leader = test.leader("manager1").await;
            let other = test.follower().await;
            reboot_under_load(test, 3, &[&leader], &other).await;
        });
    }
}

mod long {
    use super::*;

    #[test]
    fn root_no_request_fails_while_all_five_hosts_reboot() {
        netcheck::with_cluster(3, 2, async |test| {
            let hosts = ["manager1", "worker1", "manager2", "worker2", "manager3"];
            reboot_under_load(test, 5, &hosts, "manager3").await;
        });
    }
}
