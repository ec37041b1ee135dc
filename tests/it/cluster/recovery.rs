//! A cluster whose managers are lost: `--force-new-cluster`, backup and restore.

use crate::harness::{TestCluster, eventually, with_cluster};
use crate::security::ca::{SLEEP, start, stop, unlock};

async fn wait_shown(test: &TestCluster, line: &str, expected: &[&str]) {
    eventually(&format!("`{line}` shows {expected:?}"), async || {
        let shown = test.try_shoal("manager1", line).await.map_err(|err| err.to_string())?;
        let mut rows: Vec<_> = shown.lines().collect();
        rows.sort_unstable();
        if rows == expected { Ok(()) } else { Err(shown) }
    })
    .await;
}

const NODES: &str = "node ls --format {{.Hostname}}:{{.Status}}:{{.ManagerStatus}}";
const SERVICES: &str = "svc ls --format {{.Name}}";

#[test]
fn root_a_backup_brings_back_a_manager_that_lost_its_log_or_its_machine() {
    with_cluster(1, 1, async |test| {
        test.docker_script("printf hush-hush | docker secret create word -").await;
        let placed = "--secret word --constraint node.role==worker";
        test.shoal("manager1", &format!("svc create --name web {placed} {SLEEP}")).await;
        let container = test.shoal("worker1", "ps -q").await;
        let dir = test.dir().display().to_string();
        let files = format!("--key-file {dir}/key {dir}/backup");
        test.shoal("manager1", "swarm update --autolock").await;
        test.shoal("manager1", &format!("swarm backup {files}")).await;
        test.shoal("manager1", "swarm update --autolock=false").await;
        test.shoal("manager1", "svc create -d --name later --replicas 0 busybox").await;
        test.docker_script("if grep -q hush backup; then exit 1; fi; head -c -1 backup >cut").await;
        let cut = format!("swarm restore --dry-run --key-file {dir}/key {dir}/cut");
        assert!(test.refused("worker1", &cut).await.contains("damaged"));
        let restore = format!("swarm restore {files}");
        assert!(
            test.shoal("worker1", &format!("{restore} --dry-run"))
                .await
                .contains("Services: web\n")
        );
        assert!(test.refused("manager1", &restore).await.contains("leave the cluster first"));

        stop(test, "manager1").await;
        let data = test.cluster().host("manager1").unwrap().dir.join("data");
        crate::daemon::damage::cut_for_good(&data.join("raft/member"));
        crate::daemon::damage::cut_for_good(&data.join("certs/raft.key"));
        start(test, "manager1", "active").await;
        assert!(test.shoal("manager1", &restore).await.contains("SWMKEY-1-"));
        wait_shown(test, NODES, &["manager1:Ready:Leader", "worker1:Ready:"]).await;
        wait_shown(test, SERVICES, &["web"]).await;

        test.shoal("manager1", "leave --force").await;
        test.shoal("manager1", &restore).await;
        let key = test.shoal("manager1", "swarm unlock-key -q").await;
        stop(test, "manager1").await;
        start(test, "manager1", "locked").await;
        assert_eq!(unlock(test, "manager1", &key).await, "");
        test.shoal("manager1", "svc scale web=2").await;
        let containers = test.shoal("worker1", "ps -q").await;
        assert!(containers.contains(&container), "{containers}");
        let newer = containers.replace(&container, "");
        assert_eq!(
            test.shoal("worker1", &format!("exec {newer} cat /run/secrets/word")).await,
            "hush-hush"
        );
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_a_survivor_keeps_every_acknowledged_write_and_the_lost_managers_return_as_workers() {
        with_cluster(2, 0, async |test| {
            wait_shown(test, NODES, &["manager1:Ready:Leader", "manager2:Ready:Reachable"]).await;
            assert!(
                test.refused("manager2", "init --force-new-cluster")
                    .await
                    .contains("have a quorum")
            );
            test.shoal("manager1", &format!("svc create --name web --mode global {SLEEP}")).await;
            let container = test.shoal("manager2", "ps -q").await;
            test.shoal("manager1", "svc create -d --name last --replicas 0 busybox").await;
            // The survivor has the last entry, but has not stored that it is committed.
            for host in ["manager2", "manager1"] {
                test.cluster_mut().host_mut(host).unwrap().kill_daemon().await.unwrap();
            }
            start(test, "manager2", "active").await;
            let preview = test.shoal("manager2", "init --force-new-cluster --dry-run").await;
            assert!(preview.contains("Services: last, web\nDemoted:  manager1\n"), "{preview}");
            test.docker("manager2", &["swarm", "init", "--force-new-cluster"]).await;
            test.shoal("manager2", "svc create -d --name new --replicas 0 busybox").await;
            stop(test, "manager2").await;
            start(test, "manager2", "active").await;
            start(test, "manager1", "active").await;
            eventually("the former leader is a worker", async || {
                let shown = test
                    .docker("manager1", &["info", "--format", "{{.Swarm.ControlAvailable}}"])
                    .await;
                if shown.trim() == "false" { Ok(()) } else { Err(shown) }
            })
            .await;
            test.shoal("manager2", "node promote manager1").await;
            wait_shown(test, NODES, &["manager1:Ready:Reachable", "manager2:Ready:Leader"]).await;
            wait_shown(test, SERVICES, &["last", "new", "web"]).await;
            assert_eq!(test.shoal("manager2", "ps -q").await, container);
        });
    }
}
