//! Measures how long etcd has no quorum while one `stack deploy` changes a variable of its three
//! members, each of which is a service with a volume.
//!
//! Shoal and Swarm get the same Compose file. It pins each member to a node, because Swarm would
//! otherwise start a member on another node with an empty volume. It has no health check, because
//! Swarm resolves only the names of healthy tasks, so the members could not find each other.

use super::steady::{self, Outcome};
use crate::api::{Api, exchange, list, until};
use crate::figures::record;
use crate::hosts::Hosts;
use crate::orchestrator::Orchestrator;
use crate::programs;
use crate::series::Series;
use anyhow::{Context as _, Result, ensure};
use hyper::Method;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

const STACK: &str = "db";
const MEMBERS: [&str; 3] = ["etcd1", "etcd2", "etcd3"];
/// A period in which no member acknowledges a write counts as time without a quorum if it is longer
/// than this. That is half of etcd's election timeout, so every election after a timeout counts.
const GAP_MIN: Duration = Duration::from_millis(500);
/// The median is of this many releases.
const TIMES: usize = 3;
/// The interval at which the services are polled.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

pub(crate) async fn measure(only: Option<&str>, times: Option<usize>) -> Result<()> {
    let etcd = programs::find("etcd").context("`etcd` is not on the PATH")?;
    programs::report_version(&etcd)?;
    println!("a write every {:?}, to the members in turn", steady::PERIOD);
    for who in Orchestrator::chosen(only)? {
        let work = async |hosts: &Hosts| releases(hosts, who, &etcd, times.unwrap_or(TIMES)).await;
        let outages = who.with_cluster(1, 3, work).await?;
        println!("{who}: without a quorum, min / median / max: {outages}");
        // Zero is a result here, which `record_time` would leave out.
        record("without a quorum", who.name(), outages.median().as_secs_f64() * 1_000.0)?;
    }
    Ok(())
}

/// Returns the time without a quorum for each release.
async fn releases(hosts: &Hosts, who: Orchestrator, etcd: &Path, times: usize) -> Result<Series> {
    let image = import(hosts, etcd).await?;
    let file = |release| compose_file(&image, etcd, hosts.image(), release);
    hosts.deploy(STACK, &file(0)).await?;
    let place = steady::client_place(hosts, STACK).await?;
    steady::wait_for_answers(&place, write, MEMBERS.len()).await?;
    let api = hosts.api("manager1")?;
    let mut outages = Series::new();
    for number in 1..=times {
        let release = async {
            let start = Instant::now();
            hosts.deploy(STACK, &file(number)).await?;
            for member in MEMBERS {
                wait_for_release(&api, member, number).await?;
            }
            steady::wait_for_answers(&place, write, MEMBERS.len()).await?;
            print!("{who}: released in {:.1?}, ", start.elapsed());
            Ok(())
        };
        let gaps = gaps(&steady::during(&place, write, release).await?)?;
        let longest = gaps.iter().max().context("no write was acknowledged")?;
        let outage = gaps.iter().filter(|gap| **gap > GAP_MIN).sum();
        println!("{outage:.1?} without a quorum; at most {longest:.1?} between two writes");
        outages.push(outage);
    }
    Ok(outages)
}

/// The times between consecutive acknowledged writes.
fn gaps(outcomes: &[Outcome]) -> Result<Vec<Duration>> {
    let acknowledged = outcomes.iter().filter(|(_, result)| result.is_ok());
    let mut times: Vec<_> = acknowledged.map(|(time, _)| *time).collect();
    ensure!(times.len() > 1, "no write was acknowledged");
    times.sort_unstable();
    Ok(times.array_windows().map(|[earlier, later]| *later - *earlier).collect())
}

/// Imports an image with this machine's etcd and the libraries that it loads.
async fn import(hosts: &Hosts, etcd: &Path) -> Result<String> {
    let host = hosts.host("manager1")?;
    let archive = host.dir.join("etcd.tar");
    let pack = r#"tar -chf "$0" "$1" $(ldd "$1" | grep -o '[[:space:]]/[^ ]*')"#;
    host.run(["sh".as_ref(), "-ec".as_ref(), pack.as_ref(), archive.as_path(), etcd]).await?;
    hosts.import(&archive, &[], "etcd:bench").await
}

fn compose_file(image: &str, etcd: &Path, client_image: &str, release: usize) -> Value {
    let peers = MEMBERS.map(|name| format!("{name}=http://{name}:2380")).join(",");
    let client = steady::client_service(client_image);
    let mut file = json!({ "version": "3.8", "services": { "client": client } });
    for (name, number) in MEMBERS.into_iter().zip(1..) {
        file["volumes"][name] = json!({});
        file["services"][name] = json!({
            "image": image,
            "command": [etcd],
            "volumes": [format!("{name}:/data")],
            "environment": {
                "RELEASE": release.to_string(),
                "ETCD_NAME": name,
                "ETCD_DATA_DIR": "/data/etcd",
                "ETCD_LISTEN_PEER_URLS": "http://0.0.0.0:2380",
                "ETCD_LISTEN_CLIENT_URLS": "http://0.0.0.0:2379",
                "ETCD_INITIAL_ADVERTISE_PEER_URLS": format!("http://{name}:2380"),
                "ETCD_ADVERTISE_CLIENT_URLS": format!("http://{name}:2379"),
                "ETCD_INITIAL_CLUSTER": peers,
            },
            "deploy": {
                "endpoint_mode": "dnsrr",
                "placement": { "constraints": [format!("node.hostname==worker{number}")] },
            },
        });
    }
    file
}

/// Waits until a member runs that release, and its service's update has completed.
async fn wait_for_release(api: &Api, member: &str, release: usize) -> Result<()> {
    let service = format!("{STACK}_{member}");
    let variable = json!(format!("RELEASE={release}"));
    until(&format!("`{service}` runs release {release}"), async || {
        tokio::time::sleep(LOOK_PERIOD).await;
        let filters = json!({ "service": [service], "desired-state": ["running"] });
        let is_running = list(&api.get("/tasks", &filters).await?).iter().any(|task| {
            task["Status"]["State"] == "running"
                && list(&task["Spec"]["ContainerSpec"]["Env"]).contains(&variable)
        });
        let shown = api.call(Method::GET, &format!("/services/{service}"), &Value::Null).await?;
        Ok((is_running && shown["UpdateStatus"]["State"] == "completed").then_some(()))
    })
    .await
}

/// Writes a key through one of the members. Keys and values are in Base64.
async fn write(number: usize) -> Result<()> {
    let stream = steady::connect(MEMBERS[number % MEMBERS.len()], 2379).await?;
    let pair = json!({ "key": "a2V5", "value": "dmFsdWU=" });
    exchange(stream, Method::POST, "/v3/kv/put", &pair).await.map(drop)
}
