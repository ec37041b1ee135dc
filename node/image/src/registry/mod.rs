//! The client side of the registry protocol: choosing the address and the scheme, retrying, and
//! interpreting errors.

mod auth;
mod session;
#[cfg(test)]
mod session_tests;
mod upload;
mod web;

pub use auth::{AuthHeaderError, RegistryAuth};
pub(crate) use upload::Outgoing;
pub use web::SearchResult;

use crate::manifest::{DOCKER_INDEX, DOCKER_MANIFEST, OCI_INDEX, OCI_MANIFEST};
use crate::registry_settings::Mirror;
use crate::store::ImageStoreOptions;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::http::uri::Scheme;
use hyper::{Method, Response, StatusCode, header};
use session::Session;
use shoal_backoff::Backoff;
use shoal_http::{Certificates, Client, Payload, Reach, RequestError, Trust, Url, parse_url};
use shoal_model::image::digest::{DOCUMENT_BYTES_MAX, Digest};
use shoal_model::image::hash::Hasher;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images;
use shoal_model::primitives::error::chain;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of retries after an interrupted transfer or a busy response from the registry.
pub const RETRIES_MAX: u32 = 5;
const BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(200), Duration::from_secs(5)).without_jitter();
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// A transfer's retry count is reset after this many bytes of progress.
const RETRY_RESET_BYTES: u64 = 1 << 20;
/// Timeout for probing whether a registry that does not speak TLS speaks plain HTTP.
const PLAIN_PROBE_S: u64 = 3;

/// Why a registry request failed.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    /// The registry does not know the image.
    #[error("manifest for {reference} not found: manifest unknown")]
    UnknownImage { reference: String },
    /// The registry rejected the credentials, or is hiding that the repository does not exist.
    #[error(
        "pull access denied for {repository}, repository does not exist or may require 'docker login': {message}"
    )]
    Denied {
        repository: String,
        /// The error message that the registry sent.
        message: String,
    },
    #[error("failed to reach the registry `{registry}`")]
    Unreachable {
        registry: String,
        #[source]
        err: RequestError,
    },
    /// The server answers, but without TLS.
    #[error(
        "failed to reach the registry `{registry}` over https, but it responds over http: if that \
         is intended, start the daemon with `--insecure-registry {registry}`"
    )]
    PlainHttp {
        registry: String,
        /// The error from the https attempt.
        #[source]
        err: RequestError,
    },
    /// The registry's certificate is from a CA that this machine does not trust.
    #[error(
        "the registry `{registry}` has a certificate from an unknown CA: put the CA's certificate \
         into `{}/{registry}/ca.crt`, or into the system's store", certs_dir.display()
    )]
    UnknownAuthority {
        registry: String,
        /// Where certificates for registries are looked for.
        certs_dir: PathBuf,
        /// The connection error.
        #[source]
        err: RequestError,
    },
    /// The registry lacks one of the image's blobs.
    #[error("registry `{registry}` does not have the blob {digest}")]
    UnknownBlob { registry: String, digest: Digest },
    /// The received content does not match the request.
    #[error("registry `{registry}` sent content that does not match {expected}")]
    WrongDigest { registry: String, expected: String },
    /// A document is larger than any legitimate one.
    #[error(
        "registry `{registry}` has a document {digest} of {size} bytes, more than the limit of {DOCUMENT_BYTES_MAX}"
    )]
    TooLarge { registry: String, digest: Digest, size: u64 },
    /// The transfer was interrupted too many times.
    #[error("transfer from the registry `{registry}` was interrupted {retries} times")]
    Broken {
        retries: u32,
        registry: String,
        /// The error that caused the last interruption.
        #[source]
        err: io::Error,
    },
    /// The registry responded with an error that no other variant covers.
    #[error("the registry `{registry}` refused the request")]
    Refused {
        registry: String,
        #[source]
        err: RequestError,
    },
    /// A local certificate or key can't be read.
    #[error("failed to read the certificates in `{}`", path.display())]
    Certificates {
        /// The directory or file.
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The receiver has stopped reading.
    #[error("the transfer was stopped")]
    Stopped,
}

