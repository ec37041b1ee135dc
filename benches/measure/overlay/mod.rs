//! Overlay network benchmarks: throughput, updates under load, and how fast a change reaches every
//! node.

mod clients;
pub(crate) mod drain;
pub(crate) mod place;
mod polite;
pub(crate) mod quorum;
pub(crate) mod release;
mod requests;
mod rolling;
mod routes;
mod steady;
mod streams;
mod tables;
mod traffic;
pub(crate) mod updates;
mod wireguard_go;

pub(crate) use polite::{check_health, serve};

use crate::api::{Api, list, until};
use crate::docker;
use crate::figures::first_if_brief;
use crate::hosts::{Hosts, IMAGE};
use crate::orchestrator::Orchestrator;
use anyhow::{Context as _, Result, bail};
use place::Netns;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// The network of all measurements.
const NETWORK: &str = "backend";
/// A service in that network with one task on every node, which does nothing.
const IDLE: &str = "idle";
/// The last octet of the address of the client host, which is outside the cluster.
const CLIENT_NUMBER: u8 = 200;
const PARTS: [&str; 5] = ["traffic", "rolling", "requests", "routes", "tables"];

/// Measures one part, or all.
pub(crate) async fn measure(part: Option<&str>, times: Option<usize>) -> Result<()> {
    if let Some(part) = part.filter(|part| !PARTS.contains(part)) {
        bail!("`{part}` is not one of {}", PARTS.join(", "));
    }
    let mut hosts = Hosts::start(3, 2).await?;
    let outcome = parts(&mut hosts, part, times).await;
    hosts.finish(outcome).await?;
    let is_chosen = |name| part.is_none_or(|part| part == name);
    if !(is_chosen("traffic") || is_chosen("requests")) || !docker::is_installed() {
        return Ok(());
    }
    let on_swarm = async |hosts: &Hosts| {
        let nodes = hosts.apis()?;
        for _ in 0..times.unwrap_or(1) {
            if is_chosen("traffic") {
                for &encrypted in first_if_brief(&[false, true], 1) {
                    traffic::swarm(&nodes, hosts.image(), encrypted).await?;
                }
            }
            if is_chosen("requests") {
                requests::swarm(&nodes, hosts.image()).await?;
            }
        }
        Ok(())
    };
    Orchestrator::Swarm.with_cluster(1, 2, on_swarm).await
}

async fn parts(hosts: &mut Hosts, part: Option<&str>, times: Option<usize>) -> Result<()> {
    hosts.join().await?;
    prepare(hosts).await?;
    for name in PARTS {
        if part.is_some_and(|part| part != name) {
            continue;
        }
        match name {
            "traffic" => traffic::measure(hosts, times).await?,
            "rolling" => rolling::measure(hosts, times).await?,
            "requests" => requests::measure(hosts, times).await?,
            "routes" => routes::measure(hosts, times).await?,
            _ => tables::measure(hosts, times).await?,
        }
    }
    Ok(())
}

/// Compares one part on two prepared clusters that take turns.
pub(crate) async fn in_turn(
    part: &str,
    [ours, theirs]: [&mut Hosts; 2],
    pairs: usize,
) -> Result<()> {
    match part {
        "traffic" => traffic::in_turn([ours, theirs], pairs).await,
        "rolling" => rolling::in_turn([ours, theirs], pairs).await,
        "requests" => requests::in_turn([ours, theirs], pairs).await,
        _ => tables::in_turn([ours, theirs], pairs).await,
    }
}

/// Creates the network and the idle tasks that every part needs.
pub(crate) async fn prepare(hosts: &Hosts) -> Result<()> {
    let api = hosts.api("manager1")?;
    api.create_network(NETWORK).await?;
    idle_everywhere(&hosts.apis()?, IDLE, IMAGE, NETWORK, "vip").await
}

/// Creates a service with one idle task in `network` on every node. The request is sent to the
/// first node.
async fn idle_everywhere(
    nodes: &[Api],
    name: &str,
    image: &str,
    network: &str,
    endpoint: &str,
) -> Result<()> {
    let api = nodes.first().context("no node")?;
    let spec = json!({
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": { "Image": image, "Args": ["sleep", "100000"], "StopSignal": "SIGKILL" },
            "Networks": [{ "Target": network }],
        },
        "Mode": { "Global": {} },
        "EndpointSpec": { "Mode": endpoint },
    });
    api.declare(&spec).await?;
    until("one idle task runs on every node", async || {
        let on: BTreeSet<_> = api.running(name).await?.into_iter().collect();
        Ok((on.len() == nodes.len()).then_some(()))
    })
    .await
}

/// Returns the network namespace of a client host outside the cluster.
async fn client_place(hosts: &mut Hosts) -> Result<Netns> {
    if hosts.host("client").is_err() {
        hosts.cluster.add_host("client", CLIENT_NUMBER).await?;
    }
    let pid = hosts.host("client")?.init_pid.context("a host without init")?;
    Ok(Netns::of_process(pid))
}

/// Returns a service's virtual IP in its own network. The API lists it last, after the virtual IP
/// for published ports.
fn virtual_address(service: &Value) -> Result<Ipv4Addr> {
    let addresses = list(&service["Endpoint"]["VirtualIPs"]);
    let last = addresses.last().context("no virtual IP")?;
    let text = last["Addr"].as_str().context("no address")?;
    Ok(text.split('/').next().unwrap_or(text).parse()?)
}
