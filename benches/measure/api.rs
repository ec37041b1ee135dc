//! A minimal Docker API client that can drive both Shoal and the engine it is compared with.

use anyhow::{Context as _, Result, bail};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;

const VERSION: &str = "/v1.41";
/// The longest pause between two polls of a condition. Up to this limit, the pause is a tenth of
/// the time waited so far, because a fixed pause would hide short times.
const POLL_PERIOD_MAX: Duration = Duration::from_millis(20);
/// Longest wait for a condition.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// A client for the Docker API on one socket.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    socket: PathBuf,
}

impl Api {
    pub(crate) fn new(socket: impl AsRef<Path>) -> Self {
        Self { socket: socket.as_ref().to_owned() }
    }

    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(crate) async fn get(&self, path: &str, filters: &Value) -> Result<Value> {
        let filters: String =
            filters.to_string().bytes().map(|byte| format!("%{byte:02X}")).collect();
        self.call(Method::GET, &format!("{path}?all=1&filters={filters}"), &Value::Null).await
    }

    /// Sends one request on a new connection.
    pub(crate) async fn call(&self, method: Method, path: &str, body: &Value) -> Result<Value> {
        let bytes = self.bytes(method, &format!("{VERSION}{path}"), body).await?;
        Ok(serde_json::from_slice(&bytes).unwrap_or(Value::Null))
    }

    /// Fetches an unversioned, non-JSON resource.
    pub(crate) async fn text(&self, path: &str) -> Result<String> {
        let bytes = self.bytes(Method::GET, path, &Value::Null).await?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sends one request to a path without an API version prefix.
    pub(crate) async fn bytes(&self, method: Method, path: &str, body: &Value) -> Result<Bytes> {
        let stream = UnixStream::connect(&self.socket).await;
        let stream =
            stream.with_context(|| format!("failed to connect to `{}`", self.socket.display()))?;
        exchange(stream, method, path, body).await
    }

    /// Creates a service from an arbitrary spec.
    pub(crate) async fn declare(&self, spec: &Value) -> Result<()> {
        self.call(Method::POST, "/services/create", spec).await.map(drop)
    }

    /// Changes a service's spec.
    pub(crate) async fn redeclare(&self, name: &str, change: impl Fn(&mut Value)) -> Result<()> {
        let service = self.call(Method::GET, &format!("/services/{name}"), &Value::Null).await?;
        let mut spec = service["Spec"].clone();
        change(&mut spec);
        let version = &service["Version"]["Index"];
        let path = format!("/services/{name}/update?version={version}");
        self.call(Method::POST, &path, &spec).await.map(drop)
    }

    /// Creates a service whose containers only sleep, and stop immediately when signalled.
    pub(crate) async fn create_service(&self, service: &Sleepers<'_>) -> Result<()> {
        let mut spec = json!({
            "Name": service.name,
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": service.image,
                    "Args": ["sleep", "100000"],
                    "StopSignal": "SIGKILL",
                },
                "Placement": { "Constraints": service.constraints },
                "RestartPolicy": { "Condition": "any" },
            },
            "Mode": { "Replicated": { "Replicas": service.replicas } },
        });
        if let Some((network, endpoint)) = service.network {
            spec["TaskTemplate"]["Networks"] = json!([{ "Target": network }]);
            spec["EndpointSpec"] = json!({ "Mode": endpoint });
        }
        self.declare(&spec).await
    }

    /// Creates a service, and waits until all of its tasks are running.
    pub(crate) async fn run_service(&self, service: &Sleepers<'_>) -> Result<()> {
        self.create_service(service).await?;
        until("all tasks run", async || {
            let running = self.running(service.name).await?.len();
            Ok((running == service.replicas).then_some(()))
        })
        .await
    }

    /// Creates an overlay network.
    pub(crate) async fn create_network(&self, name: &str) -> Result<()> {
        let body = json!({ "Name": name, "Driver": "overlay", "Attachable": true });
        self.create_network_as(&body).await
    }

    pub(crate) async fn create_network_as(&self, body: &Value) -> Result<()> {
        self.call(Method::POST, "/networks/create", body).await.map(drop)
    }

    /// Removes a network as soon as nothing is left in it.
    pub(crate) async fn remove_network(&self, name: &str) -> Result<()> {
        until("the network is removed", async || {
            let path = format!("/networks/{name}");
            let removed = self.call(Method::DELETE, &path, &Value::Null).await;
            removed.map(|_| Some(()))
        })
        .await
    }

    pub(crate) async fn remove_service(&self, name: &str) -> Result<()> {
        self.call(Method::DELETE, &format!("/services/{name}"), &Value::Null).await.map(drop)
    }

    /// The node ids of a service's tasks that are running and should be.
    pub(crate) async fn running(&self, service: &str) -> Result<Vec<String>> {
        let filters = json!({ "service": [service], "desired-state": ["running"] });
        let tasks = self.get("/tasks", &filters).await?;
        let nodes = list(&tasks)
            .iter()
            .filter(|task| task["Status"]["State"] == "running")
            .filter_map(|task| task["NodeID"].as_str().map(str::to_owned));
        Ok(nodes.collect())
    }

    /// All nodes.
    pub(crate) async fn nodes(&self) -> Result<Vec<NodeRow>> {
        let nodes = self.get("/nodes", &json!({})).await?;
        let rows = list(&nodes).iter().map(|node| NodeRow {
            id: text(&node["ID"]),
            hostname: text(&node["Description"]["Hostname"]),
            ready: node["Status"]["State"] == "ready",
            leader: node["ManagerStatus"]["Leader"] == true,
            reachable: node["ManagerStatus"]["Reachability"]
                .as_str()
                .is_none_or(|word| word == "reachable"),
        });
        Ok(rows.collect())
    }

    /// The running containers of a service on this node.
    pub(crate) async fn containers_of(&self, service: &str) -> Result<Vec<ContainerRow>> {
        let label = format!("com.docker.swarm.service.name={service}");
        let filters = json!({ "label": [label], "status": ["running"] });
        let containers = self.get("/containers/json", &filters).await?;
        let mut rows = Vec::new();
        for container in list(&containers) {
            let path = format!("/containers/{}/json", text(&container["Id"]));
            let shown = self.call(Method::GET, &path, &Value::Null).await?;
            rows.push(ContainerRow::of(&shown)?);
        }
        Ok(rows)
    }

    /// How many containers there are, in whatever state.
    pub(crate) async fn containers(&self) -> Result<usize> {
        let containers = self.get("/containers/json", &json!({})).await?;
        Ok(list(&containers).len())
    }
}

