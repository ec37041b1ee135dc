//! `cargo xtask upgrade`: five hosts under load change their version one by one, and change it
//! back.

use crate::harness::flow::{PORT, netd_pid};
use crate::harness::netcheck;
use crate::harness::story::play;
use crate::harness::{
    TestCluster, docker_program, eventually, other_version, replace_binary, shoal_program,
    with_program,
};
use crate::networks::flows::{Flows, Stage};
use serde_json::{Value, json};
use shoal_model::cluster::level::{FEATURE_LEVEL, HOLD_LABEL, V0_2};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

const WORKERS_FIRST: [&str; 5] = ["worker1", "worker2", "manager3", "manager2", "manager1"];
const MANAGERS_FIRST: [&str; 5] = ["manager1", "manager2", "manager3", "worker2", "worker1"];
const MIXED: [&str; 5] = ["manager2", "worker2", "manager1", "manager3", "worker1"];

/// Prints 1, 2, 3, … until the file `$0` exists, then exits with 7.
const COUNT: &str = "i=0; until [ -e $0 ]; do echo $((i+=1)); sleep 0.2; done; exit 7";
const WRITE_PERIOD: Duration = Duration::from_millis(50);

#[test]
#[ignore = "needs another version: `cargo xtask upgrade`"]
fn root_an_older_cluster_is_upgraded_and_downgraded_without_a_loss() {
    let old = other_version("SHOAL_OLD");
    let this = shoal_program();
    with_program(old.clone(), 3, 2, &[], async |test| {
        let mut run = Run::start(test).await;
        let old_level = level(run.test).await;
        play(run.test, "security/team/upgraded before", &[]).await;
        run.test
            .shoal("manager1", &format!("node update --label-add {HOLD_LABEL}=1 worker1"))
            .await;
        run.install(&this, &WORKERS_FIRST).await;
        assert_eq!(level(run.test).await, old_level, "the label holds the level");
        run.install(&old, &MIXED).await;
        run.test.shoal("manager1", &format!("node update --label-rm {HOLD_LABEL} worker1")).await;
        run.install(&this, &MANAGERS_FIRST).await;
        wait_for_level(run.test, FEATURE_LEVEL).await;
        play(run.test, "security/team/upgraded after", &[]).await;
        run.finish().await;
    });
}

#[test]
#[ignore = "needs another version: `cargo xtask upgrade`"]
fn root_an_older_cluster_keeps_its_routes_copies_backups_and_alerts() {
    let old = other_version("SHOAL_OLD");
    let variables = [("OLD", old.display().to_string()), ("LEVEL", FEATURE_LEVEL.to_string())];
    with_program(old, 3, 2, &[], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(5).await;
        play(test, "upgrades/upgraded_shop", &variables).await;
    });
}

#[test]
#[ignore = "needs another version: `cargo xtask upgrade`"]
fn root_an_older_cluster_continues_its_updates_and_its_drain() {
    let old = other_version("SHOAL_OLD");
    let variables = [("OLD", old.display().to_string()), ("LEVEL", FEATURE_LEVEL.to_string())];
    with_program(old, 3, 2, &[], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(5).await;
        play(test, "upgrades/under_way", &variables).await;
    });
}

#[test]
#[ignore = "needs another version: `cargo xtask upgrade`"]
fn root_an_older_cluster_keeps_its_data_and_users_when_its_files_are_deployed_again() {
    let old = other_version("SHOAL_OLD");
    let variables = [("OLD", old.display().to_string()), ("LEVEL", FEATURE_LEVEL.to_string())];
    with_program(old, 3, 0, &[], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(3).await;
        if level(test).await < u64::from(V0_2) {
            println!("skipped: this test needs users, which came with 0.2.0");
            return;
        }
        play(test, "upgrades/deployed_again", &variables).await;
    });
}

