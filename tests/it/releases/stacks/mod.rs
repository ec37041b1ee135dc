//! Secrets, configs and jobs, and the stacks that are made of them.

use crate::harness::on_host::on_host;
use crate::harness::{TestCluster, eventually, script, with_cluster};
use shoal_playground::DaemonOptions;

/// `within SERVICE COMMAND…` runs in the service's newest container.
const PRELUDE: &str = r#"
within() { name=$1; shift; shoal exec "$(shoal ps -q -f name=$name | head -1)" "$@"; }
service() { shoal svc create -q --no-resolve-image --stop-signal KILL --name "$@"; }
"#;

#[test]
fn root_secret_stays_in_the_memory_of_its_node_and_outlives_the_daemon() {
    with_cluster(1, 1, async |test| {
        let script = r#"
            printf hunter2 | shoal secret create pw -
            service db --constraint node.role==worker --secret src=pw,uid=7,gid=8,mode=0460 busybox sleep 1000
            refused 'in use by the following service: db' shoal secret rm pw
            is '{"Labels":{},"Name":"pw"}' shoal secret inspect -f '{{json .Spec}}' pw
            no_match /secrets/ /proc/mounts"#;
        play(test, script).await;
        let first = reader(test, "").await;
        let worker = test.cluster().host("worker1").unwrap();
        let leaks = "test -d \"$0/pg/hosts/worker1/data\" && ! find \"$0\" -xdev -type f -exec grep -lE 'hunter2|aHVudGVyMg' {} + | grep . >&2";
        worker.run(["sh", "-c", leaks, test.dir().to_str().unwrap()]).await.unwrap();

        // The worker's daemon replaces a killed container automatically, although it has not heard
        // from a manager since it started.
        let options = DaemonOptions { args: Vec::new() };
        test.cluster_mut().host_mut("manager1").unwrap().kill_daemon().await.unwrap();
        let worker = test.cluster_mut().host_mut("worker1").unwrap();
        worker.kill_daemon().await.unwrap();
        worker.start_daemon(&options).await.unwrap();
        worker.shoal(["kill", &first]).await.unwrap();
        let second = reader(test, &first).await;

        // A reboot wipes the files of the secrets, so the task waits for a manager.
        let worker = test.cluster_mut().host_mut("worker1").unwrap();
        worker.kill().await.unwrap();
        worker.start(&options).await.unwrap();
        test.cluster_mut().host_mut("manager1").unwrap().start_daemon(&options).await.unwrap();
        reader(test, &second).await;

        play(test, "shoal svc rm db; shoal secret rm pw").await;
        let worker = test.cluster().host("worker1").unwrap();
        eventually("the files are gone", async || {
            let gone = worker.run(["sh", "-c", "! grep /secrets/ /proc/mounts"]).await;
            gone.map_err(|err| err.to_string())
        })
        .await;
    });
}

