//! Measures failover after the loss of a host: the time until its tasks run elsewhere, and until
//! the next write is acknowledged.

use crate::api::{Sleepers, until};
use crate::figures::{first_if_brief, record_time};
use crate::hosts::{Hosts, IMAGE};
use crate::pairs::compare;
use crate::series::Series;
use anyhow::{Context as _, Result};
use std::time::{Duration, Instant};

/// The replicas of the service whose tasks are lost with a host.
const REPLICAS: usize = 10;
/// How many times the loss of a worker is measured.
const WORKER_TIMES: usize = 5;
/// How many times the loss of a leader is measured.
const LEADER_TIMES: usize = 20;

/// The fault injected into a host.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Cut,
}

pub(crate) async fn measure(times: Option<usize>) -> Result<()> {
    let mut hosts = Hosts::start(3, 2).await?;
    let outcome = series(&mut hosts, times).await;
    hosts.finish(outcome).await
}

async fn series(hosts: &mut Hosts, times: Option<usize>) -> Result<()> {
    hosts.join().await?;
    println!("min / median / max");
    let faults = first_if_brief(&[Fault::Kill, Fault::Cut], 1);
    for &fault in faults {
        let mut took = Series::default();
        for _ in 0..times.unwrap_or(WORKER_TIMES) {
            took.push(lose_worker(hosts, fault).await?);
        }
        println!("worker, {fault:?}, to all {REPLICAS} tasks running elsewhere: {took}");
        record_time(&format!("worker, {fault:?}"), "shoal", took.median())?;
    }
    for &fault in faults {
        let mut took = Series::default();
        for number in 0..times.unwrap_or(LEADER_TIMES) {
            let name = format!("write-{fault:?}-{number}").to_lowercase();
            took.push(lose_leader(hosts, fault, &name).await?);
        }
        let most = took.percentile(94);
        println!(
            "leader, {fault:?}, one write through a follower: {took}; 19 of 20 within {most:.0?}"
        );
        record_time(&format!("leader, {fault:?}"), "shoal", took.median())?;
    }
    Ok(())
}

/// Kills workers and leaders of two clusters in turn.
pub(crate) async fn in_turn(both: [&mut Hosts; 2], pairs: usize) -> Result<()> {
    let worker = async |side: usize, _| Ok([lose_worker(both[side], Fault::Kill).await?]);
    compare(["worker killed, to its tasks running elsewhere".to_owned()], pairs, worker).await?;
    compare(["leader killed, to the next write".to_owned()], 2 * pairs, async |side, number| {
        Ok([lose_leader(both[side], Fault::Kill, &format!("write-{number}")).await?])
    })
    .await
}

async fn strike(hosts: &Hosts, name: &str, fault: Fault) -> Result<()> {
    match fault {
        Fault::Kill => hosts.host(name)?.strike()?,
        Fault::Cut => hosts.cluster.switch.set_cable(name, false).await?,
    }
    Ok(())
}

async fn heal(hosts: &mut Hosts, name: &str, fault: Fault) -> Result<()> {
    match fault {
        Fault::Kill => hosts.cluster.reboot(name).await?,
        Fault::Cut => hosts.cluster.switch.set_cable(name, true).await?,
    }
    hosts.wait_whole().await
}

async fn lose_worker(hosts: &mut Hosts, fault: Fault) -> Result<Duration> {
    let api = hosts.api("manager1")?;
    let nodes = api.nodes().await?;
    let lost = nodes.iter().find(|node| node.hostname == "worker1");
    let lost = lost.context("there is no worker1")?.id.clone();
    api.run_service(&Sleepers::new("web", IMAGE, REPLICAS)).await?;
    let start = Instant::now();
    strike(hosts, "worker1", fault).await?;
    until("all tasks run elsewhere", async || {
        let running = api.running("web").await?;
        let elsewhere = running.iter().filter(|node| **node != lost).count();
        Ok((elsewhere == REPLICAS).then_some(()))
    })
    .await?;
    let took = start.elapsed();
    heal(hosts, "worker1", fault).await?;
    api.remove_service("web").await?;
    for host in &hosts.cluster.state.hosts {
        let api = hosts.api(&host.name)?;
        until("no container is left", async || Ok((api.containers().await? == 0).then_some(())))
            .await?;
    }
    Ok(took)
}

async fn lose_leader(hosts: &mut Hosts, fault: Fault, write: &str) -> Result<Duration> {
    let leader = hosts.leader().await?;
    let mut managers = ["manager1", "manager2", "manager3"].into_iter();
    let follower = hosts.api(managers.find(|name| *name != leader).context("no follower")?)?;
    let start = Instant::now();
    strike(hosts, &leader, fault).await?;
    // One request, as a user would send it: the follower waits for the next leader.
    follower.create_service(&Sleepers::new(write, IMAGE, 0)).await?;
    let took = start.elapsed();
    heal(hosts, &leader, fault).await?;
    Ok(took)
}
