//! Secrets, configs and jobs, and the stacks that are made of them.

use crate::containers::flags::on_host;
use crate::harness::{TestCluster, eventually, with_cluster};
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
            fails 'in use by the following service: db' shoal secret rm pw
            is '{"Labels":{},"Name":"pw"}' shoal secret inspect -f '{{json .Spec}}' pw
            no_match /secrets/ /proc/mounts"#;
        play(test, script).await;
        let first = reader(test, "").await;
        let worker = test.cluster().host("worker1").unwrap();
        let leaks = "test -d \"$0/pg/hosts/worker1/data\" && ! find \"$0\" -xdev -type f -exec grep -lE 'hunter2|aHVudGVyMg' {} + | grep . >&2";
        worker.run(["sh", "-c", leaks, test.dir().to_str().unwrap()]).await.unwrap();

        // A local repair by a daemon that has never heard from a manager.
        let options = DaemonOptions { args: Vec::new() };
        test.cluster_mut().host_mut("manager1").unwrap().kill_daemon().await.unwrap();
        let worker = test.cluster_mut().host_mut("worker1").unwrap();
        worker.kill_daemon().await.unwrap();
        worker.start_daemon(&options).await.unwrap();
        worker.shoal(["kill", &first]).await.unwrap();
        let second = reader(test, &first).await;

        // A reboot takes the files, so the task waits for a manager.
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
    let script = r#"
        echo one | shoal secret create pw -
        echo '{{.Service.Name}}.{{.Task.Slot}} {{secret "pw"}}' | shoal config create --template-driver golang pw -
        fails 'no secret or config with that target' service web --config pw busybox true
        service web --secret pw --config pw --read-only --update-monitor 1s --update-failure-action rollback \
            busybox sh -c 'grep bad /pw && exit 1; trap "cat /pw >>/dev/shm/seen" HUP; while sleep 0.1; do :; done'
        state() { shoal svc inspect -f '{{.UpdateStatus.State}}' web; }
        is 'web.1 one' within web cat /pw
        echo two | shoal secret update pw -
        soon is completed state
        is 'web.1 two' within web cat /pw
        # The bad version fails while it is watched, however late it gets a processor.
        shoal svc update -d --update-monitor 10m --rollback-monitor 1s web
        echo bad | shoal secret update pw -
        soon is rollback_completed state
        shoal svc update -d --label-add a=b web
        is 'web.1 two' within web cat /pw
        before=$(shoal ps -q)
        echo 4 | shoal secret update --on-change signal=HUP pw -
        soon is 'web.1 4' within web cat /dev/shm/seen
        echo five | shoal secret update --on-change none pw -
        soon is 'five web.1 4' within web cat /run/secrets/pw /dev/shm/seen
        is $before shoal ps -q
        is 'pw 5' shoal secret ls -f name=p --format '{{.Name}} {{.Revision}}'
        shoal svc update -d --config-rm pw web
        shoal config rm pw
        fails 'config not found: pw' shoal svc rollback web"#;
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_file_that_docker_runs_is_deployed_with_warnings() {
    let script = r#"
        cat >odd.yaml <<'END'
services:
  db:
    image: busybox
    command: [
      sleep, "1000",
    ]
    stop_signal: SIGKILL
    container_name: shop-db
    environment: {A: '{{if eq .Task.Slot "1"}}first{{end}}'}
    configs: [choice]
    tmpfs: ["/t:uid=1"]
    volumes: ["/var/run/docker.sock:/socket"]
    deploy:
      restart_policy: {delay: 30s, max_attempts: 15, window: 15s}
  idle: {image: busybox, links: [db, "db:other"], deploy: {placement: {constraints: [node.id==none]}}}
configs:
  choice: {template_driver: golang, content: '{{if env "A"}}yes{{end}}'}
END
        shoal stack deploy -d -c odd.yaml s 2>said
        is 1 grep -c 'odd.yaml:8: `container_name`' said
        is 'WARNING: odd.yaml:14: `restart_policy`' sh -c 'grep "never reached" said | cut -d: -f1-4'
        soon is yes within s_db cat /choice
        is first within s_db sh -c 'echo $A'
        is 1 within s_db stat -c %u /t
        within s_db test -S /socket
        for name in shop-db other; do soon within s_db nslookup -type=a $name; done

        replicas() { shoal svc inspect -f '{{.Spec.Mode.Replicated.Replicas}}' s_idle; }
        shoal svc scale -d s_idle=3
        sed -i 's/idle: {/idle: {user: "1", /' odd.yaml
        shoal stack deploy -d -c odd.yaml s
        is 3 replicas
        sed -i 's/deploy: {placement/deploy: {replicas: 1, placement/' odd.yaml
        shoal stack deploy -d -c odd.yaml s
        is 1 replicas

        fails '--env-rm `B` matches nothing; present: `A`' shoal svc update -d --env-rm B s_db
        shoal svc update -d --config-rm /choice --restart-window 1s s_db 2>said
        grep 'never reached' said
        shoal config rm s_choice"#;
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_worker_mounts_an_image_that_only_the_manager_has() {
    let script = r#"
        mkdir -p site/www; echo hello >site/www/page
        tar -C site -cf site.tar www
        shoal import site.tar site:1
        echo 'services: {web: {image: busybox, command: sleep 1000, stop_signal: SIGKILL,
            deploy: {placement: {constraints: [node.role==worker]}},
            volumes: [{type: image, source: "site:1", target: /site, image: {subpath: www}}]}}' | tr -d '\n' >site.yaml
        shoal stack deploy -c site.yaml s
        is hello shoal svc exec s_web cat /site/page
        fails Read-only shoal svc exec s_web sh -c 'echo >/site/new'"#;
    with_cluster(1, 1, async |test| {
        test.allow_slow_restarts().await;
        play(test, script).await;
    });
}

