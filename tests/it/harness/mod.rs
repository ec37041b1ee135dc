//! Clusters for tests, and waiting for conditions.

pub(crate) mod busybox;
pub(crate) mod flow;
pub(crate) mod host_script;
pub(crate) mod netcheck;
pub(crate) mod on_host;
pub(crate) mod registry;
pub(crate) mod socket;
pub(crate) mod spaces;
pub(crate) mod story;

use crate::harness::busybox::busybox_root;
use serde_json::{Value, json};
use shoal_playground::{Cluster, ClusterOptions, DaemonOptions, PlaygroundError};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The shell functions that all scripts share, such as `soon` and `no_match`.
pub(crate) const CHECKS: &str = include_str!("checks.sh");

/// The shell code that calls a function of a script, with the shell's arguments. The script is in
/// the directory of the calling file: `script!("copies.sh", "links_of_an_image")`.
macro_rules! script {
    ($file:literal, $function:literal) => {
        concat!(
            concat!("\nrust_file='", env!("CARGO_MANIFEST_DIR"), "/../", file!(), "'\n"),
            concat!(". \"${rust_file%/*}/", $file, "\"\n"),
            concat!($function, " \"$@\"\n"),
        )
    };
}
pub(crate) use script;

/// The default timeout for a condition that a test waits for.
pub(crate) const SOON: Duration = Duration::from_secs(30);
/// The pause between two checks of a condition is this fraction of the time waited so far. Most
/// checks start a client, so a long wait with short pauses would take CPU time from the daemons
/// that it waits for.
const POLL_DIVISOR: u32 = 20;
const POLL_PAUSE_MIN: Duration = Duration::from_millis(20);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The `shoal` program: `SHOAL_BIN`, or the one that was built with the same profile as this test.
pub(crate) fn shoal_program() -> PathBuf {
    if let Some(path) = std::env::var_os("SHOAL_BIN") {
        return path.into();
    }
    let own = std::env::current_exe().unwrap();
    let program = own.ancestors().map(|dir| dir.join("shoal")).find(|path| path.is_file());
    program.expect("`shoal` is missing: build it with `cargo build --package shoal-cli`")
}

/// Another version of `shoal`, whose path `cargo xtask upgrade` has put in this variable.
pub(crate) fn other_version(variable: &str) -> PathBuf {
    std::env::var_os(variable).unwrap_or_else(|| panic!("`{variable}` is not set")).into()
}

/// Returns the path of the client-only build, which is the one for macOS. It is next to the `shoal`
/// program.
pub(crate) fn portable_program() -> PathBuf {
    shoal_program().with_file_name("shoal-portable")
}

/// Docker's client: the program that `SHOAL_DOCKER` names, or else the one in `PATH`.
pub(crate) fn docker_program() -> PathBuf {
    std::env::var_os("SHOAL_DOCKER").unwrap_or_else(|| "docker".into()).into()
}

/// A cluster of its own for one test. Everything is removed at its end, also when the test fails.
pub(crate) struct TestCluster {
    cluster: Option<Cluster>,
    runtime: tokio::runtime::Handle,
    dir: tempfile::TempDir,
    failed: bool,
}

/// Runs `body` with a cluster of the given number of managers and workers, all ready, with the
/// image `busybox` on each.
pub(crate) fn with_cluster<F>(managers: u8, workers: u8, body: F)
where
    F: AsyncFnOnce(&mut TestCluster),
{
    with_hosts(managers, workers, &[], async |test| {
        test.cluster().join_all().await.unwrap();
        test.wait_ready(usize::from(managers) + usize::from(workers)).await;
        body(test).await;
    });
}

/// As [`with_cluster`], but a host that is killed loses what it has not synced. Only the host
/// itself sees its data root.
pub(crate) fn with_disks<F>(managers: u8, workers: u8, body: F)
where
    F: AsyncFnOnce(&mut TestCluster),
{
    with_hosts(managers, workers, &[], async |test| {
        test.cluster_mut().give_disks().await.unwrap();
        test.cluster().join_all().await.unwrap();
        test.wait_ready(usize::from(managers) + usize::from(workers)).await;
        body(test).await;
    });
}

/// Daemon flags for tests of spare image copies. By default a node accepts no spare copy on a disk
/// that is three quarters full, and the test hosts share this machine's disk.
pub(crate) const SPARES_ON_ANY_DISK: &[&str] = &["--image-disk-marks", "100,100"];