#[test]
fn root_new_versions_roll_roll_back_or_arrive_in_place() {
    let script = script!("stacks.sh", "new_versions");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_rollback_passes_over_scaling() {
    let script = script!("changes.sh", "scaled");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_secret_stays_while_a_rollback_needs_it() {
    let script = script!("changes.sh", "rotation");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_command_fails_if_another_update_overtakes_it() {
    let script = script!("changes.sh", "overtaken");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_file_that_docker_runs_is_deployed_with_warnings() {
    let script = script!("stacks.sh", "odd_file");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_worker_mounts_an_image_that_only_the_manager_has() {
    let script = script!("stacks.sh", "mounted_image");
    with_cluster(1, 1, async |test| {
        test.allow_slow_restarts().await;
        play(test, script).await;
    });
}

#[test]
fn root_jobs_complete_run_again_and_fail() {
    let script = script!("stacks.sh", "repeated_jobs");
    with_cluster(1, 0, async |test| {
        play(test, script).await;
        let told = test.docker_script("docker service update --force work").await;
        assert!(told.contains("job complete"), "{told}");
    });
}

#[test]
fn root_docker_deploys_a_stack_twice_and_removes_it() {
    let stack = r#"
version: "3.8"
services:
  web:
    image: busybox
    command: sleep 1000
    stop_signal: SIGKILL
    secrets: [key]
    configs: [{source: page, target: /www/page}]
    deploy: {rollback_config: {parallelism: 0}}
secrets: {key: {file: ./key}}
configs: {page: {file: ./page}}
"#;
    with_cluster(1, 0, async |test| {
        for (name, text) in [("stack.yml", stack), ("key", "a"), ("page", "b")] {
            std::fs::write(test.dir().join(name), text).unwrap();
        }
        let deploy = "docker stack deploy --resolve-image never -c stack.yml shop";
        test.docker_script(deploy).await;
        play(test, "soon is ab within shop_web cat /run/secrets/key /www/page").await;
        test.docker_script(deploy).await;
        let lists =
            "for it in ls 'services shop' 'ps shop'; do docker stack $it --format {{.Name}}; done";
        assert_eq!(test.docker_script(lists).await, "shop\nshop_web\nshop_web.1\n");
        test.docker_script("docker stack rm shop").await;
        let left = "docker secret ls -q; docker config ls -q; docker network ls -qf name=shop";
        assert_eq!(test.docker_script(left).await, "");
    });
}

#[test]
fn root_stack_is_deployed_in_order_updated_and_removed() {
    with_cluster(1, 0, async |test| play(test, include_str!("life.sh")).await);
}

#[test]
fn root_a_deployment_makes_up_for_the_restart_that_a_failed_one_left_out() {
    let script = script!("stacks.sh", "missed_restart");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_deployment_runs_a_job_only_if_its_plan_says_so() {
    let script = script!("stacks.sh", "planned_jobs");
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_docker_and_shoal_take_over_each_others_stacks() {
    with_cluster(1, 0, async |test| {
        for (name, text) in [("stack.yml", include_str!("swarm.yaml")), ("key", "a"), ("page", "b")]
        {
            std::fs::write(test.dir().join(name), text).unwrap();
        }
        let specs =
            "docker service inspect -f '{{json .Spec}} {{.PreviousSpec}}' shop_web shop_agent";
        for docker_first in [true, false] {
            let mut seen = Vec::new();
            for by_docker in [docker_first, !docker_first] {
                match by_docker {
                    true => drop(test.docker_script("docker stack deploy -c stack.yml shop").await),
                    false => play(test, "shoal stack deploy -d -c stack.yml shop").await,
                }
                seen.push(test.docker_script(specs).await);
            }
            assert_eq!(seen[0], seen[1]);
            match docker_first {
                true => play(test, "shoal stack rm shop").await,
                false => drop(test.docker_script("docker stack rm shop").await),
            }
            let left =
                "for it in service secret config network; do docker $it ls -qf name=shop; done";
            assert_eq!(test.docker_script(left).await, "");
        }
    });
}

pub(crate) async fn play(test: &TestCluster, script: &str) {
    on_host(test, &format!("{PRELUDE}{script}")).await;
}

/// Waits for a container on the worker other than `former`, and checks its secret.
async fn reader(test: &TestCluster, former: &str) -> String {
    let id = eventually("a new container runs", async || {
        let id = test.shoal("worker1", "ps -q").await.trim().to_owned();
        if id.is_empty() || id == former { Err(id) } else { Ok(id) }
    })
    .await;
    let look = "cd /run/secrets; stat -c %u:%g:%a pw; stat -fc %T pw; echo x >pw || cat pw";
    let seen = test.cluster().host("worker1").unwrap().shoal(["exec", &id, "sh", "-c", look]).await;
    assert_eq!(seen.unwrap(), "7:8:460\ntmpfs\nhunter2");
    id
}

mod long {
    use super::*;

    #[test]
    fn root_example_stacks_are_deployed_updated_and_removed() {
        let examples = concat!("examples=", env!("CARGO_MANIFEST_DIR"), "/../examples\n");
        with_cluster(1, 2, async |test| {
            play(test, &format!("{examples}{}", include_str!("examples.sh"))).await;
        });
    }
}
