//! Faults in the middle of an update: the service keeps what its settings promise, and the update
//! ends as it should.

use crate::daemon::full_disk::{fill, fill_rest, inside, on_small_disk};
use crate::harness::registry::{REGISTRY, Registry, Users, noise_layer};
use crate::harness::story::tell;
use crate::harness::{TestCluster, eventually, with_cluster, with_hosts};
use crate::releases::updates::{SLEEP, containers};

/// Creates `web`. A task is healthy once [`open`] was called with its `V`.
async fn create(test: &TestCluster, flags: &str) {
    open(test, 1);
    let line = format!(
        "svc create -q --name web -e V=1 --update-monitor 100ms {flags} --health-start-period 1h \
         --health-start-interval 200ms --mount type=bind,source={},target=/gate",
        test.dir().display()
    );
    let words = line.split_whitespace().chain(["--health-cmd", "test -e /gate/$V"]);
    test.cluster().host("manager1").unwrap().shoal(words.chain(SLEEP.split(' '))).await.unwrap();
}

fn open(test: &TestCluster, version: u32) {
    std::fs::write(test.dir().join(version.to_string()), "").unwrap();
}

/// Updates `web` to a version that is not healthy yet, and waits for its first task.
async fn begin_update(test: &TestCluster) {
    test.shoal("manager1", "svc update -d --env-add V=2 web").await;
    eventually("a new task starts", async || {
        let shown = test.shoal("manager1", "svc ps web --format {{.CurrentState}}").await;
        if shown.contains("Starting") { Ok(()) } else { Err(shown) }
    })
    .await;
}

/// Waits until the update reaches `state`. Checks on every poll that at least `floor` tasks serve.
async fn ends(test: &TestCluster, on: &str, floor: usize, state: &str) -> String {
    eventually(&format!("the update is {state}"), async || {
        let line = "svc inspect web --format {{.UpdateStatus.State}}:{{.UpdateStatus.Message}}";
        let shown = test.try_shoal(on, line).await.map_err(|err| err.to_string())?;
        let line = "svc ls --format {{.Replicas}}";
        let replicas = test.try_shoal(on, line).await.map_err(|err| err.to_string())?;
        let serving: usize = replicas.split('/').next().unwrap().parse().unwrap();
        assert!(serving >= floor, "{replicas}{shown}");
        if shown.starts_with(&format!("{state}:")) { Ok(shown) } else { Err(shown) }
    })
    .await
}

/// Waits until the host runs exactly `count` containers, all of that version.
async fn all_run(test: &TestCluster, host: &str, count: usize, version: u32) {
    eventually(&format!("{count} containers of version {version} run"), async || {
        let ids = test.shoal(host, "ps -q").await;
        let line = format!("inspect --format {{{{.Config.Env}}}} {ids}");
        let shown = test.try_shoal(host, &line).await.map_err(|err| err.to_string())?;
        let wanted = format!("V={version}");
        let found = shown.split([' ', '[', ']']).filter(|word| *word == wanted).count();
        if (found, ids.lines().count()) == (count, count) { Ok(()) } else { Err(shown) }
    })
    .await;
}

mod ci {
    use super::*;

    #[test]
    fn root_update_goes_on_when_the_leader_dies() {
        with_cluster(3, 0, async |test| {
            test.allow_slow_restarts().await;
            let leader = test.leader("manager1").await;
            let other = if leader == "manager1" { "manager2" } else { "manager1" };
            create(test, &format!("--replicas 3 --constraint node.hostname=={other}")).await;
            begin_update(test).await;
            test.cluster_mut().host_mut(&leader).unwrap().kill().await.unwrap();
            open(test, 2);
            ends(test, other, 2, "completed").await;
            all_run(test, other, 3, 2).await;
        });
    }

    #[test]
    fn root_update_goes_on_when_a_worker_dies() {
        with_cluster(1, 1, async |test| {
            test.allow_slow_restarts().await;
            create(test, "--replicas 4 --update-order start-first").await;
            let survivors = containers(test, "web").await.len();
            begin_update(test).await;
            test.cluster_mut().host_mut("worker1").unwrap().kill().await.unwrap();
            open(test, 2);
            ends(test, "manager1", survivors, "completed").await;
            all_run(test, "manager1", 4, 2).await;
        });
    }