/// Runs `body` with hosts that have daemons with these arguments and the image `busybox`, but no
/// cluster.
pub(crate) fn with_hosts<F>(managers: u8, workers: u8, daemon_args: &[&str], body: F)
where
    F: AsyncFnOnce(&mut TestCluster),
{
    with_program(shoal_program(), managers, workers, daemon_args, body);
}

/// As [`with_hosts`], with any version of `shoal`.
pub(crate) fn with_program<F>(
    exe: PathBuf,
    managers: u8,
    workers: u8,
    daemon_args: &[&str],
    body: F,
) where
    F: AsyncFnOnce(&mut TestCluster),
{
    assert!(nix::unistd::geteuid().is_root(), "multi-host tests make namespaces: run as root");
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let dir = tempfile::Builder::new().prefix("shoal-it-").tempdir().unwrap();
    let options = ClusterOptions {
        dir: dir.path().join("pg"),
        exe,
        managers,
        workers,
        tethered: true,
        daemon: DaemonOptions { args: daemon_args.iter().map(|arg| (*arg).to_owned()).collect() },
    };
    let cluster = runtime.block_on(Cluster::power_on(options)).unwrap();
    let mut test = TestCluster {
        cluster: Some(cluster),
        runtime: runtime.handle().clone(),
        dir,
        failed: true,
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        runtime.block_on(async {
            test.import_busybox().await;
            body(&mut test).await;
        });
    }));
    test.failed = outcome.is_err();
    test.remove();
    if let Err(panic) = outcome {
        // The panic's message is repeated below the hosts' logs, where a reader looks first.
        let reason = panic.downcast_ref::<String>().map(String::as_str);
        let reason = reason.or_else(|| panic.downcast_ref().copied()).unwrap_or_default();
        eprintln!("--- failure\n{reason}");
        resume_unwind(panic);
    }
}

impl TestCluster {
    pub(crate) fn cluster(&self) -> &Cluster {
        self.cluster.as_ref().unwrap()
    }

    pub(crate) fn cluster_mut(&mut self) -> &mut Cluster {
        self.cluster.as_mut().unwrap()
    }

    /// A directory of the test's own.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Runs the client on a host; a failure fails the test.
    pub(crate) async fn shoal(&self, host: &str, line: &str) -> String {
        match self.try_shoal(host, line).await {
            Ok(output) => output,
            Err(error) => panic!("{error}"),
        }
    }

    /// Runs the client on a host. Words are split at blanks.
    pub(crate) async fn try_shoal(
        &self,
        host: &str,
        line: &str,
    ) -> Result<String, PlaygroundError> {
        self.cluster().host(host)?.shoal(line.split_whitespace()).await
    }

    /// Runs the client on a host where it must fail; returns its output.
    pub(crate) async fn refused(&self, host: &str, line: &str) -> String {
        match self.try_shoal(host, line).await {
            Err(PlaygroundError::Command { stderr, .. }) => stderr,
            other => panic!("`shoal {line}` should have been refused, but: {other:?}"),
        }
    }

    /// Runs the docker client against a host's daemon; a failure fails the test.
    pub(crate) async fn docker(&self, host: &str, args: &[&str]) -> String {
        let (ok, out, err) = self.try_docker(host, args).await;
        assert!(ok, "docker {args:?}: {err}");
        out
    }

