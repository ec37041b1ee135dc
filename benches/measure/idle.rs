//! Measures the resource usage of an idle cluster: five nodes compared with Swarm, and each node as
//! the cluster grows.

use crate::api::{Api, until};
use crate::figures::record;
use crate::hosts::{Hosts, IMAGE};
use crate::memory::{cpu_time, in_namespace_of};
use anyhow::{Context as _, Result};
use serde_json::json;
use std::time::{Duration, Instant};

const MANAGERS: u8 = 3;
/// The sizes of the growing cluster, in nodes.
const SIZES: [u8; 3] = [5, 15, 30];
/// How long to wait for startup activity to end.
const REST: Duration = Duration::from_secs(15);
/// The window over which CPU usage is measured. It includes one full pass of the control loops,
/// which runs every 30 s.
const WINDOW: Duration = Duration::from_secs(30);

/// Measures one `part`, `five` or `growing`, or both by default.
pub(crate) async fn measure(part: Option<&str>) -> Result<()> {
    println!("percent of one core, for all processes of the hosts; {MANAGERS} nodes are managers");
    if part != Some("growing") {
        let mut hosts = Hosts::start(MANAGERS, SIZES[0] - MANAGERS).await?;
        let outcome = five(&mut hosts).await;
        hosts.finish(outcome).await?;
    }
    for nodes in SIZES.into_iter().filter(|_| part != Some("five")) {
        let hosts = Hosts::start(MANAGERS, nodes - MANAGERS).await?;
        let outcome = with_service(&hosts).await;
        let shares = hosts.finish(outcome).await?;
        let mean = |shares: &[f64]| shares.iter().sum::<f64>() / shares.len() as f64;
        let all = mean(&shares);
        let workers = mean(&shares[MANAGERS.into()..]);
        println!(
            "{nodes} nodes with a published global service: {all:.2} for each node, {workers:.2} for each worker"
        );
    }
    Ok(())
}

async fn five(hosts: &mut Hosts) -> Result<()> {
    let tell = |who: &str, shares: Vec<f64>| {
        let sum = shares.iter().sum();
        println!("five nodes, {who}: {sum:.2}, the sum of {shares:.2?}");
        record("five idle nodes", who, sum)
    };
    hosts.join().await?;
    tell("shoal", shares(hosts).await?)?;
    if std::path::Path::new("/usr/sbin/dockerd").exists() {
        for host in &hosts.cluster.state.hosts {
            host.shoal(["leave", "--force"]).await?;
        }
        let swarm = hosts.become_swarm(SIZES[0], "127.0.0.0/8").await?;
        let promote = format!("docker -H unix://{} node promote", swarm.socket().display());
        hosts.host("manager1")?.run(promote.split(' ').chain(["manager2", "manager3"])).await?;
        tell("swarm", shares(hosts).await?)?;
    }
    Ok(())
}

async fn with_service(hosts: &Hosts) -> Result<Vec<f64>> {
    hosts.join().await?;
    let api: Api = hosts.api("manager1")?;
    api.declare(&json!({
        "Name": "everywhere",
        "TaskTemplate": { "ContainerSpec": { "Image": IMAGE, "Args": ["sleep", "100000"] } },
        "Mode": { "Global": {} },
        "EndpointSpec": { "Ports": [{ "PublishedPort": 8080, "TargetPort": 80 }] },
    }))
    .await?;
    until("every node has its task", async || {
        let running = api.running("everywhere").await?.len();
        Ok((running == hosts.cluster.state.hosts.len()).then_some(()))
    })
    .await?;
    shares(hosts).await
}

/// Returns the percentage of a core that each host uses once it is idle.
pub(crate) async fn shares(hosts: &Hosts) -> Result<Vec<f64>> {
    tokio::time::sleep(REST).await;
    let mut processes = Vec::new();
    for host in &hosts.cluster.state.hosts {
        processes.push(in_namespace_of(host.init_pid.context("a host is off")?)?);
    }
    let used = |pids: &Vec<i32>| pids.iter().filter_map(|pid| cpu_time(*pid).ok()).sum();
    let start = Instant::now();
    let before: Vec<Duration> = processes.iter().map(used).collect();
    tokio::time::sleep(WINDOW).await;
    let grown =
        processes.iter().zip(before).map(|(pids, before)| used(pids).saturating_sub(before));
    Ok(grown.map(|time| 100.0 * time.div_duration_f64(start.elapsed())).collect())
}
