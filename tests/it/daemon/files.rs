//! Damaged files of a daemon: each is recovered or reported with a fix, and the others are not
//! affected.

use crate::daemon::damage::cut_for_good;
use crate::harness::{TestCluster, eventually, with_cluster};
use std::collections::BTreeSet;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

const SLEEP: &str = "--stop-signal SIGKILL busybox sleep 100000";

/// The unit that a disk writes whole or not at all.
const BLOCK_BYTES: u64 = 512;

fn data_root(test: &TestCluster, host: &str) -> PathBuf {
    test.cluster().host(host).unwrap().dir.join("data")
}

async fn stop(test: &mut TestCluster, host: &str) {
    let host = test.cluster_mut().host_mut(host).unwrap();
    host.stop_daemon().await.unwrap();
}

/// Returns a manager's Raft files whose names start with `prefix`.
pub(crate) fn raft_files(test: &TestCluster, host: &str, prefix: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let dir = data_root(test, host).join("raft");
    for log in std::fs::read_dir(dir).unwrap().flatten() {
        let Ok(files) = std::fs::read_dir(log.path()) else {
            continue;
        };
        let fits = |path: &PathBuf| {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            name.starts_with(prefix)
        };
        found.extend(files.flatten().map(|file| file.path()).filter(fits));
    }
    found.sort();
    found
}

/// Bytes of a segment that are in use: the rest is zeros.
fn used(path: &Path) -> u64 {
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path).unwrap();
    file.read_to_end(&mut bytes).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last as u64 + 1)
}

fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    let mut file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.seek(SeekFrom::Start(at)).unwrap();
    file.write_all(bytes).unwrap();
}

async fn containers(test: &TestCluster, host: &str) -> BTreeSet<String> {
    let shown = test.shoal(host, "ps -q --no-trunc").await;
    shown.lines().map(str::to_owned).collect()
}

mod ci {
    use super::*;

    #[test]
    fn root_torn_last_record_of_a_log_is_dropped_and_fetched_again() {
        with_cluster(3, 0, async |test| {
            let hurt = test.follower().await;
            let leader = test.leader("manager1").await;
            // Make the last log record before the kill span several disk blocks.
            let label = format!("long={}", "x".repeat(5_000));
            let create = format!("svc create -d --name first --replicas 0 --label {label} busybox");
            test.shoal(&leader, &create).await;
            let host = test.cluster_mut().host_mut(&hurt).unwrap();
            host.kill_daemon().await.unwrap();
            let segments = raft_files(test, &hurt, "log-");
            let last = segments.last().unwrap();
            // Simulates a torn write: the disk has written every block of the last record but the
            // final one.
            let block = (used(last) - 1) / BLOCK_BYTES * BLOCK_BYTES;
            overwrite(last, block, &[0; BLOCK_BYTES as usize]);
            // After a real power cut, the log's `progress` file would not count the torn record, so
            // the file is removed.
            std::fs::remove_file(last.with_file_name("progress")).unwrap();
            test.shoal(&leader, "svc create -d --name second --replicas 0 busybox").await;
            test.cluster_mut().restart_daemon(&hurt).await.unwrap();
            eventually("it has caught up", async || {
                let shown = test.try_shoal(&hurt, "svc ls --format {{.Name}}").await;
                match shown {
                    Ok(text) if text == "first\nsecond\n" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        });
    }

    #[test]
    fn root_damaged_files_of_a_worker_cost_no_container() {
        with_cluster(1, 1, async |test| {
            test.allow_slow_restarts().await;
            let line = format!(
                "svc create --name web --replicas 3 --constraint node.role==worker {SLEEP}"
            );
            test.shoal("manager1", &line).await;
            let run = "run -d --name own busybox sleep 100000";
            let own = test.shoal("worker1", run).await.trim().to_owned();
            let before = containers(test, "worker1").await;
            assert_eq!(before.len(), 4);
            let subnet = "{{(index .IPAM.Config 0).Subnet}} {{.Id}}";
            let network = ["network", "inspect", "bridge", "--format", subnet];
            let bridge = test.docker("worker1", &network).await;
            for file in ["node.json", "agent/assignments", "networks/networks.json"] {
                stop(test, "worker1").await;
                cut_for_good(&data_root(test, "worker1").join(file));
                test.cluster_mut().restart_daemon("worker1").await.unwrap();
                test.wait_ready(2).await;
                test.wait_running("manager1", "web", 3).await;
                assert_eq!(containers(test, "worker1").await, before, "{file}");
            }
            // The bridge is still the one to which the running containers are attached.
            assert_eq!(test.docker("worker1", &network).await, bridge);
            let address = "inspect --format {{.NetworkSettings.Networks.bridge.IPAddress}} own";
            let address = test.shoal("worker1", address).await;
            let ping = format!("run --rm busybox ping -c 1 -W 5 {}", address.trim());
            test.shoal("worker1", &ping).await;

            // With a damaged certificate the node can't reconnect. It reports that, and can join
            // again under its old node id.
            let list = "node ls --format {{.ID}}|{{.Hostname}}";
            let ids = test.shoal("manager1", list).await;
            stop(test, "worker1").await;
            cut_for_good(&data_root(test, "worker1").join("certs/node.crt"));
            test.cluster_mut().restart_daemon("worker1").await.unwrap();
            eventually("the node says what to do", async || {
                let info = test.shoal("worker1", "info --format {{.Swarm.Error}}").await;
                if info.contains("node.crt") && info.contains("shoal join") {
                    Ok(())
                } else {
                    Err(info)
                }
            })
            .await;
            assert_eq!(containers(test, "worker1").await, before);
            let token = test.shoal("manager1", "join-token -q worker").await;
            let address = test.cluster().host("manager1").unwrap().address;
            let join = format!("join --token {} {address}", token.trim());
            test.shoal("worker1", &join).await;
            test.wait_ready(2).await;
            assert_eq!(test.shoal("manager1", list).await, ids);
            test.wait_running("manager1", "web", 3).await;
            assert_eq!(containers(test, "worker1").await, before);

            // An unreadable state file must not get a container killed.
            let task = before.iter().find(|id| **id != own).unwrap();
            stop(test, "worker1").await;
            for id in [task, &own] {
                let state = data_root(test, "worker1").join(format!("containers/{id}/state.json"));
                cut_for_good(&state);
            }
            test.cluster_mut().restart_daemon("worker1").await.unwrap();
            test.wait_running("manager1", "web", 3).await;
            assert_eq!(containers(test, "worker1").await, before);
            let error = test.shoal("worker1", "inspect --format {{.State.Error}} own").await;
            assert!(error.contains("state.json") && error.contains("restart"), "{error}");
            test.shoal("worker1", "restart -t 0 own").await;
            test.shoal("worker1", "exec own true").await;
        });
    }
}