/// One repository in one registry, with a connection pool.
pub(crate) struct Registry {
    session: Session,
    /// `host[:port]`.
    pub(crate) host: String,
    reference: Reference,
    retries_max: u32,
}

/// A manifest or index, as it was fetched from the registry.
pub(crate) struct Fetched {
    pub(crate) bytes: Bytes,
    pub(crate) digest: Digest,
}

impl Registry {
    /// Detects the registry's protocol, and fetches the document that `reference` points to. Plain
    /// HTTP is only tried with loopback addresses and registries that were declared insecure.
    pub(crate) async fn connect(
        options: &ImageStoreOptions,
        reference: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<(Self, Fetched), RegistryError> {
        for mirror in mirrors(options, reference) {
            match Self::connect_mirror(options, &mirror, reference).await {
                Ok(found) => return Ok(found),
                Err(err) => {
                    tracing::warn!(%mirror, err = %chain(&err), "mirror could not serve the image")
                }
            }
        }
        Self::connect_host(options, reference.registry(), reference, auth.as_ref()).await
    }

    /// Like [`Self::connect`], but contacts only the addresses that `reach` allows.
    pub(crate) async fn connect_within(
        reach: Reach,
        options: &ImageStoreOptions,
        reference: &Reference,
        auth: Option<RegistryAuth>,
    ) -> Result<(Self, Fetched), RegistryError> {
        Self::connect(&ImageStoreOptions { reach, ..options.clone() }, reference, auth).await
    }

    /// Connects to a mirror, and fetches the document that `reference` points to. No credentials
    /// are sent, because they are meant for the registry itself.
    pub(crate) async fn connect_mirror(
        options: &ImageStoreOptions,
        mirror: &Mirror,
        reference: &Reference,
    ) -> Result<(Self, Fetched), RegistryError> {
        let registry = Self::open_mirror(options, mirror, reference).await?;
        let fetched = registry.manifest(reference.digest(), reference.tag()).await?;
        Ok((registry, fetched))
    }

    async fn open_mirror(
        options: &ImageStoreOptions,
        mirror: &Mirror,
        reference: &Reference,
    ) -> Result<Self, RegistryError> {
        // The caller's restriction on reachable addresses does not apply, because the mirror comes
        // from the daemon's settings.
        let options = &ImageStoreOptions { reach: Reach::Anywhere, ..options.clone() };
        let mut registry =
            Self::open(options, &mirror.host, mirror.scheme.clone(), reference, None).await?;
        registry.session.origin.push_str(&mirror.path);
        Ok(registry)
    }

    /// Checks whether the registry of `reference` accepts these credentials. The image itself need
    /// not exist.
    pub(crate) async fn check_credentials(
        options: &ImageStoreOptions,
        reference: &Reference,
        auth: RegistryAuth,
    ) -> Result<(), RegistryError> {
        Self::reach(options, reference, Some(auth), false).await?.check().await
    }

    /// Detects the registry's protocol. Any response counts as success.
    pub(crate) async fn reach(
        options: &ImageStoreOptions,
        reference: &Reference,
        auth: Option<RegistryAuth>,
        pushes: bool,
    ) -> Result<Self, RegistryError> {
        let host = reference.registry();
        let mut first_error = None;
        for protocol in protocols(options, host).await {
            let mut registry =
                Self::open(options, host, protocol, reference, auth.as_ref()).await?;
            registry.session.pushes = pushes;
            match registry.check().await {
                Err(err @ RegistryError::Unreachable { .. }) => {
                    first_error = first_error.or(Some(err))
                }
                _ => return Ok(registry),
            }
        }
        let error = first_error.unwrap_or(RegistryError::Stopped);
        Err(with_way_out(options, error, is_insecure(options, host).await).await)
    }

    fn url(&self, path: &str) -> Result<Url, RequestError> {
        parse_url(&format!("{}/v2/{}/{path}", self.session.origin, self.reference.path()))
    }

    /// Sends a request for a path in the repository. Retries while the registry is busy or the
    /// connection breaks.
    async fn request(
        &self,
        method: Method,
        path: &str,
        headers: &[(header::HeaderName, &str)],
        body: Bytes,
    ) -> Result<Response<Incoming>, RequestError> {
        let payload = Payload::Bytes(body);
        let mut attempt = 0;
        loop {
            attempt += 1;
            match self.session.write(method.clone(), self.url(path)?, headers, &payload).await {
                Err(err) if is_passing(&err) && attempt <= self.retries_max => {
                    tokio::time::sleep(pause(attempt, Some(&err))).await;
                }
                result => return result,
            }
        }
    }

    /// Checks the credentials with a request for the API's base path, which needs nothing else.
    async fn check(&self) -> Result<(), RegistryError> {
        self.session.get("", &[]).await.map(drop).map_err(|err| self.explain(err))
    }

    async fn open(
        options: &ImageStoreOptions,
        host: &str,
        protocol: Scheme,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
    ) -> Result<Self, RegistryError> {
        // The registry host name of stack images is rejected without a DNS lookup. A lookup could
        // be slow, or could resolve the name under a search domain.
        if host == stack_images::REGISTRY {
            return Err(RegistryError::UnknownImage { reference: reference.familiar() });
        }
        let own = options.certs_dir.as_ref().map(|dir| Certificates::read(&dir.join(host)));
        let own =
            own.transpose().map_err(|(path, err)| RegistryError::Certificates { path, err })?;
        let Certificates { authorities, identity } = own.unwrap_or_default();
        // This machine's client certificate is a credential that an admin has stored, so it is not
        // used with `Reach::Public`.
        let identity = identity.filter(|_| options.reach != Reach::Public);
        let insecure = is_insecure(options, host).await;
        let trust = if insecure { Trust::Anyone } else { Trust::Authorities(authorities) };
        let settings = options.registries.borrow().clone();
        let retries_max = settings.retries_max.unwrap_or(RETRIES_MAX);
        let proxies = (!is_loopback(host)).then_some(&settings.proxies);
        let server = if host == "docker.io" { "registry-1.docker.io" } else { host };
        let origin = format!("{protocol}://{server}");
        let reach = match (&options.reach, parse_url(&origin)) {
            // An untrusted registry must not be able to redirect the daemon to services on this
            // machine.
            (Reach::Anywhere, Ok(url)) if !insecure => {
                Reach::From(url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned())
            }
            (reach, _) => reach.clone(),
        };
        let session = Session::new(
            Client::within(reach, trust, identity, proxies),
            origin,
            reference.path(),
            auth.cloned(),
        );
        Ok(Self { session, host: host.to_owned(), reference: reference.clone(), retries_max })
    }

    pub(crate) async fn connect_host(
        options: &ImageStoreOptions,
        host: &str,
        reference: &Reference,
        auth: Option<&RegistryAuth>,
    ) -> Result<(Self, Fetched), RegistryError> {
        let insecure = is_insecure(options, host).await;
        let mut first_error = None;
        for protocol in protocols(options, host).await {
            let registry = Self::open(options, host, protocol, reference, auth).await?;
            match registry.manifest(reference.digest(), reference.tag()).await {
                Ok(fetched) => return Ok((registry, fetched)),
                Err(err @ RegistryError::Unreachable { .. }) => {
                    first_error = first_error.or(Some(err));
                }
                Err(err) => return Err(err),
            }
        }
        let error = first_error.unwrap_or(RegistryError::Stopped);
        Err(with_way_out(options, error, insecure).await)
    }

    /// Returns the digest that the registry reports for the tag in response to a `HEAD` request, if
    /// any.
    pub(crate) async fn announced(&self) -> Option<Digest> {
        let path = format!("manifests/{}", self.reference.tag()?);
        let accept = accepted();
        let headers = [(header::ACCEPT, accept.as_str())];
        announced_digest(&self.request(Method::HEAD, &path, &headers, Bytes::new()).await.ok()?)
    }

    /// Fetches a manifest or an index, by digest if there is one.
    pub(crate) async fn manifest(
        &self,
        digest: Option<&Digest>,
        tag: Option<&str>,
    ) -> Result<Fetched, RegistryError> {
        self.manifest_in(self.reference.path(), digest, tag).await
    }

    /// Fetches a manifest from any repository of the registry.
    pub(crate) async fn manifest_in(
        &self,
        repository: &str,
        digest: Option<&Digest>,
        tag: Option<&str>,
    ) -> Result<Fetched, RegistryError> {
        let name = digest.map_or_else(|| tag.unwrap_or("latest").to_owned(), Digest::to_string);
        let path = format!("{repository}/manifests/{name}");
        let accept = accepted();
        let mut attempt = 0;
        let response = loop {
            match self.session.get(&path, &[(header::ACCEPT, &accept)]).await {
                Ok(found) => break found,
                Err(err) if is_busy(&err) && attempt < RETRIES_MAX => {
                    attempt += 1;
                    tokio::time::sleep(pause(attempt, Some(&err))).await;
                }
                Err(err) => return Err(self.explain(err)),
            }
        };
        // A request by tag names no digest, so the content is checked against the digest that the
        // registry announces.
        let announced = announced_digest(&response);
        let digest = digest.or(announced.as_ref());
        let bytes = shoal_http::read_body(response, DOCUMENT_BYTES_MAX).await;
        let bytes = bytes.map_err(|err| self.explain(err))?;
        let mut hasher: Hasher = match digest {
            Some(digest) => Hasher::new(digest.algorithm()),
            None => Hasher::new(crate::Algorithm::Sha256),
        };
        hasher.update(&bytes);
        let found = hasher.finish();
        match digest {
            Some(digest) if *digest != found => Err(RegistryError::WrongDigest {
                registry: self.host.clone(),
                expected: digest.to_string(),
            }),
            _ => Ok(Fetched { bytes, digest: found }),
        }
    }

    /// Fetches a small blob into memory and checks its digest.
    pub(crate) async fn document(
        &self,
        digest: &Digest,
        size: u64,
    ) -> Result<Vec<u8>, RegistryError> {
        if size > DOCUMENT_BYTES_MAX {
            return Err(RegistryError::TooLarge {
                registry: self.host.clone(),
                digest: digest.clone(),
                size,
            });
        }
        let (sender, mut receiver) = mpsc::channel::<Result<Bytes, io::Error>>(4);
        let collect = async {
            let mut bytes = Vec::new();
            while let Some(Ok(chunk)) = receiver.recv().await {
                bytes.extend_from_slice(&chunk);
                if bytes.len() as u64 > size {
                    break;
                }
            }
            drop(receiver);
            bytes
        };
        let (fetched, bytes) = tokio::join!(self.blob(digest, size, sender, |_| {}), collect);
        let mut hasher = Hasher::new(digest.algorithm());
        hasher.update(&bytes);
        let found = hasher.finish();
        match fetched {
            Ok(()) | Err(RegistryError::Stopped) if found != *digest => {
                Err(RegistryError::WrongDigest {
                    registry: self.host.clone(),
                    expected: digest.to_string(),
                })
            }
            Ok(()) | Err(RegistryError::Stopped) => Ok(bytes),
            Err(err) => Err(err),
        }
    }

    /// Downloads a blob into the channel, resuming an interrupted transfer where it stopped. The
    /// receiver checks the digest.
    pub(crate) async fn blob(
        &self,
        digest: &Digest,
        total: u64,
        sender: mpsc::Sender<Result<Bytes, io::Error>>,
        on_retry: impl Fn(u32),
    ) -> Result<(), RegistryError> {
        self.blob_from(digest, (0, total), sender, on_retry).await
    }

    /// Like [`Self::blob`], but skips the bytes before `offset`.
    pub(crate) async fn blob_from(
        &self,
        digest: &Digest,
        (mut offset, total): (u64, u64),
        sender: mpsc::Sender<Result<Bytes, io::Error>>,
        on_retry: impl Fn(u32),
    ) -> Result<(), RegistryError> {
        let mut attempt = 0;
        let mut reset_at = offset + RETRY_RESET_BYTES;
        loop {
            let failure = match self.open_blob(digest, offset).await? {
                Ok((stream, skip)) => pump(stream, skip, &mut offset, &sender).await?,
                Err(failure) => Some(failure),
            };
            if offset >= total {
                return Ok(());
            }
            if offset >= reset_at {
                (attempt, reset_at) = (0, offset + RETRY_RESET_BYTES);
            }
            attempt += 1;
            if attempt > self.retries_max {
                let err = failure.unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into());
                let sent = sender.send(Err(io::Error::new(err.kind(), "transfer broke off"))).await;
                drop(sent);
                return Err(RegistryError::Broken {
                    registry: self.host.clone(),
                    retries: self.retries_max,
                    err,
                });
            }
            on_retry(attempt);
            let busy = failure.as_ref().and_then(|err| err.get_ref()?.downcast_ref());
            tokio::time::sleep(pause(attempt, busy)).await;
        }
    }

