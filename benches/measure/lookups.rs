//! Reading one service by its name, and listing all, in a cluster that has thousands.

use crate::api::Sleepers;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use crate::series::Series;
use anyhow::Result;
use std::time::Instant;

const SERVICES: usize = 3_000;

pub(crate) async fn measure(only: Option<&str>, services: Option<usize>) -> Result<()> {
    let services = services.unwrap_or(SERVICES);
    println!("min / median / max; {services} services without tasks");
    for who in Orchestrator::chosen(only)? {
        let series = who.with_cluster(1, 0, async |hosts| read(hosts, services).await).await?;
        for (what, series) in ["one by name", "all"].into_iter().zip(series) {
            println!("{what:<12} {who} {series}");
        }
    }
    Ok(())
}

/// Creates the services, and measures both requests.
async fn read(hosts: &Hosts, services: usize) -> Result<[Series; 2]> {
    let api = hosts.api("manager1")?;
    for number in 0..services {
        api.create_service(&Sleepers::new(&format!("lookup-{number}"), hosts.image(), 0)).await?;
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
    Ok(series)
}
