//! Updates that go wrong, or meet machines that are off.

use crate::harness::{TestCluster, eventually, with_cluster};

/// A sleep command that stops promptly. It uses SIGKILL, because a busybox applet as process 1
/// ignores the default stop signal.
pub(crate) const SLEEP: &str = "--stop-signal SIGKILL busybox sleep 100000";

#[test]
fn root_update_to_an_image_that_is_not_there_stops_nothing_and_is_no_success() {
    with_cluster(1, 0, async |test| {
        for (name, action) in [("one", "pause"), ("two", "rollback")] {
            let create = format!("svc create --name {name} --update-failure-action {action}");
            test.shoal("manager1", &format!("{create} {SLEEP}")).await;
        }
        let before = test.shoal("manager1", "ps -q").await;
        let update = "svc update --no-resolve-image --image 127.0.0.1:9/typo:1";
        let refusal = test.refused("manager1", &format!("{update} one")).await;
        assert!(refusal.contains("update paused: 1 task") && refusal.contains("typo"), "{refusal}");
        let refusal = test.refused("manager1", &format!("{update} two")).await;
        assert!(
            refusal.contains("update rolled back: 1 task") && refusal.contains("typo"),
            "{refusal}"
        );
        let refusal = test.refused("manager1", "svc rollback two").await;
        assert!(refusal.contains("already running that spec"), "{refusal}");
        assert_eq!(test.shoal("manager1", "ps -q").await, before);

        // Recover from the paused update by rolling back.
        test.shoal("manager1", "svc rollback one").await;
        test.shoal("manager1", "svc scale one=2").await;
        let state = "svc inspect two --format {{.UpdateStatus.State}}";
        assert_eq!(test.shoal("manager1", state).await, "rollback_completed\n");
    });
}

#[test]
fn root_update_passes_over_a_machine_that_is_off() {
    with_cluster(1, 2, async |test| {
        let create = format!("svc create --name all --mode global {SLEEP}");
        test.shoal("manager1", &create).await;
        let host = test.cluster_mut().host_mut("worker1").unwrap();
        host.kill().await.unwrap();
        eventually("the node is down", async || {
            let line = "node ls --format {{.Hostname}}:{{.Status}}";
            let shown = test.shoal("manager1", line).await;
            let down = shown.contains("worker1:Down");
            if down { Ok(()) } else { Err(shown) }
        })
        .await;
        let update = "svc update --update-monitor 100ms --env-add V=2 all";
        test.shoal("manager1", update).await;
        let state = "svc inspect all --format {{.UpdateStatus.State}}";
        assert_eq!(test.shoal("manager1", state).await, "completed\n");
    });
}

#[test]
fn root_version_that_crashes_after_a_second_leaves_the_service_up() {
    with_cluster(1, 0, async |test| {
        // The monitor window is long, so that on a slow machine a late crash is not mistaken for a
        // success.
        for (name, options, survivors) in [
            ("stop", "--replicas 4", 3),
            ("start", "--replicas 2 --update-order start-first", 2),
            ("onward", "--replicas 2 --update-failure-action continue", 1),
        ] {
            let create =
                format!("svc create --name {name} {options} --update-monitor 20s -e T=100000");
            let program = ["--stop-signal", "SIGKILL", "busybox", "sh", "-c", "sleep $T; exit 1"];
            let host = test.cluster().host("manager1").unwrap();
            host.shoal(create.split(' ').chain(program)).await.unwrap();
            let before = containers(test, name).await;
            test.shoal("manager1", &format!("svc update -d --env-add T=1 {name}")).await;
            wait_for_update(test, name, "paused").await;
            let after = containers(test, name).await;
            assert_eq!(before.iter().filter(|id| after.contains(id)).count(), survivors, "{name}");
            let output = test.shoal("manager1", &format!("svc explain {name}")).await;
            assert!(
                output.contains("update paused") && output.contains("svc rollback"),
                "{output}"
            );
        }
    });
}

#[test]
fn root_update_keeps_the_limit_per_node_and_skips_replicas_without_a_node() {
    replaces_the_only_task("--replicas 3 --replicas-max-per-node 1");
}

#[test]
fn root_start_first_without_space_stops_the_old_task_first() {
    replaces_the_only_task("--update-order start-first -p mode=host,target=80,published=8080");
}

#[test]
fn root_update_that_fits_nowhere_stops_nothing_and_is_explained() {
    with_cluster(1, 0, async |test| {
        test.shoal("manager1", &format!("svc create --name web --replicas 2 {SLEEP}")).await;
        let before = containers(test, "web").await;
        test.shoal("manager1", "svc update -d --reserve-cpu 5000 web").await;
        eventually("the update is explained", async || {
            let output = test.shoal("manager1", "svc explain web").await;
            let words = ["update is stuck on `web.", "--reserve-cpu", "shoal svc rollback web"];
            if words.iter().all(|word| output.contains(word)) { Ok(()) } else { Err(output) }
        })
        .await;
        test.shoal("manager1", "svc rollback web").await;
        assert_eq!(containers(test, "web").await, before);
    });
}

fn replaces_the_only_task(options: &str) {
    with_cluster(1, 0, async |test| {
        test.shoal("manager1", &format!("svc create -d --name web {options} {SLEEP}")).await;
        test.wait_running("manager1", "web", 1).await;
        let before = containers(test, "web").await;
        test.shoal("manager1", "svc update -d --force --update-monitor 100ms web").await;
        wait_for_update(test, "web", "completed").await;
        let after = containers(test, "web").await;
        assert!(after.len() == 1 && after != before, "{before:?} became {after:?}");
    });
}

pub(crate) async fn containers(test: &TestCluster, service: &str) -> Vec<String> {
    let shown = test.shoal("manager1", &format!("ps -q --filter name={service}")).await;
    shown.lines().map(str::to_owned).collect()
}

pub(crate) async fn wait_for_update(test: &TestCluster, service: &str, state: &str) {
    eventually(&format!("the update of `{service}` is {state}"), async || {
        let line = format!("svc inspect {service} --format {{{{.UpdateStatus.State}}}}");
        let shown = test.shoal("manager1", &line).await;
        if shown.trim() == state { Ok(()) } else { Err(shown) }
    })
    .await;
}