    /// Requests the blob from `offset`. Returns the stream, and how many of its first bytes lie
    /// before `offset`. The inner error is retryable.
    async fn open_blob(
        &self,
        digest: &Digest,
        offset: u64,
    ) -> Result<Result<(Incoming, u64), io::Error>, RegistryError> {
        let path = format!("{}/blobs/{digest}", self.reference.path());
        let range = format!("bytes={offset}-");
        let range = (offset > 0).then_some((header::RANGE, range.as_str()));
        match self.session.get(&path, range.as_slice()).await {
            Ok(response) => {
                let resumed = response.status() == StatusCode::PARTIAL_CONTENT;
                Ok(Ok((response.into_body(), if resumed { 0 } else { offset })))
            }
            Err(RequestError::Connection(err)) => Ok(Err(err)),
            Err(err) if is_busy(&err) => Ok(Err(io::Error::other(err))),
            Err(RequestError::Status { status: StatusCode::NOT_FOUND, .. }) => {
                Err(RegistryError::UnknownBlob {
                    registry: self.host.clone(),
                    digest: digest.clone(),
                })
            }
            Err(err) => Err(self.explain(err)),
        }
    }

    fn explain(&self, err: RequestError) -> RegistryError {
        let registry = self.host.clone();
        match err {
            RequestError::Connection(_) => RegistryError::Unreachable { registry, err },
            RequestError::Status { status: StatusCode::NOT_FOUND, .. } => {
                RegistryError::UnknownImage { reference: self.reference.familiar() }
            }
            RequestError::Status {
                status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN,
                message,
                ..
            } => RegistryError::Denied { repository: self.reference.familiar_name(), message },
            err => RegistryError::Refused { registry, err },
        }
    }
}

