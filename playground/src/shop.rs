//! The demo's second service, which uses an overlay network and publishes a port on every host.

use crate::Cluster;
use crate::error::PlaygroundError;
use crate::host::{Host, wait_until_async};
use crate::image::DEMO_IMAGE;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

/// The timeout of each step. The demo prints how long the step really took.
pub(crate) const STEP_MAX: Duration = Duration::from_secs(60);

/// The service's replica count. It is lower than the number of hosts, so that some hosts must
/// forward requests to others.
const REPLICAS: usize = 3;
/// The published port.
const PORT: u16 = 8080;
/// The number of requests that are sent to each host.
const REQUESTS: usize = 12;
/// Name of the network.
const NETWORK: &str = "backend";
/// The host that clients are on.
const CLIENT: &str = "worker2";
/// Name of the service.
const SERVICE: &str = "shop";
/// The host name of the service's route. The cluster itself signs the certificate for a private
/// name like this one.
const SITE: &str = "shop.localhost";

/// One answer of the demo's web server.
struct Answer {
    container: String,
    client: String,
}

/// Creates the network and the service, and sends a request to every host.
pub(crate) async fn publish(cluster: &Cluster) -> Result<((), String), PlaygroundError> {
    let first = cluster.host("manager1")?;
    first.shoal(["network", "create", "--driver", "overlay", "--attachable", NETWORK]).await?;
    let replicas = REPLICAS.to_string();
    let port = format!("{PORT}:{PORT}");
    first
        .shoal([
            "svc",
            "create",
            "--quiet",
            "--name",
            SERVICE,
            "--network",
            NETWORK,
            "--publish",
            &port,
            "--replicas",
            &replicas,
            // Keep tasks off the client host. If that host reached its own task through another
            // host, the task would see the other host's address instead of the client's.
            "--constraint",
            &format!("node.hostname!={CLIENT}"),
            DEMO_IMAGE,
        ])
        .await?;
    ask_every_host(cluster).await
}

/// Sends requests from [`CLIENT`] to every live host. Verifies that all requests succeed, that all
/// replicas respond, and that the replicas see the client's own address.
pub(crate) async fn ask_every_host(cluster: &Cluster) -> Result<((), String), PlaygroundError> {
    let client = cluster.host(CLIENT)?;
    let hosts: Vec<_> = cluster.state.hosts.iter().filter(|host| host.init_pid.is_some()).collect();
    let mut containers = BTreeSet::new();
    for host in &hosts {
        for answer in ask(client, host.address).await? {
            let own = host.name == client.name;
            if !own && answer.client != client.address.to_string() {
                return Err(PlaygroundError::State(format!(
                    "a task saw {} instead of the client's address {} through {}",
                    answer.client, client.address, host.name
                )));
            }
            containers.insert(answer.container);
        }
    }
    if containers.len() != REPLICAS {
        return Err(PlaygroundError::State(format!(
            "{} of {REPLICAS} replicas answered: {containers:?}",
            containers.len()
        )));
    }
    let note = format!(
        "{} requests through {} hosts, all {REPLICAS} replicas answer and see the client's address",
        hosts.len() * REQUESTS,
        hosts.len()
    );
    Ok(((), note))
}

/// Sends requests to the published port at `address`, after waiting until every replica has
/// responded there once. From then on, every request must succeed. Earlier requests may fail,
/// because without a health check a replica counts as ready a moment before it listens, and that
/// host must first learn of the new backends.
async fn ask(client: &Host, address: Ipv4Addr) -> Result<Vec<Answer>, PlaygroundError> {
    let url = format!("{address}:{PORT}");
    let mut containers = BTreeSet::new();
    let what = format!("a response from every replica through {url}");
    wait_until_async(&what, STEP_MAX, async || {
        match fetch(client, &url, 1).await {
            Ok(answers) => containers.extend(answers.into_iter().map(|answer| answer.container)),
            Err(error @ PlaygroundError::Command { .. }) => return Ok(Err(error.to_string())),
            Err(error) => return Err(error),
        }
        match containers.len() {
            REPLICAS => Ok(Ok(())),
            some => Ok(Err(format!("{some} of {REPLICAS} answered"))),
        }
    })
    .await?;
    fetch(client, &url, REQUESTS).await
}

