//! Replaces the body of a failed response with an error page, which comes from a config or from
//! another service.
//!
//! The response is counted before its body is replaced, so an error page hides no failure from the
//! leader. If there is no page, the response is unchanged.

use crate::exchange::Exchange;
use crate::headers::{self, Client, is_in};
use crate::limits::Limits;
use crate::path::escape_byte;
use crate::reply::{self, Content};
use crate::service::{Service, Target};
use crate::upload::Upload;
use bytes::Bytes;
use hyper::header::{self, HeaderMap};
use hyper::{Method, Request, Response, StatusCode, Uri};
use ipnet::IpNet;
use shoal_model::route::options::{ErrorPages, PageService, Stage};
use shoal_model::route::proxy::ProxyRoute;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for the response head of an error page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The headers of a failed response that are kept when its body is replaced. They say what the
/// client can do about the status.
const KEPT_HEADERS: [&str; 8] = [
    "access-control-allow-credentials",
    "access-control-allow-origin",
    "allow",
    "location",
    "retry-after",
    "set-cookie",
    "strict-transport-security",
    "www-authenticate",
];

/// The only request headers that are passed to the error page service. It gets no credentials, and
/// no header that authentication would set.
const PASSED_HEADERS: [&str; 12] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "host",
    "user-agent",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-real-ip",
    "x-request-id",
    "x-shoal-request-id",
];

/// The pages of one route.
pub(crate) struct Pages {
    rules: ErrorPages,
    html: Option<Bytes>,
    service: Option<Arc<Service>>,
    allow: Vec<IpNet>,
    /// Whether the route shows its page for a service that is scaled to zero. For status 503, that
    /// page wins over the error page.
    shows_stopped_page: bool,
}

/// The parts of a request that are saved in case it fails.
pub(crate) struct PageRequest {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    is_secure: bool,
}

impl Pages {
    /// `service` is the service that serves the route's error pages.
    pub(crate) fn new(route: &ProxyRoute, service: Option<Arc<Service>>) -> Option<Self> {
        Some(Self {
            rules: route.options.error_pages.clone()?,
            html: route.error_page.clone().map(Bytes::from),
            service,
            allow: route.options.allow.clone(),
            shows_stopped_page: route.stopped.as_ref().is_some_and(|page| !page.is_empty()),
        })
    }

    /// Saves what is needed to fetch an error page. Returns `None` if this request can never get
    /// one.
    pub(crate) fn note<B>(&self, request: &Request<B>, client: Client) -> Option<Box<PageRequest>> {
        let service = self.rules.service();
        let is_stranger = service.is_some_and(|service| service.skips_strangers)
            && !is_in(&self.allow, client.address);
        if is_stranger || headers::media_type(request.headers()).starts_with("application/grpc") {
            return None;
        }
        let mut passed = HeaderMap::new();
        if service.is_some() {
            copy(&PASSED_HEADERS, request.headers(), &mut passed);
        }
        Some(Box::new(PageRequest {
            method: if request.method() == Method::HEAD { Method::HEAD } else { Method::GET },
            uri: request.uri().clone(),
            headers: passed,
            is_secure: client.is_secure,
        }))
    }

    /// Whether a response gets the error page. `is_admitted` means that its request has passed the
    /// route's authentication.
    pub(crate) fn cover(&self, status: StatusCode, is_admitted: bool) -> bool {
        // A 429 before authentication gets no error page from a service. Otherwise a rate-limited
        // client could overload that service instead.
        let is_limited = status == StatusCode::TOO_MANY_REQUESTS;
        let service = self.rules.service();
        let needs_login =
            service.is_some_and(|service| is_limited || service.stage == Stage::AfterLogin);
        let is_stopped = self.shows_stopped_page && status == StatusCode::SERVICE_UNAVAILABLE;
        self.rules.covers(status.as_u16()) && (is_admitted || !needs_login) && !is_stopped
    }

    /// Returns the response with its body replaced by the error page.
    pub(crate) async fn replace(
        &self,
        request: Box<PageRequest>,
        failed: Response<Content>,
        limits: &Limits,
    ) -> Response<Content> {
        let status = failed.status();
        let page = match self.rules.service() {
            Some(rules) => self.ask(rules, *request, status, limits).await,
            None => self.html.as_ref().map(|html| reply::page(status, html)),
        };
        let Some(mut page) = page else { return failed };
        let (head, content) = failed.into_parts();
        copy(&KEPT_HEADERS, &head.headers, page.headers_mut());
        if head.headers.contains_key(header::SET_COOKIE) {
            headers::make_private(page.headers_mut());
        }
        if let Content::Relayed(body, lease) = content {
            reply::drain(body, lease).await;
        }
        page
    }

    async fn ask(
        &self,
        rules: &PageService,
        request: PageRequest,
        original: StatusCode,
        limits: &Limits,
    ) -> Option<Response<Content>> {
        let service = self.service.as_ref().filter(|service| !service.tasks().is_empty())?;
        let rewrite = rules.rewrites.iter().find(|(range, _)| range.contains(original.as_u16()));
        let status =
            rewrite.map_or(Ok(original), |(_, status)| StatusCode::from_u16(*status)).ok()?;
        let path = rules
            .path
            .replace("{status}", status.as_str())
            .replace("{originalStatus}", original.as_str())
            .replace("{url}", &request.escaped_url());
        let mut question = Request::new(Upload::default());
        *question.uri_mut() = path.parse().ok()?;
        *question.method_mut() = request.method;
        *question.headers_mut() = request.headers;
        let exchange = Exchange {
            target: Target { service: Arc::clone(service), port: rules.port },
            present_target: &|| None,
            is_http2: false,
            tls: None,
            origin: None,
            sticky: None,
            login: None,
            limits,
            tally: None,
        };
        let (answer, lease) =
            timeout(PAGE_TIMEOUT, exchange.run(Box::new(question))).await.ok()?.ok()?;
        let mut page = reply::relayed(answer, lease).ok()?;
        *page.status_mut() = status;
        Some(page)
    }
}

impl PageRequest {
    /// Returns the whole URL, escaped for use as a query parameter value.
    fn escaped_url(&self) -> String {
        let scheme = if self.is_secure { "https" } else { "http" };
        let host = self.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let mut escaped = String::new();
        for byte in format!("{scheme}://{}{}", host.unwrap_or_default(), self.uri).bytes() {
            if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
                escaped.push(char::from(byte));
            } else {
                escaped.extend(escape_byte(byte));
            }
        }
        escaped
    }
}

/// Copies the named headers that `to` lacks, and all cookies.
fn copy(names: &[&'static str], from: &HeaderMap, to: &mut HeaderMap) {
    for &name in names {
        if name == "set-cookie" || !to.contains_key(name) {
            for value in from.get_all(name) {
                to.append(name, value.clone());
            }
        }
    }
}
