//! Measures the requests per second of a web server in a container, over each network path to it.

use super::place::{Netns, Spot};
use super::{IDLE, NETWORK, client_place, virtual_address};
use crate::api::{Api, until};
use crate::hosts::{Hosts, IMAGE};
use crate::pairs::compare;
use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Child;

const SERVICE: &str = "site";
/// The server's listening port.
pub(super) const PORT: u16 = 8080;
/// Published on every node.
const MESH_PORT: u16 = 8081;
/// Published on the task's own node.
const HOST_PORT: u16 = 8082;
const CONNECTIONS: &str = "32";
const SECONDS: &str = "5s";
const HABITS: [(&str, &[&str]); 2] =
    [("keep-alive", &[]), ("a connection per request", &["-H", "connection: close"])];

/// An nginx server in a network namespace.
pub(super) struct Server {
    _process: Child,
    _dir: TempDir,
}

impl Server {
    async fn start(place: &Netns) -> Result<Self> {
        Self::answering(place, 200).await
    }

    pub(super) async fn answering(place: &Netns, status: u16) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().display();
        let text = format!(
            "daemon off; master_process off; user root; pid {path}/pid; error_log {path}/log;
             events {{ worker_connections 1024; }}
             http {{ access_log off; keepalive_requests 100000000; client_body_temp_path {path}/body;
               proxy_temp_path {path}/proxy; fastcgi_temp_path {path}/f; uwsgi_temp_path {path}/u; scgi_temp_path {path}/s;
               server {{ listen {PORT}; location / {{ return {status} 'ok'; }} }} }}"
        );
        let file = dir.path().join("nginx.conf");
        std::fs::write(&file, text)?;
        let process = place.start(&["nginx", "-c", &file.display().to_string()])?;
        place.wait_listener(&PORT.to_string()).await?;
        // Disable `TIME_WAIT`, because those sockets would collide with new connections that come
        // from the same port by another path.
        place.run(&["sysctl", "-qw", "net.ipv4.tcp_max_tw_buckets=0"]).await?;
        Ok(Self { _process: process, _dir: dir })
    }
}

pub(super) async fn measure(hosts: &mut Hosts, times: Option<usize>) -> Result<()> {
    let outside = client_place(hosts).await?;
    let api = hosts.api("manager1")?;
    let worker = hosts.api("worker2")?;
    let ports = json!([
        { "Protocol": "tcp", "TargetPort": PORT, "PublishedPort": MESH_PORT },
        { "Protocol": "tcp", "TargetPort": PORT, "PublishedPort": HOST_PORT, "PublishMode": "host" },
    ]);
    let site = declare(&api, &worker, IMAGE, NETWORK, "worker2", &ports, "vip").await?;
    let inside = Netns::of_service(&hosts.api("worker1")?, IDLE, NETWORK).await?;
    let near = hosts.host("worker2")?;
    let far = hosts.host("worker1")?;
    let host = Netns::of_process(near.init_pid.context("a host without init")?);
    let other = Netns::of_process(far.init_pid.context("a host without init")?);
    let trackers = Trackers(vec![host.clone(), other]);
    let shown = api.get(&format!("/services/{SERVICE}"), &json!({})).await?;
    for _ in 0..times.unwrap_or(1) {
        let server = Server::start(&host).await?;
        trackers.wrk("host to host, no container", &outside, near.address, PORT).await?;
        drop(server);
        let _server = Server::start(&site.place).await?;
        trackers.wrk("shoal, host-mode port", &outside, near.address, HOST_PORT).await?;
        trackers.wrk("shoal, published, task's node", &outside, near.address, MESH_PORT).await?;
        trackers.wrk("shoal, published, other node", &outside, far.address, MESH_PORT).await?;
        trackers.wrk("shoal, container to container", &inside.place, site.address, PORT).await?;
        trackers.wrk("shoal, virtual IP", &inside.place, virtual_address(&shown)?, PORT).await?;
    }
    api.remove_service(SERVICE).await
}

/// Compares requests to a virtual IP, and through the published port of another node.
pub(super) async fn in_turn(both: [&mut Hosts; 2], pairs: usize) -> Result<()> {
    let mut sides = Vec::new();
    for hosts in both {
        let outside = client_place(hosts).await?;
        let api = hosts.api("manager1")?;
        let worker = hosts.api("worker2")?;
        let ports = json!([{ "Protocol": "tcp", "TargetPort": PORT, "PublishedPort": MESH_PORT }]);
        let site = declare(&api, &worker, IMAGE, NETWORK, "worker2", &ports, "vip").await?;
        let server = Server::start(&site.place).await?;
        let inside = Netns::of_service(&hosts.api("worker1")?, IDLE, NETWORK).await?.place;
        let vip = virtual_address(&api.get(&format!("/services/{SERVICE}"), &json!({})).await?)?;
        let near = hosts.host("worker2")?;
        let far = hosts.host("worker1")?;
        let ways = [
            (inside, format!("http://{vip}:{PORT}/")),
            (outside, format!("http://{}:{MESH_PORT}/", far.address)),
        ];
        let trackers = [near, far].into_iter().filter_map(|host| host.init_pid);
        sides.push((ways, Trackers(trackers.map(Netns::of_process).collect()), api, server));
    }
    for (way, name) in ["virtual IP", "published port"].into_iter().enumerate() {
        for (kind, options) in HABITS {
            compare([format!("10,000 requests, {name}, {kind}")], pairs, async |side, _| {
                let (ways, trackers, ..) = &sides[side];
                let (from, url) = &ways[way];
                wait_for_answer(from, url).await?;
                trackers.clear().await?;
                let rate: f64 =
                    after(&wrk(from, url, options, "1s").await?, "Requests/sec:").parse()?;
                Ok([Duration::try_from_secs_f64(1e4 / rate)?])
            })
            .await?;
        }
    }
    for (_, trackers, api, _) in &sides {
        trackers.clear().await?;
        api.remove_service(SERVICE).await?;
    }
    Ok(())
}

