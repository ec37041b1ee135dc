//! Measures the resource usage of an idle cluster: five nodes compared with Swarm, and each node as
//! the cluster grows.

use crate::api::{Api, until};
use crate::docker;
use crate::figures::record;
use crate::hosts::{Hosts, IMAGE};
use crate::memory::{Memory, cpu_time, in_namespace_of};
use crate::orchestrator::Orchestrator;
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
        for who in Orchestrator::chosen(None)? {
            let work = async |hosts: &Hosts| five(hosts, who).await;
            who.with_cluster(MANAGERS, SIZES[0] - MANAGERS, work).await?;
        }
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

async fn five(hosts: &Hosts, who: Orchestrator) -> Result<()> {
    let shares = shares(hosts).await?;
    let sum = shares.iter().sum();
    let mib = memory_mib(hosts)?;
    println!("five nodes, {who}: {sum:.2}, the sum of {shares:.2?}; PSS {mib:.1} MiB");
    record("five idle nodes", who.name(), sum)?;
    record("memory of five idle nodes", who.name(), mib)
}

/// Returns the proportional set size of all processes of the hosts. A host's init is the program
/// `shoal` and shares pages with the daemon, so it counts for Shoal, but not for a rival.
pub(crate) fn memory_mib(hosts: &Hosts) -> Result<f64> {
    let mut kib = 0;
    for host in hosts.nodes() {
        let init = host.init_pid.context("a host is off")?;
        let mut processes = in_namespace_of(init)?;
        processes.retain(|pid| *pid != init || !docker::runs_on(host));
        let memory = processes.into_iter().filter_map(|pid| Memory::of(pid).ok());
        kib += memory.map(|memory| memory.pss_kib).sum::<u64>();
    }
    Ok(kib as f64 / 1024.0)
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
