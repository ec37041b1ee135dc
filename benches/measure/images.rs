//! Times the commit, save, load, push and pull of a 250 MB image, compared with other engines and
//! with plain copies.

use crate::figures::record_time;
use crate::hosts::{DOCKER_HOST, Hosts, IMAGE};
use crate::memory::{cpu_time_with_children, peak_kib};
use crate::series::Series;
use anyhow::{Context as _, Result, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

const TIMES: usize = 2;
const LAYERS: u64 = 3;
const BYTES: u64 = 250_000_000;
/// Everybody pulls the same blobs from the first registry. The second is emptied before each push.
const SOURCE: &str = "127.0.0.1:5000/bench:1";
const TARGET: &str = "127.0.0.1:5001/bench:1";
const PUSH_AGAIN: &str = "push of a pulled image";

/// A program that moves images.
struct Tool {
    name: &'static str,
    argv: Vec<String>,
    /// The PID of the daemon that does the work, if the program is only a client. Docker's
    /// CPU time and memory are those of dockerd, without its containerd.
    daemon: Option<i32>,
}

#[derive(Default)]
struct Costs {
    wall: Series,
    cpu: Series,
    peak_kib: u64,
    /// The bytes that a push stored in the registry. A fast push may just have compressed less.
    sent_bytes: u64,
}

struct Bench {
    dir: PathBuf,
    /// The costs of each operation, for each tool in the order in which they first ran it.
    costs: BTreeMap<&'static str, Vec<(&'static str, Costs)>>,
}

