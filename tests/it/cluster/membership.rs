//! Joining, leaving, promotion and demotion.

use crate::harness::story::play;
use crate::harness::{TestCluster, eventually, inside, script, with_cluster, with_hosts};

#[test]
fn root_wrong_and_used_up_tokens_are_refused() {
    with_hosts(1, 2, &[], async |test| {
        test.shoal("manager1", "init").await;
        let address = test.cluster().host("manager1").unwrap().address.to_string();
        let token = test.shoal("manager1", "join-token -q worker").await;
        let token = token.trim();
        let wrong_secret = format!("{}{}", &token[..token.len() - 4], "zzzz");
        for wrong in ["nonsense", wrong_secret.as_str()] {
            let refusal = test.refused("worker1", &format!("join --token {wrong} {address}")).await;
            assert!(refusal.contains("token"), "{refusal}");
        }
        // With another cluster's token, the digest of the root certificate does not match, so the
        // secret is never sent.
        let (prefix, rest) = token.split_at("SHTKN-1-".len());
        let flipped = if rest.starts_with('1') { "2" } else { "1" };
        let other = format!("{prefix}{flipped}{}", &rest[1..]);
        test.refused("worker1", &format!("join --token {other} {address}")).await;

        test.shoal("manager1", "join-token --rotate --uses 1 -q worker").await;
        let old = test.refused("worker1", &format!("join --token {token} {address}")).await;
        assert!(old.contains("token"), "{old}");
        let fresh = test.shoal("manager1", "join-token -q worker").await;
        test.shoal("worker1", &format!("join --token {} {address}", fresh.trim())).await;
        let refusal =
            test.refused("worker2", &format!("join --token {} {address}", fresh.trim())).await;
        assert!(refusal.contains("already been used"), "{refusal}");
        test.wait_ready(2).await;
    });
}