/// Forwards a stream; returns why it ended early, if it did.
async fn pump(
    mut stream: Incoming,
    mut skip: u64,
    offset: &mut u64,
    sender: &mpsc::Sender<Result<Bytes, io::Error>>,
) -> Result<Option<io::Error>, RegistryError> {
    while let Some(chunk) = shoal_http::next_chunk(&mut stream).await.transpose() {
        let mut chunk = match chunk {
            Ok(chunk) => chunk,
            Err(err) => return Ok(Some(err)),
        };
        if skip > 0 {
            let old = usize::try_from(skip).unwrap_or(usize::MAX).min(chunk.len());
            bytes::Buf::advance(&mut chunk, old);
            skip -= old as u64;
        }
        if chunk.is_empty() {
            continue;
        }
        *offset += chunk.len() as u64;
        sender.send(Ok(chunk)).await.map_err(|_| RegistryError::Stopped)?;
    }
    Ok(None)
}

async fn is_insecure(options: &ImageStoreOptions, host: &str) -> bool {
    let settings = options.registries.borrow().clone();
    is_loopback(host) || settings.is_insecure(host).await
}

/// Returns the mirrors that may have the image.
pub(crate) fn mirrors(options: &ImageStoreOptions, reference: &Reference) -> Vec<Mirror> {
    match reference.registry() {
        "docker.io" => options.registries.borrow().mirrors.clone(),
        _ => Vec::new(),
    }
}

