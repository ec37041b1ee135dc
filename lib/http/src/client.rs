//! Sends requests, follows redirects, and reads bodies.

use crate::address::{request_target, resolve};
use crate::connector::{Connector, Trust};
use crate::error::RequestError;
use crate::payload::{Body, Payload};
use crate::proxies::Proxies;
use crate::reach::Reach;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName};
use hyper::{Method, Response, StatusCode};
use hyper_util::client::legacy;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioExecutor;
use rustls::sign::CertifiedKey;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::timeout;
use url::Url;

/// Longest wait for the headers of a response, and for each piece of a body in either direction.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const REDIRECTS_MAX: usize = 10;
/// The size limit for the body of an error response.
const MESSAGE_BYTES_MAX: u64 = 256 << 10;
/// Maximum number of characters from a server's message that an error includes.
const MESSAGE_CHARS_MAX: usize = 500;

#[derive(Debug, thiserror::Error)]
#[error("{place}")]
struct FailedRequest {
    place: String,
    #[source]
    err: io::Error,
}

/// A request, without its URL.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub method: &'a Method,
    pub headers: &'a [(HeaderName, &'a str)],
    pub payload: &'a Payload,
}

/// A pool of HTTP/1 connections.
pub struct Client {
    pool: legacy::Client<Connector, Body>,
    proxies: Arc<Matcher>,
}

impl Client {
    /// Creates a client. `identity` is presented to servers that request a client certificate.
    /// Without `proxies`, every connection is direct.
    pub fn new(trust: Trust, identity: Option<CertifiedKey>, proxies: Option<&Proxies>) -> Self {
        Self::within(Reach::Anywhere, trust, identity, proxies)
    }

    /// Like [`Self::new`], for a client that connects only to the servers in `reach`.
    pub fn within(
        reach: Reach,
        trust: Trust,
        identity: Option<CertifiedKey>,
        proxies: Option<&Proxies>,
    ) -> Self {
        let proxies =
            Arc::new(proxies.map_or_else(|| Matcher::builder().build_lossy(), Proxies::matcher));
        let connector = Connector::new(reach, trust, identity, Arc::clone(&proxies));
        Self { pool: legacy::Client::builder(TokioExecutor::new()).build(connector), proxies }
    }

    /// Sends a request and follows redirects. Returns the final response and its URL.
    /// `authorization` is sent only to the first server.
    pub async fn follow(
        &self,
        first: &Url,
        request: Request<'_>,
        mut authorization: Option<&str>,
    ) -> Result<(Response<Incoming>, Url), RequestError> {
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            authorization = authorization.filter(|_| first.origin() == url.origin());
            let response = self.once(&url, request, authorization).await?;
            match response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok()) {
                Some(location) if response.status().is_redirection() => {
                    url = resolve(&url, location)?
                }
                _ => return Ok((response, url)),
            }
        }
        Err(RequestError::Invalid("too many redirects"))
    }

    /// Sends one request, and follows no redirect.
    pub async fn once(
        &self,
        url: &Url,
        Request { method, headers, payload }: Request<'_>,
        authorization: Option<&str>,
    ) -> Result<Response<Incoming>, RequestError> {
        let target = request_target(url)?;
        let authorization = authorization.map(|value| (header::AUTHORIZATION, value));
        let mut request = (hyper::Request::builder().method(method).uri(&target))
            .header(header::USER_AGENT, concat!("shoal/", env!("CARGO_PKG_VERSION")));
        for (name, value) in headers.iter().chain(&authorization) {
            request = request.header(name, *value);
        }
        if !method.is_safe() {
            request = request.header(header::CONTENT_LENGTH, payload.len());
        }
        // Add the proxy's credentials only for plain HTTP. With HTTPS, they are sent when the
        // tunnel is opened.
        let proxy = self.proxies.intercept(&target).filter(|_| url.scheme() != "https");
        if let Some(auth) = proxy.as_ref().and_then(|proxy| proxy.basic_auth()) {
            request = request.header(header::PROXY_AUTHORIZATION, auth);
        }
        let pieces = Arc::new(AtomicU64::new(0));
        let request = request
            .body(payload.body(Arc::clone(&pieces)))
            .map_err(|_| RequestError::Invalid("the token is not a valid header value"))?;
        let mut pending = self.pool.request(request);
        let err = loop {
            let before = pieces.load(Ordering::Relaxed);
            match timeout(READ_TIMEOUT, &mut pending).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(err)) => break io::Error::other(err),
                Err(_) if pieces.load(Ordering::Relaxed) != before => {}
                Err(silence) => break io::Error::other(silence),
            }
        };
        // The message leaves out the query, which may hold a signature.
        let place = format!("{method} {} at {}", url.path(), url.host_str().unwrap_or_default());
        Err(io::Error::other(FailedRequest { place, err }).into())
    }
}

/// The next piece of a body; `None` at its end.
pub async fn next_chunk(body: &mut Incoming) -> io::Result<Option<Bytes>> {
    let frame = timeout(READ_TIMEOUT, body.frame()).await?.transpose().map_err(io::Error::other)?;
    Ok(frame.and_then(|frame| frame.into_data().ok()))
}

/// Reads the whole body. Fails if it has more than `bytes_max` bytes.
pub async fn read_body(
    mut response: Response<Incoming>,
    bytes_max: u64,
) -> Result<Bytes, RequestError> {
    let mut bytes = Vec::new();
    while let Some(chunk) = next_chunk(response.body_mut()).await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() as u64 > bytes_max {
            return Err(RequestError::TooLarge(bytes_max));
        }
    }
    Ok(bytes.into())
}

/// Turns an unsuccessful response into an error. `describe` builds the error message from the
/// status and the body.
pub async fn successful(
    response: Response<Incoming>,
    describe: fn(StatusCode, &[u8]) -> String,
) -> Result<Response<Incoming>, RequestError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let seconds = response.headers().get(header::RETRY_AFTER);
    let retry_after =
        seconds.and_then(|text| text.to_str().ok()?.parse().ok()).map(Duration::from_secs);
    let body = read_body(response, MESSAGE_BYTES_MAX).await.unwrap_or_default();
    // The message ends up on a terminal, so its control characters are removed and its length is
    // limited.
    let message = describe(status, &body);
    let message = message.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect();
    Err(RequestError::Status { status, message, retry_after })
}