#[test]
fn root_promotion_and_demotion_change_the_quorum_and_the_last_one_is_refused() {
    with_cluster(1, 2, async |test| {
        let refusal = test.refused("manager1", "node demote manager1").await;
        assert!(refusal.contains("last manager") || refusal.contains("quorum"), "{refusal}");
        for name in ["worker1", "worker2"] {
            test.shoal("manager1", &format!("node promote {name}")).await;
            eventually("it is a manager", async || {
                let line = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
                let shown = test.shoal("manager1", line).await;
                if shown.contains(&format!("{name}:Reachable")) { Ok(()) } else { Err(shown) }
            })
            .await;
        }
        // The newly promoted managers serve API requests.
        test.shoal("worker1", "svc create -d --name web --replicas 0 busybox").await;
        assert_eq!(test.shoal("worker2", "svc ls --format {{.Name}}").await, "web\n");

        test.shoal("worker1", "node demote worker2").await;
        eventually("it is a worker", async || {
            let line = "node ls --format {{.Hostname}}:{{.ManagerStatus}}";
            let shown = test.shoal("manager1", line).await;
            if shown.lines().any(|line| line == "worker2:") { Ok(()) } else { Err(shown) }
        })
        .await;
        eventually("it says so itself", async || match test.try_shoal("worker2", "svc ls").await {
            Err(error) if error.to_string().contains("not a swarm manager") => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    });
}

#[test]
fn root_a_manager_that_is_demoted_and_promoted_while_it_is_cut_off_gets_its_vote_back() {
    with_cluster(3, 0, async |test| play(test, "cluster/unheard_demotion", &[]).await);
}

#[test]
fn root_a_new_manager_that_nobody_reaches_costs_no_quorum() {
    with_hosts(1, 1, &[], async |test| {
        test.shoal("manager1", "init").await;
        let address = test.cluster().host("manager1").unwrap().address;
        let token = test.shoal("manager1", "join-token -q manager").await;
        let [a, b, c, _] = address.octets();
        let join = format!("join --token {token} --advertise-addr {a}.{b}.{c}.250 {address}");
        test.shoal("worker1", &join).await;
        let shows = async |wanted: &str| {
            let line = "node ls -f name=worker1 --format {{.Status}}:{{.ManagerStatus}}";
            let shown = test.shoal("manager1", line).await;
            if shown.trim() == wanted { Ok(()) } else { Err(shown) }
        };
        eventually("it waits for its vote", async || shows("Ready:Unreachable").await).await;
        test.shoal("manager1", "svc create -d --name web --replicas 0 busybox").await;
        test.shoal("manager1", "node demote worker1").await;
        eventually("it is a worker", async || shows("Ready:").await).await;
    });
}

#[test]
fn root_removed_node_ends_its_tasks_and_says_how_it_can_return() {
    with_cluster(1, 1, async |test| {
        let line = "svc create --name all --mode global --publish 8080:80 --stop-signal SIGKILL busybox sleep 100000";
        test.shoal("manager1", line).await;
        let host = test.cluster_mut().host_mut("worker1").unwrap();
        host.kill().await.unwrap();
        eventually("it can be removed", async || {
            let removed = test.try_shoal("manager1", "node rm worker1").await;
            removed.map(drop).map_err(|err| err.to_string())
        })
        .await;
        test.cluster_mut().reboot("worker1").await.unwrap();
        eventually("it has heard that it was removed", async || {
            let info = test.shoal("worker1", "info").await;
            let is_shown =
                info.contains("removed from the cluster") && info.contains("leave --force");
            if is_shown { Ok(()) } else { Err(info) }
        })
        .await;
        eventually("its containers are gone", async || {
            let left = test.shoal("worker1", "ps -a -q").await;
            if left.is_empty() { Ok(()) } else { Err(left) }
        })
        .await;
        test.shoal("worker1", "leave --force").await;
        let token = test.shoal("manager1", "join-token -q worker").await;
        let address = test.cluster().host("manager1").unwrap().address;
        let join = format!("join --token {} {address}", token.trim());
        test.shoal("worker1", &join).await;
        test.wait_ready(2).await;
        test.wait_running("manager1", "all", 2).await;
    });
}

#[test]
fn root_worker_leaves_and_can_join_again() {
    with_cluster(1, 1, async |test| {
        let line = "svc create --name web --replicas 2 --stop-signal SIGKILL busybox sleep 100000";
        test.shoal("manager1", line).await;
        test.shoal("worker1", "leave").await;
        eventually("its containers are gone", async || {
            let left = test.shoal("worker1", "ps -a -q").await;
            if left.is_empty() { Ok(()) } else { Err(left) }
        })
        .await;
        test.wait_running("manager1", "web", 2).await;
        let refusal = test.refused("worker1", "svc ls").await;
        assert!(refusal.contains("swarm manager"), "{refusal}");
        let token = test.shoal("manager1", "join-token -q worker").await;
        let address = test.cluster().host("manager1").unwrap().address;
        test.shoal("worker1", &format!("join --token {} {address}", token.trim())).await;
        let refusal = test.refused("manager1", "leave").await;
        assert!(refusal.contains("--force"), "{refusal}");
    });
}

#[test]
fn root_labels_that_are_added_at_the_same_time_are_all_kept() {
    with_cluster(1, 0, async |test| {
        let lines: Vec<String> = (0..8)
            .map(|number| format!("node update --label-add place{number}=here manager1"))
            .collect();
        let added = lines.iter().map(|line| test.shoal("manager1", line));
        futures_util::future::join_all(added).await;
        let line = "node inspect --format {{.Spec.Labels}} manager1";
        let shown = test.shoal("manager1", line).await;
        for number in 0..8 {
            assert!(shown.contains(&format!("place{number}")), "{shown}");
        }
    });
}

#[test]
fn root_slot_of_a_leaving_node_runs_elsewhere_only_when_it_has_stopped() {
    a_slot_moves_once_it_has_stopped(async |test, home| {
        test.shoal(home, "leave").await;
    });
}

#[test]
fn root_slot_of_a_removed_node_runs_elsewhere_only_when_it_has_stopped() {
    a_slot_moves_once_it_has_stopped(async |test, home| {
        let line = format!("node rm --force {home}");
        test.shoal("manager1", &line).await;
    });
}

/// Calls `take_away` on the node of a task that is slow to stop, and checks that the replacement
/// starts only after that task has stopped.
fn a_slot_moves_once_it_has_stopped(take_away: impl AsyncFnOnce(&TestCluster, &str)) {
    with_cluster(1, 2, async |test| {
        let shared = test.dir().join("shared");
        std::fs::create_dir(&shared).unwrap();
        let mount = format!("type=bind,source={},target=/shared", shared.display());
        let script = "test -e /shared/running && touch /shared/twice; touch /shared/running; \
                      trap 'sleep 2; rm /shared/running; exit 0' TERM; while true; do sleep 0.1; done";
        let create = "svc create --name db --constraint node.role==worker --mount";
        let words = create.split_whitespace();
        let words = words.chain([mount.as_str(), "busybox", "sh", "-c", script]);
        let host = test.cluster().host("manager1").unwrap();
        host.shoal(words).await.unwrap();
        let home = test.wait_running("manager1", "db", 1).await[0].1.clone();
        take_away(test, &home).await;
        eventually("the slot runs elsewhere", async || {
            let rows = test.running("manager1", "db").await;
            let moved = rows.len() == 1 && rows[0].1 != home && shared.join("running").exists();
            if moved { Ok(()) } else { Err(format!("{rows:?}")) }
        })
        .await;
        assert!(!shared.join("twice").exists(), "the slot ran twice");
    });
}

#[test]
fn root_node_returns_when_its_address_is_free_after_the_start_of_its_daemon() {
    with_cluster(1, 1, async |test| {
        let host = test.cluster_mut().host_mut("worker1").unwrap();
        host.kill_daemon().await.unwrap();
        let taken =
            inside(&host.netns.clone(), || std::net::UdpSocket::bind("0.0.0.0:2377").unwrap());
        test.cluster_mut().restart_daemon("worker1").await.unwrap();
        let line = "info --format {{.Swarm.LocalNodeState}}";
        eventually("the node says that it can't return", async || {
            match test.shoal("worker1", line).await {
                state if state == "error\n" => Ok(()),
                state => Err(state),
            }
        })
        .await;
        drop(taken);
        eventually("the node is back", async || match test.shoal("worker1", line).await {
            state if state == "active\n" => Ok(()),
            state => Err(state),
        })
        .await;
        test.wait_ready(2).await;
    });
}

#[test]
fn root_failed_join_is_repeated_with_the_same_token_by_the_same_node() {
    with_hosts(1, 1, &[], async |test| {
        test.shoal("manager1", "init").await;
        test.shoal("manager1", "join-token --rotate --uses 1 -q worker").await;
        let token = test.shoal("manager1", "join-token -q worker").await;
        let address = test.cluster().host("manager1").unwrap().address;
        let join = format!("join --token {} {address}", token.trim());
        // Put a file in place of the agent's directory, so that the node gets its certificate but
        // can't start its agent.
        let agent = test.cluster().host("worker1").unwrap().dir.join("data/agent");
        std::fs::write(&agent, "in the way").unwrap();
        let refusal = test.refused("worker1", &join).await;
        assert!(refusal.contains("assignments"), "{refusal}");

        std::fs::remove_file(&agent).unwrap();
        test.shoal("worker1", &join).await;
        test.wait_ready(2).await;
        let nodes = test.shoal("manager1", "node ls -q").await;
        assert_eq!(nodes.lines().count(), 2, "{nodes}");
    });
}

#[test]
fn root_a_client_that_watches_does_not_keep_the_port_of_a_cluster_that_was_left() {
    crate::harness::on_host::play(script!("membership.sh", "leave_while_watched"));
}
