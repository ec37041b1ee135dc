//! Failover after a host failure, a network disconnection, or a killed daemon.

use crate::harness::{TestCluster, eventually, with_cluster, within};
use nix::sys::signal::Signal;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;

const SLEEP: &str = "--stop-signal SIGKILL busybox sleep 100000";
/// Longest time until lost tasks run elsewhere. The failure table says 4 s, and the rest is a
/// margin for a machine that is busy with tests.
const REPLACED_MAX: Duration = Duration::from_secs(15);
/// Longest time until a fenced task runs elsewhere, also with a fence timeout of 20 s.
const FENCED_REPLACED_MAX: Duration = Duration::from_secs(60);

async fn replaced(test: &TestCluster, on: &str, count: usize, lost: &[&str]) {
    within(REPLACED_MAX, "the lost tasks run elsewhere", async || {
        let rows = test.running(on, "web").await;
        let elsewhere = rows.iter().all(|(_, node)| !lost.contains(&node.as_str()));
        let slots: BTreeSet<_> = rows.iter().map(|(name, _)| name.clone()).collect();
        let there = rows.len() == count && slots.len() == count && elsewhere;
        if there { Ok(()) } else { Err(format!("{rows:?}")) }
    })
    .await;
}

#[test]
fn root_tasks_of_a_killed_host_run_elsewhere() {
    with_cluster(1, 3, async |test| {
        test.shoal("manager1", &format!("svc create --name web --replicas 8 {SLEEP}")).await;
        let before = test.running("manager1", "web").await;
        // Add paused containers, which must not prevent killing their host or removing the
        // playground.
        for (host, network) in [("worker1", "bridge"), ("worker2", "bridge"), ("worker3", "host")] {
            test.shoal(host, &format!("run -d --name frozen --network {network} {SLEEP}")).await;
            test.shoal(host, "pause frozen").await;
        }
        test.cluster_mut().host_mut("worker1").unwrap().kill().await.unwrap();
        replaced(test, "manager1", 8, &["worker1"]).await;
        let after = test.running("manager1", "web").await;
        let untouched = before.iter().filter(|(_, node)| node != "worker1");
        assert!(untouched.clone().all(|row| after.contains(row)), "{before:?} → {after:?}");

        // After the machine reboots, its stale tasks are gone and it accepts new ones.
        test.cluster_mut().reboot("worker1").await.unwrap();
        test.wait_ready(4).await;
        eventually("the stale containers are gone", async || {
            let left = test.shoal("worker1", "ps -q").await;
            if left.is_empty() { Ok(()) } else { Err(left) }
        })
        .await;
        test.shoal("manager1", "svc scale web=12").await;
        let rows = test.wait_running("manager1", "web", 12).await;
        assert!(TestCluster::per_node(&rows).contains_key("worker1"), "{rows:?}");
    });
}

#[test]
fn root_every_acknowledged_write_outlives_the_leader() {
    with_cluster(3, 0, async |test| {
        let leader = test.leader("manager1").await;
        let survivor = test.follower().await;
        let mut acknowledged = Vec::new();
        for number in 0..30 {
            if number == 10 {
                test.cluster_mut().host_mut(&leader).unwrap().kill().await.unwrap();
            }
            let line = format!("svc create -d -q --name w{number} --replicas 0 busybox");
            if test.try_shoal(&survivor, &line).await.is_ok() {
                acknowledged.push(format!("w{number}"));
            }
        }
        assert!(acknowledged.len() >= 20, "only {} writes were acknowledged", acknowledged.len());
        let found = test.shoal(&survivor, "svc ls --format {{.Name}}").await;
        let found: BTreeSet<_> = found.lines().collect();
        let lost: Vec<_> =
            acknowledged.iter().filter(|name| !found.contains(name.as_str())).collect();
        assert!(lost.is_empty(), "acknowledged but lost: {lost:?}");
    });
}

async fn containers(test: &TestCluster) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for host in &test.cluster().state.hosts {
        all.extend(containers_on(test, &host.name).await);
    }
    all
}

