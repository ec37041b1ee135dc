//! A stack of 10 services with 30 replicas on five hosts: from the command until all tasks run, and
//! until all are gone.
//!
//! Both get the same file, each from its own client. The image is on every node. Services are
//! reached by the addresses of their tasks, since Swarm's virtual ones need IPVS in the kernel.

use crate::api::{Api, list, until};
use crate::figures::record_time;
use crate::hosts::{Hosts, IMAGE};
use crate::series::Series;
use anyhow::Result;
use serde_json::json;
use std::time::Instant;

const NODES: u8 = 5;
const SERVICES: usize = 10;
const REPLICAS_EACH: usize = 3;
/// Medians are of this many runs after one that is not counted.
const TIMES: usize = 3;

pub(crate) async fn measure(times: Option<usize>) -> Result<()> {
    let times = times.unwrap_or(TIMES);
    let hosts = Hosts::start(1, NODES - 1).await?;
    let outcome = shoal(&hosts, times).await;
    let ours = hosts.finish(outcome).await?;
    let mut theirs = [Series::new(), Series::new()];
    if std::path::Path::new("/usr/sbin/dockerd").exists() {
        let mut hosts = Hosts::start(1, NODES - 1).await?;
        let outcome = swarm(&mut hosts, times).await;
        theirs = hosts.finish(outcome).await?;
    }
    println!("min / median / max; {NODES} nodes; looked at every 20 ms");
    for ((step, ours), theirs) in ["deploy", "remove"].iter().zip(ours).zip(theirs) {
        println!("{step}  shoal {ours}{}\n{step}  swarm {theirs}", ours.ratio(&theirs));
        record_time(&format!("stack {step}"), "shoal", ours.median())?;
        record_time(&format!("stack {step}"), "swarm", theirs.median())?;
    }
    Ok(())
}

async fn shoal(hosts: &Hosts, times: usize) -> Result<[Series; 2]> {
    hosts.join().await?;
    let nodes: Vec<_> =
        hosts.cluster.state.hosts.iter().map(|host| Api::new(host.socket())).collect();
    repeat(hosts, &nodes, IMAGE, times, &["-d"], async |words| {
        Ok(hosts.host("manager1")?.shoal(words).await.map(drop)?)
    })
    .await
}

async fn swarm(hosts: &mut Hosts, times: usize) -> Result<[Series; 2]> {
    hosts.become_swarm(NODES, "127.0.0.0/8").await?;
    let hosts = &*hosts;
    let id = hosts.bring_image_to_swarm().await?;
    let all = hosts.cluster.state.hosts.iter();
    let nodes = Vec::from_iter(all.map(|host| Api::new(host.dir.join("docker.sock"))));
    let daemon = format!("unix://{}", nodes[0].socket().display());
    repeat(hosts, &nodes, &id, times, &[], async |words| {
        let client = ["docker", "-H", &daemon];
        Ok(hosts.host("manager1")?.run(client.iter().chain(words)).await.map(drop)?)
    })
    .await
}

/// Times repeated deployments and removals of the stack. `detach` contains the flags that make
/// `client` return without waiting.
async fn repeat(
    hosts: &Hosts,
    nodes: &[Api],
    image: &str,
    times: usize,
    detach: &[&str],
    client: impl AsyncFn(&[&str]) -> Result<()>,
) -> Result<[Series; 2]> {
    let file = hosts.host("manager1")?.dir.join("stack.yml");
    std::fs::write(&file, compose_file(image))?;
    let file = file.display().to_string();
    let [mut deployed, mut removed] = [Series::new(), Series::new()];
    for number in 0..=times {
        let name = format!("bench{number}");
        let start = Instant::now();
        client(
            &[&["stack", "deploy", "--resolve-image", "never", "-c", &file, &name], detach]
                .concat(),
        )
        .await?;
        until("all tasks run", async || {
            let tasks = nodes[0].get("/tasks", &json!({ "desired-state": ["running"] })).await?;
            let running = list(&tasks).iter().filter(|task| task["Status"]["State"] == "running");
            Ok((running.count() == SERVICES * REPLICAS_EACH).then_some(()))
        })
        .await?;
        let up = start.elapsed();
        let start = Instant::now();
        client(&[&["stack", "rm", &name], detach].concat()).await?;
        for node in nodes {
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

fn compose_file(image: &str) -> String {
    let service = json!({
        "image": image,
        "command": "sleep 100000",
        "stop_signal": "SIGKILL",
        "deploy": { "replicas": REPLICAS_EACH, "endpoint_mode": "dnsrr" },
    });
    let mut file = json!({ "version": "3.8" });
    (0..SERVICES).for_each(|number| file["services"][format!("s{number}")] = service.clone());
    file.to_string()
}
