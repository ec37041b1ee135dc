//! Authenticates each request to the access port, and passes it to the API or to the dashboard.

use super::attempts::Attempts;
use super::peer::{Peer, Slots};
use super::setup::{Connect, ServePage};
use crate::caller::Caller;
use crate::connections::{self, Connections, IDLE_MAX};
use crate::edge::exchange::{self, Answer};
use crate::edge::table::Table;
use crate::error::{ApiError, ApiResult};
use crate::handover::Parking;
use crate::state::Api;
use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse as _, Response};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::header::{
    AUTHORIZATION, CACHE_CONTROL, CONNECTION, HOST, ORIGIN, SEC_WEBSOCKET_PROTOCOL,
    WWW_AUTHENTICATE,
};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use shoal_model::access::{Authenticated, CredentialDigest, LoginRefusal};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::UnixStream;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The routes that issue credentials. Unauthenticated clients can reach only these.
const LOGIN_PREFIX: &str = "/shoal/v1/login/";
const LOGIN_BYTES_MAX: usize = 16 << 10;
/// The most bytes of a request's line and headers. Docker's client sends all its registry logins in
/// one header.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The maximum total number of connections from logged-in clients.
const LOGGED_IN_MAX: usize = 2_048;

/// Answers the requests of all connections to the port.
pub(super) struct Requests {
    pub(super) api: Api,
    table: Table,
    page: ServePage,
    connections: Connections,
    slots: Arc<Slots>,
    attempts: Attempts,
    /// This `Parking` is never stopped or emptied, so no stream on the access port is handed over
    /// to `shoal streams`.
    parking: Arc<Parking>,
}

impl Requests {
    pub(super) fn new(api: Api, table: Table, page: ServePage) -> Self {
        // A connection to the access port uses several times as many file descriptors as a
        // connection to a unix socket.
        let logged_in_max = LOGGED_IN_MAX.min(connections::connections_max() / 2);
        Self {
            api,
            table,
            page,
            // Three times the limit for logged-in clients leaves capacity for unauthenticated
            // clients, and for the connections of the dashboard's server.
            connections: Connections::new(logged_in_max * 3),
            slots: Arc::new(Slots::new(logged_in_max)),
            attempts: Attempts::default(),
            parking: Arc::default(),
        }
    }

    /// Serves the decrypted side of a connection. Once `closed` is cancelled, further requests are
    /// refused.
    pub(super) fn serve(
        self: &Arc<Self>,
        stream: UnixStream,
        peer: Arc<Peer>,
        closed: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        let this = Arc::clone(self);
        let answer: Answer = Arc::new(move |request| {
            let (this, peer) = (Arc::clone(&this), Arc::clone(&peer));
            let request = match request {
                Ok(_) if closed.is_cancelled() => Err(ApiError::unavailable("the port is closing")),
                request => request,
            };
            Box::pin(async move {
                match request {
                    Ok(request) => this.answer(&peer, request).await.unwrap_or_else(refusal),
                    Err(err) => refusal(err),
                }
            })
        });
        self.serve_with(stream, answer)
    }

    fn serve_with(&self, stream: UnixStream, answer: Answer) -> BoxFuture<'static, ()> {
        let mut http = connections::http(IDLE_MAX);
        http.max_buf_size(HEAD_BYTES_MAX);
        let (admitted, parking) = (self.connections.admit(), Arc::clone(&self.parking));
        exchange::serve_connection(stream, http, admitted, parking, answer).boxed()
    }

    async fn answer(self: &Arc<Self>, peer: &Peer, request: Request) -> ApiResult {
        check_origin(request.headers())
            .inspect_err(|_| self.refused(peer.address, "other site"))?;
        if request.uri().path().starts_with(LOGIN_PREFIX) {
            return Ok(last(self.log_in(peer.address, request).await?));
        }
        let is_page = is_of_page(request.uri().path());
        let token = token(request.headers()).map(CredentialDigest::of_token);
        let Some(digest) = token.or(peer.certificate) else {
            if is_page {
                return Ok(last(self.show_page(request, None).await));
            }
            self.refused(peer.address, shoal_history::audit::NO_CREDENTIAL);
            return Err(ApiError::new(
                StatusCode::UNAUTHORIZED,
                "this needs a login: use `shoal user login`, or set `SHOAL_TOKEN`",
            ));
        };
        let login = self.authenticate(&digest, peer.address)?;
        peer.log_in(&login, &self.slots)?;
        if is_page {
            return Ok(self.show_page(request, Some(self.connector(digest, peer.address))).await);
        }
        Ok(self.call_api(&login, peer.address, request).await)
    }

    fn refused(&self, address: SocketAddr, reason: &'static str) {
        crate::audit::stranger_refused(&self.api, address, None, reason);
    }

    fn authenticate(
        &self,
        digest: &CredentialDigest,
        address: SocketAddr,
    ) -> ApiResult<Authenticated> {
        self.api.control.authenticate(digest).map_err(|refused| {
            let reason = match refused {
                LoginRefusal::Unknown => "unknown credential",
                LoginRefusal::Expired => "expired credential",
                // The credential could not be checked, so this is not recorded as a refusal in the
                // audit log.
                LoginRefusal::OutOfTouch => {
                    return ApiError::new(StatusCode::SERVICE_UNAVAILABLE, refused.to_string());
                }
            };
            crate::audit::stranger_refused(&self.api, address, Some(digest), reason);
            ApiError::new(StatusCode::UNAUTHORIZED, refused.to_string())
        })
    }

    async fn call_api(
        &self,
        login: &Authenticated,
        address: SocketAddr,
        mut request: Request,
    ) -> Response {
        // No handler needs the token, so none can pass it on.
        request.headers_mut().remove(AUTHORIZATION);
        let api = self.api.for_caller(Caller::logged_in(login, Some(address)));
        exchange::answer(self.table.clone(), api, Ok(request)).await
    }

    /// Answers a login request. It holds a concurrency permit only while it asks the leader or a
    /// provider, so a slow client or provider holds up no other login.
    async fn log_in(&self, address: SocketAddr, request: Request) -> ApiResult {
        if !self.attempts.admits(address.ip(), Instant::now()) {
            self.refused(address, "too many logins");
            let message = "too many logins from this address: wait a few seconds";
            return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
        }
        let (head, body) = request.into_parts();
        let body = axum::body::to_bytes(body, LOGIN_BYTES_MAX).await.map_err(|_| {
            let message =
                format!("the body of a login request is limited to {LOGIN_BYTES_MAX} bytes");
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
        })?;
        let api = self.api.for_caller(Caller::stranger(Some(address)));
        exchange::route(self.table.clone(), api, Request::from_parts(head, Body::from(body))).await
    }

    async fn show_page(&self, request: Request, connect: Option<Connect>) -> Response {
        let request = request.map(|body| body.map_err(io::Error::other).boxed_unsync());
        (self.page)(request, connect).await.map(Body::new)
    }

    /// Returns a connector for the dashboard's server, whose requests are authenticated like all
    /// others. They do not update the [`Peer`], because it must keep tracking the rights with which
    /// a terminal was opened.
    fn connector(self: &Arc<Self>, digest: CredentialDigest, address: SocketAddr) -> Connect {
        let this = Arc::clone(self);
        let answer: Answer = Arc::new(move |request| {
            let this = Arc::clone(&this);
            Box::pin(async move {
                match request
                    .and_then(|request| Ok((this.authenticate(&digest, address)?, request)))
                {
                    Ok((login, request)) => this.call_api(&login, address, request).await,
                    Err(err) => refusal(err),
                }
            })
        });
        let this = Arc::clone(self);
        Arc::new(move || {
            let (ours, theirs) = UnixStream::pair()?;
            shoal_spawn::spawn(this.serve_with(ours, Arc::clone(&answer)));
            Ok(theirs)
        })
    }
}

