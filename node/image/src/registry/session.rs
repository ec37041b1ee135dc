//! HTTP requests to one repository: authentication, redirects, and bounds on time and size.
//!
//! Credentials go to the registry and to the token server that it names, never to the target of a redirect.

use super::auth::RegistryAuth;
use super::connector::Connector;
use super::payload::{Body, Payload};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName};
use hyper::http::uri::Scheme;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Longest wait for the headers of a response, and for each piece of a body in either direction.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const REDIRECTS_MAX: usize = 10;
/// Largest body of an error or of a token server's response.
const MESSAGE_BYTES_MAX: u64 = 256 << 10;
/// Most characters of a server's own words in an error.
const MESSAGE_CHARS_MAX: usize = 500;

/// Why one request to a registry failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No connection was made, or it broke.
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error("{status}: {message}")]
    Status { status: StatusCode, message: String, retry_after: Option<Duration> },
    /// The response breaks the protocol.
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the response is larger than {0} bytes")]
    TooLarge(u64),
}

impl RequestError {
    pub(super) fn status(&self) -> Option<StatusCode> {
        if let Self::Status { status, .. } = self { Some(*status) } else { None }
    }

    /// The TLS library's error, if it is among the causes.
    pub(super) fn tls(&self) -> Option<&rustls::Error> {
        let Self::Connection(err) = self else { return None };
        let mut cause: &(dyn std::error::Error + 'static) = err;
        while !cause.is::<rustls::Error>() {
            cause = match cause.downcast_ref::<io::Error>() {
                // Its `source` skips the error that it wraps.
                Some(wrapper) => wrapper.get_ref()?,
                None => cause.source()?,
            };
        }
        cause.downcast_ref()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{place}")]
struct FailedRequest {
    place: String,
    #[source]
    err: io::Error,
}

/// A request, without its URL.
#[derive(Clone, Copy)]
struct Call<'a> {
    method: &'a Method,
    headers: &'a [(HeaderName, &'a str)],
    payload: &'a Payload,
}

pub(super) struct Session {
    client: Client<Connector, Body>,
    proxies: Arc<Matcher>,
    /// `scheme://host[:port]`, and the path of a mirror.
    pub(super) origin: String,
    repository: String,
    /// Tokens are asked for with the right to push.
    pub(super) pushes: bool,
    auth: Option<RegistryAuth>,
    /// The `Authorization` header that answered the last challenge.
    pub(super) authorization: watch::Sender<Option<String>>,
}

impl Session {
    pub(super) fn new(
        connector: Connector,
        origin: String,
        repository: &str,
        auth: Option<RegistryAuth>,
    ) -> Self {
        Self {
            proxies: Arc::clone(&connector.proxies),
            client: Client::builder(TokioExecutor::new()).build(connector),
            origin,
            repository: repository.to_owned(),
            pushes: false,
            auth,
            authorization: watch::Sender::new(None),
        }
    }

    /// A successful response to `GET /v2/{path}`. Each request may answer one challenge, which renews an expired token.
    pub(super) async fn get(
        &self,
        path: &str,
        headers: &[(HeaderName, &str)],
    ) -> Result<Response<Incoming>, RequestError> {
        self.get_url(parse_url(&format!("{}/v2/{path}", self.origin))?, headers).await
    }

    pub(super) async fn get_url(
        &self,
        url: Uri,
        headers: &[(HeaderName, &str)],
    ) -> Result<Response<Incoming>, RequestError> {
        self.send(&url, Call { method: &Method::GET, headers, payload: &Payload::EMPTY }).await
    }

    /// A request to a URL that the registry has named. One on another server gets no credentials.
    pub(super) async fn write(
        &self,
        method: Method,
        url: Uri,
        headers: &[(HeaderName, &str)],
        payload: &Payload,
    ) -> Result<Response<Incoming>, RequestError> {
        let call = Call { method: &method, headers, payload };
        if same_origin(&url, &parse_url(&self.origin)?) {
            return self.send(&url, call).await;
        }
        successful(self.follow(&url, call, None).await?.0).await
    }

