//! The log of a service while its tasks come and go.

use crate::harness::{TestCluster, eventually, with_cluster};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::{Child, Command};

/// A client that follows a log into a file.
struct Reader {
    child: Child,
    out: PathBuf,
}

impl Reader {
    fn start(test: &TestCluster, name: &str, mut command: Command) -> Self {
        let out = test.dir().join(name);
        let file = std::fs::File::create(&out).unwrap();
        let child = command
            .stdin(Stdio::null())
            .stdout(file.try_clone().unwrap())
            .stderr(file)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Self { child, out }
    }

    fn shoal(test: &TestCluster, name: &str) -> Self {
        let host = test.cluster().host("manager1").unwrap();
        let command = host.client(["svc", "logs", "-f", "talk"]);
        Self::start(test, name, command)
    }

    fn docker(test: &TestCluster) -> Self {
        let socket = test.cluster().host("manager1").unwrap().socket();
        let mut command = Command::new(crate::harness::docker_program());
        command
            .env("DOCKER_HOST", format!("unix://{}", socket.display()))
            .env("DOCKER_CONFIG", test.dir().join("docker-config"))
            .args(["service", "logs", "--follow", "--no-trunc", "talk"]);
        Self::start(test, "docker.log", command)
    }

    fn lines(&self) -> Vec<String> {
        let text = std::fs::read_to_string(&self.out).unwrap();
        text.lines().map(str::to_owned).collect()
    }

    /// Waits until exactly `count` lines have this text.
    async fn wait_lines(&self, text: &str, count: usize) {
        let what = format!("{count} lines with `{text}` in {}", self.out.display());
        eventually(&what, async || {
            let lines = self.lines();
            let found = lines.iter().filter(|line| line.contains(text)).count();
            if found == count { Ok(()) } else { Err(lines.join("\n")) }
        })
        .await;
    }

    async fn ends(&mut self) -> Option<i32> {
        let ended = tokio::time::timeout(Duration::from_secs(20), self.child.wait()).await;
        let ended = ended.unwrap_or_else(|_| panic!("goes on with: {:?}", self.lines()));
        ended.unwrap().code()
    }
}

mod ci {
    use super::*;

    #[test]
    fn root_followed_service_logs_show_tasks_and_containers_that_come_later() {
        with_cluster(1, 2, async |test| {
            test.allow_slow_restarts().await;
            let script = "echo hello from $(hostname); exec sleep 100000";
            let host = test.cluster().host("manager1").unwrap();
            host.shoal([
                "svc",
                "create",
                "--name",
                "talk",
                "--replicas",
                "2",
                "--stop-signal",
                "SIGKILL",
                "busybox",
                "sh",
                "-c",
                script,
            ])
            .await
            .unwrap();
            let mut readers = [Reader::shoal(test, "shoal.log"), Reader::docker(test)];
            for reader in &readers {
                reader.wait_lines("hello from", 2).await;
            }

            // New replicas, on every node.
            test.shoal("manager1", "svc scale talk=6").await;
            for reader in &readers {
                reader.wait_lines("hello from", 6).await;
            }

            // When a node automatically replaces a killed container, the log includes the new
            // container as part of the same task.
            let own = "ps -q --filter label=com.docker.swarm.service.name=talk";
            let container = test.shoal("worker1", own).await;
            let container = container.lines().next().unwrap().to_owned();
            test.shoal("worker1", &format!("kill {container}")).await;
            for reader in &readers {
                reader.wait_lines("hello from", 7).await;
            }

            // After a worker's daemon restarts, its logs are requested again, and no line is
            // duplicated.
            let worker = test.cluster_mut().host_mut("worker2").unwrap();
            worker.kill_daemon().await.unwrap();
            test.cluster_mut().restart_daemon("worker2").await.unwrap();
            test.wait_ready(3).await;
            test.shoal("manager1", "svc update --force talk").await;
            for reader in &readers {
                reader.wait_lines("hello from", 13).await;
            }
            let unnamed = readers[0].lines();
            let unnamed =
                unnamed.iter().find(|line| !line.starts_with("talk.") && line.contains("hello"));
            assert_eq!(unnamed, None, "a line without the name of its task");

            let mut interrupted = Reader::shoal(test, "interrupted.log");
            eventually("the reader has begun", async || {
                let lines = interrupted.lines();
                if lines.is_empty() { Err(format!("{lines:?}")) } else { Ok(()) }
            })
            .await;
            let pid = i32::try_from(interrupted.child.id().unwrap()).unwrap();
            kill(Pid::from_raw(pid), Signal::SIGINT).unwrap();
            assert_eq!(interrupted.ends().await, Some(130));

            test.shoal("manager1", "svc rm talk").await;
            for reader in &mut readers {
                assert_eq!(reader.ends().await, Some(0), "{:?}", reader.lines());
            }
        });
    }
}