    /// Runs the docker client: success, standard output, standard error.
    pub(crate) async fn try_docker(&self, host: &str, args: &[&str]) -> (bool, String, String) {
        let socket = self.cluster().host(host).unwrap().socket();
        let output = tokio::process::Command::new(docker_program())
            .env("DOCKER_HOST", format!("unix://{}", socket.display()))
            .env("DOCKER_CONFIG", self.dir().join("docker-config"))
            .args(args)
            .stdin(std::process::Stdio::null())
            .output()
            .await
            .unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.success(), text(&output.stdout), text(&output.stderr))
    }

    /// Runs a shell script in [`Self::dir`], with `docker` talking to `manager1`. A failing command
    /// fails the test.
    pub(crate) async fn docker_script(&self, script: &str) -> String {
        let socket = self.cluster().host("manager1").unwrap().socket();
        let output = tokio::process::Command::new("sh")
            .env("DOCKER_HOST", format!("unix://{}", socket.display()))
            .env("DOCKER_CONFIG", self.dir().join("docker-config"))
            .current_dir(self.dir())
            .arg("-ec")
            .arg(format!("docker() {{ timeout 60 \"$0\" \"$@\"; }}\n{script}"))
            .arg(docker_program())
            .stdin(std::process::Stdio::null())
            .output()
            .await
            .unwrap();
        let out = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            output.status.success(),
            "{script}\n{out}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        out
    }

    /// Like [`Self::docker_script`], with `shoal` too, and the functions of [`CHECKS`].
    pub(crate) async fn shoal_script(&self, script: &str) -> String {
        let program = shoal_program();
        let path = program.display();
        let shoal = format!(r#"shoal() {{ timeout 60 '{path}' --host "$DOCKER_HOST" "$@"; }}"#);
        self.docker_script(&format!("{CHECKS}soon_pause=0.05\n{shoal}\n{script}")).await
    }

    async fn import_busybox(&self) {
        let archive = self.dir().join("busybox.tar");
        std::fs::write(&archive, busybox_root()).unwrap();
        let archive = archive.display().to_string();
        let hosts = &self.cluster().state.hosts;
        let import = ["import", &archive, "busybox:latest"];
        let saved = format!("{archive}.saved");
        hosts[0].shoal(import).await.unwrap();
        // Each import makes a different image, and a service is pinned to one, so the other hosts
        // load the first host's image. The oldest versions can't save an image, and import on every
        // host.
        let same =
            hosts.len() > 1 && hosts[0].shoal(["save", "-o", &saved, "busybox"]).await.is_ok();
        for host in &hosts[1..] {
            host.shoal(if same { ["load", "-i", &saved] } else { import }).await.unwrap();
        }
    }

    /// Waits until `node ls` shows `count` ready nodes.
    pub(crate) async fn wait_ready(&self, count: usize) {
        eventually("all nodes are ready", async || {
            let shown = self.shoal("manager1", "node ls --format {{.Status}}").await;
            let ready = shown.lines().filter(|line| *line == "Ready").count();
            if ready == count { Ok(()) } else { Err(shown) }
        })
        .await;
    }

    /// For tests that restart a daemon and expect its tasks to stay. Unoptimised daemons on busy
    /// cores may need more than the default lease and node timeout.
    pub(crate) async fn allow_slow_restarts(&self) {
        self.set_labels(json!({ "shoal.lease": "20s", "shoal.down-limit": "21s" })).await;
    }

    /// For tests that wait for fencing: the stop signal comes after 4 s without contact, and the
    /// kill after 6 s.
    pub(crate) async fn fence_quickly(&self) {
        self.set_labels(json!({ "shoal.fence-timeout": "6s" })).await;
    }

    /// Waits until `node ls` on `manager1` shows that status for a node.
    pub(crate) async fn wait_status(&self, node: &str, status: &str) {
        eventually(&format!("{node} is {status}"), async || {
            let shown =
                self.try_shoal("manager1", "node ls --format {{.Hostname}}={{.Status}}").await;
            let shown = shown.map_err(|error| error.to_string())?;
            shown.contains(&format!("{node}={status}")).then_some(()).ok_or(shown)
        })
        .await;
    }

    pub(crate) async fn set_labels(&self, labels: Value) {
        let socket = self.cluster().host("manager1").unwrap().socket();
        let curl = async |args: &[&str]| {
            let mut curl = tokio::process::Command::new("curl");
            curl.args(["-sS", "--fail-with-body", "-m", "10", "--unix-socket"]).arg(&socket);
            let output = curl.args(args).output().await.unwrap();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if output.status.success() { Ok(text) } else { Err(text) }
        };
        eventually("the cluster has its new settings", async || {
            let mut swarm: Value = curl(&["http://shoal/swarm"]).await?.parse().unwrap();
            swarm["Spec"]["Labels"] = labels.clone();
            let url = format!("http://shoal/swarm/update?version={}", swarm["Version"]["Index"]);
            curl(&["--json", &swarm["Spec"].to_string(), &url]).await
        })
        .await;
    }

    /// The running tasks of a service: name to node.
    pub(crate) async fn running(&self, on: &str, service: &str) -> Vec<(String, String)> {
        let line = format!(
            "svc ps {service} --no-trunc --filter desired-state=running --format {{{{.Name}}}}|{{{{.Node}}}}|{{{{.CurrentState}}}}"
        );
        let shown = self.shoal(on, &line).await;
        let mut rows: Vec<_> = shown
            .lines()
            .filter_map(|line| {
                let mut columns = line.split('|').map(str::to_owned);
                let name = columns.next()?;
                let node = columns.next()?;
                let state = columns.next()?;
                state.starts_with("Running").then_some((name, node))
            })
            .collect();
        rows.sort();
        rows
    }

    /// Waits until exactly `count` tasks of a service run, one per slot.
    pub(crate) async fn wait_running(
        &self,
        on: &str,
        service: &str,
        count: usize,
    ) -> Vec<(String, String)> {
        eventually(&format!("{count} tasks of `{service}` run"), async || {
            let rows = self.running(on, service).await;
            let slots: std::collections::BTreeSet<_> = rows.iter().map(|(name, _)| name).collect();
            if rows.len() == count && slots.len() == count {
                Ok(rows)
            } else {
                Err(format!("{rows:?}"))
            }
        })
        .await
    }

    /// How many tasks each node runs.
    pub(crate) fn per_node(rows: &[(String, String)]) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for (_, node) in rows {
            *counts.entry(node.as_str()).or_default() += 1;
        }
        counts
    }

    /// The manager that leads, as `on` sees it.
    pub(crate) async fn leader(&self, on: &str) -> String {
        eventually("there is a leader", async || {
            let shown = self
                .cluster()
                .host(on)
                .unwrap()
                .shoal(["node", "ls", "--format", "{{.Hostname}} {{.ManagerStatus}}"])
                .await
                .map_err(|error| error.to_string())?;
            let leader = shown.lines().find_map(|line| line.strip_suffix(" Leader"));
            leader.map(str::to_owned).ok_or(shown.clone())
        })
        .await
    }

    /// A manager that does not lead.
    pub(crate) async fn follower(&self) -> String {
        let leader = self.leader("manager1").await;
        let managers = ["manager1", "manager2", "manager3"];
        managers.into_iter().find(|name| *name != leader).unwrap().to_owned()
    }

    fn remove(&mut self) {
        let Some(cluster) = self.cluster.take() else {
            return;
        };
        if self.failed {
            for host in &cluster.state.hosts {
                let log = std::fs::read_to_string(host.log_path()).unwrap_or_default();
                let tail: Vec<_> = log.lines().rev().take(40).collect();
                let text = tail.into_iter().rev().collect::<Vec<_>>().join("\n");
                eprintln!("--- log of {}\n{text}", host.name);
            }
        }
        let runtime = self.runtime.clone();
        // Remove the cluster on a new thread and not on one of the runtime's, because this code
        // also runs while a panic unwinds.
        let removed = std::thread::spawn(move || {
            let local = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            drop(runtime);
            local.block_on(cluster.remove())
        })
        .join()
        .unwrap();
        if !self.failed {
            removed.unwrap();
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        self.remove();
    }
}

