//! A control plane outage does not affect the data plane: managers go away, and healthy tasks don't
//! notice.

use crate::harness::{TestCluster, eventually, with_cluster};

const SLEEP: &str = "--stop-signal SIGKILL busybox sleep 100000";
const ON_WORKER: &str = "--constraint node.hostname==worker1";

/// Inserts a row through the database's name and one through its published port, each time on a new
/// connection.
const WRITER: &str = "export PGPASSWORD=secret PGCONNECT_TIMEOUT=20
    until psql -h db -qc 'create table orders (at timestamp)'; do sleep 0.1; done >/dev/null 2>&1
    insert() { psql \"$@\" -qc 'insert into orders values (now())' && echo written || echo failed; }
    while [ ! -e /tmp/end ]; do insert -h db; insert -h $NODE -p 5400; sleep 0.05; done
    echo \"stored $(psql -h db -Atc 'select count(*) from orders')\"; exec sleep 1000";

async fn more_writes(test: &TestCluster, writer: &str) {
    let written = async || {
        let log = test.shoal("worker2", &format!("logs {writer}")).await;
        assert!(!log.contains("failed"), "{log}");
        log.matches("written").count()
    };
    let before = written().await;
    eventually("the database takes writes", async || {
        let now = written().await;
        (now >= before + 6).then_some(()).ok_or(format!("{now} after {before}"))
    })
    .await;
}

#[test]
fn root_a_task_with_nowhere_else_to_go_outlives_a_pulled_cable() {
    with_cluster(1, 1, async |test| {
        let services = ["bound", "pinned", "fenced"];
        let flags = ["--mount source=data,target=/data", "", "--on-partition stop"];
        let mut before = Vec::new();
        for (name, flags) in services.into_iter().zip(flags) {
            let line = format!("svc create --name {name} {ON_WORKER} {flags} {SLEEP}");
            test.shoal("manager1", &line).await;
            before.push(only(test, "worker1", name).await);
        }
        test.cluster().switch.set_cable("worker1", false).await.unwrap();
        test.wait_status("worker1", "Down").await;
        test.cluster().switch.set_cable("worker1", true).await.unwrap();
        for (name, before) in services.into_iter().zip(before) {
            wait_settled(test, name).await;
            assert_eq!(only(test, "worker1", name).await, before, "{name}");
        }
    });
}

/// Runs the client on `manager1`, with a script as the last argument.
async fn shoal_with(test: &TestCluster, line: &str, script: &str) {
    let words = line.split_whitespace().chain([script]);
    test.cluster().host("manager1").unwrap().shoal(words).await.unwrap();
}

/// The running containers of a service, as the host's own engine sees them.
async fn containers(test: &TestCluster, host: &str, service: &str) -> Vec<String> {
    let line = format!("ps -q --filter label=com.docker.swarm.service.name={service}");
    test.shoal(host, &line).await.lines().map(str::to_owned).collect()
}

/// Waits until a host runs one container of a service, and returns its id.
async fn only(test: &TestCluster, host: &str, service: &str) -> String {
    eventually(&format!("`{service}` runs on {host}"), async || {
        let found = <[String; 1]>::try_from(containers(test, host, service).await);
        found.map(|[id]| id).map_err(|found| format!("{found:?}"))
    })
    .await
}

/// Waits until `worker1` is back, and the service has one running task and no other.
async fn wait_settled(test: &TestCluster, service: &str) {
    test.wait_status("worker1", "Ready").await;
    eventually(&format!("`{service}` has only its first task"), async || {
        let line = format!("svc ps {service} --format {{{{.DesiredState}}}}");
        let shown = test.shoal("manager1", &line).await;
        (shown == "Running\n").then_some(()).ok_or(shown)
    })
    .await;
}

mod ci {
    use super::*;

    #[test]
    fn root_postgresql_serves_every_request_while_the_manager_is_away() {
        with_cluster(1, 2, async |test| {
            test.fence_quickly().await;
            let images = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/compose/images.sh");
            for worker in ["worker1", "worker2"] {
                let host = test.cluster().host(worker).unwrap();
                let client = format!("CLIENT={}", host.exe.display());
                let socket = format!("SHOAL_HOST=unix://{}", host.socket().display());
                host.run(["env", &client, &socket, "sh", images, "postgres"]).await.unwrap();
            }
            test.shoal("manager1", "network create -d overlay shop").await;
            let create = "svc create -d --no-resolve-image --network shop";
            let db = "--name db -p 5400:5432 -e POSTGRES_PASSWORD=secret \
                      --mount type=volume,source=data,target=/data example/postgres";
            test.shoal("manager1", &format!("{create} {ON_WORKER} {db}")).await;
            let address = test.cluster().host("worker2").unwrap().address;
            let writer = format!(
                "{create} --name writer --constraint node.hostname==worker2 -e NODE={address} example/postgres sh -c"
            );
            shoal_with(test, &writer, WRITER).await;
            let create =
                format!("svc create --name clock --on-partition stop {ON_WORKER} busybox sh -c");
            shoal_with(
                test,
                &create,
                "trap 'echo signalled; exit' TERM; while true; do sleep 0.1; done",
            )
            .await;
            let [db, clock] =
                [only(test, "worker1", "db").await, only(test, "worker1", "clock").await];
            let writer = only(test, "worker2", "writer").await;
            more_writes(test, &writer).await;

            // The fenced task serves as a timer: once it has stopped, every lease in the cluster
            // has expired.
            test.cluster_mut().host_mut("manager1").unwrap().kill().await.unwrap();
            eventually("the fenced task gets its stop signal", async || {
                let log = test.shoal("worker1", &format!("logs {clock}")).await;
                log.contains("signalled").then_some(()).ok_or(log)
            })
            .await;
            more_writes(test, &writer).await;
            test.cluster_mut().reboot("manager1").await.unwrap();
            eventually("the fenced task runs again", async || {
                let again = containers(test, "worker1", "clock").await;
                (again.len() == 1 && again[0] != clock).then_some(()).ok_or(format!("{again:?}"))
            })
            .await;

            // Kill only the daemon of the database's node. The manager then considers the whole
            // node dead.
            test.cluster_mut().host_mut("worker1").unwrap().kill_daemon().await.unwrap();
            test.wait_status("worker1", "Down").await;
            more_writes(test, &writer).await;
            test.cluster_mut().restart_daemon("worker1").await.unwrap();
            wait_settled(test, "db").await;
            more_writes(test, &writer).await;

            test.shoal("worker2", &format!("exec {writer} touch /tmp/end")).await;
            let log = eventually("the writer has counted the rows", async || {
                let log = test.shoal("worker2", &format!("logs {writer}")).await;
                if log.contains("stored") { Ok(log) } else { Err(log) }
            })
            .await;
            assert!(!log.contains("failed"), "{log}");
            assert!(
                log.ends_with(&format!("stored {}\n", log.matches("written").count())),
                "{log}"
            );
            assert_eq!(only(test, "worker1", "db").await, db);
        });
    }

    #[test]
    fn root_nothing_is_replaced_when_most_nodes_become_unreachable_at_once() {
        with_cluster(1, 3, async |test| {
            test.shoal("manager1", &format!("svc create --name web --replicas 4 {SLEEP}")).await;
            let tasks = async || test.shoal("manager1", "svc ps -q web").await;
            let before = tasks().await;
            test.cluster().switch.set_cable("manager1", false).await.unwrap();
            for worker in ["worker1", "worker2", "worker3"] {
                test.wait_status(worker, "Unknown").await;
            }
            let (_, _, warnings) = test.try_docker("manager1", &["info"]).await;
            assert!(warnings.contains("3 of 4 nodes became unreachable at once"), "{warnings}");
            test.cluster().switch.set_cable("manager1", true).await.unwrap();
            test.wait_ready(4).await;
            assert_eq!(tasks().await, before);
        });
    }

    #[test]
    fn root_a_node_that_reboots_without_managers_starts_the_tasks_of_its_volumes() {
        with_cluster(1, 1, async |test| {
            test.shoal_script(
                "echo tuned | shoal config create conf -; echo hidden | shoal secret create key -
                shoal network create -d overlay shop",
            )
            .await;
            for (name, flags) in [
                ("plain", "--network shop --restart-condition on-failure --restart-max-attempts 1"),
                ("configured", "--config conf"),
                ("secret", "--secret key"),
                ("fenced", "--on-partition stop"),
                ("unmounted", ""),
            ] {
                let mount = format!("--mount source={name},target=/data");
                let line = format!("svc create --name {name} {ON_WORKER} {mount} {flags} {SLEEP}");
                test.shoal("manager1", &line).await;
            }
            let plain = only(test, "worker1", "plain").await;
            test.shoal("worker1", &format!("exec {plain} touch /data/kept")).await;
            let volumes = test.cluster().host("worker1").unwrap().dir.join("data/volumes");
            for host in ["manager1", "worker1"] {
                test.cluster_mut().host_mut(host).unwrap().kill().await.unwrap();
            }
            std::fs::remove_dir_all(volumes.join("unmounted")).unwrap();

            // Reboot twice, to check that a reboot does not use up the restart attempts.
            for _ in 0..2 {
                test.cluster_mut().reboot("worker1").await.unwrap();
                let plain = only(test, "worker1", "plain").await;
                test.shoal("worker1", &format!("exec {plain} nslookup -type=a plain.")).await;
                assert_eq!(
                    test.shoal("worker1", &format!("exec {plain} ls /data")).await,
                    "kept\n"
                );
                let configured = only(test, "worker1", "configured").await;
                let config = test.shoal("worker1", &format!("exec {configured} cat /conf")).await;
                assert_eq!(config, "tuned\n");
                assert_eq!(test.shoal("worker1", "ps -q").await.lines().count(), 2);
            }
            test.cluster_mut().reboot("manager1").await.unwrap();
            for name in ["secret", "fenced"] {
                only(test, "worker1", name).await;
            }
            eventually("the missing volume is reported", async || {
                let output = test.shoal("manager1", "svc ps --no-trunc unmounted").await;
                output.contains("is missing on this node").then_some(()).ok_or(output)
            })
            .await;
            assert!(!volumes.join("unmounted").exists());
        });
    }

    #[test]
    fn root_the_costs_of_fencing_are_told_once() {
        with_cluster(1, 0, async |test| {
            let create = "service create -d --no-resolve-image --name solo -l shoal.on-partition=stop \
                          --update-order start-first --replicas 0 busybox";
            let (_, _, output) =
                test.try_docker("manager1", &Vec::from_iter(create.split_whitespace())).await;
            for words in ["stopped after 10s", "lose their quorum", "updated stop-first"] {
                assert!(output.contains(words), "{output}");
            }
            let (_, _, output) =
                test.try_docker("manager1", &["service", "update", "-d", "solo"]).await;
            assert_eq!(output, "");
        });
    }
}
