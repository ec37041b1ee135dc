//! Commands that the user interrupts.

use crate::harness::{
    SOON, TestCluster, eventually, script, shoal_program, with_cluster, with_hosts, within,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

/// A client whose output is read while it runs.
struct Running {
    child: Child,
    transcript: Arc<Mutex<String>>,
    readers: Vec<shoal_spawn::JoinHandle<()>>,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let command = command.stdin(Stdio::null()).kill_on_drop(true);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let transcript = Arc::new(Mutex::new(String::new()));
        let readers = vec![
            follow(child.stdout.take().unwrap(), Arc::clone(&transcript)),
            follow(child.stderr.take().unwrap(), Arc::clone(&transcript)),
        ];
        Self { child, transcript, readers }
    }

    fn transcript(&self) -> String {
        self.transcript.lock().clone()
    }

    async fn says(&self, words: &str) {
        self.says_within(SOON, words).await;
    }

    async fn says_within(&self, limit: Duration, words: &str) {
        within(limit, &format!("the client says `{words}`"), async || {
            let transcript = self.transcript();
            if transcript.contains(words) { Ok(()) } else { Err(transcript) }
        })
        .await;
    }

    /// Waits until the demo in `dir` has printed `words`. If `words` is empty, waits until it
    /// begins to start its first host.
    async fn comes_to(&self, words: &str, dir: &Path) {
        if !words.is_empty() {
            // The wait is longer than usual, because the demo first imports the unoptimised program
            // as an image on five hosts.
            return self.says_within(4 * SOON, words).await;
        }
        eventually("the first host starts", async || {
            if dir.join("hosts").exists() { Ok(()) } else { Err("no hosts".to_owned()) }
        })
        .await;
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id().unwrap()).unwrap();
        kill(Pid::from_raw(pid), signal).unwrap();
    }

    /// Waits until the client has exited and all of its output is read.
    async fn ends(&mut self) -> ExitStatus {
        let child = &mut self.child;
        let readers = std::mem::take(&mut self.readers);
        let end = async {
            let status = child.wait().await.unwrap();
            futures_util::future::join_all(readers).await;
            status
        };
        match tokio::time::timeout(SOON, end).await {
            Ok(status) => status,
            Err(_) => panic!("it still runs: {}", self.transcript()),
        }
    }
}

fn follow(
    mut from: impl tokio::io::AsyncRead + Send + Unpin + 'static,
    transcript: Arc<Mutex<String>>,
) -> shoal_spawn::JoinHandle<()> {
    shoal_spawn::spawn(async move {
        let mut bytes = [0; 4096];
        while let Ok(len @ 1..) = from.read(&mut bytes).await {
            let text = String::from_utf8_lossy(&bytes[..len]).into_owned();
            transcript.lock().push_str(&text);
        }
    })
}

fn client(test: &TestCluster, args: &[&str]) -> Running {
    Running::start(test.cluster().host("manager1").unwrap().client(args))
}

/// The traces that a playground in `dir` would leave: its directory, and processes and mounts that
/// name it.
fn traces(dir: &Path) -> Vec<String> {
    let name = dir.to_str().unwrap();
    let mut found = Vec::new();
    if dir.exists() {
        found.push(format!("directory {name}"));
    }
    for process in std::fs::read_dir("/proc").unwrap().flatten() {
        let words = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        let words = String::from_utf8_lossy(&words).replace('\0', " ");
        let is_pid = process.file_name().to_string_lossy().parse::<u32>().is_ok();
        if is_pid && words.contains(name) && !words.contains("playground demo") {
            found.push(words);
        }
    }
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    found.extend(mounts.lines().filter(|line| line.contains(name)).map(str::to_owned));
    found.extend(cgroups(dir));
    found
}

/// The cgroups of the playground in `dir`, in every hierarchy.
fn cgroups(dir: &Path) -> Vec<String> {
    let root = shoal_playground::cgroup_root(dir);
    let hierarchies = std::fs::read_dir("/sys/fs/cgroup").unwrap().flatten();
    hierarchies
        .map(|hierarchy| hierarchy.path().join(root.trim_start_matches('/')))
        .filter(|path| path.exists())
        .map(|path| path.display().to_string())
        .collect()
}

fn demo(dir: &Path) -> Running {
    let mut command = Command::new(shoal_program());
    command.args(["playground", "demo", "--dir"]).arg(dir);
    Running::start(command)
}