    async fn send(&self, url: &Uri, call: Call<'_>) -> Result<Response<Incoming>, RequestError> {
        let known = self.authorization.borrow().clone();
        let (mut response, responder) = self.follow(url, call, known.as_deref()).await?;
        if response.status() == StatusCode::UNAUTHORIZED
            && same_origin(url, &responder)
            && let Some(fresh) = self.answer_challenge(url, response.headers()).await?
        {
            (response, _) = self.follow(url, call, Some(&fresh)).await?;
            self.authorization.send_replace(Some(fresh));
        }
        let lacks_password =
            self.auth.is_none() && challenge(response.headers(), "basic").is_some();
        let mut outcome = successful(response).await;
        if lacks_password && let Err(RequestError::Status { message, .. }) = &mut outcome {
            message.push_str(": no basic auth credentials");
        }
        outcome
    }

    async fn answer_challenge(
        &self,
        url: &Uri,
        headers: &header::HeaderMap,
    ) -> Result<Option<String>, RequestError> {
        let own = self.auth.as_ref().and_then(RegistryAuth::authorization);
        let bearer = challenge(headers, "bearer");
        let Some(bearer) = bearer.filter(|_| !matches!(self.auth, Some(RegistryAuth::Bearer(_))))
        else {
            return Ok(own);
        };
        let parameter = |name: &str| {
            let found = bearer.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.to_unescaped())
        };
        let realm =
            parameter("realm").ok_or(RequestError::Invalid("the challenge has no realm"))?;
        let mut query =
            parameter("service").map(|name| ("service", name)).into_iter().collect::<Vec<_>>();
        let scopes = self.scopes(url, &parameter("scope").unwrap_or_default());
        let encode =
            |pairs| form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        let (method, server, form) = if let Some(RegistryAuth::Identity(token)) = &self.auth {
            query.extend([
                ("scope", scopes.join(" ")),
                ("grant_type", "refresh_token".to_owned()),
                ("refresh_token", token.clone()),
                ("client_id", "shoal".to_owned()),
            ]);
            (Method::POST, realm, encode(query))
        } else {
            query.extend(scopes.into_iter().map(|scope| ("scope", scope)));
            let separator = if realm.contains('?') { '&' } else { '?' };
            (Method::GET, format!("{realm}{separator}{}", encode(query)), String::new())
        };
        let server = resolve(url, &server)?;
        if self.auth.is_some() && is_https(url) && !is_https(&server) {
            return Err(RequestError::Invalid("its token server does not use HTTPS"));
        }
        let headers = [(header::CONTENT_TYPE, "application/x-www-form-urlencoded")];
        let headers = if form.is_empty() { &[][..] } else { &headers };
        let call = Call { method: &method, headers, payload: &Payload::Bytes(form.into()) };
        let response = match method {
            // The form is the secret, so it follows no redirect.
            Method::POST => self.once(&server, call, None).await?,
            _ => self.follow(&server, call, own.as_deref()).await?.0,
        };
        let body = read_body(successful(response).await?, MESSAGE_BYTES_MAX).await?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = ["token", "access_token"]
            .iter()
            .find_map(|key| body[key].as_str().filter(|token| !token.is_empty()));
        let token = token.ok_or(RequestError::Invalid("its token server sent no token"))?;
        Ok(Some(format!("Bearer {token}")))
    }

    /// The session's scopes, plus any that this request needs to mount from another repository or to delete.
    fn scopes(&self, url: &Uri, asked: &str) -> Vec<String> {
        let pull = format!("repository:{}:pull", self.repository);
        let own = match url.path() {
            _ if self.pushes => Some(format!("{pull},push")),
            // A login asks for `/v2/` itself, which needs access to no repository.
            "/v2/" | "/v2/_catalog" | "/v1/search" => None,
            _ => Some(pull.clone()),
        };
        let covered = [format!("{pull},push"), format!("repository:{}:push,pull", self.repository)];
        let more = asked.split_whitespace().map(str::to_owned);
        let more = more.filter(|scope| *scope != pull && !(self.pushes && covered.contains(scope)));
        own.into_iter().chain(more).collect()
    }

    /// The response after all redirects, and the URL that gave it.
    async fn follow(
        &self,
        first: &Uri,
        call: Call<'_>,
        mut authorization: Option<&str>,
    ) -> Result<(Response<Incoming>, Uri), RequestError> {
        let mut url = first.clone();
        for _ in 0..=REDIRECTS_MAX {
            authorization = authorization.filter(|_| same_origin(first, &url));
            let response = self.once(&url, call, authorization).await?;
            match response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok()) {
                Some(location) if response.status().is_redirection() => {
                    url = resolve(&url, location)?
                }
                _ => return Ok((response, url)),
            }
        }
        Err(RequestError::Invalid("too many redirects"))
    }

    async fn once(
        &self,
        url: &Uri,
        Call { method, headers, payload }: Call<'_>,
        authorization: Option<&str>,
    ) -> Result<Response<Incoming>, RequestError> {
        let authorization = authorization.map(|value| (header::AUTHORIZATION, value));
        let mut request = (Request::builder().method(method).uri(url))
            .header(header::USER_AGENT, concat!("shoal/", env!("CARGO_PKG_VERSION")));
        for (name, value) in headers.iter().chain(&authorization) {
            request = request.header(name, *value);
        }
        if !method.is_safe() {
            request = request.header(header::CONTENT_LENGTH, payload.len());
        }
        // With HTTPS the proxy gets its credentials when the tunnel is opened.
        let proxy = self.proxies.intercept(url).filter(|_| !is_https(url));
        if let Some(auth) = proxy.as_ref().and_then(|proxy| proxy.basic_auth()) {
            request = request.header(header::PROXY_AUTHORIZATION, auth);
        }
        let pieces = Arc::new(AtomicU64::new(0));
        let request = request
            .body(payload.body(Arc::clone(&pieces)))
            .map_err(|_| RequestError::Invalid("the token is not a valid header value"))?;
        let mut pending = self.client.request(request);
        let err = loop {
            let before = pieces.load(Ordering::Relaxed);
            match timeout(READ_TIMEOUT, &mut pending).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(err)) => break io::Error::other(err),
                Err(_) if pieces.load(Ordering::Relaxed) != before => {}
                Err(silence) => break io::Error::other(silence),
            }
        };
        // Without the query, which may be signed.
        let place = format!("{method} {} at {}", url.path(), url.host().unwrap_or_default());
        Err(io::Error::other(FailedRequest { place, err }).into())
    }
}

