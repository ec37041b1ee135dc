//! The daemon's log while other managers are away.

use crate::harness::{TestCluster, eventually, with_cluster};
use nix::sys::signal::Signal;

const LOST: &str = "manager is unreachable";
const BACK: &str = "manager is reachable again";

#[test]
fn root_a_lost_manager_is_logged_once_and_once_more_when_it_is_back() {
    with_cluster(3, 0, async |test| {
        eventually("all managers vote", async || {
            let shown = test.shoal("manager1", "node ls --format {{.ManagerStatus}}").await;
            if shown.matches("Reachable").count() == 2 { Ok(()) } else { Err(shown) }
        })
        .await;
        let leader = test.leader("manager1").await;
        let others: Vec<_> = ["manager1", "manager2", "manager3"]
            .into_iter()
            .filter(|name| *name != leader)
            .collect();
        let start = log(test, &leader).len();
        let logged = async |test: &TestCluster, message: &str, times: usize| {
            eventually(&format!("`{message}` is logged {times} times"), async || {
                let text = log(test, &leader).split_off(start);
                assert!(text.lines().count() < 40, "{text}");
                if text.matches(message).count() == times { Ok(()) } else { Err(text) }
            })
            .await;
        };
        for (gone, name) in others.iter().enumerate() {
            test.cluster_mut().host_mut(name).unwrap().kill_daemon().await.unwrap();
            logged(test, LOST, gone + 1).await;
        }
        test.cluster_mut().restart_daemon(others[0]).await.unwrap();
        logged(test, BACK, 1).await;
        logged(test, LOST, 2).await;
    });
}

#[test]
fn root_a_follower_logs_that_its_leader_is_back() {
    with_cluster(2, 0, async |test| {
        eventually("both managers vote", async || {
            let shown = test.shoal("manager1", "node ls --format {{.ManagerStatus}}").await;
            if shown.contains("Reachable") { Ok(()) } else { Err(shown) }
        })
        .await;
        for (signal, message) in [(Signal::SIGSTOP, LOST), (Signal::SIGCONT, BACK)] {
            test.cluster().host("manager1").unwrap().signal_daemon(signal).unwrap();
            eventually(message, async || {
                let text = log(test, "manager2");
                if text.contains(message) { Ok(()) } else { Err(text) }
            })
            .await;
        }
    });
}

fn log(test: &TestCluster, host: &str) -> String {
    std::fs::read_to_string(test.cluster().host(host).unwrap().log_path()).unwrap()
}
