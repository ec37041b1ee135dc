//! Reading one service by its name, and listing all, in a cluster that has thousands.

use crate::api::{Api, Sleepers};
use crate::hosts::{Hosts, IMAGE};
use crate::series::Series;
use anyhow::Result;
use std::time::Instant;

const SERVICES: usize = 3_000;

pub(crate) async fn measure(services: Option<usize>) -> Result<()> {
    let hosts = Hosts::start(1, 0).await?;
    let outcome = compare(&hosts, services.unwrap_or(SERVICES)).await;
    hosts.finish(outcome).await
}

async fn compare(hosts: &Hosts, services: usize) -> Result<()> {
    hosts.join().await?;
    let ours = read(&hosts.api("manager1")?, services).await?;
    let sockets = std::env::var("SHOAL_BENCH_SWARM").ok();
    let rival = match sockets.as_deref().and_then(|sockets| sockets.split(',').next()) {
        Some(socket) => Some(read(&Api::new(socket), services).await?),
        None => None,
    };
    println!("min / median / max; {services} services without tasks");
    for (at, what) in ["one by name", "all"].into_iter().enumerate() {
        let ratio = rival.as_ref().map(|rival| ours[at].ratio(&rival[at])).unwrap_or_default();
        println!("{what:<12} shoal {}{ratio}", ours[at]);
        if let Some(rival) = &rival {
            println!("{what:<12} swarm {}", rival[at]);
        }
    }
    Ok(())
}

/// Creates the services, measures both requests, and removes the services.
async fn read(api: &Api, services: usize) -> Result<[Series; 2]> {
    let names: Vec<_> = (0..services).map(|number| format!("lookup-{number}")).collect();
    for name in &names {
        api.create_service(&Sleepers::new(name, IMAGE, 0)).await?;
    }
    let mut series = [Series::default(), Series::default()];
    let requests =
        [(format!("/services/lookup-{}", services / 2), 200), ("/services".to_owned(), 20)];
    for (series, (path, times)) in series.iter_mut().zip(requests) {
        for _ in 0..times {
            let start = Instant::now();
            api.text(&path).await?;
            series.push(start.elapsed());
        }
    }
    for name in &names {
        api.remove_service(name).await?;
    }
    Ok(series)
}
