//! Times commands on standalone containers, compared with other engines, and measures idle memory
//! use.

use crate::docker;
use crate::figures::{first_if_brief, is_brief, record, record_time};
use crate::hosts::{DOCKER_HOST, Hosts, IMAGE};
use crate::memory::{Memory, with_arguments};
use crate::series::Series;
use anyhow::{Context as _, Result, ensure};
use futures_util::StreamExt;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::Command;

/// The number of timed runs of each kind, after [`WARM_UP`] warm-up runs.
const TIMES: usize = 20;
const WARM_UP: usize = 3;
/// How many containers one batch starts, `AT_A_TIME` of them concurrently.
const MANY: usize = 100;
const AT_A_TIME: usize = 8;
/// How many batches of [`MANY`] containers are running at the end.
const BATCHES: usize = 3;
/// Lines of [`LINE_BYTES`] that one container prints as fast as it can.
const LINES: usize = 1_000_000;
const LINE_BYTES: usize = 100;
/// The user-defined network.
const NETWORK: &str = "bench";
/// How long to stay idle before idle memory usage is measured.
const REST: Duration = Duration::from_secs(5);
/// Pause before a timed command, so that no engine pays for the cleanup after the one before it.
pub(crate) const SETTLE: Duration = Duration::from_millis(50);

/// An engine's command line up to and without the subcommand.
#[derive(Debug, Clone)]
pub(crate) struct Engine {
    pub(crate) name: &'static str,
    pub(crate) argv: Vec<String>,
}

impl Engine {
    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.argv[0]);
        command.args(&self.argv[1..]).args(args).stdin(Stdio::null());
        command
    }

    /// Runs one command and returns its output and duration.
    pub(crate) async fn run(&self, args: &[&str]) -> Result<(String, Duration)> {
        let start = Instant::now();
        let output = self.command(args).output().await?;
        let took = start.elapsed();
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{} {args:?}: {stderr}", self.name);
        Ok((String::from_utf8_lossy(&output.stdout).into_owned(), took))
    }
}

pub(crate) async fn measure(times: Option<usize>) -> Result<()> {
    let mut hosts = Hosts::start(1, 1).await?;
    let outcome = series(&mut hosts, times.unwrap_or(TIMES)).await;
    hosts.finish(outcome).await
}

/// Returns Shoal on `host`, and its rivals. Docker is one of them after [`Hosts::add_docker`].
pub(crate) fn engines(hosts: &Hosts, host: &str) -> Result<Vec<Engine>> {
    let shoal = hosts.host(host)?.client(["version"]);
    let shoal = shoal.as_std();
    let mut argv = vec![shoal.get_program().to_string_lossy().into_owned()];
    argv.extend(shoal.get_args().map(|word| word.to_string_lossy().into_owned()));
    argv.pop();
    let mut engines = vec![Engine { name: "shoal", argv }];
    if let Ok(host) = hosts.host(DOCKER_HOST) {
        engines.push(Engine { name: "docker", argv: docker::client(host) });
    }
    if let Ok(line) = std::env::var("SHOAL_BENCH_PODMAN") {
        let argv = line.split_whitespace().map(str::to_owned).collect();
        engines.push(Engine { name: "podman", argv });
    }
    Ok(engines)
}

async fn series(hosts: &mut Hosts, times: usize) -> Result<()> {
    hosts.join().await?;
    memory(hosts, 0).await?;
    hosts.add_docker().await?;
    let engines = engines(hosts, "worker1")?;
    println!("min / median / max");
    for engine in &engines {
        engine.run(&["network", "create", NETWORK]).await?;
    }
    for network in first_if_brief(&["bridge", NETWORK, "none", "host"], 1) {
        in_turn(&engines, &["run", "--rm", "--network", network, IMAGE, "true"], times).await?;
    }
    for engine in &engines {
        engine.run(&["network", "rm", NETWORK]).await?;
        if !is_brief() {
            logs(engine).await?;
        }
        engine.run(&sleeper(&["--name", "sleeper"])).await?;
    }
    in_turn(&engines, &["exec", "sleeper", "true"], times).await?;
    for engine in &engines {
        engine.run(&["rm", "-f", "sleeper"]).await?;
        many(hosts, engine, times).await?;
    }
    memory(hosts, 0).await
}

/// The arguments that run a sleeping container. Its stop signal is `KILL`, because podman's `rm -f`
/// would otherwise wait ten seconds for each container.
pub(crate) fn sleeper<'a>(options: &[&'a str]) -> Vec<&'a str> {
    [&["run", "-d", "--stop-signal", "KILL"], options, &[IMAGE, "sleep", "1000"]].concat()
}