#[test]
#[ignore = "needs another version: `cargo xtask upgrade`"]
fn root_fields_of_the_next_version_are_used_once_the_last_node_has_it() {
    let this = shoal_program();
    let next = other_version("SHOAL_NEXT");
    with_program(this.clone(), 3, 2, &[], async |test| {
        let mut run = Run::start(test).await;
        run.install(&next, &MIXED[..4]).await;
        let refusal = create_owned(run.test, "manager1").await;
        assert!(refusal.contains("upgrade or remove `worker1`"), "{refusal}");
        let info = get(run.test, "manager1", "/info").await;
        assert!(info["Warnings"].to_string().contains("upgrade or remove `worker1`"), "{info}");
        let tasks = get(run.test, "manager1", "/tasks").await.to_string();
        assert!(!tasks.contains("run for"), "a field above the level was stored: {tasks}");

        run.install(&this, &MANAGERS_FIRST[..4]).await;
        run.install(&next, &WORKERS_FIRST).await;
        wait_for_level(run.test, FEATURE_LEVEL + 1).await;
        let created = create_owned(run.test, "manager1").await;
        assert!(created.contains("\"ID\""), "{created}");
        run.test.wait_running("manager1", "owned", 1).await;
        // The managers are restarted, so that this time the new fields are read from their disks.
        run.install(&next, &MANAGERS_FIRST[..3]).await;
        assert_eq!(
            get(run.test, "manager2", "/services/owned").await["Spec"]["Labels"]["owned-by"],
            "ops"
        );
        let tasks = get(run.test, "manager3", "/tasks").await.to_string();
        assert!(tasks.contains("run for `ops`"), "{tasks}");
        run.finish().await;
    });
}

#[test]
#[ignore = "needs another version: `cargo xtask upgrade`"]
fn root_a_newer_manager_joins_and_older_nodes_are_refused_after_the_rise() {
    let this = shoal_program();
    let next = other_version("SHOAL_NEXT");
    with_program(this.clone(), 3, 1, &[], async |test| {
        replace_binary(test, "manager2", &next).await;
        test.cluster().join_all().await.unwrap();
        test.wait_ready(4).await;
        wait_for_level(test, FEATURE_LEVEL).await;
        let refusal = create_owned(test, "manager2").await;
        assert!(refusal.contains("`manager1`, `manager3`, `worker1`"), "{refusal}");
        for name in ["manager1", "manager3", "worker1"] {
            replace_binary(test, name, &next).await;
        }
        wait_for_level(test, FEATURE_LEVEL + 1).await;
        test.shoal("manager1", "svc create -d --name idle --mode global busybox sleep 9999").await;
        test.wait_running("manager1", "idle", 4).await;

        for name in ["manager3", "worker1"] {
            let before = processes(test, name).await;
            replace_binary(test, name, &this).await;
            eventually("`info` names the node that is too old", async || {
                let shown = get(test, "manager1", "/info").await["Warnings"].to_string();
                shown.contains(&format!("refused: upgrade `{name}`")).then_some(()).ok_or(shown)
            })
            .await;
            assert_eq!(processes(test, name).await, before, "its containers keep running");
            replace_binary(test, name, &next).await;
            test.wait_ready(4).await;
        }

        test.shoal("worker1", "leave").await;
        replace_binary(test, "worker1", &this).await;
        let token = test.shoal("manager1", "join-token -q worker").await;
        let address = test.cluster().host("manager1").unwrap().address;
        let refusal = test.refused("worker1", &format!("join --token {token} {address}")).await;
        assert!(refusal.contains("upgrade this node"), "{refusal}");
    });
}

/// Kills the daemon of a host, and waits until the shim has ended the only container there.
async fn crash_until_fenced(test: &mut TestCluster, name: &str) {
    let id = test.shoal(name, "ps -q").await;
    let pid = test.shoal(name, &format!("inspect --format {{{{.State.Pid}}}} {id}")).await;
    let is_gone = ["test", "!", "-e", &format!("/proc/{}", pid.trim())];
    let host = test.cluster_mut().host_mut(name).unwrap();
    assert!(host.run(is_gone).await.is_err(), "the task on {name} does not run");
    host.kill_daemon().await.unwrap();
    eventually(&format!("the task on {name} is fenced"), async || {
        host.run(is_gone).await.map_err(|error| error.to_string())
    })
    .await;
}

/// A cluster under load.
struct Run<'a> {
    test: &'a mut TestCluster,
    flows: Flows,
    connects: Vec<crate::harness::flow::Flow>,
    /// Every container and netd that must stay as it is.
    processes: BTreeSet<String>,
    /// Services whose creation was acknowledged.
    written: BTreeSet<String>,
    step: u32,
}

impl<'a> Run<'a> {
    async fn start(test: &'a mut TestCluster) -> Self {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(5).await;
        let udp = format!("{PORT}:{PORT}/udp");
        let stage = Stage::set(test, 5, "manager2", &["--publish", &udp]).await;
        // Its tasks are fenced, so every version has to renew the lease of every shim.
        let line = "svc create -d --name count --replicas 5 --replicas-max-per-node 1 --on-partition stop \
                    --container-label count --mount source=data,target=/data --health-cmd true \
                    --health-interval 1s busybox sh -c";
        let words = line.split_whitespace().chain([COUNT, "/never"]);
        test.cluster().host("manager1").unwrap().shoal(words).await.unwrap();
        test.wait_running("manager1", "count", 5).await;
        let flows = Flows::start(test, &stage).await;
        let connects = stage.connect(test).await;
        let processes = all_processes(test).await;
        Self { test, flows, connects, processes, written: BTreeSet::new(), step: 0 }
    }

