//! An update under load, in Shoal and in Docker Swarm: three hosts each, the same spec, server and
//! clients.
//!
//! Clients look the service up for every request. Swarm has virtual IPs only on a kernel with
//! IPVS, so both are also measured with `dnsrr`.

use super::place::Netns;
use super::{IDLE, NETWORK, polite, steady};
use crate::api::{Api, list, until};
use crate::figures::record_time;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SERVICE: &str = "polite";
const IMAGE: &str = "polite:latest";
const HOSTS: u8 = 3;
const BATCHES: usize = 5;
const CLIENTS: usize = 4;
/// The pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(20);
/// The request timeout. A slower request counts as failed.
const REQUEST_MAX: Duration = Duration::from_secs(3);
/// The interval at which the tasks are polled.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

/// Runs the benchmark. `part` is `shoal` or `swarm`, and defaults to both. Swarm is measured only
/// if `dockerd` is on the `PATH`.
pub(crate) async fn measure(part: Option<&str>, replicas: Option<usize>) -> Result<()> {
    for who in Orchestrator::chosen(part)? {
        let work = async |hosts: &Hosts| in_cluster(hosts, who, replicas.unwrap_or(10)).await;
        who.with_cluster(1, HOSTS - 1, work).await?;
    }
    Ok(())
}

async fn in_cluster(hosts: &Hosts, who: Orchestrator, replicas: usize) -> Result<()> {
    let (api, name) = (hosts.api("manager1")?, who.name());
    let image = &hosts.import_self(IMAGE).await?;
    api.create_network(NETWORK).await?;
    let mut idle = spec(IDLE, image, 1, "dnsrr");
    idle["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.role==manager"] });
    api.declare(&idle).await?;
    let place = until("the clients' container runs", async || {
        Ok(Some(Netns::of_service(&api, IDLE, NETWORK).await?.place))
    })
    .await?;
    let has_vips = who == Orchestrator::Shoal || Path::new("/proc/net/ip_vs").exists();
    for mode in ["dnsrr", "vip"].into_iter().filter(|mode| has_vips || *mode != "vip") {
        api.declare(&spec(SERVICE, image, replicas, mode)).await?;
        wait_for_round(&api, replicas, "ROUND=0").await?;
        let (took, result) = update(&api, &place, replicas).await?;
        record_time(&format!("update of {replicas}, {mode}"), name, took)?;
        println!("{name}, {mode}, {replicas} replicas in {BATCHES} batches, stop-first: {result}");
        api.remove_service(SERVICE).await?;
    }
    Ok(())
}

/// Returns the service spec. `Monitor` is short so that both orchestrators behave alike: Shoal
/// waits for it between batches, and Swarm does not.
fn spec(name: &str, image: &str, replicas: usize, mode: &str) -> Value {
    json!({
        "Name": name,
        "TaskTemplate": {
            "ContainerSpec": { "Image": image, "Env": ["ROUND=0"] },
            "Networks": [{ "Target": NETWORK }],
        },
        "Mode": { "Replicated": { "Replicas": replicas } },
        "UpdateConfig": { "Parallelism": replicas.div_ceil(BATCHES), "Monitor": 100_000_000 },
        "EndpointSpec": { "Mode": mode },
    })
}

async fn update(api: &Api, place: &Netns, replicas: usize) -> Result<(Duration, String)> {
    steady::wait_for_answers(place, |_| request(), 1).await?;
    let stop = Arc::new(AtomicBool::new(false));
    let client = |_| {
        let stop = Arc::clone(&stop);
        place.thread(async move || {
            let mut outcomes = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let asked = tokio::time::timeout(REQUEST_MAX, request()).await;
                outcomes.push(asked.context("no answer").flatten().err());
                tokio::time::sleep(PAUSE).await;
            }
            Ok(outcomes)
        })
    };
    let clients: Vec<_> = (0..CLIENTS).map(client).collect();
    let begin = Instant::now();
    let updated = async {
        let change =
            |spec: &mut Value| spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!(["ROUND=1"]);
        api.redeclare(SERVICE, change).await?;
        wait_for_round(api, replicas, "ROUND=1").await
    };
    let updated = updated.await;
    let took = begin.elapsed();
    stop.store(true, Ordering::Relaxed);
    updated?;
    let mut outcomes = Vec::new();
    for client in clients {
        outcomes.extend(client.join().map_err(|_| anyhow!("a client died"))??);
    }
    let failed: Vec<_> = outcomes.iter().flatten().collect();
    let first = failed.first().map(|err| format!(" (first: {err:#})")).unwrap_or_default();
    Ok((took, format!("{took:.1?}, {} of {} requests failed{first}", failed.len(), outcomes.len())))
}

async fn request() -> Result<()> {
    polite::ask(&mut steady::connect(SERVICE, polite::PORT).await?, true).await.map(drop)
}

async fn wait_for_round(api: &Api, replicas: usize, variable: &str) -> Result<()> {
    until(&format!("all tasks have {variable}"), async || {
        tokio::time::sleep(LOOK_PERIOD).await;
        let filters = json!({ "service": [SERVICE], "desired-state": ["running"] });
        let tasks = api.get("/tasks", &filters).await?;
        let current = list(&tasks).iter().filter(|task| {
            task["Status"]["State"] == "running"
                && task["Spec"]["ContainerSpec"]["Env"][0] == variable
        });
        Ok((current.count() == replicas).then_some(()))
    })
    .await
}
