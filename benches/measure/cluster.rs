//! Measures the time from creating a service until all its tasks run, and from removing it until no
//! container is left.

use crate::api::{Api, Sleepers, until};
use crate::figures::{first_if_brief, record_time};
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use crate::series::Series;
use anyhow::{Result, bail};
use std::time::{Duration, Instant};

const REPLICAS: [usize; 4] = [1, 10, 50, 100];

/// The network to which services are attached, in the runs that use a network.
const NETWORK: &str = "bench";

/// A cluster under measurement: the first node takes the requests.
pub(crate) struct Subject {
    nodes: Vec<Api>,
    image: String,
    /// The endpoint mode of services in [`NETWORK`], or `None` if they are not attached to it.
    endpoint: Option<&'static str>,
}

/// The number of timed runs per median, after one warm-up run. Quick measurements use twice as
/// many. Swarm, which takes much longer, gets at most [`SWARM_TIMES_MAX`].
const TIMES: usize = 5;
const SWARM_TIMES_MAX: usize = 3;

pub(crate) async fn measure(part: Option<&str>, times: Option<usize>) -> Result<()> {
    let on_network = match part {
        None => false,
        Some("network") => true,
        Some(other) => bail!("`{other}` is not `network`"),
    };
    println!("min / median / max; 5 nodes; looked at every 20 ms");
    for who in Orchestrator::chosen(None)? {
        let endpoint = on_network.then_some(who.endpoint_mode());
        let work = async |hosts: &Hosts| series(hosts, who, endpoint, times.unwrap_or(TIMES)).await;
        who.with_cluster(3, 2, work).await?;
    }
    Ok(())
}

async fn series(
    hosts: &Hosts,
    who: Orchestrator,
    endpoint: Option<&'static str>,
    times: usize,
) -> Result<()> {
    let subject = Subject::on(hosts, endpoint).await?;
    let place = if endpoint.is_some() { "on an overlay" } else { "without a network" };
    for &replicas in first_if_brief(&REPLICAS, 3) {
        let times = if replicas <= 10 { times * 2 } else { times };
        let times = if who == Orchestrator::Swarm { times.min(SWARM_TIMES_MAX) } else { times };
        let (created, removed) = subject.repeat(replicas, times).await?;
        println!("{replicas:>4} create  {who} {created}");
        println!("{replicas:>4} remove  {who} {removed}");
        record_time(&format!("start {replicas} {place}"), who.name(), created.median())?;
    }
    Ok(())
}

impl Subject {
    /// Returns the cluster on `hosts`, which must have joined already. Creates [`NETWORK`] if the
    /// services have an `endpoint` mode.
    pub(crate) async fn on(hosts: &Hosts, endpoint: Option<&'static str>) -> Result<Self> {
        // Requests go to the leader.
        let leader = hosts.leader().await?;
        let mut names: Vec<_> =
            hosts.cluster.state.hosts.iter().map(|host| host.name.clone()).collect();
        names.sort_by_key(|name| *name != leader);
        let nodes: Vec<_> = names.iter().map(|name| hosts.api(name)).collect::<Result<_>>()?;
        if endpoint.is_some() {
            nodes[0].create_network(NETWORK).await?;
        }
        Ok(Self { nodes, image: hosts.image().to_owned(), endpoint })
    }

    /// How long it takes to create a service, and to remove it.
    pub(crate) async fn once(&self, name: &str, replicas: usize) -> Result<[Duration; 2]> {
        let start = Instant::now();
        self.create(name, replicas).await?;
        let up = start.elapsed();
        self.remove(name).await?;
        Ok([up, start.elapsed() - up])
    }

    async fn repeat(&self, replicas: usize, times: usize) -> Result<(Series, Series)> {
        let mut created = Series::default();
        let mut removed = Series::default();
        for number in 0..=times {
            let [up, down] = self.once(&format!("b{replicas}-{number}"), replicas).await?;
            // The first run is a warm-up and is not counted.
            if number > 0 {
                created.push(up);
                removed.push(down);
            }
        }
        Ok((created, removed))
    }

    async fn create(&self, name: &str, replicas: usize) -> Result<()> {
        let service = Sleepers {
            network: self.endpoint.map(|endpoint| (NETWORK, endpoint)),
            ..Sleepers::new(name, &self.image, replicas)
        };
        self.nodes[0].run_service(&service).await
    }

    async fn remove(&self, name: &str) -> Result<()> {
        self.nodes[0].remove_service(name).await?;
        until("no container is left", async || {
            // Every node is asked each time. Otherwise the time would depend on which of them has
            // the container.
            let mut left = 0;
            for node in &self.nodes {
                left += node.containers().await?;
            }
            Ok((left == 0).then_some(()))
        })
        .await
    }
}