/// The service that [`Api::create_service`] makes.
#[derive(Debug)]
pub(crate) struct Sleepers<'a> {
    pub(crate) name: &'a str,
    pub(crate) image: &'a str,
    pub(crate) replicas: usize,
    pub(crate) constraints: &'a [&'a str],
    /// The overlay network to attach to, and the service's endpoint mode: `vip` or `dnsrr`.
    pub(crate) network: Option<(&'a str, &'a str)>,
}

impl<'a> Sleepers<'a> {
    /// Describes a service with no placement constraints and no overlay network.
    pub(crate) fn new(name: &'a str, image: &'a str, replicas: usize) -> Self {
        Self { name, image, replicas, constraints: &[], network: None }
    }
}

/// A container, as its engine shows it.
#[derive(Debug)]
pub(crate) struct ContainerRow {
    pub(crate) pid: i32,
    /// Its address in each of its networks.
    pub(crate) addresses: BTreeMap<String, Ipv4Addr>,
}

/// A node, as its cluster shows it.
#[derive(Debug)]
pub(crate) struct NodeRow {
    pub(crate) id: String,
    pub(crate) hostname: String,
    pub(crate) ready: bool,
    pub(crate) leader: bool,
    pub(crate) reachable: bool,
}

impl ContainerRow {
    fn of(shown: &Value) -> Result<Self> {
        let pid = shown["State"]["Pid"].as_i64();
        let networks = shown["NetworkSettings"]["Networks"].as_object();
        let addresses = networks.into_iter().flatten().filter_map(|(name, network)| {
            let address = network["IPAddress"].as_str()?.parse().ok()?;
            Some((name.clone(), address))
        });
        Ok(Self {
            pid: i32::try_from(pid.context("a container without a process")?)?,
            addresses: addresses.collect(),
        })
    }
}

/// Sends one request on `stream`, and returns the body of a successful answer.
pub(crate) async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<Bytes> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let connection = shoal_spawn::spawn(connection);
    let body = match body {
        Value::Null => Bytes::new(),
        body => Bytes::from(body.to_string()),
    };
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(hyper::header::HOST, "bench")
        .header(hyper::header::CONTENT_TYPE, "application/json")
        .body(Full::new(body))?;
    let response = sender.send_request(request).await?;
    let status = response.status();
    let bytes = response.into_body().collect().await?.to_bytes();
    connection.abort();
    if !status.is_success() {
        bail!("{path}: {status}: {}", String::from_utf8_lossy(&bytes));
    }
    Ok(bytes)
}

pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Polls `condition` until it holds. On failure, its last message goes into the error.
pub(crate) async fn until<T>(
    what: &str,
    mut condition: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = Instant::now();
    loop {
        let last = match condition().await {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        if start.elapsed() > WAIT_MAX {
            let cause = last.map_or(String::new(), |error| format!("{error:#}"));
            bail!("not within {WAIT_MAX:?}: {what} {cause}");
        }
        tokio::time::sleep((start.elapsed() / 10).min(POLL_PERIOD_MAX)).await;
    }
}