    async fn install(&mut self, binary: &Path, hosts: &[&str]) {
        for name in hosts {
            self.step += 1;
            println!("step {}: `{}` on {name}", self.step, binary.display());
            let streams = Streams::open(self.test, name, self.step).await;
            self.replace_while_writing(binary, name).await;
            streams.check(self.test, name).await;
            for id in self.test.shoal(name, "ps -q --filter label=count").await.lines() {
                assert_eq!(self.test.shoal(name, &format!("exec {id} echo hi")).await, "hi\n");
                assert_counts(&self.test.shoal(name, &format!("logs {id}")).await);
            }
            self.add_task_on(name).await;
            let now = all_processes(self.test).await;
            let lost: Vec<_> = self.processes.difference(&now).collect();
            assert!(lost.is_empty(), "restarted or gone: {lost:?}");
            self.processes = now;
        }
    }

    async fn replace_while_writing(&mut self, binary: &Path, name: &str) {
        let through = if name == "manager1" { "manager2" } else { "manager1" };
        let leader = self.test.leader(through).await;
        let through = self.test.cluster().host(through).unwrap().socket();
        let (done, Self { test, written, step, .. }) = (Cell::new(false), self);
        let replace = async {
            replace_binary(test, name, binary).await;
            test.leader(if name.starts_with("manager") { name } else { "manager1" }).await;
            done.set(true);
        };
        let write = async {
            for number in (0..).take_while(|_| !done.get()) {
                let service = format!("write-{step}-{number}");
                let mode = json!({ "Replicated": { "Replicas": 0 } });
                let answer = create(&through, json!({ "Name": service, "Mode": mode })).await;
                if answer.contains("\"ID\"") {
                    written.insert(service);
                } else {
                    assert_eq!(name, leader, "a write failed under the same leader: {answer}");
                    println!("a write failed while the leader changed: {answer}");
                }
                tokio::time::sleep(WRITE_PERIOD).await;
            }
        };
        tokio::join!(replace, write);
    }

    /// Starts a task on node `name`. This shows that a mixed-version cluster can schedule, and
    /// leaves a shim of the current version for later versions to handle.
    async fn add_task_on(&self, name: &str) {
        let service = format!("step-{}", self.step);
        let line = format!(
            "svc create -d --name {service} --container-label count --network backend \
             --constraint node.hostname=={name} busybox sh -c"
        );
        let words = line.split_whitespace().chain([COUNT, "/never"]);
        self.test.cluster().host("manager1").unwrap().shoal(words).await.unwrap();
        self.test.wait_running("manager1", &service, 1).await;
    }

    async fn finish(self) {
        self.flows.end().await;
        for connects in self.connects {
            let seen = connects.end().await;
            println!("connections: {seen}");
            assert_eq!(seen["failed"], 0, "{seen}");
        }
        let names = self.test.shoal("manager1", "svc ls --format {{.Name}}").await;
        let names: BTreeSet<_> = names.lines().map(str::to_owned).collect();
        assert_eq!(self.written.difference(&names).next(), None, "an acknowledged write is lost");
        println!("{} writes, {} processes untouched", self.written.len(), self.processes.len());
        netcheck::check(self.test).await;
    }
}

/// An attached `docker exec` and a `docker logs --follow` that are open while the daemon changes.
struct Streams {
    container: String,
    stop_file: String,
    exec: (Child, PathBuf),
    logs: (Child, PathBuf),
}

impl Streams {
    async fn open(test: &TestCluster, name: &str, step: u32) -> Self {
        let container = test.shoal(name, "ps -q --filter name=count.").await.trim().to_owned();
        let stop_file = format!("/stop-{step}");
        let start = async |args: &[&str]| {
            let path = test.dir().join(format!("{}-{step}.out", args[0]));
            let socket = test.cluster().host(name).unwrap().socket();
            let mut docker = Command::new(docker_program());
            docker.env("DOCKER_HOST", format!("unix://{}", socket.display())).args(args);
            docker.stdin(Stdio::null()).stdout(std::fs::File::create(&path).unwrap());
            let child = docker.kill_on_drop(true).spawn().unwrap();
            grows(&path).await;
            (child, path)
        };
        let exec = start(&["exec", &container, "sh", "-c", COUNT, &stop_file]).await;
        let logs = start(&["logs", "--follow", &container]).await;
        Self { container, stop_file, exec, logs }
    }