/// Returns the URL schemes that are allowed for a registry, in the order in which they are tried.
async fn protocols(options: &ImageStoreOptions, host: &str) -> Vec<Scheme> {
    let mut protocols = vec![Scheme::HTTPS];
    if is_insecure(options, host).await {
        protocols.push(Scheme::HTTP);
    }
    protocols
}

/// Adds a suggested fix to the error for an unreachable registry, if the cause points to one.
async fn with_way_out(
    options: &ImageStoreOptions,
    error: RegistryError,
    insecure: bool,
) -> RegistryError {
    let RegistryError::Unreachable { registry, err } = error else {
        return error;
    };
    if let Some(certs_dir) = &options.certs_dir
        && err.tls() == Some(&rustls::CertificateError::UnknownIssuer.into())
    {
        return RegistryError::UnknownAuthority { registry, certs_dir: certs_dir.clone(), err };
    }
    // If the server's reply was not TLS, the server may be speaking plain HTTP.
    let not_tls = matches!(err.tls(), Some(rustls::Error::InvalidMessage(_)));
    if !insecure
        && not_tls
        && options.reach == Reach::Anywhere
        && answers_in_plain_http(&registry).await
    {
        return RegistryError::PlainHttp { registry, err };
    }
    RegistryError::Unreachable { registry, err }
}