/// The next piece of a body; `None` at its end.
pub(super) async fn next_chunk(body: &mut Incoming) -> io::Result<Option<Bytes>> {
    let frame = timeout(READ_TIMEOUT, body.frame()).await?.transpose().map_err(io::Error::other)?;
    Ok(frame.and_then(|frame| frame.into_data().ok()))
}

pub(super) async fn read_body(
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

fn challenge<'h>(
    headers: &'h header::HeaderMap,
    scheme: &str,
) -> Option<http_auth::ChallengeRef<'h>> {
    (headers.get_all(header::WWW_AUTHENTICATE).iter())
        .flat_map(|value| value.to_str())
        .flat_map(|text| http_auth::ChallengeParser::new(text).flatten())
        .find(|challenge| challenge.scheme.eq_ignore_ascii_case(scheme))
}

/// Turns a failure into an error with the server's words.
async fn successful(response: Response<Incoming>) -> Result<Response<Incoming>, RequestError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let seconds = response.headers().get(header::RETRY_AFTER);
    let retry_after =
        seconds.and_then(|text| text.to_str().ok()?.parse().ok()).map(Duration::from_secs);
    let body = read_body(response, MESSAGE_BYTES_MAX).await.unwrap_or_default();
    Err(RequestError::Status { status, message: error_message(status, &body), retry_after })
}

/// The body of an error in the distribution spec, or that of a token server.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct ErrorBody {
    errors: Vec<ErrorEntry>,
    details: Option<String>,
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
struct ErrorEntry {
    code: Option<String>,
    message: Option<String>,
}