/// Whether the dashboard's server handles this path. The dashboard's files have a dot in their
/// names, and are not in a subdirectory.
fn is_of_page(path: &str) -> bool {
    match path.trim_start_matches('/').split_once('/') {
        Some((first, _)) => matches!(first, "api" | "ui"),
        None => path == "/" || path.contains('.'),
    }
}

/// Extracts the request's token. A browser script can't add headers to a WebSocket request, so in
/// that case the token is among the offered subprotocols. Tokens are never read from a query or a
/// cookie.
fn token(headers: &HeaderMap) -> Option<&str> {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let given = text(AUTHORIZATION).and_then(|value| value.split_once(' '));
    let given = given.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    given.map(|(_, token)| token.trim()).or_else(|| {
        let mut offered = text(SEC_WEBSOCKET_PROTOCOL)?.split(',');
        offered.find_map(|protocol| protocol.trim().strip_prefix("bearer."))
    })
}

/// Refuses cross-origin requests from browsers, by comparing `Origin` with `Host`. The browser sets
/// both headers, and `Host` is used for nothing else.
fn check_origin(headers: &HeaderMap) -> ApiResult<()> {
    let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
    let site = origin.as_bytes().strip_prefix(b"https://");
    if site.is_some() && site == headers.get(HOST).map(HeaderValue::as_bytes) {
        return Ok(());
    }
    Err(ApiError::new(StatusCode::FORBIDDEN, "cross-origin requests are not allowed on this port"))
}

fn refusal(error: ApiError) -> Response {
    let mut response = last(error.into_response());
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Marks a response as the last one on its connection.
fn last(mut response: Response) -> Response {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderName;

    /// Builds headers from text in the form `NAME=VALUE|…`.
    fn headers(text: &str) -> HeaderMap {
        let pairs = text.split('|').filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap()))
            .collect()
    }

    #[test]
    fn a_token_is_taken_from_two_headers_only() {
        assert_eq!(token(&headers("authorization=bearer abc")), Some("abc"));
        assert_eq!(token(&headers("sec-websocket-protocol=shoal, bearer.abc")), Some("abc"));
        assert_eq!(token(&headers("authorization=Basic abc|cookie=bearer.abc")), None);
    }

    #[test]
    fn another_port_of_the_same_name_is_another_site() {
        for (origin, passes) in [
            ("", true),
            ("origin=https://a.example:7443", true),
            ("origin=https://a.example", false),
            ("origin=http://a.example:7443", false),
            ("origin=null", false),
        ] {
            let headers = headers(&format!("host=a.example:7443|{origin}"));
            assert_eq!(check_origin(&headers).is_ok(), passes, "{origin}");
        }
        assert!(check_origin(&headers("origin=null")).is_err());
    }

    #[test]
    fn no_route_of_the_api_is_taken_for_the_page() {
        assert!(["/", "/main.js", "/ui/session", "/api/v1.51/info"].into_iter().all(is_of_page));
        assert!(!["/_ping", "/v1.51/info", "/shoal/v1/openapi.json"].into_iter().any(is_of_page));
    }
}
