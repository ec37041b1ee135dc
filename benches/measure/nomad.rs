//! Compares one Shoal node with Nomad on the same host: idle resource usage, and the time until the
//! tasks of a new service run.
//!
//! Nomad is one agent that is both server and client, and keeps its state on the disk. Its Docker
//! driver starts the containers in a dockerd of that host. Each side is timed until its own API
//! reports that all tasks run.

use crate::api::{Api, exchange, list, until};
use crate::cluster::Subject;
use crate::figures::{record, record_time};
use crate::hosts::Hosts;
use crate::overlay::place::Netns;
use crate::series::Series;
use crate::{docker, idle, programs};
use anyhow::{Context as _, Result};
use hyper::Method;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

const TASKS: [usize; 3] = [1, 10, 50];
/// Medians are of this many runs, after one that is not counted.
const TIMES: usize = 3;
const HOST: &str = "manager1";
/// The image of Nomad's tasks. It avoids the tag `latest`, which Nomad pulls for each task even if
/// the node has the image.
const NOMAD_IMAGE: &str = "busybox:bench";

pub(crate) async fn measure(times: Option<usize>) -> Result<()> {
    let program = std::env::var("SHOAL_BENCH_NOMAD").unwrap_or_else(|_| "nomad".to_owned());
    let foreign = nomads_cgroups();
    let mut hosts = Hosts::start(1, 0).await?;
    let outcome = compare(&mut hosts, &program, times.unwrap_or(TIMES)).await;
    let outcome = hosts.finish(outcome).await;
    let mut made = nomads_cgroups().into_iter().filter(|cgroup| !foreign.contains(cgroup));
    let removed = made.try_for_each(|cgroup| remove_cgroup(&cgroup));
    outcome.and(removed)
}

async fn compare(hosts: &mut Hosts, program: &str, times: usize) -> Result<()> {
    programs::report_version(program).context("put `nomad` on the PATH")?;
    hosts.join().await?;
    at_rest(hosts, "shoal").await?;
    let shoal = Subject::on(hosts, None).await?;
    let ours = starts(times, async |name, tasks| Ok(shoal.once(name, tasks).await?[0])).await?;

    let docker = become_nomad(hosts, program).await?;
    // Only the host's network reaches Nomad's API.
    let place = Netns::of_engine(&docker)?;
    place.run_async(async || until("Nomad's node can run containers", is_ready).await).await?;
    at_rest(hosts, "nomad").await?;
    let theirs = starts(times, async |name, tasks| {
        let (name, docker) = (name.to_owned(), docker.clone());
        place.run_async(async move || run_job(&docker, &name, tasks).await).await
    });
    let theirs = theirs.await?;

    println!("min / median / max; from the request until all tasks run");
    for ((tasks, ours), theirs) in TASKS.into_iter().zip(ours).zip(theirs) {
        println!("{tasks:>3} shoal {ours}{}", ours.ratio(&theirs));
        println!("{tasks:>3} nomad {theirs}");
        let what = format!("start {tasks} on one node");
        record_time(&what, "shoal", ours.median())?;
        record_time(&what, "nomad", theirs.median())?;
    }
    Ok(())
}

/// Measures idle resource usage. All processes of the host count, so Nomad's figures include
/// dockerd and containerd.
async fn at_rest(hosts: &Hosts, who: &str) -> Result<()> {
    let share: f64 = idle::shares(hosts).await?.iter().sum();
    let mib = idle::memory_mib(hosts)?;
    println!("one idle node, {who}: {share:.2} % of a core, PSS {mib:.1} MiB");
    record("CPU of one idle node", who, share)?;
    record("memory of one idle node", who, mib)
}

/// Times the start of a service for each size in [`TASKS`]. `start` receives a new name and the
/// number of tasks.
async fn starts(
    times: usize,
    start: impl AsyncFn(&str, usize) -> Result<Duration>,
) -> Result<Vec<Series>> {
    let mut all = Vec::new();
    for tasks in TASKS {
        let mut series = Series::default();
        start(&format!("b{tasks}-warm"), tasks).await?;
        for number in 0..times {
            series.push(start(&format!("b{tasks}-{number}"), tasks).await?);
        }
        all.push(series);
    }
    Ok(all)
}

