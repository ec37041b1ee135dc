//! Nodes that leave: temporarily, with their containers, or permanently, from a damaged state.

use crate::harness::flow::netd_pid;
use crate::harness::{TestCluster, eventually, with_cluster, with_hosts};
use std::path::Path;

const SLEEP: &str = "--stop-signal KILL busybox sleep 1000";

#[test]
fn root_daemon_without_live_restore_reports_the_tasks_that_it_stops() {
    with_hosts(1, 1, &["--live-restore=false"], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(2).await;
        // With this long node timeout, the tasks are replaced in time only if the node itself
        // reports that it has stopped them.
        test.allow_slow_restarts().await;
        for flags in [
            "--name web --replicas 4",
            "--name picky --replicas 2 --restart-condition on-failure",
            "--name db --constraint node.role==worker --mount src=data,dst=/data",
        ] {
            test.shoal("manager1", &format!("svc create {flags} {SLEEP}")).await;
        }
        test.cluster_mut().host_mut("worker1").unwrap().stop_daemon().await.unwrap();
        let script = r#"
            shows() { want=$1; shift; [ "$(docker "$@" | sort | xargs)" = "$want" ]; }
            soon shows 'Disconnected Ready' node ls --format '{{.Status}}'
            soon shows 'db:0/1 picky:2/2 web:4/4' service ls --format '{{.Name}}:{{.Replicas}}'
            [ $(docker service ps web --format '{{.Node}} {{.CurrentState}}' | grep -c 'worker1 Shutdown') = 2 ]
        "#;
        test.shoal_script(script).await;
        assert_eq!(test.shoal("manager1", "ps -q").await.lines().count(), 6);
        test.cluster_mut().restart_daemon("worker1").await.unwrap();
        test.wait_running("manager1", "db", 1).await;
    });
}

/// The worker's links, routing rules and tables of the packet filter.
async fn network_objects(test: &TestCluster) -> String {
    let script = "ip -br link | cut -d' ' -f1; ip rule; ip route show table all type unreachable; nft list tables";
    test.cluster().host("worker1").unwrap().run(["sh", "-ec", script]).await.unwrap()
}

/// Damages the data root of a worker with a task, and expects `leave --force` to leave nothing of
/// the cluster.
fn leaves_nothing_after(damage: fn(&Path)) {
    with_cluster(1, 1, async |test| {
        test.shoal("worker1", "leave").await;
        let alone = network_objects(test).await;
        let token = test.shoal("manager1", "join-token -q worker").await;
        let manager = test.cluster().host("manager1").unwrap().address;
        test.shoal("worker1", &format!("join --token {token} {manager}")).await;
        let create = "svc create --name web --constraint node.role==worker -p 8080:80";
        test.shoal("manager1", &format!("{create} {SLEEP}")).await;
        assert_ne!(network_objects(test).await, alone);
        let host = test.cluster_mut().host_mut("worker1").unwrap();
        let netd = format!("/proc/{}/exe", netd_pid(host));
        host.kill_daemon().await.unwrap();
        damage(&host.dir.join("data"));
        test.cluster_mut().restart_daemon("worker1").await.unwrap();
        test.shoal("worker1", "leave --force").await;
        assert_eq!(network_objects(test).await, alone);
        assert_eq!(test.shoal("worker1", "ps -aq").await, "");
        eventually("netd has ended", async || match std::fs::read_link(&netd) {
            Ok(_) => Err("it runs".to_owned()),
            Err(_) => Ok(()),
        })
        .await;
        let refusal = test.refused("worker1", "leave --force").await;
        assert!(refusal.contains("not part of"), "{refusal}");
    });
}

#[test]
fn root_node_with_a_corrupt_certificate_leaves_nothing_behind() {
    leaves_nothing_after(|root| {
        crate::daemon::damage::rewrite(&root.join("certs/node.crt"), "rubbish")
    });
}

#[test]
fn root_node_without_its_certificates_leaves_nothing_behind() {
    leaves_nothing_after(|root| std::fs::remove_dir_all(root.join("certs")).unwrap());
}

#[test]
fn root_node_without_its_record_leaves_nothing_behind() {
    leaves_nothing_after(|root| std::fs::remove_file(root.join("node.json")).unwrap());
}
