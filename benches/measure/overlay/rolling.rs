//! A rolling update of ten tasks under load, through the published port of every node and through
//! the virtual IP.

use super::clients::{Clients, EntryPoint, Habit, SLOW, Tally};
use super::place::Netns;
use super::polite;
use super::{IDLE, NETWORK, client_place, virtual_address};
use crate::api::{Api, list, until};
use crate::hosts::Hosts;
use crate::pairs::compare;
use crate::series::Series;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

const SERVICE: &str = "polite";
const IMAGE: &str = "polite:latest";
const ORDERS: [&str; 2] = ["stop-first", "start-first"];
const REPLICAS: usize = 10;
/// Tasks that are replaced at a time.
const PARALLELISM: usize = 2;
/// Default number of updates.
const TIMES: usize = 10;
/// The last octets of the clients' addresses, one for each node.
const CLIENT_ADDRESSES: std::ops::Range<u8> = 201..206;
/// How long the load runs before and after the update.
const MARGIN: Duration = Duration::from_secs(1);

/// The clients, with their origins and destinations.
struct Crowd {
    name: &'static str,
    place: Netns,
    servers: Vec<EntryPoint>,
    habit: Habit,
    sum: Tally,
}

pub(super) async fn measure(hosts: &mut Hosts, times: Option<usize>) -> Result<()> {
    hosts.import_self(IMAGE).await?;
    let outside = client_place(hosts).await?;
    let api = hosts.api("manager1")?;
    for order in ORDERS {
        api.declare(&spec(order)).await?;
        let outcome = series(hosts, &outside, &api, order, times.unwrap_or(TIMES)).await;
        api.remove_service(SERVICE).await?;
        outcome?;
    }
    Ok(())
}

/// Compares the duration of updates.
pub(super) async fn in_turn(mut both: [&mut Hosts; 2], pairs: usize) -> Result<()> {
    for hosts in &both {
        hosts.import_self(IMAGE).await?;
    }
    for order in ORDERS {
        let mut sides = Vec::new();
        for hosts in &mut both {
            let outside = client_place(hosts).await?;
            let api = hosts.api("manager1")?;
            api.declare(&spec(order)).await?;
            sides.push((served_crowds(hosts, &outside, &api).await?, api));
        }
        compare([format!("update under load, {order}")], pairs, async |side, number| {
            let (crowds, api) = &mut sides[side];
            Ok([update(api, crowds, number + 1).await?])
        })
        .await?;
        for ((crowds, api), side) in sides.into_iter().zip(["this build", "the other"]) {
            let sum =
                |count: fn(&Tally) -> u64| crowds.iter().map(|it| count(&it.sum)).sum::<u64>();
            let failed = sum(|tally| tally.failed);
            let slow = sum(|tally| tally.slow);
            println!(
                "  {side}: {failed} of {} requests failed, {slow} were slow",
                sum(|tally| tally.requests)
            );
            api.remove_service(SERVICE).await?;
        }
    }
    Ok(())
}

fn spec(order: &str) -> Value {
    json!({
        "Name": SERVICE,
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": IMAGE,
                "Env": ["ROUND=0"],
                // With this health check, a task gets requests only once it has shown that it
                // answers them.
                "Healthcheck": {
                    "Test": ["CMD", "/measure", "ask-polite"],
                    "Interval": 5_000_000_000_u64,
                    "StartPeriod": 10_000_000_000_u64,
                    "StartInterval": 50_000_000,
                },
            },
            "Networks": [{ "Target": NETWORK }],
            "RestartPolicy": { "Condition": "any" },
        },
        "Mode": { "Replicated": { "Replicas": REPLICAS } },
        "UpdateConfig": { "Parallelism": PARALLELISM, "Order": order },
        "EndpointSpec": {
            "Ports": [{ "Protocol": "tcp", "TargetPort": polite::PORT, "PublishedPort": polite::PORT }],
        },
    })
}

async fn series(
    hosts: &Hosts,
    outside: &Netns,
    api: &Api,
    order: &str,
    times: usize,
) -> Result<()> {
    let mut crowds = served_crowds(hosts, outside, api).await?;
    let mut took = Series::default();
    for round in 1..=times {
        took.push(update(api, &mut crowds, round).await?);
    }
    println!("{order}, {REPLICAS} tasks, {PARALLELISM} at a time, {times} updates: {took}");
    for crowd in &crowds {
        let sum = &crowd.sum;
        println!(
            "  {}, {}: {} failed of {} requests by {} connections, {} took over {SLOW:?}, slowest {:.0?}",
            crowd.name,
            crowd.habit,
            sum.failed,
            sum.requests,
            sum.connections,
            sum.slow,
            sum.slowest
        );
    }
    Ok(())
}