async fn containers_on(test: &TestCluster, host: &str) -> BTreeSet<String> {
    let ids = test.shoal(host, "ps -q --no-trunc").await;
    ids.lines().map(str::to_owned).collect()
}

#[test]
fn root_killed_daemon_finds_its_containers_again() {
    with_cluster(1, 1, async |test| {
        test.shoal("manager1", &format!("svc create --name web --replicas 4 {SLEEP}")).await;
        let before = containers(test).await;
        test.cluster_mut().host_mut("worker1").unwrap().kill_daemon().await.unwrap();
        test.cluster_mut().restart_daemon("worker1").await.unwrap();
        test.wait_ready(2).await;
        assert_eq!(containers(test).await, before);
        test.wait_running("manager1", "web", 4).await;
        assert_eq!(containers(test).await, before);
    });
}

/// Counts the containers that really run on `host`, from the processes below its cgroup. This works
/// without its daemon.
fn sleepers(test: &TestCluster, host: &str) -> usize {
    let parent = format!("{}/", test.cluster().host(host).unwrap().cgroup_parent);
    std::fs::read_dir("/proc")
        .unwrap()
        .flatten()
        .filter(|process| {
            let read = |file| std::fs::read(process.path().join(file)).unwrap_or_default();
            let ours = String::from_utf8_lossy(&read("cgroup")).contains(&parent);
            ours && read("cmdline").starts_with(b"sleep\x00100000")
        })
        .count()
}

fn a_slot_never_runs_twice(end_daemon: Option<Signal>) {
    with_cluster(1, 2, async |test| {
        test.fence_quickly().await;
        // As process 1 the program ignores its stop signal, so it runs until the kill.
        let line = "svc create --name web --replicas 2 --on-partition stop \
                    --constraint node.role==worker busybox sleep 100000";
        test.shoal("manager1", line).await;
        assert_eq!((sleepers(test, "worker1"), sleepers(test, "worker2")), (1, 1));
        if let Some(signal) = end_daemon {
            test.cluster().host("worker1").unwrap().signal_daemon(signal).unwrap();
        }
        test.cluster().switch.set_cable("worker1", false).await.unwrap();
        eventually("both slots run on worker2", async || {
            let old = sleepers(test, "worker1");
            let new = sleepers(test, "worker2");
            assert!(old + new <= 2, "a slot runs twice: {old} + {new}");
            if new == 2 { Ok(()) } else { Err(format!("{old} + {new}")) }
        })
        .await;
        assert_eq!(sleepers(test, "worker1"), 0);
    });
}

/// Starts one fenced replica. Returns its worker, and the other worker.
async fn fenced_replica(test: &TestCluster) -> (&'static str, &'static str) {
    // As process 1 the program ignores its stop signal, so it runs until the kill.
    let line = "svc create --name db --on-partition stop \
                --constraint node.role==worker busybox sleep 100000";
    test.shoal("manager1", line).await;
    match (sleepers(test, "worker1"), sleepers(test, "worker2")) {
        (1, 0) => ("worker1", "worker2"),
        (0, 1) => ("worker2", "worker1"),
        counts => panic!("one replica should run: {counts:?}"),
    }
}