/// Removes a playground that outlives its command, even if the test fails.
struct Kept<'a>(&'a Path);

impl Drop for Kept<'_> {
    fn drop(&mut self) {
        use std::process::Command;
        // Any leftover shows up in `traces`.
        drop(
            Command::new(shoal_program())
                .args(["playground", "down", "--dir"])
                .arg(self.0)
                .status(),
        );
    }
}

#[test]
fn root_playground_down_removes_what_a_killed_demo_left() {
    with_hosts(1, 0, &[], async |test| {
        for words in ["", "hosts started"] {
            let dir = test.dir().join("demo");
            let mut demo = demo(&dir);
            demo.comes_to(words, &dir).await;
            demo.signal(Signal::SIGKILL);
            demo.ends().await;
            assert!(dir.exists());
            let mut down = Command::new(shoal_program());
            down.args(["playground", "down", "--dir"]).arg(&dir);
            let mut down = Running::start(down);
            assert!(down.ends().await.success(), "{}", down.transcript());
            eventually("nothing is left", async || match traces(&dir) {
                left if left.is_empty() => Ok(()),
                left => Err(format!("{left:#?}")),
            })
            .await;
        }
    });
}

#[test]
fn root_playground_down_removes_read_only_snapshots_on_btrfs() {
    let script = script!("interrupts.sh", "down_on_btrfs");
    let dir = tempfile::tempdir().unwrap();
    let mut shell = std::process::Command::new("unshare");
    shell.args(["--mount", "sh", "-ec", script]).arg(shoal_program()).current_dir(&dir);
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn root_interrupted_service_create_leaves_the_service() {
    with_cluster(1, 0, async |test| {
        let args =
            "svc create --name waits --constraint node.labels.zone==nowhere busybox sleep 100000";
        let words: Vec<&str> = args.split(' ').collect();
        let mut create = client(test, &words);
        create.says("zone").await;
        create.signal(Signal::SIGINT);
        // As with docker, the service keeps running.
        let status = create.ends().await;
        assert_eq!(status.code(), Some(0), "{}", create.transcript());
        assert!(
            create.transcript().contains("continuing in background"),
            "{}",
            create.transcript()
        );
        let shown = test.shoal("manager1", "svc ls --format {{.Name}}:{{.Replicas}}").await;
        assert_eq!(shown, "waits:0/1\n");
        test.shoal("manager1", "node update --label-add zone=nowhere manager1").await;
        test.wait_running("manager1", "waits", 1).await;
    });
}

#[test]
fn root_followed_service_log_has_new_lines_and_ends_when_interrupted() {
    with_cluster(1, 1, async |test| {
        let script = "n=0; while true; do n=$((n+1)); echo line $n of $(hostname); sleep 0.2; done";
        let host = test.cluster().host("manager1").unwrap();
        let words = "svc create --name talk --mode global --stop-signal SIGKILL busybox sh -c";
        host.shoal(words.split(' ').chain([script])).await.unwrap();
        let mut logs = client(test, &["svc", "logs", "-f", "talk"]);
        logs.says("line 1 of").await;
        let seen = |text: &str| text.matches("line ").count();
        let before = seen(&logs.transcript());
        eventually("new lines come from both nodes", async || {
            let transcript = logs.transcript();
            let from = |node: &str| transcript.lines().filter(|line| line.contains(node)).count();
            if seen(&transcript) >= before + 6 && from("@manager1") > 3 && from("@worker1") > 3 {
                Ok(())
            } else {
                Err(transcript)
            }
        })
        .await;
        logs.signal(Signal::SIGINT);
        assert_eq!(logs.ends().await.code(), Some(130), "{}", logs.transcript());
        test.wait_running("manager1", "talk", 2).await;
    });
}

#[test]
fn root_interrupted_run_ends_its_container_and_usage_errors_have_dockers_codes() {
    with_hosts(1, 0, &[], async |test| {
        let mut run = client(
            test,
            &[
                "run",
                "--rm",
                "busybox",
                "sh",
                "-c",
                "trap 'exit 3' INT; echo ready; while true; do sleep 0.1; done",
            ],
        );
        run.says("ready").await;
        run.signal(Signal::SIGINT);
        assert_eq!(run.ends().await.code(), Some(3), "{}", run.transcript());
        assert_eq!(test.shoal("manager1", "ps -a -q").await, "");
        // A client that gets SIGKILL can't stop its container. The container runs on, and another
        // client can remove it.
        let mut run = client(
            test,
            &["run", "--name", "left", "busybox", "sh", "-c", "echo ready; exec sleep 100000"],
        );
        run.says("ready").await;
        run.signal(Signal::SIGKILL);
        run.ends().await;
        assert_eq!(test.shoal("manager1", "ps --format {{.Names}}").await, "left\n");
        test.shoal("manager1", "rm -f left").await;

        let cases: [(&[&str], i32); 7] = [
            (&["run", "--nonsense", "busybox"], 125),
            (&["run", "--memory", "much", "busybox"], 125),
            (&["run"], 1),
            (&["ps", "--nonsense"], 125),
            (&["ps", "surplus"], 1),
            (&["nonsense"], 1),
            (&["run", "--help"], 0),
        ];
        for (args, code) in cases {
            let mut client = client(test, args);
            assert_eq!(client.ends().await.code(), Some(code), "{args:?}: {}", client.transcript());
        }
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_kept_demo_ends_with_commands_that_work() {
        use std::process::Command;
        with_hosts(1, 0, &[], async |test| {
            let dir = test.dir().join("kept demo");
            let kept = Kept(&dir);
            let output_of = |command: &mut Command| {
                let output = command.output().unwrap();
                assert!(output.status.success(), "{command:?}: {output:?}");
                String::from_utf8(output.stdout).unwrap()
            };
            let shown = output_of(
                Command::new(shoal_program())
                    .args(["playground", "demo", "--keep", "--dir"])
                    .arg(&dir),
            );
            let (_, commands) = shown.split_once("Try next:").unwrap();
            let (commands, ui) = commands.split_once("Watch it in your browser:").unwrap();
            let mut server = Command::new("sh");
            server
                .args(["-c", &format!("exec {}", ui.trim())])
                .stdout(std::process::Stdio::piped());
            let mut server = server.spawn().unwrap();
            let mut link = String::new();
            let mut printed = std::io::BufReader::new(server.stdout.take().unwrap());
            std::io::BufRead::read_line(&mut printed, &mut link).unwrap();
            server.kill().unwrap();
            server.wait().unwrap();
            assert!(link.starts_with("http://127.0.0.1:"), "{ui}: {link}");
            let commands = commands.trim().lines();
            let outputs: Vec<_> =
                commands.map(|line| output_of(Command::new("sh").args(["-c", line]))).collect();
            let [nodes, _, page] = &outputs[..] else { panic!("{shown}") };
            assert_eq!(nodes.matches("Ready").count(), 5, "{nodes}");
            assert!(!page.is_empty());
            drop(kept);
            assert_eq!(traces(&dir), Vec::<String>::new());
        });
    }
}

mod long {
    use super::*;

    #[test]
    fn root_demo_ends_in_the_dashboard_and_then_leaves_nothing() {
        with_hosts(1, 0, &[], async |test| {
            let dir = test.dir().join("demo");
            let _kept = Kept(&dir);
            let mut command = Command::new(shoal_program());
            command.args(["playground", "demo", "--ui", "--dir"]).arg(&dir);
            let mut demo = Running::start(command);
            demo.says_within(10 * SOON, "Every step passed").await;
            demo.says("Each link logs one browser in").await;
            assert!(!cgroups(&dir).is_empty());
            demo.signal(Signal::SIGINT);
            assert!(demo.ends().await.success(), "{}", demo.transcript());
            assert_eq!(traces(&dir), Vec::<String>::new());
        });
    }

    #[test]
    fn root_interrupted_demo_leaves_nothing() {
        with_hosts(1, 0, &[], async |test| {
            // The demo is interrupted while its hosts start, and in the middle of its steps.
            for words in ["", "hosts started", "svc create"] {
                let dir = test.dir().join("demo");
                let mut demo = demo(&dir);
                demo.comes_to(words, &dir).await;
                // The cgroups must exist now, or finding none later would prove nothing.
                assert!(words != "svc create" || !cgroups(&dir).is_empty());
                demo.signal(Signal::SIGINT);
                let status = demo.ends().await;
                assert_eq!(status.code(), Some(130), "{words}: {}", demo.transcript());
                assert!(demo.transcript().contains("interrupted"), "{}", demo.transcript());
                assert_eq!(traces(&dir), Vec::<String>::new(), "{words}");
            }
        });
    }
}
