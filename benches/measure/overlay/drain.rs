//! Counts the requests that fail while the node with a site's only replica is drained.
//!
//! Shoal and Swarm get the same Compose file and the same API request. The site has a health check
//! and the update order `start-first`, takes some seconds to start, and shuts down gracefully. The
//! client looks it up for every request, because Swarm's virtual IPs need IPVS in the kernel.

use super::{polite, steady};
use crate::api::{Api, until};
use crate::figures::record;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use anyhow::{Context as _, Result};
use hyper::Method;
use serde_json::{Value, json};
use std::time::Instant;

const STACK: &str = "shop";
const SERVICE: &str = "shop_site";
/// How long the site takes until it listens.
const START_SECONDS: u8 = 3;
/// The median is of this many drains.
const TIMES: usize = 3;

pub(crate) async fn measure(only: Option<&str>, times: Option<usize>) -> Result<()> {
    let period = steady::PERIOD;
    println!("one replica that starts in {START_SECONDS} s; a request every {period:?}");
    for who in Orchestrator::chosen(only)? {
        let work = async |hosts: &Hosts| drains(hosts, who, times.unwrap_or(TIMES)).await;
        let mut failed = who.with_cluster(1, 2, work).await?;
        failed.sort_unstable();
        let median = *failed.get(failed.len() / 2).context("no node was drained")?;
        record("failed during a drain", who.name(), median as f64)?;
    }
    Ok(())
}

/// Returns the number of failed requests for each drain.
async fn drains(hosts: &Hosts, who: Orchestrator, times: usize) -> Result<Vec<usize>> {
    let image = hosts.import_self("polite:latest").await?;
    hosts.deploy(STACK, &compose_file(&image, hosts.image())).await?;
    let place = steady::client_place(hosts, STACK).await?;
    let api = hosts.api("manager1")?;
    let mut counts = Vec::new();
    for _ in 0..times {
        let node = until("the site runs", async || Ok(api.running(SERVICE).await?.pop())).await?;
        steady::wait_for_answers(&place, request, 1).await?;
        let drain = async {
            let start = Instant::now();
            drain(hosts, &api, &node).await?;
            print!("{who}: drained in {:.1?}, ", start.elapsed());
            Ok(())
        };
        let outcomes = steady::during(&place, request, drain).await?;
        let failed: Vec<_> = outcomes.iter().filter_map(|(_, it)| it.as_ref().err()).collect();
        let first = failed.first().map(|err| format!(" (first: {err:#})")).unwrap_or_default();
        println!("{} of {} requests failed{first}", failed.len(), outcomes.len());
        counts.push(failed.len());
        set_availability(&api, &node, "active").await?;
    }
    Ok(counts)
}

fn compose_file(site_image: &str, client_image: &str) -> Value {
    let site = json!({
        "image": site_image,
        "environment": { polite::START_SECONDS_VARIABLE: START_SECONDS.to_string() },
        "healthcheck": { "test": ["CMD", "/measure", "ask-polite"], "interval": "1s", "retries": 30 },
        "deploy": {
            "endpoint_mode": "dnsrr",
            "update_config": { "order": "start-first" },
            "placement": { "constraints": ["node.role==worker"] },
        },
    });
    let client = steady::client_service(client_image);
    json!({ "version": "3.8", "services": { "site": site, "client": client } })
}

/// Drains a node, and waits until the site runs on another one and its old container has stopped.
async fn drain(hosts: &Hosts, api: &Api, node: &str) -> Result<()> {
    let row = api.nodes().await?.into_iter().find(|row| row.id == node);
    let drained = hosts.api(&row.context("the site's node is not listed")?.hostname)?;
    set_availability(api, node, "drain").await?;
    until("the site has moved", async || {
        let has_moved = api.running(SERVICE).await?.iter().any(|other| other != node);
        Ok((has_moved && drained.containers_of(SERVICE).await?.is_empty()).then_some(()))
    })
    .await
}

async fn set_availability(api: &Api, node: &str, availability: &str) -> Result<()> {
    let mut shown = api.call(Method::GET, &format!("/nodes/{node}"), &Value::Null).await?;
    shown["Spec"]["Availability"] = json!(availability);
    let path = format!("/nodes/{node}/update?version={}", shown["Version"]["Index"]);
    api.call(Method::POST, &path, &shown["Spec"]).await.map(drop)
}

async fn request(_: usize) -> Result<()> {
    polite::ask(&mut steady::connect("site", polite::PORT).await?, true).await.map(drop)
}
