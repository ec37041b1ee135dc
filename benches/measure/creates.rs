//! Times consecutive service creations on an overlay network in which every node has a task, and
//! then a listing of all services.
//!
//! The new services have no tasks. Shoal's have virtual IPs. Swarm's have none, since those
//! need IPVS in the kernel.

use crate::api::{Sleepers, list};
use crate::figures::record_time;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use crate::series::Series;
use anyhow::{Result, ensure};
use hyper::Method;
use serde_json::{Value, json};
use std::time::Instant;

const NODES: u8 = 5;
const NETWORK: &str = "wide";
/// How many services exist before the first series of creates. `MANY` is the number before the
/// second series.
const FEW: usize = 10;
const MANY: usize = 3_000;
/// How many creates are timed in one series. `LISTS` is the number of timed list requests.
const CREATES: usize = 100;
const LISTS: usize = 9;

/// Runs the benchmark. `only` restricts it to one orchestrator. By default, Swarm is measured too
/// if `dockerd` is on the `PATH`.
pub(crate) async fn measure(only: Option<&str>, many: Option<usize>) -> Result<()> {
    let many = many.unwrap_or(MANY).max(FEW + CREATES);
    let rows = [
        format!("create among {FEW}"),
        format!("create among {many}"),
        format!("list {many} with status"),
    ];
    println!("min / median / max; {NODES} nodes, one of them a manager");
    for who in Orchestrator::chosen(only)? {
        let work = async |hosts: &Hosts| series(hosts, who.endpoint_mode(), many).await;
        for (what, series) in rows.iter().zip(who.with_cluster(1, NODES - 1, work).await?) {
            println!("{what:<22} {who} {series}");
            record_time(what, who.name(), series.median())?;
        }
    }
    Ok(())
}

async fn series(hosts: &Hosts, endpoint: &str, many: usize) -> Result<[Series; 3]> {
    let (api, image) = (hosts.api("manager1")?, hosts.image());
    let addresses = json!({ "Config": [{ "Subnet": "10.200.0.0/16" }] });
    api.create_network_as(&json!({ "Name": NETWORK, "Driver": "overlay", "IPAM": addresses }))
        .await?;
    let network = Some((NETWORK, endpoint));
    api.run_service(&Sleepers { network, ..Sleepers::new("anchor", image, NODES.into()) }).await?;
    let [mut among_few, mut among_many, mut listed] = [const { Series::new() }; 3];
    for number in 1..many + CREATES {
        let name = format!("s{number}");
        let start = Instant::now();
        api.create_service(&Sleepers { network, ..Sleepers::new(&name, image, 0) }).await?;
        if number >= many {
            among_many.push(start.elapsed());
        } else if (FEW..FEW + CREATES).contains(&number) {
            among_few.push(start.elapsed());
        }
    }
    let mut body = hyper::body::Bytes::new();
    for _ in 0..LISTS {
        let start = Instant::now();
        body = api.bytes(Method::GET, "/v1.41/services?status=true", &Value::Null).await?;
        listed.push(start.elapsed());
    }
    let services: Value = serde_json::from_slice(&body)?;
    let with_status = list(&services).iter().filter(|it| it["ServiceStatus"].is_object()).count();
    ensure!(with_status == many + CREATES, "only {with_status} services are listed with a status");
    Ok([among_few, among_many, listed])
}