    #[test]
    fn root_update_whose_health_never_comes_is_rolled_back_at_its_deadline() {
        with_cluster(1, 0, async |test| {
            test.allow_slow_restarts().await;
            // With an update delay of an hour, the rollback ends in time only if it follows the
            // rollback settings and not those of the update.
            let flags =
                "--update-delay 1h --update-failure-action rollback --rollback-monitor 100ms";
            create(test, &format!("--replicas 4 --update-parallelism 2 {flags}")).await;
            let before = containers(test, "web").await;
            test.shoal("manager1", "svc update -d --update-deadline 2s --env-add V=2 web").await;
            let said = ends(test, "manager1", 2, "rollback_completed").await;
            assert!(said.contains("no progress within the deadline of 2s"), "{said}");
            all_run(test, "manager1", 4, 1).await;
            let after = containers(test, "web").await;
            assert!(
                before.iter().filter(|id| after.contains(id)).count() >= 2,
                "{before:?} {after:?}"
            );
            let history = test.shoal("manager1", "svc history web --format {{.Rollout}}").await;
            assert_eq!(history, "completed\nfailed\ncompleted\n");
        });
    }

    #[test]
    fn root_ten_updates_in_a_row_end_with_the_last() {
        for (order, floor) in [("stop-first", 2), ("start-first", 3)] {
            with_cluster(1, 0, async |test| {
                test.allow_slow_restarts().await;
                create(test, &format!("--replicas 3 --update-order {order}")).await;
                for version in 2..=11 {
                    open(test, version);
                    test.shoal("manager1", &format!("svc update -d --env-add V={version} web"))
                        .await;
                    let serving = test.running("manager1", "web").await;
                    assert!(serving.len() >= floor, "{order}, version {version}: {serving:?}");
                }
                ends(test, "manager1", floor, "completed").await;
                all_run(test, "manager1", 3, 11).await;
            });
        }
    }

    #[test]
    fn root_update_to_an_image_that_vanishes_stops_nothing_and_resumes_when_it_is_back() {
        with_hosts(1, 0, &["--insecure-registry", REGISTRY], async |test| {
            test.cluster().join_all().await.unwrap();
            test.allow_slow_restarts().await;
            let registry = Registry::start(test, Users::Open).await;
            let (layer, _) = noise_layer("noise", 1_000);
            let digests = registry.push("app", "2", &[layer]);
            create(test, "--replicas 2").await;
            let before = containers(test, "web").await;
            let blob = registry.blob_file(digests.last().unwrap());
            let aside = test.dir().join("aside");
            std::fs::rename(&blob, &aside).unwrap();
            open(test, 2);
            let update = format!("svc update -d --image {REGISTRY}/app:2 --env-add V=2 web");
            test.shoal("manager1", &update).await;
            ends(test, "manager1", 2, "paused").await;
            assert_eq!(containers(test, "web").await, before);
            std::fs::rename(&aside, &blob).unwrap();
            test.shoal("manager1", "svc rollout resume -d web").await;
            ends(test, "manager1", 1, "completed").await;
            all_run(test, "manager1", 2, 2).await;
            registry.stop(test).await;
        });
    }

    #[test]
    fn root_update_on_a_full_disk_pauses_and_resumes_when_there_is_space() {
        with_cluster(1, 1, async |test| {
            test.allow_slow_restarts().await;
            on_small_disk(test, "worker1", 64 << 20).await;
            create(test, "--replicas 3 --constraint node.role==worker").await;
            let ballast = fill(&inside(test, "worker1", ""), 0);
            fill_rest(test, "worker1");
            open(test, 2);
            test.shoal("manager1", "svc update -d --update-deadline 3s --env-add V=2 web").await;
            ends(test, "manager1", 2, "paused").await;
            std::fs::remove_file(ballast).unwrap();
            test.shoal("manager1", "svc update -d --update-deadline 0s web").await;
            ends(test, "manager1", 2, "completed").await;
            all_run(test, "worker1", 3, 2).await;
        });
    }
}

mod long {
    use super::*;

    #[test]
    fn root_each_kind_of_update_keeps_its_promise_when_a_worker_or_the_leader_dies() {
        with_cluster(3, 2, async |test| {
            tell(test, "releases/faults worker_dies leader_dies", &[]).await
        });
    }

    #[test]
    fn root_each_kind_of_update_keeps_its_promise_without_health_image_space_or_rest() {
        with_hosts(3, 2, &["--insecure-registry", REGISTRY], async |test| {
            test.cluster().join_all().await.unwrap();
            test.wait_ready(5).await;
            let registry = Registry::start(test, Users::Open).await;
            let digests = registry.push("app", "2", &[noise_layer("noise", 1_000).0]);
            let blob = registry.blob_file(digests.last().unwrap()).display().to_string();
            let variables = [("IMAGE", format!("{REGISTRY}/app:2")), ("BLOB", blob)];
            let line = "releases/faults health_never_comes image_vanishes ten_updates disk_is_full";
            tell(test, line, &variables).await;
            registry.stop(test).await;
        });
    }
}
