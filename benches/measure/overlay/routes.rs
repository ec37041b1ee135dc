//! Requests per second through the proxy of one node, by where the route's tasks run.

use super::place::Netns;
use super::requests::{PORT, Server, after, wrk};
use super::{NETWORK, client_place};
use crate::api::until;
use crate::hosts::{Hosts, IMAGE};
use anyhow::{Context as _, Result};
use serde_json::json;

const ENTRANCE: &str = "manager1";
/// The task layouts to measure: a service name, a description, and the nodes that run its tasks.
const LAYOUTS: [(&str, &str, &[&str]); 3] = [
    ("near", "one task, on the proxy's node", &[ENTRANCE]),
    ("far", "two tasks, on other nodes", &["worker1", "worker2"]),
    ("both", "one task there, two on other nodes", &[ENTRANCE, "worker1", "worker2"]),
];
/// The tasks on other nodes answer with this status, so that wrk counts their answers apart.
const REMOTE_STATUS: u16 = 404;

pub(super) async fn measure(hosts: &mut Hosts, times: Option<usize>) -> Result<()> {
    let outside = client_place(hosts).await?;
    let url = format!("http://{}/", hosts.host(ENTRANCE)?.address);
    let mut servers = Vec::new();
    for (name, _, nodes) in LAYOUTS {
        servers.extend(deploy(hosts, name, nodes).await?);
    }
    for _ in 0..times.unwrap_or(3) {
        for (name, meaning, _) in LAYOUTS {
            let host = format!("Host: {name}.test");
            // A warm-up run, in which the proxy learns of the tasks and settles each one's share of
            // the requests.
            wrk(&outside, &url, &["-H", &host], "3s").await?;
            let output = wrk(&outside, &url, &["-H", &host], "5s").await?;
            let count = output.lines().find_map(|line| line.split_once(" requests in "));
            let count: f64 = count.context("wrk has counted no requests")?.0.trim().parse()?;
            let remote: f64 = after(&output, "Non-2xx or 3xx responses:").parse().unwrap_or(0.0);
            let local_percent = 100.0 * (1.0 - remote / count);
            let rate = after(&output, "Requests/sec:");
            println!("{meaning:<36} {rate:>10} requests/s, {local_percent:.0} % stay on the node");
        }
    }
    for (name, ..) in LAYOUTS {
        hosts.api(ENTRANCE)?.remove_service(name).await?;
    }
    Ok(())
}

/// Makes a service with a route, and with one task on each of `nodes`. Returns the web servers in
/// them.
async fn deploy(hosts: &Hosts, name: &str, nodes: &[&str]) -> Result<Vec<Server>> {
    let all = hosts.cluster.state.hosts.iter().map(|host| host.name.as_str());
    let others = all.filter(|node| !nodes.contains(node));
    let constraints: Vec<_> = others.map(|node| format!("node.hostname!={node}")).collect();
    let api = hosts.api(ENTRANCE)?;
    let spec = json!({
        "Name": name,
        "Labels": { "shoal.routes": format!("{name}.test:{PORT},tls=off") },
        "TaskTemplate": {
            "ContainerSpec": { "Image": IMAGE, "Args": ["sleep", "100000"], "StopSignal": "SIGKILL" },
            "Placement": { "Constraints": constraints },
            "Networks": [{ "Target": NETWORK }],
        },
        "Mode": { "Global": {} },
    });
    api.declare(&spec).await?;
    let mut servers = Vec::new();
    for node in nodes {
        let engine = hosts.api(node)?;
        let spot = until("the task has its container", async || {
            Ok(Netns::of_service(&engine, name, NETWORK).await.ok())
        })
        .await?;
        let status = if *node == ENTRANCE { 200 } else { REMOTE_STATUS };
        servers.push(Server::answering(&spot.place, status).await?);
    }
    until("the tasks serve", async || {
        Ok((api.running(name).await?.len() == nodes.len()).then_some(()))
    })
    .await?;
    Ok(servers)
}
