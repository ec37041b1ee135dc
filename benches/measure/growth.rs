//! Measures how the cost of one change grows with the number of services in a network: the time
//! from `create` until the task runs, and the daemons' CPU time for one more task of a service.

use crate::api::{Api, Sleepers, until};
use crate::hosts::{Hosts, IMAGE};
use crate::memory::cpu_time;
use crate::series::Series;
use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::json;
use std::time::{Duration, Instant};

/// The numbers of services in the network. They have a virtual IP and no task.
const SIZES: [usize; 3] = [10, 1_000, 3_000];
const NODES: u8 = 5;
const TIMES: usize = 20;
const CREATED_AT_A_TIME: usize = 8;
/// Time for all nodes to finish with a change. Nothing is polled meanwhile, since that would cost
/// CPU time too.
const REST: Duration = Duration::from_millis(400);
const NETWORK: &str = "wide";

pub(crate) async fn measure(times: Option<usize>) -> Result<()> {
    let hosts = Hosts::start(1, NODES - 1).await?;
    let outcome = series(&hosts, times.unwrap_or(TIMES)).await;
    hosts.finish(outcome).await
}

fn in_network(name: &str, replicas: usize) -> Sleepers<'_> {
    Sleepers { network: Some((NETWORK, "vip")), ..Sleepers::new(name, IMAGE, replicas) }
}

async fn series(hosts: &Hosts, times: usize) -> Result<()> {
    hosts.join().await?;
    let api = &hosts.api("manager1")?;
    let addresses = json!({ "Config": [{ "Subnet": "10.200.0.0/16" }] });
    api.create_network_as(&json!({ "Name": NETWORK, "Driver": "overlay", "IPAM": addresses }))
        .await?;
    // Run a task on every node, so that all nodes receive the network's updates.
    api.run_service(&in_network("anchor", NODES.into())).await?;
    println!("min / median / max; {NODES} nodes, one of them a manager");
    let mut present = 0;
    for size in SIZES {
        futures_util::stream::iter(present..size)
            .map(async |number| api.create_service(&in_network(&format!("s{number}"), 0)).await)
            .buffer_unordered(CREATED_AT_A_TIME)
            .try_collect::<()>()
            .await?;
        present = size;
        tokio::time::sleep(5 * REST).await;
        println!("{size} services: create to running: {}", create(api, times).await?);
        let [manager, worker] = join(hosts, api, times).await?;
        println!("  CPU for a task that joins, in the manager: {manager}");
        println!("  the same in a worker that does not get it: {worker}");
    }
    Ok(())
}

async fn create(api: &Api, times: usize) -> Result<Series> {
    let mut took = Series::new();
    for number in 0..times {
        let name = format!("new{number}");
        let start = Instant::now();
        api.run_service(&in_network(&name, 1)).await?;
        took.push(start.elapsed());
        api.remove_service(&name).await?;
        tokio::time::sleep(REST).await;
    }
    Ok(took)
}

/// Measures the CPU time that one more task of a service costs the manager and `worker2`. The task
/// runs on `worker1`, so those two only propagate the change.
async fn join(hosts: &Hosts, api: &Api, times: usize) -> Result<[Series; 2]> {
    let constraints = ["node.hostname==worker1"];
    api.run_service(&Sleepers { constraints: &constraints, ..in_network("growing", 1) }).await?;
    let used = |name| cpu_time(hosts.host(name)?.daemon_pid.context("a host without a daemon")?);
    let [mut manager, mut worker] = [Series::new(), Series::new()];
    for replicas in 2..times + 2 {
        let before = (used("manager1")?, used("worker2")?);
        api.redeclare("growing", |spec| spec["Mode"]["Replicated"]["Replicas"] = json!(replicas))
            .await?;
        tokio::time::sleep(REST).await;
        manager.push(used("manager1")? - before.0);
        worker.push(used("worker2")? - before.1);
        until("the task runs", async || {
            Ok((api.running("growing").await?.len() == replicas).then_some(()))
        })
        .await?;
    }
    api.remove_service("growing").await?;
    Ok([manager, worker])
}
