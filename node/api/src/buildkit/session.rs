//! The calls that a build makes to its client.

use super::filesync::{self, Packets, Trees};
use super::job::Job;
use super::layout;
use super::progress::Vertex;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_build::{Archive, Client, Input};
use shoal_image::{Blob, Digest, Image, ImageStore, RegistryAuth};
use shoal_model::spec::Platform;
use shoal_transport::buildkit::{
    AGENT_HEADER, CHECK_AGENT, EXPORTER_HEADER, FORWARD_AGENT, PULL_UPLOAD, SEND_FILES, UPLOAD_URL,
};
use shoal_transport::grpc::{Channel, Incoming, Outgoing, Result, Status, bridge, code};
use shoal_transport::protobuf::{Encoded, message};
use shoal_tree::tar_stream;
use std::io;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;

const SYNC_FILES: &str = "/moby.filesync.v1.FileSync/DiffCopy";
const CREDENTIALS: &str = "/moby.filesync.v1.Auth/Credentials";
const GET_SECRET: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
const CHECK_POLICY: &str =
    "/moby.buildkit.v1.sourcepolicy.policysession.PolicyVerifier/CheckPolicy";
/// BuildKit's own limit.
const SECRET_BYTES_MAX: usize = 500 << 10;

/// A client's session, as one job uses it.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) channel: Channel,
    pub(crate) job: Arc<Job>,
}