/// Replaces the host's daemon by dockerd and Nomad. Returns the API of dockerd.
async fn become_nomad(hosts: &mut Hosts, program: &str) -> Result<Api> {
    hosts.host(HOST)?.shoal(["leave", "--force"]).await?;
    hosts.become_docker(docker::LOOPBACK).await?;
    hosts.import_busybox(NOMAD_IMAGE).await?;
    let docker = hosts.api(HOST)?;
    let host = hosts.host(HOST)?;
    let file = host.dir.join("nomad.json");
    std::fs::write(&file, settings(&host.dir, &docker).to_string())?;
    // Nomad writes to the host's log, whose end `Hosts::finish` shows after a failure.
    let start = r#""$0" agent -config "$1" >>"$2" 2>&1 </dev/null &"#;
    let [file, log] = [file, host.log_path()].map(|path| path.display().to_string());
    host.run(["sh", "-ec", start, program, &file, &log]).await?;
    Ok(docker)
}

/// Returns Nomad's configuration: the defaults, except that Nomad contacts nothing outside the
/// host, and does no cleanup while it is timed.
fn settings(dir: &Path, docker: &Api) -> Value {
    let local = "127.0.0.1";
    json!({
        "data_dir": dir.join("nomad"),
        "bind_addr": local,
        "advertise": { "http": local, "rpc": local, "serf": local },
        "disable_update_check": true,
        "consul": { "auto_advertise": false, "server_auto_join": false, "client_auto_join": false },
        "server": { "enabled": true, "bootstrap_expect": 1 },
        "client": {
            "enabled": true,
            "network_interface": "lo",
            // Nomad can't find out the speed of every virtual CPU.
            "cpu_total_compute": 4_000,
            "gc_max_allocs": 10_000,
            "gc_disk_usage_threshold": 100,
            "options": { "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean" },
        },
        "plugin": [{ "docker": [{ "config": [{
            "endpoint": format!("unix://{}", docker.socket().display()),
            "gc": [{ "image": false }],
        }] }] }],
    })
}

async fn call(method: Method, path: &str, body: &Value) -> Result<Value> {
    let stream = TcpStream::connect("127.0.0.1:4646").await?;
    stream.set_nodelay(true)?;
    Ok(serde_json::from_slice(&exchange(stream, method, path, body).await?)?)
}

async fn is_ready() -> Result<Option<()>> {
    let nodes = call(Method::GET, "/v1/nodes", &Value::Null).await?;
    let node = &nodes[0];
    Ok((node["Status"] == "ready" && node["Drivers"]["docker"]["Healthy"] == true).then_some(()))
}

/// How long it takes until the tasks of a new job run. Afterwards the job is removed.
async fn run_job(docker: &Api, name: &str, tasks: usize) -> Result<Duration> {
    let task = json!({
        "Name": "sleep",
        "Driver": "docker",
        "Config": { "image": NOMAD_IMAGE, "args": ["sleep", "100000"] },
        "KillSignal": "SIGKILL",
        // With the default reservation, 50 tasks would not fit on a small machine.
        "Resources": { "CPU": 50, "MemoryMB": 32 },
    });
    let group = json!({ "Name": "sleepers", "Count": tasks, "Tasks": [task] });
    let job = json!({ "Job": { "ID": name, "Type": "service", "TaskGroups": [group] } });
    let start = Instant::now();
    call(Method::POST, "/v1/jobs", &job).await?;
    let path = format!("/v1/job/{name}/allocations");
    until("all of Nomad's tasks run", async || {
        let all = call(Method::GET, &path, &Value::Null).await?;
        let running = list(&all).iter().filter(|task| task["ClientStatus"] == "running");
        Ok((running.count() == tasks).then_some(()))
    })
    .await?;
    let took = start.elapsed();
    call(Method::DELETE, &format!("/v1/job/{name}?purge=true"), &Value::Null).await?;
    until("no container is left", async || Ok((docker.containers().await? == 0).then_some(())))
        .await?;
    Ok(took)
}

/// The cgroups that Nomad makes at the root of the machine's hierarchies. No setting moves them
/// below the host's.
fn nomads_cgroups() -> Vec<PathBuf> {
    let places = ["nomad.slice", "cpu/nomad", "cpuset/nomad", "freezer/nomad", "memory/nomad"];
    let places = places.into_iter().map(|place| Path::new("/sys/fs/cgroup").join(place));
    places.filter(|place| place.exists()).collect()
}

/// Removes a cgroup. The kernel refuses while the cgroup contains a process.
fn remove_cgroup(cgroup: &Path) -> Result<()> {
    for entry in std::fs::read_dir(cgroup)? {
        let path = entry?.path();
        if path.is_dir() {
            remove_cgroup(&path)?;
        }
    }
    std::fs::remove_dir(cgroup).with_context(|| format!("failed to remove `{}`", cgroup.display()))
}
