//! Handles one request up to the head of its response: routing, access control, and forwarding to
//! the backend.

use crate::access_log::Entry;
use crate::client_body::ClientBody;
use crate::delivery::Delivery;
use crate::exchange::Exchange;
use crate::headers::{self, Client, is_in, text};
use crate::meter::Origin;
use crate::reception::Asked;
use crate::reply::{self, Content, Ticket};
use crate::reply_body::Reply;
use crate::router::{Found, host_name};
use crate::shared::Connection;
use crate::table::Route;
use crate::tally::Tally;
use crate::trace::Trace;
use crate::tunnel::UpgradeRequest;
use crate::upload::{self, Rules, Upload};
use crate::visit::Visit;
use crate::{forward_auth, path, readiness, request_id};
use hyper::body::Body;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode, Uri, Version};
use shoal_model::route::failed_requests::RequestId;
use shoal_model::route::options::Stage;
use shoal_model::route::{BackendProtocol, RouteTls};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Instant;

type Outcome = Result<Response<Content>, StatusCode>;

const CHALLENGES: &str = "/.well-known/acme-challenge/";

pub(crate) async fn handle(
    connection: Arc<Connection>,
    mut request: Box<Request<ClientBody>>,
    mut ticket: Ticket,
) -> Response<Reply> {
    let started = Instant::now();
    let is_head = request.method() == Method::HEAD;
    let version = request.version();
    let upgrade_request = UpgradeRequest::of(&mut request);
    let mut encoder = None;
    let mut delivery = None;
    let mut trace = None;
    let mut response = match direct(&connection, &mut request, &mut ticket) {
        Ok(Direction::Route(route, client, id)) => {
            let trace = trace.insert(Box::new(Trace::begin(
                &connection.shared,
                &route,
                &request,
                id,
                started,
            )));
            let origin = Origin::user(client.address, request.uri().path());
            let waits_since = request.body().is_end_stream().then_some(started);
            let asked = Asked::new(&request, client.is_secure);
            let visit = Visit::begin(Arc::clone(&route), origin, asked, waits_since);
            let tally = route.tallies.begin(started, &trace.course);
            let passage =
                Passage { connection: &connection, route: &route, origin, client, tally: &tally };
            let mut wishes = route.options.wishes(&request, client);
            let mut response =
                passage.run(request, upgrade_request, &mut ticket).await.unwrap_or_else(reply::own);
            delivery = count_visit(visit, &mut response).map(Box::new);
            let time = started.elapsed();
            route.count(response.status(), time);
            tally.answered(response.status().as_u16(), time);
            trace.answered(&response, time);
            if let Some((pages, request)) =
                route.options.page(&mut wishes, response.status(), ticket.is_admitted)
            {
                // This future is boxed, so that it does not enlarge the future of requests that
                // need no error page.
                response =
                    Box::pin(pages.replace(request, response, &connection.shared.limits)).await;
            }
            request_id::show(id, &mut response);
            set_headers(&route, &mut response);
            forward_auth::pass_cookies(std::mem::take(&mut ticket.cookies), response.headers_mut());
            encoder = route.options.finish(wishes, &mut response);
            response
        }
        Ok(Direction::Challenge(answer)) => reply::text(StatusCode::OK, answer),
        Err(status) if readiness::is_check(&request, status) => readiness::answer(&connection),
        Err(status) => reply::own(status),
    };
    let status = response.status();
    let is_own = matches!(response.body(), Content::Own(_));
    let is_malformed = is_own && matches!(status.as_u16(), 400 | 405 | 408 | 413);
    // An unread body also ends the connection, because the start of the next request can't be found
    // without reading it.
    let is_last =
        is_malformed || connection.activity.has_unread_body() || *connection.is_stopping.borrow();
    if version != Version::HTTP_2 && !status.is_informational() && is_last {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    if is_head && is_own {
        *response.body_mut() = Content::Own(None);
    }
    if let Some(entry) = &mut ticket.entry {
        entry.line.status = status.as_u16();
    }
    ticket.open.delivered();
    let mut response = response.map(|content| Reply { content, encoder, delivery, trace, ticket });
    // The response is marked as HTTP/1.0. Otherwise hyper would promise keep-alive to the HTTP/1.0
    // client, and then close the connection.
    if version == Version::HTTP_10 && (is_last || response.body().size_hint().exact().is_none()) {
        *response.version_mut() = version;
    }
    response
}

/// Counts a visit immediately, or returns a `Delivery` that counts it once the page's body has
/// arrived.
fn count_visit(mut visit: Visit, response: &mut Response<Content>) -> Option<Delivery> {
    let status = response.status();
    if let Content::Relayed(_, lease) = response.body() {
        visit.note_head(lease.task.version, response);
    }
    if let Content::Relayed(_, lease) = response.body_mut()
        && let Some(attempt) = lease.page.take()
    {
        return Some(Delivery::new(visit, attempt, status));
    }
    visit.answered(status, matches!(response.body(), Content::Own(_)));
    None
}

enum Direction {
    Route(Arc<Route>, Client, RequestId),
    Challenge(String),
}

/// Normalizes the request to the form that is both matched and forwarded, and finds its route.
fn direct(
    connection: &Connection,
    request: &mut Request<ClientBody>,
    ticket: &mut Ticket,
) -> Result<Direction, StatusCode> {
    let shared = &connection.shared;
    let peer = &connection.peer;
    let table = shared.table();
    let log = shared.log.as_ref().filter(|_| table.settings.access_log);
    ticket.entry = log.map(|log| Entry::new(request, peer.address, log));
    if ticket.permit.is_none() {
        return Err(StatusCode::TOO_MANY_REQUESTS);
    }
    if let Some(status) = answer_without_route(request) {
        return Err(status);
    }
    if connection.is_only_for_checks {
        return Err(StatusCode::NOT_FOUND);
    }
    let authority = authority(request).filter(|_| headers::is_plainly_framed(request.headers()));
    let authority = authority.ok_or(StatusCode::BAD_REQUEST)?;
    let host = authority.to_str().ok().and_then(host_name).ok_or(StatusCode::BAD_REQUEST)?;
    let path = path::normalize(request.uri().path()).ok_or(StatusCode::BAD_REQUEST)?;
    if let Some(answer) =
        path.strip_prefix(CHALLENGES).and_then(|token| table.challenges.get(token))
    {
        return Ok(Direction::Challenge(answer.clone()));
    }
    let address = headers::client(request.headers(), peer, &table.settings.trusted_proxies).address;
    let route =
        match table.router.find_among(&host, &path, &|route| route.takes(address, peer.is_tls)) {
            Found::Route(route) => Arc::clone(route),
            Found::Nothing => return Err(StatusCode::NOT_FOUND),
            Found::Ambiguous => return Err(StatusCode::BAD_REQUEST),
        };
    let uri = match (path, request.uri().path_and_query()) {
        (Cow::Borrowed(_), Some(target)) if target.as_str().starts_with('/') => {
            target.clone().into()
        }
        (path, _) => with_path(request.uri(), &path)?,
    };
    *request.uri_mut() = uri;
    let client =
        headers::forward(request.headers_mut(), &authority, peer, &table.settings.trusted_proxies);
    let id = shared.request_ids.assign(request.headers_mut());
    if let Some(entry) = &mut ticket.entry {
        entry.line.client = client.address;
        entry.line.service = Some(route.source.service_name.clone());
        entry.line.request_id = Some(id);
        if route.source.options.hides_paths {
            entry.line.path.clear();
        }
    }
    Ok(Direction::Route(route, client, id))
}

/// Returns the status for a request that the proxy handles itself, regardless of its host.
fn answer_without_route(request: &Request<ClientBody>) -> Option<StatusCode> {
    let is_unknown = |expectation: &[u8]| {
        !expectation.is_empty() && !expectation.eq_ignore_ascii_case(b"100-continue")
    };
    if request.method() == Method::CONNECT {
        Some(StatusCode::METHOD_NOT_ALLOWED)
    } else if request.version() != Version::HTTP_2
        && headers::items(request.headers(), header::EXPECT).next().is_some_and(is_unknown)
    {
        Some(StatusCode::EXPECTATION_FAILED)
    } else if request.method() == Method::OPTIONS && request.uri().path() == "*" {
        // `OPTIONS *` only checks that the server is reachable (RFC 9110, section 9.3.7).
        Some(StatusCode::OK)
    } else {
        None
    }
}

/// Returns the request's host. The `authority` component of the request target takes precedence
/// over the `Host` header (RFC 9112, section 3.2.2).
fn authority(request: &Request<ClientBody>) -> Option<HeaderValue> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    match (request.uri().authority(), hosts.next(), hosts.next()) {
        (_, _, Some(_)) => None,
        (Some(authority), ..) => HeaderValue::from_str(authority.as_str()).ok(),
        (None, host, _) => host.cloned(),
    }
}

