//! Finds this machine's Docker daemon, and sends it requests. The requests specify no API version,
//! because no single version is accepted by both old and new daemons.

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use shoal_engine::EngineError;
use shoal_wire::docker::system::Version;
use shoal_wire::docker::value::ErrorResponse;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};
use tokio::net::UnixStream;
use tokio::time::timeout;

/// Docker's default data root.
pub(super) const USUAL_ROOT: &str = "/var/lib/docker";
const USUAL_SOCKET: &str = "/run/docker.sock";
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// How long Docker may take to list or inspect something.
const READ_WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) type Result<T> = std::result::Result<T, DockerError>;

/// Why a request to Docker failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum DockerError {
    #[error("Docker is not running on that node: start Docker")]
    Absent,
    #[error("failed to talk to Docker")]
    Exchange(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("Docker has refused `{path}`: {message}")]
    Refused { path: String, status: StatusCode, message: String },
    #[error("`{0}` is not a name or an id")]
    Name(String),
    #[error("failed to {verb} `{}`", path.display())]
    File {
        verb: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    #[error(
        "Docker runs with `userns-remap`, so its files have different owners: move them manually"
    )]
    Remapped,
    #[error("container `{0}` of the project is not running: repeat the command")]
    NotRunning(String),
    #[error(
        "Docker Swarm did not start a task on that machine to read secret `{0}`: set the machine \
         to `active` in the Swarm, or run `shoal secret create {0} FILE`"
    )]
    NoReader(String),
    #[error(
        "nothing was stopped, because the node has no record of how to restart `{0}`: repeat the \
         command"
    )]
    NotSaved(String),
    #[error(
        "the Docker containers of `{0}` did not stop in time, and were not killed: see `docker \
         logs` on that node. If they stop later, start them again or repeat the command"
    )]
    StillRunning(String),
    #[error("Docker's archive of image `{0}` has no image for this machine")]
    NoImage(String),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error("the node's daemon is stopping")]
    Stopping(#[from] tokio::task::JoinError),
}

impl DockerError {
    pub(super) fn file(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |err| Self::File { verb, path: path.to_owned(), err }
    }

    pub(super) fn exchange(err: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Exchange(Box::new(err))
    }
}

/// A running Docker daemon.
pub(super) struct Docker {
    socket: PathBuf,
}

impl Docker {
    /// Finds the Docker daemon. Returns `None` if none is running, or if it is really Shoal running
    /// under Docker's name.
    pub(super) async fn find() -> Result<Option<Self>> {
        let Some(socket) = shoal_spawn::spawn_blocking(socket).await? else { return Ok(None) };
        let docker = Self { socket };
        let version: Version = docker.get("/version").await?;
        Ok((version.platform.name != "Shoal").then_some(docker))
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        decode(self.document(path).await?)
    }

    /// Returns a response as raw JSON, including fields that Shoal does not know.
    pub(super) async fn document(&self, path: &str) -> Result<Value> {
        let reading = async { whole(self.send(Method::GET, path, Vec::new()).await?).await };
        let bytes = timeout(READ_WAIT_MAX, reading).await.map_err(DockerError::exchange)??;
        serde_json::from_slice(&bytes).map_err(DockerError::exchange)
    }

    pub(super) async fn post(&self, path: &str) -> Result<()> {
        whole(self.send(Method::POST, path, Vec::new()).await?).await.map(drop)
    }

    pub(super) async fn post_json(&self, path: &str, body: &(impl Serialize + Sync)) -> Result<()> {
        let body = serde_json::to_vec(body).map_err(DockerError::exchange)?;
        whole(self.send(Method::POST, path, body).await?).await.map(drop)
    }

    /// Sends a `DELETE` request. It is not an error if the object does not exist.
    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        unless(StatusCode::NOT_FOUND, self.send(Method::DELETE, path, Vec::new()).await).map(drop)
    }

    pub(super) async fn send(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Incoming> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "docker")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body)))
            .map_err(DockerError::exchange)?;
        let stream = UnixStream::connect(&self.socket).await;
        let stream = TokioIo::new(stream.map_err(DockerError::file("connect to", &self.socket))?);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(stream).await.map_err(DockerError::exchange)?;
        // The connection task ends with the response body, through which its errors are reported
        // too.
        drop(shoal_spawn::spawn(connection));
        let response = sender.send_request(request).await.map_err(DockerError::exchange)?;
        let status = response.status();
        if status < StatusCode::BAD_REQUEST {
            return Ok(response.into_body());
        }
        let body = whole(response.into_body()).await?;
        let ErrorResponse { message } = serde_json::from_slice(&body).unwrap_or_default();
        Err(DockerError::Refused { path: path.to_owned(), status, message })
    }
}

pub(super) fn decode<T: DeserializeOwned>(document: Value) -> Result<T> {
    Ok(shoal_wire::go::decode(document).map_err(DockerError::exchange)?.value)
}

/// Turns an error response with the `harmless` status into `None`.
pub(super) fn unless<T>(harmless: StatusCode, answer: Result<T>) -> Result<Option<T>> {
    match answer {
        Err(DockerError::Refused { status, .. }) if status == harmless => Ok(None),
        answer => answer.map(Some),
    }
}

/// Validates a name for use as a path segment.
pub(super) fn segment(name: &str) -> Result<&str> {
    let is_valid = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.:".contains(it));
    if is_valid { Ok(name) } else { Err(DockerError::Name(name.to_owned())) }
}

pub(super) async fn whole(body: Incoming) -> Result<Bytes> {
    let mut body = Limited::new(body, ANSWER_BYTES_MAX);
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend(frame.map_err(DockerError::Exchange)?.into_data().unwrap_or_default());
    }
    Ok(bytes.into())
}

/// Returns the socket of a running `dockerd`. This searches for the process, because connecting to
/// the socket would make systemd start a Docker daemon that the user has stopped. Blocks.
fn socket() -> Option<PathBuf> {
    let own = PathBuf::from(format!("/proc/{}", std::process::id()));
    let mut processes = fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path());
    let daemon = processes.find(|process| {
        // Any user and any container can name a process `dockerd`, so it must also belong to root,
        // and share our PID and network namespaces.
        let shares = |space: &str| {
            fs::read_link(process.join(space)).ok() == fs::read_link(own.join(space)).ok()
        };
        fs::read(process.join("comm")).is_ok_and(|name| name == b"dockerd\n")
            && process.symlink_metadata().is_ok_and(|it| it.is_dir() && it.uid() == 0)
            && *process != own
            && shares("ns/pid")
            && shares("ns/net")
    })?;
    let arguments = fs::read_to_string(daemon.join("cmdline")).unwrap_or_default();
    let mut named = arguments.split('\0').filter_map(|it| Some(it.split_once("unix://")?.1));
    let named = named.find(|path| path.starts_with('/') && !path.ends_with("containerd.sock"));
    Some(named.unwrap_or(USUAL_SOCKET).into())
}
