//! Processes, control groups and names that must not outlive their container or exec.

use super::{HOST, assert_has, attempt, sh, with_each_cgroup_version, with_host};
use crate::daemon::crashes::cgroups;
use crate::harness::{TestCluster, eventually, with_cluster};
use shoal_playground::DaemonOptions;

/// Changes its user as gosu does, which clears the parent-death signal.
const DATABASE: &str = "busybox busybox start-stop-daemon -S -c web -n none -a /bin/sleep -- 1000";

/// The processes in the container `box`, including zombies.
async fn processes(test: &TestCluster) -> Vec<String> {
    let listed = test.shoal(HOST, "exec box ps -o args").await;
    let others = listed.lines().skip(1).filter(|line| !["shoal-exec", "ps -o args"].contains(line));
    others.map(str::to_owned).collect()
}

/// The id and parent of each living [`DATABASE`] that has changed its user.
async fn databases(test: &TestCluster) -> Vec<(String, String)> {
    let host = test.cluster().host(HOST).unwrap();
    let listed = host.run(["ps", "-eo", "uid,pid,ppid,args"]).await.unwrap();
    let parse = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["1000", pid, parent, _, "1000"] => Some((pid.to_owned(), parent.to_owned())),
        _ => None,
    };
    listed.lines().filter_map(parse).collect()
}

async fn database(test: &TestCluster) -> (String, String) {
    eventually("the program has changed its user", async || {
        databases(test).await.pop().ok_or_else(|| "no such process".to_owned())
    })
    .await
}

async fn kill(test: &TestCluster, pid: &str) {
    test.cluster().host(HOST).unwrap().run(["kill", "-9", pid]).await.unwrap();
}

mod ci {
    use super::*;

    #[test]
    fn root_container_of_a_killed_shim_is_gone_before_its_end_is_reported() {
        with_each_cgroup_version(async |test| {
            for (flags, paused) in [("", false), ("--pid host", false), ("", true)] {
                test.shoal(HOST, &format!("run -d --name db {flags} {DATABASE}")).await;
                let (_, shim) = database(test).await;
                if paused {
                    test.docker(HOST, &["pause", "db"]).await;
                }
                kill(test, &shim).await;
                assert_eq!(test.docker(HOST, &["wait", "db"]).await.trim(), "255");
                assert_eq!(databases(test).await, [], "{flags}");
                let groups = cgroups(&test.cluster().host(HOST).unwrap().cgroup_parent);
                assert!(groups.is_empty(), "{groups:?}");
                test.shoal(HOST, "rm db").await;
            }
        });
    }

    #[test]
    fn root_fenced_task_dies_with_its_shim_when_the_daemon_is_dead_too() {
        with_cluster(1, 0, async |test| {
            test.shoal(HOST, &format!("svc create -d --name db --on-partition stop {DATABASE}"))
                .await;
            let (_, shim) = database(test).await;
            test.cluster_mut().host_mut(HOST).unwrap().kill_daemon().await.unwrap();
            kill(test, &shim).await;
            eventually("the program is gone", async || {
                let left = databases(test).await;
                if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
            })
            .await;
        });
    }

    #[test]
    fn root_names_of_ended_containers_do_not_fail_their_task() {
        with_cluster(1, 0, async |test| {
            test.shoal(HOST, &format!("svc create -d --name db --restart-delay 1ms {DATABASE}"))
                .await;
            test.wait_running(HOST, "db", 1).await;
            let first = attempt(test, "ps --format {{.Names}}", &[]).await;
            test.docker(HOST, &["create", "--name", &format!("{first}-r4"), "busybox", "true"])
                .await;
            for suffix in [1, 2, 3, 5] {
                if suffix == 3 {
                    let host = test.cluster_mut().host_mut(HOST).unwrap();
                    host.stop_daemon().await.unwrap();
                    host.start_daemon(&DaemonOptions::default()).await.unwrap();
                }
                kill(test, &database(test).await.0).await;
                eventually("the same task runs in its next container", async || {
                    let name = attempt(test, "ps --format {{.Names}}", &[]).await;
                    if name == format!("{first}-r{suffix}") { Ok(()) } else { Err(name) }
                })
                .await;
            }
        });
    }

    #[test]
    fn root_exec_takes_its_children_along_and_leaves_no_zombie() {
        with_host(async |test| {
            test.shoal(HOST, "run -d --name box busybox sleep 1000").await;
            let script = "trap '' HUP; exec >&- 2>&-; (sleep 1001; true) & sleep 1002 &";
            for line in ["exec box", "exec -t -u web box"] {
                sh(test, line, script).await;
                assert_eq!(processes(test).await, ["sleep 1000"]);
            }
        });
    }

    #[test]
    fn root_exec_ends_with_its_process_while_a_daemon_holds_its_output() {
        with_host(async |test| {
            test.shoal(HOST, "run -d --name box busybox sleep 1000").await;
            assert_eq!(sh(test, "exec box", "sleep 1001 & echo hi").await, "hi");
            let script = "trap '' HUP; busybox setsid sh -c 'touch /up; exec sleep 1002' & \
                          until rm /up 2>&-; do :; done; seq 30000";
            for line in ["exec box", "exec -t box"] {
                assert_eq!(sh(test, line, script).await.lines().count(), 30_000);
            }
            assert_eq!(processes(test).await, ["sleep 1000", "sleep 1002", "sleep 1002"]);
        });
    }

    #[test]
    fn root_health_check_takes_all_its_children_along() {
        with_host(async |test| {
            for (ending, timeout) in [("true", "20s"), ("wait", "500ms")] {
                // Only the first check starts children.
                let check = format!(
                    "mkdir /once || exit 0; busybox setsid sleep 1001 & sleep 1002 & {ending}"
                );
                let line = format!(
                    "run -d --name box --health-interval 100ms --health-timeout {timeout} --health-cmd"
                );
                attempt(test, &line, &[&check, "busybox", "sleep", "1000"]).await;
                eventually("the container is healthy and has one process", async || {
                    let status = attempt(test, "ps --format {{.Status}}", &[]).await;
                    let all = processes(test).await;
                    if status.contains("(healthy)") && all == ["sleep 1000"] {
                        Ok(())
                    } else {
                        Err(format!("{status}: {all:?}"))
                    }
                })
                .await;
                test.shoal(HOST, "rm -f box").await;
            }
        });
    }

    #[test]
    fn root_death_by_a_real_time_signal_is_noticed() {
        with_host(async |test| {
            test.shoal(HOST, "run -d --name box busybox sleep 1000").await;
            sh(test, "exec box", "kill -40 $$").await;
            for flag in ["--init", "--pid host"] {
                let id = sh(test, &format!("run -d {flag} busybox"), "kill -40 $$").await;
                assert_has(&attempt(test, "wait", &[&id]).await, "168");
            }
        });
    }

    #[test]
    fn root_exec_ends_although_it_stops_its_supervisor() {
        with_host(async |test| {
            test.shoal(HOST, "run -d --name box busybox sleep 1000").await;
            assert_eq!(sh(test, "exec box", "kill -STOP $PPID; echo done").await, "done");
        });
    }
}
