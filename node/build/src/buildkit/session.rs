//! The calls that a build makes to its client.

use super::job::Job;
use super::progress::Vertex;
use crate::client::{Archive, Client, Input};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_buildkit::filesync::{self, Packets, Trees};
use shoal_buildkit::grpc::{Channel, Incoming, Outgoing, Result, Status, bridge, code};
use shoal_buildkit::layout;
use shoal_buildkit::names::{
    AGENT_HEADER, CHECK_AGENT, EXPORTER_HEADER, FORWARD_AGENT, PULL_UPLOAD, SEND_FILES, UPLOAD_URL,
};
use shoal_buildkit::proto::auth::{CredentialsRequest, CredentialsResponse};
use shoal_buildkit::proto::control::BytesMessage;
use shoal_buildkit::proto::gateway::ResolveSourceMetaResponse;
use shoal_buildkit::proto::pb;
use shoal_buildkit::proto::policy::{CheckRequest, CheckResponse, PolicyAction};
use shoal_buildkit::proto::secrets::{GetSecretRequest, GetSecretResponse};
use shoal_buildkit::proto::ssh::{CheckAgentRequest, CheckAgentResponse};
use shoal_image::{Blob, Digest, Image, ImageStore, RegistryAuth, machine_platform};
use shoal_model::spec::Platform;
use shoal_tree::tar_stream;
use std::io;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::io::StreamReader;
use url::{Position, Url};

const SYNC_FILES: &str = "/moby.filesync.v1.FileSync/DiffCopy";
const CREDENTIALS: &str = "/moby.filesync.v1.Auth/Credentials";
const GET_SECRET: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
const CHECK_POLICY: &str =
    "/moby.buildkit.v1.sourcepolicy.policysession.PolicyVerifier/CheckPolicy";
/// The largest build secret. BuildKit has the same limit.
const SECRET_BYTES_MAX: usize = 500 << 10;

/// A client's session, as one job uses it.
#[derive(Clone)]
pub struct Session {
    pub(crate) channel: Channel,
    pub(crate) job: Arc<Job>,
}