async fn fetch(client: &Host, to: &str, times: usize) -> Result<Vec<Answer>, PlaygroundError> {
    let times = times.to_string();
    let program = client.exe.display().to_string();
    let shown = client.run([&program, "playground", "fetch", "--times", &times, to]).await?;
    shown
        .lines()
        .map(|line| {
            let (container, client) = line.split_once(" serves ").ok_or_else(|| {
                PlaygroundError::State(format!("`{line}` is not a response from the demo server"))
            })?;
            let address = client.rsplit_once(':').map_or(client, |(address, _)| address);
            Ok(Answer { container: container.to_owned(), client: address.to_owned() })
        })
        .collect()
}

/// Sends requests to the service by name, from a container in its network.
pub(crate) async fn ask_by_name(
    cluster: &Cluster,
    on: &str,
) -> Result<((), String), PlaygroundError> {
    let name = format!("{SERVICE}:{PORT}");
    let times = REQUESTS.to_string();
    let shown = cluster
        .host(on)?
        .shoal([
            "run",
            "--rm",
            "--network",
            NETWORK,
            "--entrypoint",
            "/shoal",
            DEMO_IMAGE,
            "playground",
            "fetch",
            "--times",
            &times,
            &name,
        ])
        .await?;
    let answers = shown.lines().filter(|line| line.contains(" serves ")).count();
    if answers != REQUESTS {
        return Err(PlaygroundError::State(format!(
            "{answers} of {REQUESTS} requests to {name} were answered"
        )));
    }
    Ok(((), format!("{answers} requests to {name} answered")))
}

/// Adds a route to the service, and requests it from every manager over HTTPS, verifying the
/// certificate.
pub(crate) async fn route(cluster: &Cluster) -> Result<((), String), PlaygroundError> {
    let first = cluster.host("manager1")?;
    let client = cluster.host(CLIENT)?;
    let route = format!("{SITE}:{PORT}");
    first.shoal(["svc", "update", "--detach", "--route-add", &route, SERVICE]).await?;
    let root = wait_until_async("the local CA has a root certificate", STEP_MAX, async || {
        Ok(first.shoal(["cert", "root"]).await.map_err(|error| error.to_string()))
    })
    .await?;
    let program = client.exe.display().to_string();
    let times = REQUESTS.to_string();
    let fetch =
        [&program, "playground", "fetch", "--times", &times, "--https", SITE, "--root", &root];
    let hosts = cluster.state.hosts.iter();
    let managers: Vec<_> = hosts.filter(|host| host.name.starts_with("manager")).collect();
    for manager in &managers {
        let address = format!("{}:443", manager.address);
        let what = format!("a response from every replica for https://{SITE} through {address}");
        wait_until_async(&what, STEP_MAX, async || {
            let shown = client.run(fetch.into_iter().chain([address.as_str()])).await;
            Ok(shown.map_err(|error| error.to_string()).and_then(|shown| {
                let answers = shown.lines().filter_map(|line| line.split_once(" serves "));
                let replicas = answers.map(|it| it.0).collect::<BTreeSet<_>>().len();
                if replicas == REPLICAS { Ok(()) } else { Err(shown) }
            }))
        })
        .await?;
    }
    Ok((
        (),
        format!("https://{SITE} answers on {} managers with a valid certificate", managers.len()),
    ))
}

/// Removes the service, and checks that its port is closed on every remaining host. The network is
/// kept as long as tasks on dead hosts are not known to have ended.
pub(crate) async fn remove(cluster: &Cluster, on: &str) -> Result<((), String), PlaygroundError> {
    cluster.host(on)?.shoal(["svc", "rm", SERVICE]).await?;
    let client = cluster.host(CLIENT)?;
    let mut closed = 0;
    for host in cluster.state.hosts.iter().filter(|host| host.init_pid.is_some()) {
        let url = format!("{}:{PORT}", host.address);
        wait_until_async(&format!("{url} is closed"), STEP_MAX, async || {
            match fetch(client, &url, 1).await {
                Ok(_) => Ok(Err("it answers".to_owned())),
                Err(PlaygroundError::Command { .. }) => Ok(Ok(())),
                Err(error) => Err(error),
            }
        })
        .await?;
        closed += 1;
    }
    Ok(((), format!("port {PORT} is closed on {closed} hosts")))
}
