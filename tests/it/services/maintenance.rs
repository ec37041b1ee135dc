//! The short commands for routine maintenance: `svc restart`, `node drain` and `node activate`.

use crate::harness::{eventually, with_cluster};
use crate::releases::updates::SLEEP;

#[test]
fn root_restart_replaces_every_task_and_keeps_the_settings() {
    with_cluster(1, 0, async |test| {
        let shoal = async |line: &str| test.shoal("manager1", line).await;
        shoal(&format!("svc create --name web --replicas 2 --update-monitor 100ms -e V=1 {SLEEP}"))
            .await;
        let tasks = "svc ps web -q --filter desired-state=running";
        let settings = "svc inspect web --format {{.Spec.TaskTemplate.ContainerSpec}}";
        let old = shoal(tasks).await;
        let before = shoal(settings).await;
        assert_eq!(shoal("svc restart --quiet web").await, "web\n");
        let new = shoal(tasks).await;
        assert_eq!((old.lines().count(), new.lines().count()), (2, 2));
        assert!(new.lines().all(|id| !old.contains(id)), "{old}\n{new}");
        assert_eq!(test.running("manager1", "web").await.len(), 2);
        assert_eq!(shoal(settings).await, before);
        assert!(test.refused("manager1", "svc restart absent").await.contains("absent not found"));
    });
}

#[test]
fn root_a_drained_node_loses_its_tasks_and_takes_new_ones_once_activated() {
    with_cluster(1, 1, async |test| {
        let shoal = async |line: &str| test.shoal("manager1", line).await;
        shoal(&format!("svc create -d --name web --replicas 2 {SLEEP}")).await;
        let on_worker = |rows: Vec<(_, String)>| rows.iter().filter(|it| it.1 == "worker1").count();
        assert_eq!(on_worker(test.wait_running("manager1", "web", 2).await), 1);

        assert_eq!(shoal("node drain worker1").await, "worker1\n");
        eventually("the worker's container has stopped", async || {
            let running = test.shoal("worker1", "ps -q").await;
            running.is_empty().then_some(()).ok_or(running)
        })
        .await;
        assert_eq!(on_worker(test.wait_running("manager1", "web", 2).await), 0);

        // An unknown name fails the command, but the other nodes are still activated.
        assert!(test.refused("manager1", "node activate absent worker1").await.contains("absent"));
        shoal("svc scale -d web=3").await;
        assert_eq!(on_worker(test.wait_running("manager1", "web", 3).await), 1);
    });
}