/// Cuts off the worker of a fenced replica, and calls `once` with it when it is down. Then calls
/// `repeatedly` until the replacement runs, which must be after the old task has ended.
fn a_replacement_waits_for_the_fence(
    once: impl AsyncFnOnce(&TestCluster, &str),
    mut repeatedly: impl AsyncFnMut(&TestCluster),
) {
    with_cluster(1, 2, async |test| {
        let (home, other) = fenced_replica(test).await;
        test.cluster().switch.set_cable(home, false).await.unwrap();
        test.wait_status(home, "Down").await;
        once(test, home).await;
        assert_eq!(
            sleepers(test, home),
            1,
            "the command has returned only after the fence timeout"
        );
        within(FENCED_REPLACED_MAX, "the replacement runs", async || {
            if sleepers(test, other) > 0 {
                return Ok(());
            }
            repeatedly(test).await;
            Err(format!("nothing runs on {other}"))
        })
        .await;
        assert_eq!(sleepers(test, home), 0, "the slot runs twice, on {home} and on {other}");
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_tasks_of_a_cut_off_host_run_elsewhere_and_once_after_healing() {
        with_cluster(1, 2, async |test| {
            test.shoal("manager1", &format!("svc create --name web --replicas 6 {SLEEP}")).await;
            test.cluster().switch.set_cable("worker1", false).await.unwrap();
            replaced(test, "manager1", 6, &["worker1"]).await;
            test.cluster().switch.set_cable("worker1", true).await.unwrap();
            test.wait_ready(3).await;
            eventually("the loser has stopped its tasks", async || {
                let left = test.shoal("worker1", "ps -q").await;
                if left.is_empty() { Ok(()) } else { Err(left) }
            })
            .await;
            test.wait_running("manager1", "web", 6).await;
        });
    }

    #[test]
    fn root_all_managers_restarted_keep_everything_and_touch_no_container() {
        with_cluster(3, 1, async |test| {
            test.shoal("manager1", &format!("svc create --name web --replicas 4 {SLEEP}")).await;
            let before = containers(test).await;
            for name in ["manager1", "manager2", "manager3"] {
                test.cluster_mut().host_mut(name).unwrap().kill_daemon().await.unwrap();
            }
            for name in ["manager1", "manager2", "manager3"] {
                test.cluster_mut().restart_daemon(name).await.unwrap();
            }
            eventually("the service is there", async || {
                let shown =
                    test.try_shoal("manager1", "svc ls --format {{.Name}}:{{.Replicas}}").await;
                match shown {
                    Ok(text) if text == "web:4/4\n" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
            assert_eq!(containers(test).await, before);
        });
    }

    #[test]
    fn root_fenced_tasks_outlive_the_hosts_of_leaders() {
        with_cluster(3, 2, async |test| {
            test.fence_quickly().await;
            let line = format!(
                "svc create --name db --mode global --constraint node.role==worker \
                 --on-partition stop {SLEEP}"
            );
            test.shoal("manager1", &line).await;
            test.wait_running("manager1", "db", 2).await;
            let workers = ["worker1", "worker2"];
            let mut before = BTreeSet::new();
            for worker in workers {
                before.extend(containers_on(test, worker).await);
            }
            assert_eq!(before.len(), 2);
            for _ in 0..3 {
                let survivor = test.follower().await;
                let leader = test.leader(&survivor).await;
                let host = test.cluster_mut().host_mut(&leader).unwrap();
                host.kill().await.unwrap();
                eventually("there is another leader", async || {
                    let line = "node ls --format {{.Hostname}}:{{.Status}}";
                    match test.try_shoal(&survivor, line).await {
                        Ok(shown) if shown.contains(&format!("{leader}:Down")) => Ok(()),
                        other => Err(format!("{other:?}")),
                    }
                })
                .await;
                let mut after = BTreeSet::new();
                for worker in workers {
                    after.extend(containers_on(test, worker).await);
                }
                assert_eq!(after, before, "after the death of {leader}");
                test.cluster_mut().reboot(&leader).await.unwrap();
                eventually("the host is back", async || {
                    let line = "node ls --format {{.Status}}";
                    match test.try_shoal("manager1", line).await {
                        Ok(shown) if shown.matches("Ready").count() == 5 => Ok(()),
                        other => Err(format!("{other:?}")),
                    }
                })
                .await;
            }
        });
    }

    #[test]
    fn root_lost_quorum_is_explained_on_the_former_leader_and_on_a_follower() {
        with_cluster(3, 0, async |test| {
            let leader = test.leader("manager1").await;
            let follower = test.follower().await;
            for host in [&leader, &follower] {
                test.cluster().switch.set_cable(host, false).await.unwrap();
            }
            let check = async |host: &str, line: &str| {
                let refusal = test.refused(host, line).await;
                for part in
                    ["quorum is lost", "Tasks keep running", "shoal init --force-new-cluster"]
                {
                    assert!(refusal.contains(part), "`{line}` on {host}: {refusal}");
                }
                for name in ["manager1", "manager2", "manager3"] {
                    assert_eq!(
                        refusal.contains(&format!("`{name}` (")),
                        name != host,
                        "{host}: {refusal}"
                    );
                }
            };
            let write = "network create -d overlay shop";
            tokio::join!(
                check(&leader, "svc ls"),
                check(&leader, write),
                check(&follower, "svc ls"),
                check(&follower, write),
            );
        });
    }

    #[test]
    fn root_hints_name_the_program_that_asked() {
        with_cluster(1, 0, async |test| {
            let output = test.refused("manager1", "init").await;
            assert!(output.contains("\"shoal swarm leave\""), "{output}");
            let (.., output) = test.try_docker("manager1", &["swarm", "init"]).await;
            assert!(output.contains("\"docker swarm leave\""), "{output}");
        });
    }

    #[test]
    fn root_minority_refuses_writes_and_rejoins() {
        with_cluster(3, 0, async |test| {
            let leader = test.leader("manager1").await;
            let survivor = test.follower().await;
            test.cluster().switch.set_cable(&leader, false).await.unwrap();
            eventually("the majority takes writes", async || {
                let line = "svc create -d -q --name majority --replicas 0 busybox";
                match test.try_shoal(&survivor, line).await {
                    Ok(_) => Ok(()),
                    Err(error) if error.to_string().contains("in use") => Ok(()),
                    Err(error) => Err(error.to_string()),
                }
            })
            .await;
            let line = "svc create -d -q --name minority --replicas 0 busybox";
            let refusal = test.refused(&leader, line).await;
            assert!(refusal.contains("quorum") || refusal.contains("leader"), "{refusal}");

            test.cluster().switch.set_cable(&leader, true).await.unwrap();
            eventually("the old leader sees the majority's write", async || {
                match test.try_shoal(&leader, "svc ls --format {{.Name}}").await {
                    Ok(text) if text == "majority\n" => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        });
    }

    #[test]
    fn root_slot_with_on_partition_stop_never_runs_twice() {
        a_slot_never_runs_twice(None);
    }

    #[test]
    fn root_slot_with_on_partition_stop_never_runs_twice_with_a_frozen_daemon() {
        a_slot_never_runs_twice(Some(Signal::SIGSTOP));
    }

    #[test]
    fn root_slot_with_on_partition_stop_never_runs_twice_with_a_dead_daemon() {
        a_slot_never_runs_twice(Some(Signal::SIGKILL));
    }

    #[test]
    fn root_fenced_slot_never_runs_twice_when_its_cut_off_node_is_removed() {
        let remove = async |test: &TestCluster, home: &str| {
            test.shoal("manager1", &format!("node rm {home}")).await;
            let nodes = test.shoal("manager1", "node ls --format {{.Hostname}}").await;
            assert!(nodes.contains("manager1") && !nodes.contains(home), "{nodes}");
        };
        a_replacement_waits_for_the_fence(remove, async |_| {});
    }

    #[test]
    fn root_fenced_slot_never_runs_twice_when_the_heartbeat_period_is_raised() {
        let slow_down = async |test: &TestCluster, _: &str| {
            test.shoal("manager1", "swarm update --dispatcher-heartbeat 5s").await;
        };
        // Each change makes the leader decide again how long the replacement has to wait.
        let mut changes = 0;
        a_replacement_waits_for_the_fence(slow_down, async |test| {
            changes += 1;
            test.shoal("manager1", &format!("svc update -d --label-add change={changes} db")).await;
        });
    }

    #[test]
    fn root_fenced_slot_of_a_removed_node_that_was_declared_off_does_not_wait_for_the_fence() {
        with_cluster(1, 2, async |test| {
            test.set_labels(json!({ "shoal.fence-timeout": "1h" })).await;
            let (home, other) = fenced_replica(test).await;
            test.cluster_mut().host_mut(home).unwrap().kill().await.unwrap();
            test.wait_status(home, "Down").await;
            test.shoal("manager1", &format!("node declare-off {home}")).await;
            test.shoal("manager1", &format!("node rm {home}")).await;
            eventually("the replacement runs", async || match sleepers(test, other) {
                1 => Ok(()),
                count => Err(format!("{count} tasks on {other}")),
            })
            .await;
        });
    }
}
