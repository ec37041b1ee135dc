//! Measures how long a change takes to propagate from the store to the network tables of all nodes,
//! with a thousand services of ten tasks each.
//!
//! The tasks are assigned to simulated agents without containers. The nodes whose tables are
//! checked are real, and are attached to the network.

use crate::agents::Fleet;
use crate::api::{Api, until};
use crate::hosts::{Hosts, IMAGE};
use crate::memory::cpu_time;
use crate::series::Series;
use anyhow::{Context as _, Result};
use futures_util::{StreamExt, TryStreamExt};
use hyper::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The default number of services.
const SERVICES: usize = 1_000;
/// The tasks of each service.
const TASKS: usize = 10;
/// Agents without containers.
const AGENTS: usize = 20;
/// Services that are created at a time.
const CREATED_AT_A_TIME: usize = 8;
/// The number of changes that are timed.
const CHANGES: usize = 10;
/// The cluster counts as idle after this long without a change.
const REST: Duration = Duration::from_millis(500);
/// The network, with enough addresses for all services.
const NETWORK: &str = "wide";

pub(crate) async fn measure(services: Option<usize>) -> Result<()> {
    let hosts = Hosts::start(1, 4).await?;
    let outcome = series(&hosts, services.unwrap_or(SERVICES)).await;
    hosts.finish(outcome).await
}

async fn series(hosts: &Hosts, services: usize) -> Result<()> {
    hosts.join().await?;
    let manager = hosts.host("manager1")?;
    let create = [
        "network",
        "create",
        "-d",
        "overlay",
        "--attachable",
        "--subnet",
        "10.200.0.0/16",
        NETWORK,
    ];
    manager.shoal(create).await?;
    for host in &hosts.cluster.state.hosts {
        host.shoal(["run", "-d", "--network", NETWORK, IMAGE, "sleep", "100000"]).await?;
        manager.shoal(["node", "update", "--availability", "drain", &host.name]).await?;
    }
    let token = manager.shoal(["join-token", "-q", "worker"]).await?;
    let addr = format!("{}:2377", manager.address);
    let mut fleet = Fleet::start(hosts, &addr, token.trim())?;
    fleet.grow(AGENTS).await?;

    let api = hosts.api("manager1")?;
    let start = Instant::now();
    let cpu = cpu_times(hosts)?;
    let creations = (0..services).map(|number| create_service(&api, number));
    futures_util::stream::iter(creations)
        .buffer_unordered(CREATED_AT_A_TIME)
        .try_collect::<Vec<()>>()
        .await?;
    println!("{services} services of {TASKS} tasks created: {:.2?}", start.elapsed());
    let ready = at_rest(hosts).await?;
    println!("… in force on every node: {:.2?} after the first", ready - start);
    tell_cpu(hosts, &cpu, 1)?;

    for (what, replicas) in [("leaves", TASKS - 1), ("comes", TASKS)] {
        let mut took = Series::default();
        let cpu = cpu_times(hosts)?;
        for number in 0..CHANGES.min(services) {
            let before = in_force(hosts).await?;
            scale(&api, number, replicas).await?;
            let told = Instant::now();
            let seen = changed(hosts, &before).await?;
            took.push(seen.saturating_duration_since(told));
            at_rest(hosts).await?;
        }
        println!("a task {what}: from the answer to all nodes, min / median / max: {took}");
        tell_cpu(hosts, &cpu, CHANGES)?;
    }
    fleet.end().await
}

async fn create_service(api: &Api, number: usize) -> Result<()> {
    let body = json!({
        "Name": format!("s{number}"),
        "TaskTemplate": {
            "ContainerSpec": { "Image": IMAGE, "Args": ["sleep", "100000"], "StopSignal": "SIGKILL" },
            "Networks": [{ "Target": NETWORK }],
        },
        "Mode": { "Replicated": { "Replicas": TASKS } },
        "EndpointSpec": { "Mode": "vip" },
    });
    api.call(Method::POST, "/services/create", &body).await.map(drop)
}

async fn scale(api: &Api, number: usize, replicas: usize) -> Result<()> {
    let service = api.call(Method::GET, &format!("/services/s{number}"), &Value::Null).await?;
    let version = service["Version"]["Index"].as_u64().context("a service without a version")?;
    let mut spec = service["Spec"].clone();
    spec["Mode"]["Replicated"]["Replicas"] = json!(replicas);
    let path = format!("/services/s{number}/update?version={version}");
    api.call(Method::POST, &path, &spec).await.map(drop)
}

/// For each node, the applied and the wanted version of the network state.
async fn in_force(hosts: &Hosts) -> Result<Vec<(u64, u64)>> {
    let mut versions = Vec::new();
    for host in &hosts.cluster.state.hosts {
        let text = hosts.api(&host.name)?.text("/metrics").await?;
        let value = |state: &str| -> Option<u64> {
            let name = format!("shoal_network_state_version{{state=\"{state}\"}} ");
            let value = text.lines().find_map(|line| line.strip_prefix(&name))?;
            value.parse::<f64>().ok().map(|value| value as u64)
        };
        let both = value("applied").zip(value("wanted"));
        versions.push(both.with_context(|| format!("{} has no version", host.name))?);
    }
    Ok(versions)
}

/// Waits until every node has applied a newer network state than in `before`, and returns that
/// time.
async fn changed(hosts: &Hosts, before: &[(u64, u64)]) -> Result<Instant> {
    until("every node has something newer in force", async || {
        let now = in_force(hosts).await?;
        let mut pairs = now.iter().zip(before);
        let newer = pairs.all(|((applied, _), (old, _))| applied > old);
        Ok(newer.then(Instant::now))
    })
    .await
}

/// Waits until nothing has changed for a while, and returns the time at which the last change was
/// applied.
async fn at_rest(hosts: &Hosts) -> Result<Instant> {
    let mut last = Vec::new();
    let mut since = Instant::now();
    until("nothing changes any more", async || {
        let now = in_force(hosts).await?;
        if now != last || now.iter().any(|(applied, wanted)| applied != wanted) {
            (last, since) = (now, Instant::now());
        }
        Ok((since.elapsed() > REST).then_some(since))
    })
    .await
}

fn cpu_times(hosts: &Hosts) -> Result<Vec<(String, Duration)>> {
    let all = hosts.cluster.state.hosts.iter();
    all.map(|host| {
        let pid = host.daemon_pid.context("a host without a daemon")?;
        Ok((host.name.clone(), cpu_time(pid)?))
    })
    .collect()
}

/// Prints each daemon's CPU time since the readings in `before`, divided by the number of changes.
fn tell_cpu(hosts: &Hosts, before: &[(String, Duration)], changes: usize) -> Result<()> {
    let now = cpu_times(hosts)?;
    let used = now.iter().zip(before).map(|((name, now), (_, before))| {
        let each = now.saturating_sub(*before) / u32::try_from(changes).unwrap_or(u32::MAX);
        format!("{name} {each:.1?}")
    });
    println!("  CPU: {}", used.collect::<Vec<_>>().join(", "));
    Ok(())
}