impl Session {
    /// Sends a file to the client's exporter with this index, and returns the number of bytes sent.
    pub(crate) async fn send_file(
        &self,
        exporter: usize,
        mut chunks: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<u64> {
        let (output, mut input) = self.exporter(exporter).await?;
        let mut bytes = 0;
        // If the client ends the call before all data is sent, that is always a failure.
        let mut end = std::pin::pin!(input.end());
        let sending = async move {
            while let Some(chunk) = chunks.recv().await.transpose()? {
                bytes += chunk.len() as u64;
                // The chunk is split, because receivers accept at most 4 MiB in one message.
                for piece in chunk.chunks(1 << 20) {
                    output.send(BytesMessage { data: piece.to_vec() }).await?;
                }
            }
            Ok::<_, Status>(bytes)
        };
        tokio::select! {
            biased;
            ended = &mut end => ended.and(Err(Status::invalid("the client did not accept the build \
                 output"))),
            sent = sending => { let bytes = sent?; end.await.map(|()| bytes) }
        }
    }

    /// Sends a directory to the client's exporter with this index, and returns the total size of
    /// its files in bytes.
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
            if !self.job.request.has_policy {
                return Ok(());
            }
            let source = source_operation(input);
            let name = source.identifier.clone();
            let all = self.job.request.attributes.get("platform");
            let wanted = all.and_then(|text| text.split(',').next()?.parse::<Platform>().ok());
            let wanted = wanted.unwrap_or_else(machine_platform);
            let (architecture, variant) = wanted.parts();
            let platform = pb::Platform {
                architecture: architecture.to_owned(),
                os: wanted.os.clone(),
                variant: variant.to_owned(),
                ..pb::Platform::default()
            };
            let source = ResolveSourceMetaResponse { source: Some(source), ..Default::default() };
            let request = CheckRequest { platform: Some(platform), source: Some(source) };
            let CheckResponse { decision } = self.channel.ask(CHECK_POLICY, request).await?;
            let reason =
                match decision.map(|it| (PolicyAction::try_from(it.action), it.deny_messages)) {
                    Some((Ok(PolicyAction::Allow), _)) => return Ok(()),
                    Some((Ok(PolicyAction::Deny), reasons)) => {
                        reasons.iter().map(|one| format!("; {}", one.message)).collect()
                    }
                    _ => "; this daemon neither converts sources nor resolves their metadata"
                        .to_owned(),
                };
            Err(io::Error::other(format!("source `{name}` is not allowed by policy{reason}")))
        })
    }

    fn directory(&self, name: &str, paths: &[String], excluded: &[String]) -> Archive {
        // The patterns are not percent-encoded, because Docker 20.10 would then drop all of them.
        // Every client accepts them unencoded.
        let mut headers = vec![("dir-name", name.to_owned())];
        headers.extend(paths.iter().map(|path| ("followpaths", path.clone())));
        headers.extend(excluded.iter().map(|pattern| ("exclude-patterns", pattern.clone())));
        let title = match name {
            "dockerfile" => "[internal] load build definition".to_owned(),
            "context" if paths == [".dockerignore"] => "[internal] load .dockerignore".to_owned(),
            "context" => "[internal] load build context".to_owned(),
            _ => format!("[context {name}] load from client"),
        };
        let session = self.clone();
        let runtime = Handle::current();
        let id = format!("transferring {name}:");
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
                let chunk = session.job.unless_cancelled(input.next::<BytesMessage>()).await?;
                Ok(chunk.map(|chunk| (Bytes::from(chunk.data), (session, Some(input)))))
            }
        });
        Some(reader(chunks.boxed()))
    }

    fn blob(&self, id: &str, digest: &Digest) -> Blob {
        let (sender, chunks) = mpsc::channel(1);
        let session = self.clone();
        let id = id.to_owned();
        let digest = digest.clone();
        shoal_spawn::spawn(async move {
            let reading = layout::read(&session.channel, id, &digest, &sender);
            if let Err(status) = session.job.unless_cancelled(reading).await {
                // A failed send is ignored, because a reader that has been dropped does not need
                // the error.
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
        Box::pin(async move {
            let (blobs, top) = store.variants(image).map_err(io::Error::other)?.layout();
            for (number, digest) in (1..).zip(&blobs) {
                let file = store.open_blob(digest).map_err(io::Error::other)?;
                layout::write(&self.channel, id, digest, file.into(), number == blobs.len())
                    .await?;
            }
            Ok(top)
        })
    }

    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        let host = if registry == "docker.io" { "registry-1.docker.io" } else { registry };
        Box::pin(async move {
            // An error counts as having no credentials. Public images need none, so a broken
            // credential helper must not fail the build.
            let request = CredentialsRequest { host: host.to_owned() };
            let CredentialsResponse { username, secret: password } =
                self.channel.ask(CREDENTIALS, request).await.ok()?;
            match (username.is_empty(), password.is_empty()) {
                (true, true) => None,
                (true, false) => Some(RegistryAuth::Identity(password)),
                (false, _) => Some(RegistryAuth::Basic { username, password }),
            }
        })
    }

    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, io::Result<Option<Vec<u8>>>> {
        Box::pin(async move {
            let request = GetSecretRequest { id: id.to_owned(), ..GetSecretRequest::default() };
            match self.channel.ask::<GetSecretResponse>(GET_SECRET, request).await {
                Ok(answer) if answer.data.len() > SECRET_BYTES_MAX => {
                    Err(io::Error::other("the secret is larger than 500 KiB"))
                }
                Ok(answer) => Ok(Some(answer.data)),
                Err(Status { code: code::NOT_FOUND | code::UNIMPLEMENTED, .. }) => Ok(None),
                Err(status) => Err(status.into()),
            }
        })
    }

    fn has_agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, bool> {
        let request = CheckAgentRequest { id: id.to_owned() };
        Box::pin(async move {
            self.channel.ask::<CheckAgentResponse>(CHECK_AGENT, request).await.is_ok()
        })
    }

    fn forward_agent(
        &self,
        id: &str,
        connection: UnixStream,
    ) -> BoxFuture<'static, io::Result<()>> {
        let channel = self.channel.clone();
        let headers = [(AGENT_HEADER, id.to_owned())];
        Box::pin(async move {
            let (output, input) = channel.call(FORWARD_AGENT, &headers).await?;
            Ok(bridge(Box::new(connection), output, input).await?)
        })
    }
}

/// Converts a build input to BuildKit's source operation.
fn source_operation(input: Input<'_>) -> pb::SourceOp {
    let (identifier, full_url) = match input {
        Input::Image(name) => (format!("docker-image://{name}"), None),
        Input::Directory(name) => (format!("local://{name}"), None),
        Input::Url(url) => (url.to_owned(), None),
        Input::Git(text) => {
            let place = match Url::parse(text) {
                Ok(url) if url.has_host() => url[Position::BeforeHost..].to_owned(),
                // scp's syntax, or a name such as `github.com/USER/REPOSITORY`.
                _ => match text.strip_prefix("git@") {
                    Some(rest) => rest.replacen(':', "/", 1),
                    None => shoal_http::mask_credentials(text),
                },
            };
            (format!("git://{place}"), text.split('#').next())
        }
    };
    let attrs = full_url.map(|url| ("git.fullurl".to_owned(), url.to_owned()));
    pb::SourceOp { identifier, attrs: attrs.into_iter().collect() }
}

fn reader(chunks: BoxStream<'static, io::Result<Bytes>>) -> Archive {
    Box::new(StreamReader::new(chunks))
}