#[test]
fn root_jobs_complete_run_again_and_fail() {
    let script = r#"
        mkdir out
        service work --mode replicated-job --replicas 3 --max-concurrent 1 --mount type=bind,src=$PWD/out,dst=/out \
            -e 'N={{.Task.Slot}}' busybox sh -c 'echo $N >>/out/log'
        is 'replicated job 0/0 (3/3 completed)' shoal svc ls --format '{{.Mode}} {{.Replicas}}'
        shoal svc update --label-add a=b work
        shoal svc update --force work
        is '1 2 3 1 2 3' cat out/log
        fails '1 of 1 tasks failed' service bad --mode global-job --restart-condition none busybox false"#;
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
    let script = r#"
        mkdir out
        cat >compose.yaml <<'END'
x-quick: &quick {image: busybox, stop_signal: SIGKILL}
services:
  migrate:
    <<: *quick
    command: test -e /out/ok
    environment: {V: $V}
    volumes: ["./out:/out"]
  db:
    <<: *quick
    command: sleep 1000
    environment: {V: $V}
    deploy: {update_config: {monitor: 100ms}}
  web:
    <<: *quick
    command: sleep 1000
    depends_on: {db: {condition: service_started, restart: true}, migrate: {condition: service_completed_successfully}}
    deploy: {update_config: {monitor: 100ms}}
END
        deploy() { echo V=$1 >.env; shoal stack deploy -c compose.yaml shop; }
        restarts() { shoal svc inspect -f '{{.Spec.TaskTemplate.ForceUpdate}}' shop_web; }
        touch out/ok; deploy 1
        rm out/ok; fails 'shop_web (not deployed)' deploy 2
        is 0 restarts
        touch out/ok; deploy 2
        is 1 restarts
        deploy 2
        is 1 restarts"#;
    with_cluster(1, 0, async |test| play(test, script).await);
}

#[test]
fn root_a_deployment_runs_a_job_only_if_its_plan_says_so() {
    let script = r#"
        mkdir out
        cat >compose.yaml <<'END'
x-job: &job
  image: busybox
  command: sh -c 'cat /run/secrets/key /page >>/out/$$NAME'
  secrets: [key]
  configs: [page]
  volumes: ["./out:/out"]
services:
  web: {image: busybox, command: sleep 1000, stop_signal: SIGKILL, secrets: [key], deploy: {update_config: {monitor: 100ms}}}
  once: {<<: *job, environment: {NAME: once}, deploy: {mode: replicated-job}}
  bills:
    <<: *job
    environment: {NAME: bills}
    depends_on: {web: {condition: service_started, restart: true}}
    deploy: {mode: replicated-job, labels: {shoal.schedule: "@yearly"}}
secrets: {key: {environment: V}}
configs: {page: {environment: V}}
END
        deploy() { echo V=$1 >.env; shift; shoal stack deploy -c compose.yaml "$@" shop; }
        has 'the job runs now' deploy 1 --plan
        deploy 1
        has 'replace   shop_web.1' deploy 2 --plan
        has 'service shop_once: no change' deploy 2 --plan
        has 'service shop_bills: no change' deploy 2 --plan
        deploy 2
        is 2 within shop_web cat /run/secrets/key
        is 11 cat out/once
        has 'the job runs now' shoal svc update --plan --force shop_bills
        shoal svc run-now shop_bills
        is 22 cat out/bills"#;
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