/// Whether the server speaks HTTP without TLS. The probe sends neither the image name nor
/// credentials.
async fn answers_in_plain_http(host: &str) -> bool {
    let ask = async {
        let named = host.rsplit(':').next();
        let has_port = named.is_some_and(|port| port.parse::<u16>().is_ok());
        let address = if has_port { host.to_owned() } else { format!("{host}:80") };
        let stream = tokio::net::TcpStream::connect(address).await?;
        let request = hyper::Request::get("/v2/").header(header::HOST, host).body(Bytes::new());
        let answer = shoal_http::exchange(stream, request.map_err(io::Error::other)?, 0).await?;
        // A server that requires TLS responds to plain HTTP with this status.
        io::Result::Ok(answer.status() != hyper::StatusCode::BAD_REQUEST)
    };
    let limit = Duration::from_secs(PLAIN_PROBE_S);
    matches!(tokio::time::timeout(limit, ask).await, Ok(Ok(true)))
}

fn accepted() -> String {
    [OCI_INDEX, DOCKER_INDEX, OCI_MANIFEST, DOCKER_MANIFEST].join(", ")
}

fn announced_digest(response: &Response<Incoming>) -> Option<Digest> {
    response.headers().get("docker-content-digest")?.to_str().ok()?.parse().ok()
}

/// Returns the delay before the next attempt. It grows with each attempt, and is at least the delay
/// that the registry requested.
fn pause(attempt: u32, cause: Option<&RequestError>) -> Duration {
    let own = BACKOFF.pause_after(attempt);
    match cause {
        Some(RequestError::Status { retry_after: Some(asked), .. }) => {
            own.max(RETRY_AFTER_MAX.min(*asked))
        }
        _ => own,
    }
}

/// Whether the same request may succeed a moment later.
fn is_passing(err: &RequestError) -> bool {
    is_busy(err) || matches!(err, RequestError::Connection(_))
}

/// Whether the registry has answered with status 429 or a server error.
fn is_busy(err: &RequestError) -> bool {
    let RequestError::Status { status, .. } = err else { return false };
    *status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error()
}

/// Whether `host[:port]` is this machine.
fn is_loopback(host: &str) -> bool {
    parse_url(&format!("http://{host}")).is_ok_and(|url| shoal_http::is_loopback(&url))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unknown_authority_is_told_with_the_place_of_its_certificate() {
        let options =
            ImageStoreOptions { certs_dir: Some("/certs".into()), ..ImageStoreOptions::default() };
        let cause = io::Error::other(rustls::Error::from(rustls::CertificateError::UnknownIssuer));
        let error = RegistryError::Unreachable { registry: "r:5000".to_owned(), err: cause.into() };
        let message = with_way_out(&options, error, false).await.to_string();
        assert!(message.contains("`/certs/r:5000/ca.crt`"), "{message}");
    }

    #[test]
    fn only_this_machine_is_loopback() {
        for host in ["localhost", "localhost:5000", "127.0.0.1:5000", "127.9.9.9", "[::1]:5000"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in
            ["localhost.evil.com", "10.0.0.1:5000", "docker.io", "[fe80::1]:5", "127.0.0.1.nip.io"]
        {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