fn with_path(uri: &Uri, path: &str) -> Result<Uri, StatusCode> {
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    Uri::builder().path_and_query(target).build().map_err(|_| StatusCode::BAD_REQUEST)
}

fn set_headers(route: &Route, response: &mut Response<Content>) {
    for (name, _) in &route.response_headers {
        response.headers_mut().remove(name);
    }
    for (name, value) in route.response_headers.iter().filter(|(_, value)| !value.is_empty()) {
        response.headers_mut().append(name, value.clone());
    }
}

/// A request that has a route.
struct Passage<'a> {
    connection: &'a Arc<Connection>,
    route: &'a Route,
    origin: Origin,
    client: Client,
    tally: &'a Tally<'a>,
}

impl Passage<'_> {
    async fn run(
        &self,
        request: Box<Request<ClientBody>>,
        upgrade_request: Option<UpgradeRequest>,
        ticket: &mut Ticket,
    ) -> Outcome {
        let shared = &self.connection.shared;
        let options = &self.route.source.options;
        let (mut head, body) = request.into_parts();
        if let Some(answer) = self.admit(&mut head, ticket).await? {
            return Ok(answer);
        }
        self.tally.course.admitted();
        if self.route.source.port == 0 {
            return Err(StatusCode::FORBIDDEN);
        }
        if let Some(page) = &self.route.stopped {
            return Ok(reply::page(StatusCode::SERVICE_UNAVAILABLE, page));
        }
        let cookie = options.sticky_cookie.as_deref();
        let sticky =
            cookie.and_then(|name| headers::cookie(&head.headers, name)).map(<[u8]>::to_vec);
        self.route.options.request_headers.set(Stage::AfterLogin, &mut head.headers);
        let (mut request, is_http2) = self.outgoing(head, body, upgrade_request.as_ref())?;
        if upload::may_be_empty(&request) {
            Box::pin(upload::drop_if_empty(&mut request, shared.limits.continuation)).await?;
        }
        self.route.service.visit();
        let exchange = Exchange {
            target: self.route.target(),
            present_target: &|| Some(shared.table().successor(self.route)?.target()),
            is_http2,
            tls: self.route.options.task_tls.as_ref(),
            origin: Some(self.origin),
            sticky: sticky.as_deref(),
            // Connection-based logins are not bound to a trusted proxy's connection, because it
            // carries the requests of many clients.
            login: self.connection.permit.address().map(|_| &self.connection.login),
            limits: &shared.limits,
            tally: Some(self.tally),
        };
        let has_body = !request.body().is_end_stream();
        let (response, mut lease) = exchange.run(request).await?;
        self.tally.course.answered_by(&lease.task);
        if has_body && response.status().as_u16() >= 400 {
            lease.note_refused_body();
        }
        if let Some(entry) = &mut ticket.entry {
            entry.line.task = Some(lease.task.id);
        }
        let cookie = self.sticky_cookie(sticky.as_deref(), lease.sticky_token());
        let mut response = match upgrade_request {
            Some(upgrade_request) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                Box::pin(upgrade_request.grant(response, lease, self.connection)).await?
            }
            upgrade_request => {
                // After an upgrade request, the backend may have stopped reading HTTP regardless of
                // its response, so the connection is not reused.
                lease.is_spoiled |= upgrade_request.is_some();
                reply::relayed(response, lease)?
            }
        };
        if let Some(cookie) = cookie {
            response.headers_mut().append(header::SET_COOKIE, cookie);
        }
        Ok(response)
    }

    /// Applies the route's access control. Returns `None` if the request is admitted, and otherwise
    /// the response for the client.
    async fn admit(
        &self,
        head: &mut Parts,
        ticket: &mut Ticket,
    ) -> Result<Option<Response<Content>>, StatusCode> {
        let shared = &self.connection.shared;
        let options = &self.route.source.options;
        if !options.allow.is_empty() && !is_in(&options.allow, self.client.address) {
            return Err(StatusCode::FORBIDDEN);
        }
        if options.tls == RouteTls::Off && self.connection.peer.is_tls {
            return Err(StatusCode::NOT_FOUND);
        }
        if let Some(redirect) = self.redirect(head) {
            return Ok(Some(redirect));
        }
        // Behind a trusted proxy, the real client is known only now. The request is counted against
        // that client's limit instead.
        if self.connection.permit.address() != Some(self.client.address) {
            ticket.permit = None;
            let permit = shared.requests.take(Some(self.client.address));
            ticket.permit = Some(permit.ok_or(StatusCode::TOO_MANY_REQUESTS)?);
        }
        headers::remove_aliases(&mut head.headers, &self.route.login_headers);
        if self.route.options.is_broken {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        let answer = |stage: Stage, head: &Parts| {
            self.route.options.answer(stage, &self.route.key, head, self.client, &shared.buckets)
        };
        if let Some(answer) = answer(Stage::BeforeLogin, head) {
            return Ok(Some(answer));
        }
        self.route.options.request_headers.set(Stage::BeforeLogin, &mut head.headers);
        if self.route.users.is_some() || options.forward_auth.is_some() {
            // This future is boxed, so that it does not enlarge the future of requests that need no
            // authentication.
            if let Some(refusal) = Box::pin(self.authenticate(head, ticket)).await? {
                return Ok(Some(refusal));
            }
        }
        ticket.is_admitted = true;
        let redirects = self.route.redirects.as_ref().ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let redirect = redirects.answer(head, self.client.is_secure);
        Ok(redirect.or_else(|| answer(Stage::AfterLogin, head)))
    }

    /// Returns the sticky cookie to set. Returns `None` if the route has no sticky cookie, or if
    /// the client has already `sent` the right one.
    fn sticky_cookie(&self, sent: Option<&[u8]>, token: &str) -> Option<HeaderValue> {
        let name = self.route.source.options.sticky_cookie.as_deref()?;
        let path = self.route.key.path.as_str();
        let secure = if self.client.is_secure { "; Secure" } else { "" };
        (sent != Some(token.as_bytes()))
            .then(|| text(format!("{name}={token}; Path={path}; HttpOnly; SameSite=Lax{secure}")))
    }

    fn redirect(&self, head: &Parts) -> Option<Response<Content>> {
        let options = &self.route.source.options;
        let host = match &options.redirect {
            Some(host) => Cow::Borrowed(host.as_str()),
            None if self.client.is_secure || options.tls == RouteTls::Off => return None,
            None => {
                let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
                host.and_then(host_name).unwrap_or(Cow::Borrowed(self.route.key.host.as_str()))
            }
        };
        let mut response = reply::own(StatusCode::PERMANENT_REDIRECT);
        response
            .headers_mut()
            .insert(header::LOCATION, text(format!("https://{host}{}", head.uri)));
        Some(response)
    }

    async fn authenticate(
        &self,
        head: &mut Parts,
        ticket: &mut Ticket,
    ) -> Result<Option<Response<Content>>, StatusCode> {
        let shared = &self.connection.shared;
        if let Some(users) = &self.route.users {
            let user = users
                .admit(
                    head.headers.get(header::AUTHORIZATION),
                    self.client.address,
                    &shared.checker,
                )
                .await?;
            if self.route.source.options.labels.removes_authorization {
                head.headers.remove(header::AUTHORIZATION);
            }
            head.headers.insert("x-forwarded-user", text(user.clone()));
            if let Some(entry) = &mut ticket.entry {
                entry.line.user = Some(user);
            }
        }
        if self.route.source.options.forward_auth.is_none() {
            return Ok(None);
        }
        let authority = self.route.authority.as_ref().ok_or(StatusCode::SERVICE_UNAVAILABLE)?;
        let present = || Some(shared.table().successor(self.route)?.authority.as_ref()?.target());
        forward_auth::ask(authority, &present, head, &mut ticket.cookies, &shared.limits).await
    }

    /// Builds the request for the task, and returns whether it uses HTTP/2. Its framing is
    /// determined only by the body.
    fn outgoing(
        &self,
        mut head: Parts,
        body: ClientBody,
        upgrade_request: Option<&UpgradeRequest>,
    ) -> Result<(Box<Request<Upload>>, bool), StatusCode> {
        let options = &self.route.source.options;
        let limits = &self.connection.shared.limits;
        let length = body.size_hint().exact();
        let bytes_max = options.body_bytes_max.unwrap_or(u64::MAX);
        if length.is_some_and(|length| length > bytes_max) {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        if options.strip_prefix && !self.route.key.path.is_root() {
            let prefix = self.route.key.path.as_str();
            let rest = path::without_prefix(head.uri.path(), prefix);
            head.uri = with_path(&head.uri, &rest.ok_or(StatusCode::BAD_REQUEST)?)?;
            if self.route.options.request_headers.get(&headers::PREFIX).is_none() {
                head.headers.insert(headers::PREFIX, text(prefix.to_owned()));
            }
        }
        let content_type =
            head.headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
        let is_grpc = head.version == Version::HTTP_2
            && matches!(
                content_type.strip_prefix(b"application/grpc"),
                Some([] | [b'+' | b';', ..])
            );
        let is_http2 =
            upgrade_request.is_none() && (is_grpc || options.protocol == BackendProtocol::H2c);
        set_framing(&mut head, &body, is_http2);
        if let Some(upgrade_request) = upgrade_request {
            upgrade_request.announce(&mut head.headers);
        }
        if is_http2 {
            let host = head.headers.remove(header::HOST).ok_or(StatusCode::BAD_REQUEST)?;
            let uri = hyper::http::uri::Builder::from(head.uri)
                .scheme(self.route.scheme())
                .authority(host.as_bytes());
            head.uri = uri.build().map_err(|_| StatusCode::BAD_REQUEST)?;
        }
        // A gRPC call may be a stream on which the client sends nothing for a long time.
        let silence = if is_grpc { limits.stream_silence } else { limits.client_silence };
        let rules = Rules { bytes_max, silence, is_http2: head.version == Version::HTTP_2 };
        // hyper passes `100 Continue` on only from HTTP/1.1 to HTTP/1.1.
        let awaits_consent = !body.is_end_stream()
            && head.version == Version::HTTP_11
            && !is_http2
            && headers::has_item(&head.headers, header::EXPECT, "100-continue");
        head.version = Version::HTTP_11;
        let body = Upload::new(body, rules, &self.connection.activity);
        if let Some(progress) = body.progress() {
            self.tally.course.uploads(progress);
        }
        let mut request = Box::new(Request::from_parts(head, body));
        if awaits_consent {
            upload::await_consent(&mut request, limits.continuation);
        }
        Ok((request, is_http2))
    }
}

/// Sets the framing headers from the actual body, ignoring what the client declared. `is_http2` is
/// the task's protocol.
fn set_framing(head: &mut Parts, body: &ClientBody, is_http2: bool) {
    let had_length = head.headers.remove(header::CONTENT_LENGTH).is_some();
    if body.is_end_stream() {
        // Some servers answer these methods with 411 unless they have a length.
        if had_length || matches!(head.method, Method::POST | Method::PUT | Method::PATCH) {
            head.headers.insert(header::CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
    } else if let Some(length) = body.size_hint().exact() {
        head.headers.insert(header::CONTENT_LENGTH, length.into());
    } else if !is_http2 {
        head.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}
