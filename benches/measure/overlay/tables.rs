//! Measures how soon every node can resolve a new task, and how much an overlay network adds to a
//! container's start time.

use super::place::Netns;
use super::{IDLE, NETWORK};
use crate::api::{Api, Sleepers, until};
use crate::hosts::{Hosts, IMAGE};
use crate::pairs::compare;
use crate::series::Series;
use anyhow::{Context as _, Result, anyhow, ensure};
use hyper::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::net::UdpSocket;

const SERVICE: &str = "grow";
/// The number of tasks that are added one after the other. With more, the DNS response would not
/// fit into a datagram.
const TIMES: usize = 20;
/// The number of container starts that are timed for each kind of network.
const STARTS: usize = 40;
/// The interval between two DNS queries.
const ASK_PERIOD: Duration = Duration::from_millis(1);
/// The longest wait for a new task to appear in DNS.
const KNOWN_MAX: Duration = Duration::from_secs(20);
/// The longest wait for a resolver's answer.
const ANSWER_MAX: Duration = Duration::from_millis(500);

pub(super) async fn measure(hosts: &Hosts, times: Option<usize>) -> Result<()> {
    growth(hosts, times.unwrap_or(TIMES).min(TIMES)).await?;
    attachment(&hosts.api("worker1")?).await
}

/// Compares the time until the last node can resolve a new task.
pub(super) async fn in_turn([one, other]: [&Hosts; 2], pairs: usize) -> Result<()> {
    let both = [Growing::start(one).await?, Growing::start(other).await?];
    let label = "`svc scale`, to the new task's name on all nodes".to_owned();
    compare([label], pairs.min(TIMES), async |side, number| {
        Ok([both[side].grow(number + 2).await?[2]])
    })
    .await?;
    for side in both {
        side.api.remove_service(SERVICE).await?;
    }
    Ok(())
}

/// A service that is scaled up, and a container on every node that looks up its tasks in DNS.
struct Growing {
    api: Api,
    places: Vec<Netns>,
}

impl Growing {
    async fn start(hosts: &Hosts) -> Result<Self> {
        let api = hosts.api("manager1")?;
        let service =
            Sleepers { network: Some((NETWORK, "vip")), ..Sleepers::new(SERVICE, IMAGE, 1) };
        api.run_service(&service).await?;
        let mut places = Vec::new();
        for host in hosts.cluster.state.hosts.iter().filter(|host| host.name != "client") {
            places.push(Netns::of_service(&hosts.api(&host.name)?, IDLE, NETWORK).await?.place);
        }
        Ok(Self { api, places })
    }

    /// Scales the service to `count` tasks. Returns the times until the new task is reported as
    /// running, until the first node resolves it, and until the last node does.
    async fn grow(&self, count: usize) -> Result<[Duration; 3]> {
        let Self { api, places } = self;
        let watchers: Vec<_> =
            places.iter().map(|place| place.thread(async move || known(count).await)).collect();
        let begin = Instant::now();
        api.redeclare(SERVICE, |spec| {
            spec["Mode"]["Replicated"]["Replicas"] = json!(count);
        })
        .await?;
        until("the new task runs", async || {
            Ok((api.running(SERVICE).await?.len() == count).then_some(()))
        })
        .await?;
        let runs = begin.elapsed();
        let ended = shoal_spawn::spawn_blocking(|| {
            let ended = watchers
                .into_iter()
                .map(|watcher| watcher.join().map_err(|_| anyhow!("a thread died"))?);
            ended.collect::<Result<Vec<Instant>>>()
        });
        let times = ended.await??;
        let (first, last) = times.iter().min().zip(times.iter().max()).context("no node")?;
        Ok([runs, first.duration_since(begin), last.duration_since(begin)])
    }
}

/// Measures the time from a request for one more task until every node resolves that task.
async fn growth(hosts: &Hosts, times: usize) -> Result<()> {
    let growing = Growing::start(hosts).await?;
    let mut all = [const { Series::new() }; 3];
    for count in 2..times + 2 {
        for (series, took) in all.iter_mut().zip(growing.grow(count).await?) {
            series.push(took);
        }
    }
    let Growing { api, places } = growing;
    let [runs, first, last] = all;
    println!("from `svc scale` to the new task shown as running: {runs}");
    println!(
        "from `svc scale` to the new task's name on the first of {} nodes: {first}",
        places.len()
    );
    println!(
        "from `svc scale` to the new task's name on the last of {} nodes: {last}",
        places.len()
    );
    api.remove_service(SERVICE).await
}

/// Waits until the resolver in this network namespace returns `count` tasks.
async fn known(count: usize) -> Result<Instant> {
    let socket = UdpSocket::bind("0.0.0.0:0").await?;
    socket.connect("127.0.0.11:53").await?;
    let begin = Instant::now();
    while begin.elapsed() < KNOWN_MAX {
        if answers(&socket).await? == count {
            return Ok(Instant::now());
        }
        tokio::time::sleep(ASK_PERIOD).await;
    }
    Err(anyhow!("{count} tasks are not known within {KNOWN_MAX:?}"))
}

/// How many addresses `tasks.grow` has.
async fn answers(socket: &UdpSocket) -> Result<usize> {
    let mut question = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in ["tasks", SERVICE] {
        question.push(u8::try_from(label.len())?);
        question.extend_from_slice(label.as_bytes());
    }
    // The root, type A, class IN.
    question.extend_from_slice(&[0, 0, 1, 0, 1]);
    socket.send(&question).await?;
    let mut answer = [0; 4_096];
    let received = tokio::time::timeout(ANSWER_MAX, socket.recv(&mut answer)).await;
    let bytes = received.context("the resolver is silent")??;
    ensure!(bytes >= 12, "the resolver answers nonsense");
    Ok(usize::from(u16::from_be_bytes([answer[6], answer[7]])))
}

/// Times the start of newly created containers, alternating between no network, the bridge and the
/// overlay.
async fn attachment(api: &Api) -> Result<()> {
    let networks = ["none", "bridge", NETWORK];
    let mut series = [const { (Series::new(), Series::new()) }; 3];
    for round in 0..=STARTS {
        for (network, (created, started)) in networks.iter().zip(&mut series) {
            let body = json!({
                "Image": IMAGE,
                "Cmd": ["sleep", "1000"],
                "StopSignal": "SIGKILL",
                "HostConfig": { "NetworkMode": network },
            });
            let begin = Instant::now();
            let made = api.call(Method::POST, "/containers/create", &body).await?;
            let create = begin.elapsed();
            let id = made["Id"].as_str().context("a container without id")?;
            let begin = Instant::now();
            let path = format!("/containers/{id}/start");
            api.call(Method::POST, &path, &Value::Null).await?;
            let start = begin.elapsed();
            let path = format!("/containers/{id}?force=1");
            api.call(Method::DELETE, &path, &Value::Null).await?;
            // The first round is a warm-up and is not counted.
            if round > 0 {
                created.push(create);
                started.push(start);
            }
        }
    }
    for (network, (created, started)) in networks.iter().zip(&series) {
        println!("container in `{network}`: create {created}; start {started}");
    }
    Ok(())
}