impl Tool {
    fn command(&self, line: &str, dir: &Path) -> Command {
        let mut command = Command::new(&self.argv[0]);
        command.args(&self.argv[1..]).args(line.split_whitespace()).current_dir(dir);
        command.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn run(&self, line: &str, dir: &Path) -> Result<()> {
        ensure!(self.command(line, dir).status().await?.success(), "{} {line}", self.name);
        Ok(())
    }

    /// The CPU time used so far by the tool's daemon and by the client processes that have ended.
    fn cpu(&self) -> Result<Duration> {
        let daemon = self.daemon.map(cpu_time_with_children).transpose()?.unwrap_or_default();
        Ok(daemon.0 + daemon.1 + cpu_time_with_children(std::process::id().try_into()?)?.1)
    }
}

/// Runs the benchmark. If `part` is `small`, the image is a tenth of the usual size.
pub(crate) async fn measure(part: Option<&str>, times: Option<usize>) -> Result<()> {
    let mut hosts = Hosts::start(1, 0).await?;
    let bytes = if part == Some("small") { BYTES / 10 } else { BYTES };
    let outcome = series(&mut hosts, bytes, times.unwrap_or(TIMES)).await;
    hosts.finish(outcome).await
}

async fn series(hosts: &mut Hosts, bytes: u64, times: usize) -> Result<()> {
    hosts.add_docker().await?;
    crate::programs::report_version("skopeo")?;
    let scratch = tempfile::Builder::new().prefix("shoal-bench-").tempdir()?;
    let dir = scratch.path();
    let (engines, skopeo) = tools(hosts).await?;
    let mut registries = Vec::new();
    for pid in engines.iter().filter_map(|engine| engine.daemon) {
        registries.extend([registry(pid, 5000, dir).await?, registry(pid, 5001, dir).await?]);
    }
    make_image(&engines[0], dir, bytes).await?;
    let insecure = "--insecure-policy copy -q --src-tls-verify=false --dest-tls-verify=false";
    skopeo.run(&format!("{insecure} docker-archive:image.tar docker://{SOURCE}"), dir).await?;
    let mut bench = Bench { dir: dir.to_owned(), costs: BTreeMap::new() };
    for _ in 0..times {
        for engine in &engines {
            bench.round(engine).await?;
        }
        let push = |from| format!("{insecure} {from} docker://{TARGET}");
        bench.time("push", &skopeo, &push("docker-archive:image.tar")).await?;
        let plain = Tool { name: "plain copy by skopeo", argv: skopeo.argv.clone(), daemon: None };
        bench.time("pull", &plain, &format!("{insecure} docker://{SOURCE} dir:plain")).await?;
        bench.time(PUSH_AGAIN, &plain, &push("dir:plain")).await?;
        std::fs::remove_dir_all(dir.join("plain"))?;
    }
    println!("{} MB in {LAYERS} layers, commit of one; min / median / max", bytes / 1_000_000);
    for (operation, rows) in &bench.costs {
        for (number, (name, Costs { wall, cpu, peak_kib, sent_bytes })) in rows.iter().enumerate() {
            let ratio = if number == 0 { String::new() } else { rows[0].1.wall.ratio(wall) };
            record_time(operation, name, wall.median())?;
            let cpu = cpu.median();
            let peak = peak_kib / 1024;
            let sent = match sent_bytes / 100_000 {
                0 => String::new(),
                tenths => format!("; sent {}.{} MB", tenths / 10, tenths % 10),
            };
            println!("{operation}, {name}: {wall}; CPU {cpu:.2?}; peak {peak} MiB{sent}{ratio}");
        }
    }
    Ok(())
}

impl Bench {
    async fn round(&mut self, engine: &Tool) -> Result<()> {
        let dir = self.dir.clone();
        let has_daemon = engine.daemon.is_some();
        let quiet = if has_daemon { "-q" } else { "-q --tls-verify=false" };
        self.time("load", engine, "load -q -i image.tar").await?;
        if has_daemon {
            self.time("save", engine, &format!("save -o saved.tar {TARGET}")).await?;
            std::fs::remove_file(dir.join("saved.tar"))?;
            engine.run(&format!("create --name bench-commit {TARGET} true"), &dir).await?;
            engine.run("cp layer0 bench-commit:/again", &dir).await?;
            self.time("commit", engine, "commit bench-commit bench-commit").await?;
            engine.run("rm bench-commit", &dir).await?;
            engine.run("rmi bench-commit", &dir).await?;
        }
        self.time("push", engine, &format!("push {quiet} {TARGET}")).await?;
        engine.run(&format!("rmi {TARGET}"), &dir).await?;
        self.time("pull", engine, &format!("pull {quiet} {SOURCE}")).await?;
        // Push the pulled image again. Like the plain copy, this push has nothing to compress.
        engine.run(&format!("tag {SOURCE} {TARGET}"), &dir).await?;
        self.time(PUSH_AGAIN, engine, &format!("push {quiet} {TARGET}")).await?;
        engine.run(&format!("rmi {SOURCE} {TARGET}"), &dir).await
    }

