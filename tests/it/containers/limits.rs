//! A container's whole life under limits, as the kernel's own files show it, with cgroup v1 or v2.

use crate::harness::{TestCluster, eventually, with_hosts};
use std::path::{Path, PathBuf};

const ROOT: &str = "/sys/fs/cgroup";

/// A file of a container's cgroup: its controller, and its names in cgroup v1 (`first`) and v2
/// (`second`).
struct Setting {
    controller: &'static str,
    first: &'static str,
    second: &'static str,
}

const MEMORY: Setting = setting("memory", "memory.limit_in_bytes", "memory.max");
const CPU: Setting = setting("cpu", "cpu.cfs_quota_us", "cpu.max");
const PROCESSES: Setting = setting("pids", "pids.max", "pids.max");
const MEMBERS: Setting = setting("pids", "cgroup.procs", "cgroup.procs");
const FREEZER: Setting = setting("freezer", "freezer.state", "cgroup.freeze");

const fn setting(controller: &'static str, first: &'static str, second: &'static str) -> Setting {
    Setting { controller, first, second }
}

fn is_unified() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}

impl Setting {
    /// The path of this file in the cgroup `group`. Inside a container, its own cgroup is `/`.
    fn path(&self, group: &str) -> PathBuf {
        let root = Path::new(ROOT);
        let group = group.trim_start_matches('/');
        if is_unified() {
            root.join(group).join(self.second)
        } else {
            root.join(self.controller).join(group).join(self.first)
        }
    }

    fn read(&self, group: &str) -> String {
        let path = self.path(group);
        let text = std::fs::read_to_string(&path);
        text.unwrap_or_else(|err| panic!("`{}`: {err}", path.display())).trim().to_owned()
    }
}

/// The name of a container's group on this machine.
async fn group_of(test: &TestCluster, container: &str) -> String {
    let line = format!("inspect --format {{{{.Id}}}} {container}");
    let id = test.shoal("manager1", &line).await;
    let parent = &test.cluster().host("manager1").unwrap().cgroup_parent;
    format!("{parent}/{}", id.trim())
}

#[test]
fn root_container_lives_and_dies_within_its_limits() {
    with_hosts(1, 0, &[], async |test| {
        let line = "run -d --name bound --memory 64m --cpus 0.5 --pids-limit 50 busybox sleep 1000";
        test.shoal("manager1", line).await;
        let group = group_of(test, "bound").await;
        assert_eq!(MEMORY.read(&group), "67108864");
        assert_eq!(PROCESSES.read(&group), "50");
        let half = if is_unified() { "50000 100000" } else { "50000" };
        assert_eq!(CPU.read(&group), half);
        assert_eq!(MEMBERS.read(&group).lines().count(), 1);

        // The container sees its own cgroup, and so does a command that `exec` runs in it.
        let seen = format!("exec bound cat {}", PROCESSES.path("/").display());
        assert_eq!(test.shoal("manager1", &seen).await.trim(), "50");
        let members = format!("exec bound cat {}", MEMBERS.path("/").display());
        let members = test.shoal("manager1", &members).await;
        assert_eq!(members.lines().count(), 3, "the program, `cat` and its supervisor: {members}");
        let stats = ["stats", "--no-stream", "--format", "{{.MemUsage}} {{.PIDs}}"];
        let stats = test.docker("manager1", &[&stats[..], &["bound"]].concat()).await;
        assert!(stats.trim().ends_with("/ 64MiB 1"), "{stats}");
        assert!(!stats.starts_with("0B"), "{stats}");

        let update = ["update", "--memory", "32m", "--memory-swap", "32m"];
        test.docker("manager1", &[&update[..], &["--pids-limit", "40", "bound"]].concat()).await;
        assert_eq!(MEMORY.read(&group), "33554432");
        assert_eq!(PROCESSES.read(&group), "40");

        test.docker("manager1", &["pause", "bound"]).await;
        let frozen = if is_unified() { "1" } else { "FROZEN" };
        assert_eq!(FREEZER.read(&group), frozen);
        test.docker("manager1", &["unpause", "bound"]).await;
        assert_ne!(FREEZER.read(&group), frozen);

        test.shoal("manager1", "stop -t 1 bound").await;
        test.shoal("manager1", "rm bound").await;
        for file in [MEMORY, CPU, PROCESSES, FREEZER] {
            let path = file.path(&group);
            assert!(!path.exists(), "`{}` is left", path.display());
        }
    });
}

#[test]
fn root_container_that_takes_too_much_is_killed_and_reported() {
    with_hosts(1, 0, &[], async |test| {
        // The kernel's OOM killer kills the container's largest process. A process that waits for
        // the killed one exits normally.
        let hungry = "run -d --name hungry --memory 16m --memory-swap 16m busybox \
                      dd if=/dev/zero of=/dev/null bs=64M count=1";
        test.shoal("manager1", hungry).await;
        let ended =
            "inspect --format {{.State.Status}}|{{.State.OOMKilled}}|{{.State.ExitCode}} hungry";
        eventually("the kernel ends it", async || {
            let state = test.shoal("manager1", ended).await;
            if state.trim() == "exited|true|137" { Ok(()) } else { Err(state) }
        })
        .await;
        let filters = ["events", "--since", "1", "--until", "0s", "--filter", "event=oom"];
        // Retry, because the client queries by whole seconds, so events of the current second
        // appear only later.
        eventually("the engine tells it", async || {
            let events = test.docker("manager1", &filters).await;
            if events.contains("container oom") { Ok(()) } else { Err(events) }
        })
        .await;

        let script = "for i in 1 2 3 4 5 6 7 8; do sleep 100 & done; echo all";
        let host = test.cluster().host("manager1").unwrap();
        let many = ["run", "--name", "many", "--pids-limit", "5", "busybox", "sh", "-c", script];
        match host.shoal(many).await {
            Err(shoal_playground::PlaygroundError::Command { stderr, .. }) => {
                assert!(stderr.contains("can't fork"), "{stderr}");
            }
            other => panic!("nine processes where five may be: {other:?}"),
        }
        for container in ["hungry", "many"] {
            let group = group_of(test, container).await;
            assert!(!MEMBERS.path(&group).exists(), "the group of `{container}` is left");
        }
    });
}