/// Creates the service with its only task on the node named `on`. `worker` is that node's API.
async fn declare(
    api: &Api,
    worker: &Api,
    image: &str,
    network: &str,
    on: &str,
    ports: &Value,
    endpoint: &str,
) -> Result<Spot> {
    let spec = json!({
        "Name": SERVICE,
        "TaskTemplate": {
            "ContainerSpec": { "Image": image, "Args": ["sleep", "100000"], "StopSignal": "SIGKILL" },
            "Placement": { "Constraints": [format!("node.hostname=={on}")] },
            "Networks": [{ "Target": network }],
        },
        "Mode": { "Replicated": { "Replicas": 1 } },
        "EndpointSpec": { "Mode": endpoint, "Ports": ports },
    });
    api.declare(&spec).await?;
    until("the site runs", async || Ok((api.running(SERVICE).await?.len() == 1).then_some(())))
        .await?;
    Netns::of_service(worker, SERVICE, network).await
}

/// Measures Swarm through a host-mode port, and from container to container. Its routing mesh is
/// skipped, because it needs IPVS in the kernel.
pub(super) async fn swarm(nodes: &[Api], image: &str) -> Result<()> {
    const NETWORK: &str = "bench-site";
    let [first, .., client, server] = nodes else {
        anyhow::bail!("the rival needs three nodes");
    };
    first.create_network(NETWORK).await?;
    let ports = json!([
        { "Protocol": "tcp", "TargetPort": PORT, "PublishedPort": HOST_PORT, "PublishMode": "host" },
    ]);
    let info = server.call(hyper::Method::GET, "/info", &Value::Null).await?;
    let on = info["Name"].as_str().context("a node without name")?;
    let address: Ipv4Addr =
        info["Swarm"]["NodeAddr"].as_str().context("a node without address")?.parse()?;
    let site = declare(first, server, image, NETWORK, on, &ports, "dnsrr").await?;
    super::idle_everywhere(nodes, "bench-idle", image, NETWORK, "dnsrr").await?;
    let inside = Netns::of_service(client, "bench-idle", NETWORK).await?;
    let _server = Server::start(&site.place).await?;
    let outside = Netns::of_engine(client)?;
    let trackers = Trackers(vec![outside.clone(), Netns::of_engine(server)?]);
    trackers.wrk("swarm, host-mode port", &outside, address, HOST_PORT).await?;
    trackers.wrk("swarm, container to container", &inside.place, site.address, PORT).await?;
    first.remove_service(SERVICE).await?;
    first.remove_service("bench-idle").await?;
    first.remove_network(NETWORK).await
}

/// The network namespaces whose conntrack tables track connections to the server.
struct Trackers(Vec<Netns>);

impl Trackers {
    /// Flushes the conntrack tables. Several network paths lead to the server's one address, and
    /// the entries of connections that have just ended on one path would collide with new
    /// connections from the same port on another.
    async fn clear(&self) -> Result<()> {
        for place in &self.0 {
            place.run(&["conntrack", "-F"]).await?;
        }
        Ok(())
    }

    /// Runs `wrk` with keep-alive connections, and then with a new connection per request.
    async fn wrk(&self, name: &str, from: &Netns, to: Ipv4Addr, port: u16) -> Result<()> {
        let url = format!("http://{to}:{port}/");
        wait_for_answer(from, &url).await?;
        for (kind, options) in HABITS {
            self.clear().await?;
            let output = wrk(from, &url, options, SECONDS).await?;
            let after = |word| after(&output, word);
            let rate = after("Requests/sec:");
            let p50 = after("50%");
            let p99 = after("99%");
            let errors = after("Socket errors:");
            println!(
                "{name:<32} {kind:<25} {rate:>10} requests/s, p50 {p50}, p99 {p99}, errors {errors}"
            );
        }
        Ok(())
    }
}

async fn wait_for_answer(from: &Netns, url: &str) -> Result<()> {
    let words = ["curl", "-sf", "-m", "2", "-o", "/dev/null", url];
    until(&format!("{url} answers"), async || Ok(from.run(&words).await.ok().map(drop))).await
}

pub(super) async fn wrk(from: &Netns, url: &str, options: &[&str], time: &str) -> Result<String> {
    let argv = ["wrk", "-t", "1", "-c", CONNECTIONS, "-d", time, "--latency"];
    from.run(&[&argv[..], options, &[url]].concat()).await
}

/// Returns the text after the label `word` in the output of `wrk`, or `?` if the label is missing.
pub(super) fn after<'a>(said: &'a str, word: &str) -> &'a str {
    said.lines().find_map(|line| line.trim().strip_prefix(word)).map_or("?", str::trim)
}
