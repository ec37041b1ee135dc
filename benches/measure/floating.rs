//! Measures floating IP failover: the time from the death of the machine that owns the IP until
//! curl on another machine gets a response again. For comparison, keepalived with its defaults
//! moves an address between the same proxies.

use crate::api::until;
use crate::figures::record_time;
use crate::hosts::{Hosts, IMAGE};
use crate::series::Series;
use anyhow::{Context as _, Result, ensure};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::Child;

const TIMES: usize = 5;
const MANAGERS: [&str; 3] = ["manager1", "manager2", "manager3"];
const ADDRESS: &str = "10.99.0.100";
const CLIENT_NUMBER: u8 = 200;
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// The scenario: which program moves the IP, and which node loses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Follower,
    Leader,
    Keepalived,
}

pub(crate) async fn measure(times: Option<usize>) -> Result<()> {
    let times = times.unwrap_or(TIMES);
    println!("min / median / max");
    for (case, what, who) in [
        (Case::Follower, "owner dies", "shoal"),
        (Case::Leader, "owner and leader dies", "shoal"),
        (Case::Keepalived, "owner dies", "keepalived"),
    ] {
        let mut took = Series::default();
        for round in 0..times {
            // Use a new cluster for each round, because a node that has just failed is held back
            // for a while.
            let mut hosts = Hosts::start(3, 1).await?;
            // The deaths are spread over the second between two heartbeats.
            let phase = Duration::from_secs_f64(round as f64 / times as f64);
            let outcome = outage(&mut hosts, case, phase).await;
            took.push(hosts.finish(outcome).await?);
        }
        println!("{who}, {what}, to the next answer: {took}");
        record_time(what, who, took.median())?;
    }
    Ok(())
}

async fn outage(hosts: &mut Hosts, case: Case, phase: Duration) -> Result<Duration> {
    hosts.join().await?;
    hosts.cluster.add_host("client", CLIENT_NUMBER).await?;
    let create = "svc create --no-resolve-image --stop-signal KILL --name web --route web.test:80,tls=off \
                  --constraint node.role==worker";
    let serve =
        [IMAGE, "sh", "-c", "mkdir -p /www; echo up >/www/index.html; exec httpd -f -h /www"];
    hosts.host("manager1")?.shoal(create.split(' ').chain(serve)).await?;
    let leader = hosts.leader().await?;
    let victim = MANAGERS.into_iter().find(|name| (*name == leader) == (case == Case::Leader));
    let victim = victim.context("there is no such manager")?;
    let mut rivals = Vec::new();
    if case == Case::Keepalived {
        for name in MANAGERS {
            rivals.push(start_keepalived(hosts, name, name == victim)?);
        }
    } else {
        place(hosts, victim).await?;
    }
    until("the victim serves the address", async || {
        let has_it = hosts.host(victim)?.run(["ip", "-o", "address"]).await?.contains(ADDRESS);
        Ok((has_it && answers(hosts).await?).then_some(()))
    })
    .await?;
    // Wait for a steady state: a new owner of the IP repeats its announcements for five seconds.
    tokio::time::sleep(Duration::from_secs(6) + phase).await;
    let start = Instant::now();
    hosts.host(victim)?.strike()?;
    // Also disconnect the host's network link, because its kernel outlives its processes.
    hosts.cluster.switch.set_cable(victim, false).await?;
    while !answers(hosts).await? {
        ensure!(start.elapsed() < OUTAGE_MAX, "the address has not moved");
    }
    Ok(start.elapsed())
}

/// Puts the address on `victim`, and waits until the others could take it over.
async fn place(hosts: &Hosts, victim: &str) -> Result<()> {
    let manager = hosts.host(victim)?;
    let others = MANAGERS.into_iter().filter(|name| *name != victim);
    for other in others.clone() {
        manager.shoal(["ingress", "leave", other]).await?;
    }
    manager.shoal(["ingress", "floating", "add", ADDRESS]).await?;
    for other in others {
        manager.shoal(["ingress", "return", other]).await?;
    }
    Ok(())
}

fn start_keepalived(hosts: &Hosts, name: &str, is_master: bool) -> Result<Child> {
    let host = hosts.host(name)?;
    let priority = if is_master { 150 } else { 100 };
    let config = format!(
        "vrrp_instance web {{\n interface eth0\n virtual_router_id 51\n priority {priority}\n \
         virtual_ipaddress {{\n {ADDRESS}\n }}\n}}\n"
    );
    std::fs::write(host.dir.join("keepalived.conf"), config)?;
    let start = r#"cd "$0"; exec keepalived -n -P -f "$PWD/keepalived.conf" -p "$PWD/k.pid" -r "$PWD/v.pid""#;
    let mut command = host.command(["sh", "-ec", start, &host.dir.display().to_string()]);
    command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    command.spawn().context("failed to start keepalived")
}

/// Returns whether a request on a new connection succeeds. The timeout is short, so that the result
/// does not include TCP's retransmission delays.
async fn answers(hosts: &Hosts) -> Result<bool> {
    let line =
        format!("curl -fs --noproxy * --connect-timeout 0.1 -m 2 -H Host:web.test {ADDRESS}");
    Ok(hosts.host("client")?.run(line.split(' ')).await.is_ok())
}