impl Session {
    /// Sends a file to the exporter with this number, and returns its bytes.
    pub(crate) async fn send_file(
        &self,
        exporter: usize,
        mut chunks: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<u64> {
        let ((output, mut input), mut bytes) = (self.exporter(exporter).await?, 0);
        // The client ends the call early only to fail.
        let mut end = std::pin::pin!(input.end());
        let sending = async move {
            while let Some(chunk) = chunks.recv().await.transpose()? {
                bytes += chunk.len() as u64;
                // No receiver takes more than 4 MiB at once.
                for piece in chunk.chunks(1 << 20) {
                    output.send(message().put(1, piece)).await?;
                }
            }
            Ok::<_, Status>(bytes)
        };
        tokio::select! {
            biased;
            ended = &mut end => ended.and(Err(Status::invalid("the client did not take the output"))),
            sent = sending => { let bytes = sent?; end.await.map(|()| bytes) }
        }
    }

    /// Sends a directory to the exporter with this number, and returns the bytes of its files.
    pub(crate) async fn send_directory(&self, exporter: usize, trees: Trees) -> Result<u64> {
        let packets = self.packets(self.exporter(exporter).await?, Handle::current());
        let sent = shoal_spawn::spawn_blocking(move || filesync::send(packets, &trees)).await;
        Ok(sent.map_err(io::Error::from)??)
    }

    async fn exporter(&self, number: usize) -> Result<(Outgoing, Incoming)> {
        self.channel.call(SEND_FILES, &[(EXPORTER_HEADER, number.to_string())]).await
    }

    fn packets(&self, call: (Outgoing, Incoming), runtime: Handle) -> Packets {
        Packets { call, runtime, cancel: self.job.cancel.clone() }
    }
}

impl Client for Session {
    fn permit<'a>(&'a self, input: Input<'a>) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            if !self.job.order.has_policy {
                return Ok(());
            }
            let (name, source) = source_operation(input);
            let all = self.job.order.attributes.get("platform");
            let wanted = all.and_then(|text| text.split(',').next()?.parse::<Platform>().ok());
            let wanted = wanted.unwrap_or_else(Platform::of_this_binary);
            let (architecture, variant) = wanted.parts();
            let request = message()
                .put(1, message().put(1, architecture).put(2, &wanted.os).put(3, variant))
                .put(2, message().put(1, source));
            let answer = self.channel.ask(CHECK_POLICY, request).await?;
            let decision = answer.message(1).map_err(Status::from)?;
            let reason = match decision.number(1) {
                0 if answer.has(1) => return Ok(()),
                1 => decision
                    .messages(2)
                    .map_err(Status::from)?
                    .iter()
                    .map(|one| format!("; {}", one.text(1)))
                    .collect(),
                _ => {
                    "; this daemon neither converts sources nor resolves their metadata".to_owned()
                }
            };
            Err(io::Error::other(format!("source `{name}` is not allowed by policy{reason}")))
        })
    }

    fn directory(&self, name: &str, paths: &[String], excluded: &[String]) -> Archive {
        // Docker 20.10 would drop all patterns if they were percent-encoded. Every client takes them as they are.
        let mut headers = vec![("dir-name", name.to_owned())];
        headers.extend(paths.iter().map(|path| ("followpaths", path.clone())));
        headers.extend(excluded.iter().map(|pattern| ("exclude-patterns", pattern.clone())));
        let title = match name {
            "dockerfile" => "[internal] load build definition".to_owned(),
            "context" if paths == [".dockerignore"] => "[internal] load .dockerignore".to_owned(),
            "context" => "[internal] load build context".to_owned(),
            _ => format!("[context {name}] load from client"),
        };
        let (session, runtime, id) =
            (self.clone(), Handle::current(), format!("transferring {name}:"));
        let mut tar = tar_stream(move |sink| {
            let vertex = Vertex::start(&session.job, title);
            let call = session.job.unless_cancelled(session.channel.call(SYNC_FILES, &headers));
            let received = runtime.block_on(call).and_then(|call| {
                let bytes = filesync::receive(session.packets(call, runtime.clone()), sink)?;
                vertex.report(&id, [bytes, 0], true);
                Ok(())
            });
            Ok(vertex.close(received)?)
        });
        reader(stream::poll_fn(move |cx| tar.poll_recv(cx)).boxed())
    }

    fn upload(&self, url: &str) -> Option<Archive> {
        let path = format!("/{}", url.strip_prefix(UPLOAD_URL)?);
        let headers = [("urlhost", "buildkit-session".to_owned()), ("urlpath", path)];
        let chunks = stream::try_unfold((self.clone(), None), move |(session, input)| {
            let headers = headers.clone();
            async move {
                let mut input: Incoming = match input {
                    Some(input) => input,
                    None => session.channel.call(PULL_UPLOAD, &headers).await?.1,
                };
                let chunk = session.job.unless_cancelled(input.next()).await?;
                Ok(chunk.map(|chunk| (chunk.bytes(1), (session, Some(input)))))
            }
        });
        Some(reader(chunks.boxed()))
    }

    fn blob(&self, id: &str, digest: &Digest) -> Blob {
        let (sender, chunks) = mpsc::channel(1);
        let (session, id, digest) = (self.clone(), id.to_owned(), digest.clone());
        shoal_spawn::spawn(async move {
            let reading = layout::read(&session.channel, id, &digest, &sender);
            if let Err(status) = session.job.unless_cancelled(reading).await {
                // A reader that has left wants no error either.
                drop(sender.send(Err(status.into())).await);
            }
        });
        chunks
    }

    fn put_image<'a>(
        &'a self,
        id: &'a str,
        store: &'a ImageStore,
        image: &'a Image,
    ) -> BoxFuture<'a, io::Result<serde_json::Value>> {
        Box::pin(async move { Ok(layout::put_image(&self.channel, id, store, image).await?) })
    }

    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        let host = if registry == "docker.io" { "registry-1.docker.io" } else { registry };
        Box::pin(async move {
            // Public images need none, so a broken credential helper must not fail the build.
            let answer = self.channel.ask(CREDENTIALS, message().put(1, host)).await.ok()?;
            let (username, password) = (answer.text(1), answer.text(2));
            match (username.is_empty(), password.is_empty()) {
                (true, true) => None,
                (true, false) => Some(RegistryAuth::Identity(password)),
                (false, _) => Some(RegistryAuth::Basic { username, password }),
            }
        })
    }

    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, io::Result<Option<Vec<u8>>>> {
        Box::pin(async move {
            match self.channel.ask(GET_SECRET, message().put(1, id)).await {
                Ok(answer) if answer.bytes(1).len() > SECRET_BYTES_MAX => {
                    Err(io::Error::other("it is larger than 500 KiB"))
                }
                Ok(answer) => Ok(Some(answer.bytes(1).into())),
                Err(Status { code: code::NOT_FOUND | code::UNIMPLEMENTED, .. }) => Ok(None),
                Err(status) => Err(status.into()),
            }
        })
    }

    fn has_agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async move { self.channel.ask(CHECK_AGENT, message().put(1, id)).await.is_ok() })
    }

    fn forward_agent(
        &self,
        id: &str,
        connection: UnixStream,
    ) -> BoxFuture<'static, io::Result<()>> {
        let (channel, headers) = (self.channel.clone(), [(AGENT_HEADER, id.to_owned())]);
        Box::pin(async move {
            let (output, input) = channel.call(FORWARD_AGENT, &headers).await?;
            Ok(bridge(Box::new(connection), output, input).await?)
        })
    }
}

/// The name that BuildKit has for an input, and its `SourceOp`.
fn source_operation(input: Input<'_>) -> (String, Encoded) {
    let (name, full_url) = match input {
        Input::Image(name) => (format!("docker-image://{name}"), None),
        Input::Directory(name) => (format!("local://{name}"), None),
        Input::Url(url) => (url.to_owned(), None),
        Input::Git(url) => {
            let place = url
                .split_once("://")
                .map_or_else(|| url.replacen(':', "/", 1), |(_, rest)| rest.to_owned());
            let (host, path) = place.split_once('/').unwrap_or_default();
            (
                format!("git://{}/{path}", host.rsplit('@').next().unwrap_or(host)),
                url.split('#').next(),
            )
        }
    };
    let source = message().put(1, &name).map(2, full_url.map(|url| ("git.fullurl", url)));
    (name, source)
}

fn reader(chunks: BoxStream<'static, io::Result<Bytes>>) -> Archive {
    Box::new(StreamReader::new(chunks))
}
