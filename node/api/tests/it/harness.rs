//! A test server with its own socket and its own engine.

use crate::cluster::FakeCluster;
use crate::shared::{Leftovers, busybox_tar, options};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use shoal_api::{ApiOptions, ApiServer, Listener};
use shoal_engine::{EngineHandle, ListFilter, RemoveOptions};
use shoal_history::events::NodeEvents;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;

/// Where Docker's clients may be installed, the oldest first.
const CLIENTS: [&str; 2] = ["/usr/bin/docker", "/usr/local/bin/docker"];

static NEXT_SUBNET: AtomicU8 = AtomicU8::new(1);

pub(crate) struct Server {
    /// Must be dropped before `directory`, which it needs to find the leftover containers.
    _leftovers: Leftovers,
    directory: tempfile::TempDir,
    pub(crate) cluster: Arc<FakeCluster>,
    engine: EngineHandle,
    stop: CancellationToken,
    serving: shoal_spawn::JoinHandle<shoal_api::OpenStreams>,
}

impl Server {
    pub(crate) async fn start(cluster: FakeCluster) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let subnet = NEXT_SUBNET.fetch_add(1, Ordering::Relaxed);
        let options = options(root, &format!("10.214.{subnet}.1/24"));
        let leftovers = Leftovers(options.clone());
        let engine = EngineHandle::start(options).await.unwrap();
        let cluster = Arc::new(cluster);
        let (listener, file) = Listener::unix(&root.join("shoal.sock"), None).unwrap();
        let server = ApiServer::new(ApiOptions {
            listeners: vec![listener],
            engine: engine.clone(),
            events: NodeEvents::start(&engine).await.unwrap(),
            builder: Arc::new(shoal_build::Builder::new(engine.clone())),
            lifecycle: cluster.clone(),
            control: cluster.clone(),
            images: cluster.clone(),
            status: cluster.clone(),
            version: "0.1.0".to_owned(),
            git_commit: "abc".to_owned(),
        });
        let stop = CancellationToken::new();
        let serving = server.serve(stop.clone());
        let serving = shoal_spawn::spawn(async move {
            let _file = file;
            serving.await
        });
        Self { _leftovers: leftovers, directory, cluster, engine, stop, serving }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.directory.path().join("shoal.sock")
    }

    /// Runs a client against this server.
    pub(crate) async fn docker(&self, client: &str, args: &[&str]) -> Output {
        tokio::process::Command::new(client)
            .args(args)
            .env("DOCKER_HOST", format!("unix://{}", self.socket().display()))
            .env("DOCKER_CONFIG", self.directory.path())
            .output()
            .await
            .unwrap()
    }

    /// Runs a shell script that invokes Docker clients, and returns its standard output.
    pub(crate) async fn docker_shell(&self, script: &str) -> String {
        let output = self.docker("/bin/sh", &["-c", script]).await;
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{script}: {stderr}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Runs a client that must succeed, and returns its standard output.
    pub(crate) async fn docker_ok(&self, client: &str, args: &[&str]) -> String {
        let output = self.docker(client, args).await;
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{client} {args:?}: {stderr}");
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    }

    /// Runs a client that must fail, and returns its standard error.
    pub(crate) async fn docker_refused(&self, client: &str, args: &[&str]) -> String {
        let output = self.docker(client, args).await;
        assert!(!output.status.success(), "{client} {args:?} succeeded");
        String::from_utf8_lossy(&output.stderr).trim_end().to_owned()
    }

    pub(crate) async fn request(
        &self,
        method: &str,
        path: &str,
        body: impl Into<Bytes>,
    ) -> (u16, Value) {
        request(&self.socket(), method, path, body.into()).await
    }

    /// Stops the server, checks that its socket is gone, and removes all containers.
    pub(crate) async fn stop(self) {
        let socket = self.socket();
        self.stop.cancel();
        self.serving.await.unwrap();
        assert!(!socket.exists());
        let all = ListFilter { all: true, ..ListFilter::default() };
        let force = RemoveOptions { force: true, volumes: true };
        for info in self.engine.list(all).await.unwrap() {
            self.engine.remove(&info.id.to_string(), force).await.unwrap();
        }
        self.engine.shutdown().await;
    }

    /// Imports busybox through the API, as `busybox:latest`.
    pub(crate) async fn import_busybox(&self) {
        let path = "/images/create?fromSrc=-&repo=busybox&changes=CMD%20%5B%22sh%22%5D&changes=ENV%20PATH=/bin";
        let (status, value) = self.request("POST", path, busybox_tar(&[])).await;
        assert_eq!(status, 200, "{value}");
        assert!(value["status"].as_str().unwrap().starts_with("sha256:"), "{value}");
    }
}

async fn request(socket: &Path, method: &str, path: &str, body: Bytes) -> (u16, Value) {
    let stream = UnixStream::connect(socket).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    let connection = shoal_spawn::spawn(connection);
    let request = hyper::Request::builder()
        .method(method)
        .uri(path)
        .header("host", "x")
        .header("content-type", "application/json")
        .body(Full::new(body))
        .unwrap();
    let response = sender.send_request(request).await.unwrap();
    let status = response.status().as_u16();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    connection.abort();
    let value = serde_json::from_slice(&bytes)
        .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&bytes).into_owned()));
    (status, value)
}

/// The clients that are installed. Without any, the test fails, because it would check nothing.
pub(crate) fn clients() -> Vec<&'static str> {
    let found: Vec<_> = CLIENTS.into_iter().filter(|client| Path::new(client).exists()).collect();
    assert!(!found.is_empty(), "this test needs Docker's client at one of {CLIENTS:?}");
    found
}
