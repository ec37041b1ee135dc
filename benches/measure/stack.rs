//! A stack of 10 services with 30 replicas on five hosts: from the command until all tasks run, and
//! until all are gone.
//!
//! Both get the same file, each from its own client. The image is on every node. Services are
//! reached by the addresses of their tasks, since Swarm's virtual ones need IPVS in the kernel.

use crate::api::{list, until};
use crate::figures::record_time;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use crate::series::Series;
use anyhow::Result;
use serde_json::{Value, json};
use std::time::Instant;

const NODES: u8 = 5;
const SERVICES: usize = 10;
const REPLICAS_EACH: usize = 3;
/// Medians are of this many runs after one that is not counted.
const TIMES: usize = 3;

pub(crate) async fn measure(only: Option<&str>, times: Option<usize>) -> Result<()> {
    println!("min / median / max; {NODES} nodes; looked at every 20 ms");
    for who in Orchestrator::chosen(only)? {
        let work = async |hosts: &Hosts| repeat(hosts, times.unwrap_or(TIMES)).await;
        let series = who.with_cluster(1, NODES - 1, work).await?;
        for (step, series) in ["deploy", "remove"].into_iter().zip(series) {
            println!("{step}  {who} {series}");
            record_time(&format!("stack {step}"), who.name(), series.median())?;
        }
    }
    Ok(())
}

/// Times repeated deployments and removals of the stack.
async fn repeat(hosts: &Hosts, times: usize) -> Result<[Series; 2]> {
    let nodes = hosts.apis()?;
    let file = compose_file(hosts.image());
    let [mut deployed, mut removed] = [Series::new(), Series::new()];
    for number in 0..=times {
        let name = format!("bench{number}");
        let start = Instant::now();
        hosts.deploy(&name, &file).await?;
        until("all tasks run", async || {
            let tasks = nodes[0].get("/tasks", &json!({ "desired-state": ["running"] })).await?;
            let running = list(&tasks).iter().filter(|task| task["Status"]["State"] == "running");
            Ok((running.count() == SERVICES * REPLICAS_EACH).then_some(()))
        })
        .await?;
        let up = start.elapsed();
        let start = Instant::now();
        hosts.stack(&["rm", &name]).await?;
        for node in &nodes {
            until("no container is left", async || {
                Ok((node.containers().await? == 0).then_some(()))
            })
            .await?;
        }
        if number > 0 {
            deployed.push(up);
            removed.push(start.elapsed());
        }
    }
    Ok([deployed, removed])
}

fn compose_file(image: &str) -> Value {
    let service = json!({
        "image": image,
        "command": "sleep 100000",
        "stop_signal": "SIGKILL",
        "deploy": { "replicas": REPLICAS_EACH, "endpoint_mode": "dnsrr" },
    });
    let mut file = json!({ "version": "3.8" });
    (0..SERVICES).for_each(|number| file["services"][format!("s{number}")] = service.clone());
    file
}