    /// Runs `line` with `tool`, and records the costs under `operation`. Memory is measured for the
    /// tool's daemon if it has one, and otherwise for the program itself.
    async fn time(&mut self, operation: &'static str, tool: &Tool, line: &str) -> Result<()> {
        let pushed = self.dir.join("5001");
        if pushed.exists() {
            std::fs::remove_dir_all(&pushed)?;
        }
        ensure!(Command::new("sync").arg("-f").arg(&self.dir).status().await?.success(), "sync");
        if let Some(pid) = tool.daemon {
            std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
        }
        let before = tool.cpu()?;
        let start = Instant::now();
        let mut peak = 0;
        let mut child = tool.command(line, &self.dir).spawn()?;
        let watched = tool.daemon.map_or(child.id().context("no process")?.try_into(), Ok)?;
        let status = loop {
            peak = peak.max(peak_kib(watched).unwrap_or(0));
            if let Ok(status) = tokio::time::timeout(Duration::from_millis(20), child.wait()).await
            {
                break status?;
            }
        };
        ensure!(status.success(), "{} {line}", tool.name);
        let rows = self.costs.entry(operation).or_default();
        let at = rows.iter().position(|(name, _)| *name == tool.name).unwrap_or_else(|| {
            rows.push((tool.name, Costs::default()));
            rows.len() - 1
        });
        let costs = &mut rows[at].1;
        costs.wall.push(start.elapsed());
        costs.cpu.push(tool.cpu()? - before);
        costs.peak_kib = costs.peak_kib.max(peak);
        if pushed.exists() {
            let usage = Command::new("du").arg("-sb").arg(&pushed).output().await?.stdout;
            let usage = String::from_utf8(usage)?;
            costs.sent_bytes = usage.split('\t').next().unwrap_or_default().parse()?;
        }
        Ok(())
    }
}

/// Returns the engines and skopeo. Tools without a daemon run in the network namespace of Shoal's
/// daemon.
async fn tools(hosts: &Hosts) -> Result<(Vec<Tool>, Tool)> {
    let own = hosts.host("manager1")?.daemon_pid.context("the daemon has no process")?;
    let in_network = |argv: Vec<String>| {
        [vec!["nsenter".to_owned(), format!("--net=/proc/{own}/ns/net")], argv].concat()
    };
    let mut tools = Vec::new();
    for crate::run::Engine { name, argv } in crate::run::engines(hosts, "manager1")? {
        tools.push(match name {
            "shoal" => Tool { name, argv, daemon: Some(own) },
            "docker" => {
                let socket =
                    tokio::net::UnixStream::connect(hosts.api(DOCKER_HOST)?.socket()).await?;
                Tool { name, argv, daemon: socket.peer_cred()?.pid() }
            }
            _ => Tool { name, argv: in_network(argv), daemon: None },
        });
    }
    Ok((tools, Tool { name: "skopeo", argv: in_network(vec!["skopeo".to_owned()]), daemon: None }))
}

/// Starts a registry on the loopback of the process `pid`.
async fn registry(pid: i32, port: u16, dir: &Path) -> Result<Child> {
    let config = format!(
        "{{version: 0.1, storage: {{filesystem: {{rootdirectory: ./{port}}}}}, http: {{addr: '127.0.0.1:{port}'}}}}"
    );
    std::fs::write(dir.join("registry.yml"), config)?;
    let argv = vec!["nsenter".to_owned(), format!("--net=/proc/{pid}/ns/net")];
    let inside = Tool { name: "nsenter", argv, daemon: None };
    let child =
        inside.command("docker-registry serve registry.yml", dir).stderr(Stdio::null()).spawn()?;
    let ask = format!("curl -fs --noproxy * http://127.0.0.1:{port}/v2/");
    crate::api::until("the registry listens", async || Ok(inside.run(&ask, dir).await.ok()))
        .await?;
    Ok(child)
}

/// Writes `image.tar`, filled with this machine's programs and libraries.
async fn make_image(shoal: &Tool, dir: &Path, bytes: u64) -> Result<()> {
    let find = "/usr/bin /usr/sbin /usr/lib -type f -size -30000k".split(' ');
    let found = String::from_utf8(Command::new("find").args(find).output().await?.stdout)?;
    let mut files: Vec<_> = found.lines().collect();
    // Large and small files, mixed in the same way each time.
    files.sort_by_cached_key(|path| shoal_transport::ca::sha256(path.as_bytes()));
    let mut files = files.into_iter().enumerate();
    let mut base = IMAGE;
    for layer in 0..LAYERS {
        let directory = dir.join(format!("layer{layer}"));
        let mut copied = 0;
        while copied < bytes / LAYERS {
            let (number, file) = files.next().context("this machine has too few files")?;
            let group = directory.join((number / 100).to_string());
            std::fs::create_dir_all(&group)?;
            copied += std::fs::copy(file, group.join(number.to_string()))?;
        }
        shoal.run(&format!("create --name part {base} true"), dir).await?;
        shoal.run(&format!("cp layer{layer} part:/"), dir).await?;
        shoal.run(&format!("commit part {TARGET}"), dir).await?;
        shoal.run("rm part", dir).await?;
        base = TARGET;
    }
    shoal.run(&format!("save -o image.tar {TARGET}"), dir).await?;
    shoal.run(&format!("rmi {TARGET} {IMAGE}"), dir).await
}