/// Times one command, the engines in turn.
async fn in_turn(engines: &[Engine], args: &[&str], times: usize) -> Result<()> {
    let mut series: Vec<_> = engines.iter().map(|_| Series::default()).collect();
    for number in 0..times + WARM_UP {
        for (engine, series) in engines.iter().zip(&mut series) {
            tokio::time::sleep(SETTLE).await;
            let (_, took) = engine.run(args).await?;
            if number >= WARM_UP {
                series.push(took);
            }
        }
    }
    for (number, (engine, took)) in engines.iter().zip(&series).enumerate() {
        let ratio = if number == 0 { String::new() } else { series[0].ratio(took) };
        println!("{}, {}: {took}{ratio}", args.join(" "), engine.name);
        record_time(&args.join(" "), engine.name, took.median())?;
    }
    Ok(())
}

/// Times a container from `run -d` until it exits, and then times reading its log.
async fn logs(engine: &Engine) -> Result<()> {
    let script = format!("yes {} | head -n {LINES}", "x".repeat(LINE_BYTES - 1));
    let options =
        ["run", "-d", "--name=printer", "--log-driver=json-file", "--log-opt=max-size=1g"];
    let (_, started) = engine.run(&[&options[..], &[IMAGE, "sh", "-c", &script]].concat()).await?;
    let (_, waited) = engine.run(&["wait", "printer"]).await?;
    let (text, read) = engine.run(&["logs", "printer"]).await?;
    engine.run(&["rm", "printer"]).await?;
    let bytes = LINES * LINE_BYTES;
    let [written, read] =
        [started + waited, read].map(|took| bytes as f64 / 1e6 / took.as_secs_f64());
    let name = engine.name;
    let kept = text.len();
    println!(
        "log, {name}: written {written:.0} MB/s, read {read:.0} MB/s; {kept} of {bytes} bytes"
    );
    Ok(())
}

/// Starts [`MANY`] containers, and returns their ids.
pub(crate) async fn start_many(engine: &Engine) -> Result<Vec<String>> {
    let starts = (0..MANY).map(|_| async { engine.run(&sleeper(&[])).await });
    let mut starts = futures_util::stream::iter(starts).buffer_unordered(AT_A_TIME);
    let mut ids = Vec::new();
    while let Some(outcome) = starts.next().await {
        ids.push(outcome?.0.trim().to_owned());
    }
    Ok(ids)
}

/// Starts many containers, and times commands beside them.
async fn many(hosts: &Hosts, engine: &Engine, times: usize) -> Result<()> {
    let name = engine.name;
    let mut ids = Vec::new();
    for _ in 0..BATCHES {
        let start = Instant::now();
        ids.extend(start_many(engine).await?);
        let rate = MANY as f64 / start.elapsed().as_secs_f64();
        println!("run -d, {AT_A_TIME} at a time, up to {}, {name}: {rate:.1}/s", ids.len());
        record(&format!("starts up to {}", ids.len()), name, rate)?;
        if name == "shoal" {
            memory(hosts, ids.len()).await?;
        }
    }
    let alone = std::slice::from_ref(engine);
    in_turn(alone, &["ps"], times).await?;
    in_turn(alone, &["container", "inspect", &ids[0][..12]], times).await?;
    // The label filter keeps `prune` from deleting the user's own stopped containers in Podman.
    in_turn(alone, &["container", "prune", "-f", "--filter", "label=shoal-bench"], times).await?;
    let (_, took) = engine.run(&["stats", "--no-stream"]).await?;
    println!("stats --no-stream, {name}: {took:.2?}");
    let args: Vec<_> = ["rm", "-f"].into_iter().chain(ids.iter().map(String::as_str)).collect();
    let (_, took) = engine.run(&args).await?;
    println!("rm -f of {}, {name}: {took:.2?}", ids.len());
    Ok(())
}

async fn memory(hosts: &Hosts, containers: usize) -> Result<()> {
    tokio::time::sleep(REST).await;
    let when = format!("{containers} containers on worker1");
    for name in ["manager1", "worker1"] {
        let pid = hosts.host(name)?.daemon_pid.context("the daemon has no process")?;
        let memory = Memory::of(pid)?;
        println!("daemon of {name}, {when}: {memory}");
        record(&format!("daemon of {name}, {when}"), "shoal", memory.pss_kib as f64 / 1024.0)?;
    }
    if containers == 0 { Ok(()) } else { shims(hosts, &when) }
}

/// The shims of worker1: the processes with a bundle below its directory.
fn shims(hosts: &Hosts, when: &str) -> Result<()> {
    let dir = hosts.host("worker1")?.dir.display().to_string();
    let pids = with_arguments(|words| {
        words.get(1) == Some(&"shim") && words.iter().any(|word| word.starts_with(&dir))
    });
    ensure!(!pids.is_empty(), "no shim was found");
    let memory = pids.iter().map(|pid| Memory::of(*pid)).collect::<Result<Vec<_>>>()?;
    let count = memory.len() as u64;
    let mean = Memory {
        rss_kib: memory.iter().map(|one| one.rss_kib).sum::<u64>() / count,
        pss_kib: memory.iter().map(|one| one.pss_kib).sum::<u64>() / count,
    };
    println!("shim, {when}: mean of {count}: {mean}");
    record(&format!("shim, {when}"), "shoal", mean.pss_kib as f64 / 1024.0)
}