    async fn check(mut self, test: &TestCluster, name: &str) {
        for path in [&self.exec.1, &self.logs.1] {
            grows(path).await;
            assert_counts(&std::fs::read_to_string(path).unwrap());
        }
        test.shoal(name, &format!("exec {} touch {}", self.container, self.stop_file)).await;
        let exit = async || self.exec.0.try_wait().unwrap().ok_or("it runs".to_owned());
        assert_eq!(eventually("the exec ends", exit).await.code(), Some(7));
    }
}

async fn all_processes(test: &TestCluster) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for name in MIXED {
        all.extend(processes(test, name).await);
    }
    all
}

async fn processes(test: &TestCluster, name: &str) -> BTreeSet<String> {
    let ids = test.shoal(name, "ps -q").await;
    let format = "{{.Name}}:{{.State.Pid}}:{{.State.StartedAt}}";
    let shown = test.shoal(name, &format!("inspect --format {format} {ids}")).await;
    let netd = format!("netd of {name}: {}", netd_pid(test.cluster().host(name).unwrap()));
    shown.lines().map(str::to_owned).chain([netd]).collect()
}

/// Requests a service with a setting that only the next version has, and returns the response.
async fn create_owned(test: &TestCluster, name: &str) -> String {
    create(
        &test.cluster().host(name).unwrap().socket(),
        json!({ "Name": "owned", "Labels": { "owner": "ops" } }),
    )
    .await
}

async fn create(socket: &Path, mut spec: Value) -> String {
    spec["TaskTemplate"] =
        json!({ "ContainerSpec": { "Image": "busybox", "Args": ["sleep", "9999"] } });
    post(socket, "/services/create", &spec).await
}

async fn post(socket: &Path, path: &str, body: &Value) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-s", "-m", "30", "--json", &body.to_string(), "--unix-socket"]).arg(socket);
    let output = curl.arg(format!("http://shoal{path}")).output().await.unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

async fn get(test: &TestCluster, name: &str, path: &str) -> Value {
    let host = test.cluster().host(name).unwrap();
    eventually(path, async || netcheck::get(host, path).await).await
}

async fn level(test: &TestCluster) -> u64 {
    get(test, "manager1", "/info").await["Swarm"]["FeatureLevel"].as_u64().unwrap()
}

async fn wait_for_level(test: &TestCluster, wanted: u32) {
    eventually(&format!("the cluster is at level {wanted}"), async || {
        let level = level(test).await;
        (level == u64::from(wanted)).then_some(()).ok_or(level.to_string())
    })
    .await;
}

async fn grows(path: &Path) {
    let size = || std::fs::metadata(path).unwrap().len();
    let before = size();
    let grown = async || (size() > before).then_some(()).ok_or(format!("{before} bytes"));
    eventually(&format!("`{}` grows", path.display()), grown).await;
}

fn assert_counts(output: &str) {
    assert!(!output.is_empty());
    for (line, number) in output.lines().zip(1..) {
        assert_eq!(line.parse::<u32>(), Ok(number), "a line is lost or doubled");
    }
}

mod ci {
    use super::*;

    #[test]
    fn root_a_fenced_task_outlives_a_slow_restart_and_is_fenced_again_afterwards() {
        crate::harness::with_cluster(1, 2, async |test| {
            test.fence_quickly().await;
            for name in ["worker1", "worker2"] {
                let line = format!(
                    "svc create -d --name {name} --on-partition stop --constraint node.hostname=={name} busybox sleep 9999"
                );
                test.shoal("manager1", &line).await;
                test.wait_running("manager1", name, 1).await;
            }
            let before = processes(test, "worker1").await;
            test.cluster_mut().host_mut("worker1").unwrap().stop_daemon().await.unwrap();
            // The other worker serves as a timer: once its task is fenced, an ordinary lease has
            // had time to run out.
            crash_until_fenced(test, "worker2").await;
            test.cluster_mut().restart_daemon("worker1").await.unwrap();
            let log = test.cluster().host("manager1").unwrap().log_path();
            eventually("the hold ends", async || {
                let log = std::fs::read_to_string(&log).unwrap();
                log.contains("node has restarted").then_some(()).ok_or(log)
            })
            .await;
            assert_eq!(processes(test, "worker1").await, before);

            crash_until_fenced(test, "worker1").await;
        });
    }
}
