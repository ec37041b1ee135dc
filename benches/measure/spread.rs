//! Eight hosts and a registry, each behind a link of 100 Mbit/s: the time until a task of a new
//! image runs on all of them.

use crate::api::{Api, list};
use crate::busybox::busybox_root;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use shoal_playground::Host;
use std::process::Stdio;
use std::time::{Duration, Instant};

const NODES: u8 = 8;
const REGISTRY: &str = "10.99.0.100:5000";
/// Swarm's test image is smaller by this factor, because Swarm pulls it from the registry eight
/// times.
const SWARM_SHARE: usize = 4;
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Runs the benchmark. `part` is `shoal` or `swarm`, and defaults to both. Swarm is measured only
/// if `dockerd` is on the `PATH`.
pub(crate) async fn measure(part: Option<&str>, megabytes: Option<usize>) -> Result<()> {
    let megabytes = megabytes.unwrap_or(200);
    for who in Orchestrator::chosen(part)? {
        let mut hosts = Hosts::start_with(1, NODES - 1, &["--insecure-registry", REGISTRY]).await?;
        let outcome = match who {
            Orchestrator::Shoal => shoal(&mut hosts, megabytes).await,
            Orchestrator::Swarm => swarm(&mut hosts, megabytes.div_ceil(SWARM_SHARE)).await,
        };
        hosts.finish(outcome).await?;
    }
    Ok(())
}

async fn shoal(hosts: &mut Hosts, megabytes: usize) -> Result<()> {
    hosts.join().await?;
    let image = publish(hosts, megabytes).await?;
    time("shoal", hosts, &hosts.api("manager1")?, &image).await
}

async fn swarm(hosts: &mut Hosts, megabytes: usize) -> Result<()> {
    let image = publish(hosts, megabytes).await?;
    hosts.become_swarm(REGISTRY).await?;
    time("swarm", hosts, &hosts.api("manager1")?, &image).await
}

/// Starts the registry, pushes an incompressible image to it, and limits the bandwidth of all
/// links. Returns the pinned image name.
async fn publish(hosts: &mut Hosts, megabytes: usize) -> Result<String> {
    hosts.cluster.add_host("registry", 100).await?;
    let host = hosts.host("registry")?;
    let manager = hosts.host("manager1")?;
    let dir = host.dir.display().to_string();
    std::fs::write(host.dir.join("root.tar"), busybox_root())?;
    let make =
        format!("cd {dir}; head -c {megabytes}000000 /dev/urandom >noise; tar -rf root.tar noise");
    host.run(["sh", "-ec", &make]).await?;
    manager.shoal(["import", &format!("{dir}/root.tar"), "noise"]).await?;
    manager.shoal(["save", "-o", &format!("{dir}/image.tar"), "noise"]).await?;
    manager.shoal(["rmi", "noise"]).await?;
    let config = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {dir}/storage}}}}\nhttp: {{addr: '{REGISTRY}'}}\n"
    );
    std::fs::write(host.dir.join("config.yml"), config)?;
    let mut server = host.command(["docker-registry", "serve", &format!("{dir}/config.yml")]);
    // The registry ends with its host, so its process handle is not kept.
    server.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let push = format!(
        "cd {dir}; curl -s --noproxy '*' --retry 30 --retry-connrefused --retry-delay 1 http://{REGISTRY}/v2/ >/dev/null
         NO_PROXY='*' skopeo copy -q --dest-tls-verify=false --digestfile digest docker-archive:image.tar docker://{REGISTRY}/noise:1
         rm noise root.tar image.tar; sync -f .; cat digest"
    );
    let digest = host.run(["sh", "-ec", &push]).await?;
    let switch = hosts.cluster.state.dir.join("netns/switch");
    for host in &hosts.cluster.state.hosts {
        let limit = format!("root tbf rate {}mbit burst 128k latency 20ms", link_mbit());
        let switch = switch.display();
        let name = &host.name;
        let both = format!(
            "tc qdisc add dev eth0 {limit}; nsenter --net={switch} tc qdisc add dev p-{name} {limit}"
        );
        let netns = format!("--net={}", host.netns.display());
        let ended = tokio::process::Command::new("nsenter")
            .args([&netns, "sh", "-ec", &both])
            .status()
            .await?;
        ensure!(ended.success(), "failed to narrow the link of `{name}`");
    }
    Ok(format!("{REGISTRY}/noise:1@{}", digest.trim()))
}

async fn time(name: &str, hosts: &Hosts, api: &Api, image: &str) -> Result<()> {
    let registry = hosts.host("registry")?;
    let before = sent_bytes(registry).await?;
    let start = Instant::now();
    let container = json!({ "Image": image, "Args": ["sleep", "100000"], "StopSignal": "SIGKILL" });
    let task = json!({ "ContainerSpec": container });
    api.declare(&json!({ "Name": "spread", "TaskTemplate": task, "Mode": { "Global": {} } }))
        .await?;
    while api.running("spread").await?.len() < NODES.into() {
        if start.elapsed() > WAIT_MAX {
            let tasks = api.get("/tasks", &json!({})).await?;
            let states: Vec<_> =
                list(&tasks).iter().map(|task| task["Status"].to_string()).collect();
            anyhow::bail!("not within {WAIT_MAX:?}: {states:#?}");
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let seconds = start.elapsed().as_secs_f64();
    let stored =
        registry.run(["du", "-sb", &format!("{}/storage", registry.dir.display())]).await?;
    let bytes: f64 = stored.split('\t').next().unwrap_or_default().parse()?;
    let megabytes = bytes / 1e6;
    let ideal = bytes * 8.0 / (link_mbit() * 1e6);
    let copies = (sent_bytes(registry).await? - before) / bytes;
    println!(
        "{name}: {megabytes:.0} MB on {NODES} hosts in {seconds:.1} s, {:.0} % of the ideal ({ideal:.1} s); \
         the registry sent {copies:.2} times the image",
        100.0 * ideal / seconds
    );
    api.remove_service("spread").await
}

/// Returns the link speed in Mbit/s. Nine hosts share this machine's CPUs, so slower links make the
/// result less dependent on CPU speed.
fn link_mbit() -> f64 {
    std::env::var("SHOAL_BENCH_LINK_MBIT").ok().and_then(|text| text.parse().ok()).unwrap_or(100.0)
}

/// The bytes that the host has sent on `eth0`, including packet headers.
async fn sent_bytes(host: &Host) -> Result<f64> {
    let links = host.run(["ip", "-j", "-s", "link", "show", "eth0"]).await?;
    let links: serde_json::Value = serde_json::from_str(&links)?;
    links[0]["stats64"]["tx"]["bytes"].as_f64().context("`ip` shows no counters")
}
