//! HTTP for ACME orders: requests to the CA, and the leader's own check of a challenge.

use crate::dns_providers::retry_after_seconds;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use http::header::{HOST, LOCATION, RETRY_AFTER};
use http::{Method, StatusCode};
use http_body_util::BodyExt as _;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient, Problem};
use shoal_http::{Client, Payload, Proxies, Request, Trust, Url, read_body};
use std::collections::BTreeSet;
use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::timeout;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_BYTES_MAX: u64 = 256 << 10;
const ADDRESSES_MAX: usize = 16;

type AnyError = Box<dyn Error + Send + Sync>;

/// The client of one attempt.
#[derive(Clone)]
pub(super) struct Web {
    pub(super) client: Arc<Client>,
    /// The seconds in the `Retry-After` of the last refusal, which the ACME library does not pass
    /// on.
    asked_wait: Arc<AtomicU64>,
}

impl Web {
    pub(super) fn new(trust: Trust) -> Self {
        let client = Arc::new(Client::new(trust, None, Some(&Proxies::default())));
        Self { client, asked_wait: Arc::default() }
    }

    pub(super) fn asked_wait(&self) -> Duration {
        Duration::from_secs(self.asked_wait.load(Ordering::Relaxed))
    }

    /// Records a retry delay that the DNS provider has requested.
    pub(super) fn ask_wait(&self, wait: Duration) {
        self.asked_wait.fetch_max(wait.as_secs_f64().ceil() as u64, Ordering::Relaxed);
    }

    async fn send(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Result<(http::response::Parts, Bytes), AnyError> {
        let (head, body) = request.into_parts();
        let url = Url::parse(&head.uri.to_string())?;
        if url.scheme() != "https" {
            return Err("the CA returned a URL without https".into());
        }
        let payload = Payload::Bytes(body.collect().await?.to_bytes());
        let kind =
            head.headers.get(http::header::CONTENT_TYPE).and_then(|header| header.to_str().ok());
        let headers: Vec<_> =
            kind.map(|kind| (http::header::CONTENT_TYPE, kind)).into_iter().collect();
        let request = Request { method: &head.method, headers: &headers, payload: &payload };
        let (head, body) = self.client.once(&url, request, None).await?.into_parts();
        Ok((head, read_body(http::Response::new(body), BODY_BYTES_MAX).await?))
    }
}

impl HttpClient for Web {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let web = self.clone();
        Box::pin(async move {
            let sent = timeout(REQUEST_TIMEOUT, web.send(request)).await;
            let sent = sent.unwrap_or_else(|silence| Err(silence.into()));
            let (mut parts, body) = sent.map_err(instant_acme::Error::Other)?;
            let wait = parts
                .headers
                .remove(RETRY_AFTER)
                .and_then(|header| retry_after_seconds(header.to_str().ok()?));
            // The library adds this value to the current time without an overflow check, so cap it.
            let wait = wait.map(|seconds| seconds.min(30 * 24 * 3600));
            parts
                .headers
                .extend(wait.map(|seconds| (RETRY_AFTER, http::HeaderValue::from(seconds))));
            let is_busy =
                parts.status == StatusCode::TOO_MANY_REQUESTS || parts.status.is_server_error();
            let problem = serde_json::from_slice::<Problem>(&body).ok();
            let is_explained = problem.as_ref().is_some_and(|problem| problem.r#type.is_some());
            // Without a problem document, the library would only report that the body is no JSON.
            if is_busy || (parts.status.is_client_error() && !is_explained) {
                web.asked_wait.store(wait.unwrap_or(0), Ordering::Relaxed);
                let detail = problem.and_then(|problem| problem.detail);
                let detail = detail.map_or(parts.status.to_string(), |detail| {
                    format!("{}: {detail}", parts.status)
                });
                return Err(instant_acme::Error::Api(Problem {
                    r#type: None,
                    detail: Some(detail),
                    status: Some(parts.status.as_u16()),
                    subproblems: Vec::new(),
                }));
            }
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

/// Why the CA would not find the challenge under a host's name.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error("the name has no address in DNS")]
    NoAddress,
    #[error("the name points to {ip}, where another server responds")]
    OtherServer { ip: IpAddr },
    #[error("the name points to {addresses}, where port 80 does not respond")]
    Silent { addresses: String },
}

/// Fetches a challenge from each of the host's addresses, as the CA will. An address that does not
/// respond is ignored if another one does: the leader may lack IPv6, and CAs fall back too.
pub(super) async fn check(host: &str, token: &str, answer: &str) -> Result<(), CheckError> {
    let found = timeout(CHECK_TIMEOUT * 2, tokio::net::lookup_host((host, 80))).await;
    let found = found.ok().and_then(Result::ok).into_iter().flatten();
    let addresses: BTreeSet<IpAddr> = found.map(|it| it.ip()).collect();
    if addresses.is_empty() {
        return Err(CheckError::NoAddress);
    }
    // CAs follow a redirect to HTTPS without looking at the certificate.
    let client = Client::new(Trust::Anyone, None, None);
    let path = format!("/.well-known/acme-challenge/{token}");
    let asked = addresses.iter().take(ADDRESSES_MAX);
    let fetches = asked.map(|ip| timeout(CHECK_TIMEOUT, fetch(&client, *ip, host, &path)));
    let mut is_served = false;
    for (ip, fetched) in addresses.iter().zip(join_all(fetches).await) {
        match fetched {
            Ok(Ok(body)) if body.trim_ascii_end() == answer.as_bytes() => is_served = true,
            Ok(Ok(_)) => {
                return Err(CheckError::OtherServer { ip: *ip });
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
    if is_served {
        return Ok(());
    }
    let addresses: Vec<_> = addresses.iter().take(4).map(IpAddr::to_string).collect();
    Err(CheckError::Silent { addresses: addresses.join(", ") })
}

/// Returns the response body, or an empty body for any response that can't be a challenge response.
async fn fetch(client: &Client, ip: IpAddr, host: &str, path: &str) -> Result<Bytes, AnyError> {
    let url = Url::parse(&format!("http://{}{path}", SocketAddr::new(ip, 80)))?;
    let method = Method::GET;
    let payload = Payload::EMPTY;
    let headers = [(HOST, host)];
    let request = Request { method: &method, headers: &headers, payload: &payload };
    let mut response = client.once(&url, request, None).await?;
    let location = response.headers().get(LOCATION).and_then(|header| header.to_str().ok());
    if let Some(location) = location.filter(|_| response.status().is_redirection()) {
        let target = Url::parse(&format!("http://{host}{path}"))?.join(location)?;
        let Ok(followed) = client.follow(&target, Request { headers: &[], ..request }, None).await
        else {
            return Ok(Bytes::new());
        };
        response = followed.0;
    }
    Ok(read_body(response, 1024).await.unwrap_or_default())
}
