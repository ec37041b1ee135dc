//! Runs a cluster on a machine with saturated CPUs, and checks that the leader never changes and
//! that no node is marked down.

use crate::api::{Api, Sleepers, list};
use crate::hosts::{Hosts, IMAGE};
use anyhow::{Context as _, Result};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Threads that do nothing but keep CPUs busy, at ordinary priority.
const SPINNERS: usize = 8;
/// Tasks of the service.
const REPLICAS: usize = 10;
/// The default duration.
const SECONDS: usize = 600;
/// The interval at which the cluster is polled.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// State that must not change.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Seen {
    /// The leader's host and its Raft term. The term reveals a re-election of the same host.
    leader: (String, String),
    /// Hosts that are not ready.
    lost: BTreeSet<String>,
    /// Tasks of the service, also those that have ended.
    tasks: BTreeSet<String>,
}

pub(crate) async fn measure(seconds: Option<usize>) -> Result<()> {
    let hosts = Hosts::start(3, 2).await?;
    let seconds = seconds.unwrap_or(SECONDS) as u64;
    let outcome = watch(&hosts, Duration::from_secs(seconds)).await;
    hosts.finish(outcome).await
}

async fn watch(hosts: &Hosts, time: Duration) -> Result<()> {
    hosts.join().await?;
    let api = hosts.api("manager1")?;
    api.run_service(&Sleepers::new("web", IMAGE, REPLICAS)).await?;
    let spinners = Spinners::start();
    let outcome = look(hosts, &api, time).await;
    drop(spinners);
    let changes = outcome?;
    println!(
        "{changes} changes of leader, nodes or tasks in {time:?} beside {SPINNERS} threads that spin"
    );
    Ok(())
}

/// Polls the cluster for `time`, and returns how often its state differed from that of the previous
/// poll.
async fn look(hosts: &Hosts, api: &Api, time: Duration) -> Result<usize> {
    let start = Instant::now();
    let mut before = seen(hosts, api).await?;
    println!("at first: {before:?}");
    let mut changes = 0;
    let mut slowest = Duration::ZERO;
    while start.elapsed() < time {
        tokio::time::sleep(LOOK_PERIOD).await;
        let asked = Instant::now();
        let now = seen(hosts, api).await?;
        slowest = slowest.max(asked.elapsed());
        if now != before {
            changes += 1;
            println!("after {:.1?}: {now:?}", start.elapsed());
            before = now;
        }
    }
    println!("slowest look, three requests and one to the leader: {slowest:.1?}");
    Ok(changes)
}

async fn seen(hosts: &Hosts, api: &Api) -> Result<Seen> {
    let nodes = api.nodes().await?;
    let leader = nodes.iter().find(|node| node.leader);
    let leader = leader.context("nobody leads")?.hostname.clone();
    let metrics = hosts.api(&leader)?.text("/metrics").await?;
    let term =
        metrics.lines().find_map(|line| line.strip_prefix("shoal_raft_term ")).unwrap_or("?");
    let lost = nodes.iter().filter(|node| !node.ready || !node.reachable);
    let lost = lost.map(|node| node.hostname.clone()).collect();
    let tasks = api.get("/tasks", &json!({ "service": ["web"] })).await?;
    let tasks = list(&tasks).iter().filter_map(|task| task["ID"].as_str().map(str::to_owned));
    Ok(Seen { leader: (leader, term.to_owned()), lost, tasks: tasks.collect() })
}

/// Threads that spin until this is dropped.
struct Spinners(Arc<AtomicBool>);

impl Spinners {
    fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        for _ in 0..SPINNERS {
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || while !stop.load(Ordering::Relaxed) {});
        }
        Self(stop)
    }
}

impl Drop for Spinners {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
