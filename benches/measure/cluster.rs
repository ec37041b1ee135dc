//! Measures the time from creating a service until all its tasks run, and from removing it until no
//! container is left.

use crate::api::{Api, Sleepers, until};
use crate::hosts::{Hosts, IMAGE};
use crate::series::Series;
use anyhow::{Context as _, Result, bail};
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
/// many.
const TIMES: usize = 5;

pub(crate) async fn measure(part: Option<&str>, times: Option<usize>) -> Result<()> {
    let on_network = match part {
        None => false,
        Some("network") => true,
        Some(other) => bail!("`{other}` is not `network`"),
    };
    let rival = rival(on_network)?;
    let hosts = Hosts::start(3, 2).await?;
    let outcome = series(&hosts, rival, on_network, times.unwrap_or(TIMES)).await;
    hosts.finish(outcome).await
}

/// The Docker Swarm that `SHOAL_BENCH_SWARM` names, if any. In a network, its services use `dnsrr`,
/// because Swarm's virtual IPs need IPVS in the kernel.
fn rival(on_network: bool) -> Result<Option<Subject>> {
    let Ok(sockets) = std::env::var("SHOAL_BENCH_SWARM") else {
        return Ok(None);
    };
    let image =
        std::env::var("SHOAL_BENCH_SWARM_IMAGE").context("SHOAL_BENCH_SWARM_IMAGE is missing")?;
    let nodes = sockets.split(',').map(Api::new).collect();
    Ok(Some(Subject { nodes, image, endpoint: on_network.then_some("dnsrr") }))
}

async fn series(
    hosts: &Hosts,
    rival: Option<Subject>,
    on_network: bool,
    times: usize,
) -> Result<()> {
    hosts.join().await?;
    let ours = Subject::on(hosts, on_network).await?;
    if on_network && let Some(rival) = &rival {
        rival.nodes[0].create_network(NETWORK).await?;
    }
    println!("min / median / max; 5 nodes; looked at every 20 ms");
    for replicas in REPLICAS {
        let times = if replicas <= 10 { times * 2 } else { times };
        let (created, removed) = ours.repeat(replicas, times).await?;
        let mut rival_created = Series::default();
        let mut rival_removed = Series::default();
        if let Some(rival) = &rival {
            (rival_created, rival_removed) = rival.repeat(replicas, times.min(3)).await?;
        }
        println!("{replicas:>4} create  shoal {created}{}", created.ratio(&rival_created));
        println!("{replicas:>4} remove  shoal {removed}{}", removed.ratio(&rival_removed));
        if rival.is_some() {
            println!("{replicas:>4} create  swarm {rival_created}");
            println!("{replicas:>4} remove  swarm {rival_removed}");
        }
    }
    Ok(())
}

impl Subject {
    /// Returns the Shoal cluster on `hosts`, which must have joined already. Creates [`NETWORK`] if
    /// `on_network` is set.
    pub(crate) async fn on(hosts: &Hosts, on_network: bool) -> Result<Self> {
        // Send requests to the leader, as is done for Swarm.
        let leader = hosts.leader().await?;
        let mut names: Vec<_> =
            hosts.cluster.state.hosts.iter().map(|host| host.name.clone()).collect();
        names.sort_by_key(|name| *name != leader);
        let nodes: Vec<_> = names.iter().map(|name| hosts.api(name)).collect::<Result<_>>()?;
        if on_network {
            nodes[0].create_network(NETWORK).await?;
        }
        Ok(Self { nodes, image: IMAGE.to_owned(), endpoint: on_network.then_some("vip") })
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