/// `code: message` for each error, as Docker writes it. Programs search for these words, so the status supplies those
/// that the server has left out.
fn error_message(status: StatusCode, body: &[u8]) -> String {
    let (usual_code, usual_message) = match status {
        StatusCode::UNAUTHORIZED => ("unauthorized", "authentication required"),
        StatusCode::FORBIDDEN => ("denied", "requested access to the resource is denied"),
        StatusCode::TOO_MANY_REQUESTS => ("toomanyrequests", "too many requests"),
        _ => ("", status.canonical_reason().unwrap_or_default()),
    };
    let ErrorBody { errors, details } = serde_json::from_slice(body).unwrap_or_default();
    let mut parts = Vec::new();
    for ErrorEntry { code, message } in errors {
        parts.extend(code.map(|code| code.to_lowercase().replace('_', " ")));
        parts.extend(message);
    }
    if parts.is_empty() {
        parts.push(details.unwrap_or_else(|| String::from_utf8_lossy(body).trim().to_owned()));
    }
    if !parts.iter().any(|part| part == usual_code) {
        parts.insert(0, usual_code.to_owned());
    }
    parts.retain(|part| !part.is_empty());
    parts.dedup();
    if parts.iter().all(|part| part == usual_code) {
        parts.push(usual_message.to_owned());
    }
    // The text ends up on a terminal.
    parts.join(": ").chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect()
}

fn is_https(url: &Uri) -> bool {
    url.scheme() == Some(&Scheme::HTTPS)
}

fn same_origin(one: &Uri, other: &Uri) -> bool {
    let port = |url: &Uri| url.port_u16().unwrap_or(if is_https(url) { 443 } else { 80 });
    (one.scheme(), one.host(), port(one)) == (other.scheme(), other.host(), port(other))
}

/// The URL that `reference` means in a response to `base` (RFC 3986, section 5.2). Dot segments are left to the server.
pub(super) fn resolve(base: &Uri, reference: &str) -> Result<Uri, RequestError> {
    let scheme = base.scheme_str().unwrap_or_default();
    let origin = format!("{scheme}://{}", base.authority().map_or("", |found| found.as_str()));
    let prefix = match reference.as_bytes() {
        [b'/', b'/', ..] => format!("{scheme}:"),
        [b'/', ..] => origin,
        [b'?', ..] => origin + base.path(),
        _ if reference.split(['/', '?']).next().is_some_and(|first| first.contains(':')) => {
            String::new()
        }
        _ => origin + base.path().trim_end_matches(|c| c != '/'),
    };
    parse_url(&(prefix + reference))
}

pub(super) fn parse_url(text: &str) -> Result<Uri, RequestError> {
    let url =
        text.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    url.ok_or(RequestError::Invalid("it named a URL that is not a valid HTTP or HTTPS URL"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_words_of_docker() {
        let one =
            |code, message| format!(r#"{{"errors":[{{"code":"{code}","message":"{message}"}}]}}"#);
        for (status, body, expected) in [
            (
                401,
                &*one("UNAUTHORIZED", "authentication required"),
                "unauthorized: authentication required",
            ),
            (401, "", "unauthorized: authentication required"),
            (401, r#"{"details":"wrong password"}"#, "unauthorized: wrong password"),
            (403, "", "denied: requested access to the resource is denied"),
            (429, &one("TOOMANYREQUESTS", "pull rate limit"), "toomanyrequests: pull rate limit"),
            (429, "slow\x1b down\n", "toomanyrequests: slow down"),
            (400, &one("MANIFEST_INVALID", "manifest invalid"), "manifest invalid"),
            (502, "", "Bad Gateway"),
        ] {
            let status = StatusCode::from_u16(status).unwrap();
            assert_eq!(error_message(status, body.as_bytes()), expected);
        }
    }

    #[test]
    fn locations_are_resolved_against_the_request() {
        let base = Uri::from_static("https://r:5000/v2/web/blobs/x?a=1");
        for (location, url) in [
            ("http://cdn/x?sig=a%2Fb", Some("http://cdn/x?sig=a%2Fb")),
            ("//cdn/x", Some("https://cdn/x")),
            ("/y?to=http://z", Some("https://r:5000/y?to=http://z")),
            ("y", Some("https://r:5000/v2/web/blobs/y")),
            ("?b", Some("https://r:5000/v2/web/blobs/x?b")),
            ("file:///etc/shadow", None),
        ] {
            assert_eq!(resolve(&base, location).ok().map(|url| url.to_string()).as_deref(), url);
        }
    }
}