/// One update under load. Returns its duration, and prints each failed request.
async fn update(api: &Api, crowds: &mut [Crowd], round: usize) -> Result<Duration> {
    let clients: Vec<_> = crowds.iter().map(Crowd::start).collect();
    tokio::time::sleep(MARGIN).await;
    let begin = Instant::now();
    api.redeclare(SERVICE, |spec| {
        spec["TaskTemplate"]["ContainerSpec"]["Env"] = json!([format!("ROUND={round}")]);
    })
    .await?;
    wait_for_round(api, round).await?;
    let took = begin.elapsed();
    tokio::time::sleep(MARGIN).await;
    for (crowd, clients) in crowds.iter_mut().zip(clients) {
        let tally = clients.finish()?;
        for (when, what) in &tally.told {
            println!("  round {round}, {}, {}, {when:.2?}: {what}", crowd.name, crowd.habit);
        }
        crowd.sum.add(tally);
    }
    Ok(took)
}

async fn served_crowds(hosts: &Hosts, outside: &Netns, api: &Api) -> Result<Vec<Crowd>> {
    wait_for_round(api, 0).await?;
    let crowds = crowds(hosts, outside, api).await?;
    for crowd in &crowds {
        crowd.wait_served().await?;
    }
    Ok(crowds)
}

async fn crowds(hosts: &Hosts, outside: &Netns, api: &Api) -> Result<Vec<Crowd>> {
    let state = &hosts.cluster.state;
    let nodes = state.hosts.iter().filter(|host| host.name != "client");
    // Use a different source address for each entry point, as separate real clients would.
    let mut entry_points: Vec<EntryPoint> = Vec::new();
    for (host, number) in nodes.zip(CLIENT_ADDRESSES) {
        let mut octets = host.address.octets();
        octets[3] = number;
        let source = Ipv4Addr::from(octets);
        let with_length = format!("{source}/24");
        let words = ["ip", "addr", "replace", &with_length, "dev", "eth0"];
        outside.run(&words).await?;
        entry_points.push((SocketAddr::from((host.address, polite::PORT)), Some(source)));
    }
    let inside = Netns::of_service(&hosts.api("worker1")?, IDLE, NETWORK).await?;
    let service = api.get(&format!("/services/{SERVICE}"), &json!({})).await?;
    let mut crowds = Vec::new();
    for habit in [Habit::PerRequest, Habit::KeepAlive] {
        crowds.push(Crowd {
            name: "published port of 5 nodes",
            place: outside.clone(),
            servers: entry_points.clone(),
            habit,
            sum: Tally::default(),
        });
        crowds.push(Crowd {
            name: "virtual IP",
            place: inside.place.clone(),
            servers: vec![(SocketAddr::from((virtual_address(&service)?, polite::PORT)), None)],
            habit,
            sum: Tally::default(),
        });
    }
    Ok(crowds)
}

impl Crowd {
    fn start(&self) -> Clients {
        Clients::start(&self.place, self.servers.clone(), self.habit)
    }

    /// Waits until every entry point answers.
    async fn wait_served(&self) -> Result<()> {
        for (server, _) in self.servers.clone() {
            until(&format!("{server} answers"), async || {
                let asked = self.place.thread(async move || {
                    let mut stream = tokio::net::TcpStream::connect(server).await?;
                    polite::ask(&mut stream, true).await
                });
                let asked = shoal_spawn::spawn_blocking(|| asked.join()).await?;
                Ok(asked.is_ok_and(|asked| asked.is_ok()).then_some(()))
            })
            .await?;
        }
        Ok(())
    }
}

/// Waits until all tasks of this round's update are running.
async fn wait_for_round(api: &Api, round: usize) -> Result<()> {
    let env = format!("ROUND={round}");
    until(&format!("all tasks are of round {round}"), async || {
        let filters = json!({ "service": [SERVICE], "desired-state": ["running"] });
        let tasks = api.get("/tasks", &filters).await?;
        let current = list(&tasks).iter().filter(|task| {
            task["Status"]["State"] == "running"
                && list(&task["Spec"]["ContainerSpec"]["Env"]).contains(&json!(env))
        });
        let current = current.count();
        ensure!(current <= REPLICAS, "{current} tasks");
        Ok((current == REPLICAS).then_some(()))
    })
    .await
}