/// Polls `condition` until it succeeds. Its error describes what was observed instead.
pub(crate) async fn eventually<T>(
    what: &str,
    condition: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    within(SOON, what, condition).await
}

/// Like [`eventually`], with a custom timeout.
pub(crate) async fn within<T>(
    limit: Duration,
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let start = Instant::now();
    loop {
        let last = match condition().await {
            Ok(value) => return value,
            Err(last) => last,
        };
        assert!(start.elapsed() < limit, "not within {limit:?}: {what}; last seen: {last}");
        let pause = (start.elapsed() / POLL_DIVISOR).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX);
        tokio::time::sleep(pause).await;
    }
}

/// Runs a closure on a thread that has entered a network namespace.
pub(crate) fn inside<T: Send + 'static>(
    netns: &Path,
    act: impl FnOnce() -> T + Send + 'static,
) -> T {
    let netns = std::fs::File::open(netns).unwrap();
    let thread = std::thread::spawn(move || {
        nix::sched::setns(netns, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        act()
    });
    thread.join().unwrap()
}

/// Replaces the binary under the running daemon and then restarts the daemon, as a package manager
/// does.
pub(crate) async fn replace_binary(test: &mut TestCluster, name: &str, binary: &Path) {
    let host = test.cluster_mut().host_mut(name).unwrap();
    let staged = host.dir.join("shoal.new");
    // Copy in another process, because a child forked from this one during the copy would keep the
    // file open for writing.
    let copied = tokio::process::Command::new("cp").arg(binary).arg(&staged).status().await;
    assert!(copied.unwrap().success());
    host.exe = host.dir.join("shoal");
    std::fs::rename(staged, &host.exe).unwrap();
    host.stop_daemon().await.unwrap();
    test.cluster_mut().restart_daemon(name).await.unwrap();
}
