//! The proxy's own test requests. The leader uses them to confirm failures seen in client traffic,
//! and `checks` uses them to find a hung task.
//!
//! A probe sends `GET` for the path of a route, as a client's first request would. It never replays
//! a client's request, and goes straight to a task, bypassing the route's access control. Only the
//! response head is examined. Redirects are followed only within the route, to detect loops.

use crate::headers::{self, Peer, text};
use crate::link::{Kind, Link};
use crate::meter::{Meter, Origin};
use crate::reception::Asked;
use crate::router::Found;
use crate::table::{Route, Table};
use crate::task::Task;
use crate::upload::Upload;
use hyper::body::Body as _;
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, Uri};
use shoal_model::route::options::Stage;
use shoal_model::route::{BackendProtocol, RouteTls};
use std::io;
use std::net::Ipv4Addr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A probe fails if it gets no response within this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the body of a probe's answer is read at most, since it may be a stream or a download.
/// It is read so that the task does not log a broken connection.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
const BODY_BYTES_MAX: usize = 1 << 20;
/// This many consecutive redirects count as a loop. Browsers give up after 20, and Go's client
/// after 10.
const REDIRECTS_MAX: usize = 10;

/// Why a probe received no HTTP status.
pub(crate) enum Failure {
    Connect(io::Error),
    /// The task has answered in another protocol.
    NotHttp,
    /// The connection has ended without an answer.
    Closed,
}

/// Sends a probe to each task, one after the other with a `pause` between, and counts it in the
/// task's meter.
pub(crate) async fn send_all(
    table: &Table,
    route: &Route,
    targets: Vec<(Arc<Task>, Arc<Meter>)>,
    pause: Duration,
) {
    for (index, (task, meter)) in targets.into_iter().enumerate() {
        if index > 0 && !pause.is_zero() {
            sleep(pause).await;
        }
        let Some(request) = request(route) else { return };
        // The lease keeps the task from being stopped during the probe.
        let _lease = task.lease();
        if task.is_removed() {
            continue;
        }
        let attempt = meter.begin(Origin::Probe);
        let question = attempt.question(&request);
        match timeout(ANSWER_TIMEOUT, send(route, &task, request)).await {
            Ok(Ok(head)) => {
                let question = question.filter(|_| !task.is_starting(head.status()));
                task.evaluate(attempt, head.status());
                let Some(question) = question else { continue };
                match timeout(ANSWER_TIMEOUT, is_endless(table, route, &task, &head)).await {
                    Ok(Some(())) => question.went_in_circles(),
                    Ok(None) | Err(_) => question.answered(&head),
                }
            }
            Ok(Err(_)) | Err(_) => attempt.end(true),
        }
    }
}

/// Follows the redirects that start with `head`, the response to a probe, and returns `Some` if
/// they loop. A login page that itself requires a login causes such a loop, with a longer URL each
/// time.
async fn is_endless(table: &Table, route: &Route, task: &Task, head: &Response<()>) -> Option<()> {
    let mut next = next_request(table, route, head)?;
    for _ in 1..REDIRECTS_MAX {
        next = next_request(table, route, &send(route, task, next).await.ok()?)?;
    }
    Some(())
}

/// Returns the request with which a browser would follow the redirect, provided that it would reach
/// the same tasks unchanged. Returns `None` if the response sets a cookie, because probes don't
/// store cookies.
fn next_request(table: &Table, route: &Route, head: &Response<()>) -> Option<Request<Upload>> {
    if !head.status().is_redirection()
        || head.headers().contains_key(header::SET_COOKIE)
        || route.source.options.strip_prefix
    {
        return None;
    }
    let mut next = request(route)?;
    let target = Asked::forwarded(&next).redirect_within_site(head)?;
    let path = crate::path::normalize(target.path())?;
    let Found::Route(found) = table.router.find_among(&host(route), &path, &|_| true) else {
        return None;
    };
    let mut parts = next.uri().clone().into_parts();
    parts.path_and_query = target.path_and_query().cloned();
    *next.uri_mut() = Uri::from_parts(parts).ok()?;
    (found.key == route.key).then_some(next)
}

fn host(route: &Route) -> String {
    route.key.host.as_str().replace('*', "www")
}

/// Sends one probe. The caller must apply a timeout.
pub(crate) async fn send(
    route: &Route,
    task: &Task,
    request: Request<Upload>,
) -> Result<Response<()>, Failure> {
    let tls = route.options.task_tls.as_ref();
    let tls_name = tls.map(|tls| tls.id);
    let kind = Kind { port: route.source.port, is_http2: is_http2(route), tls_name, owner: None };
    let mut link =
        Link::connect(task.socket(kind.port), kind, tls).await.map_err(Failure::Connect)?;
    let response = link.send(Box::new(request)).await.map_err(|error| {
        if error.error().is_parse() { Failure::NotHttp } else { Failure::Closed }
    })?;
    let (head, mut body) = response.into_parts();
    let reading = async {
        let mut bytes = 0;
        while bytes < BODY_BYTES_MAX
            && let Some(Ok(frame)) =
                std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
        {
            bytes += frame.data_ref().map_or(0, |data| data.len());
        }
        bytes < BODY_BYTES_MAX
    };
    if matches!(timeout(BODY_TIMEOUT, link.driving(reading)).await, Ok(true)) {
        link.close_gently();
    }
    Ok(Response::from_parts(head, ()))
}

pub(crate) fn is_http2(route: &Route) -> bool {
    route.source.options.protocol == BackendProtocol::H2c
}

/// Builds the probe request for a route. Returns `None` if the route does not forward to a task.
pub(crate) fn request(route: &Route) -> Option<Request<Upload>> {
    let options = &route.source.options;
    if route.source.port == 0 || options.redirect.is_some() {
        return None;
    }
    let prefix = route.key.path.as_str();
    let is_stripped = options.strip_prefix && !route.key.path.is_root();
    let path = if is_stripped { "/" } else { prefix };
    let mut request = Request::new(Upload::default());
    // A task may give a loopback client extra privileges, so the probe uses the unspecified address
    // as its client address.
    let peer = Peer::new(Ipv4Addr::UNSPECIFIED.into(), options.tls != RouteTls::Off);
    let all = request.headers_mut();
    headers::forward(all, &text(host(route)), &peer, &[]);
    all.insert(header::USER_AGENT, HeaderValue::from_static("shoal-probe"));
    all.insert(header::ACCEPT, HeaderValue::from_static("*/*"));
    if is_stripped {
        all.insert(headers::PREFIX, text(prefix.to_owned()));
    }
    for stage in [Stage::BeforeLogin, Stage::AfterLogin] {
        route.options.request_headers.set(stage, all);
    }
    let target = if is_http2(route) {
        format!("{}://{}{path}", route.scheme(), all.remove(header::HOST)?.to_str().ok()?)
    } else {
        path.to_owned()
    };
    *request.uri_mut() = target.parse::<Uri>().ok()?;
    Some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_followed_only_to_the_same_tasks_and_without_a_cookie() {
        let table = Table::with_routes(&["shop.test", "shop.test/auth"]);
        let route = table.route_of(&"shop.test".parse().unwrap()).unwrap();
        for (status, lines, expected) in [
            (302_u16, "location /login?next=/", Some("/login?next=/")),
            (301, "location https://shop.test/en/", Some("/en/")),
            (201, "location /login", None),
            (302, "location /login\nset-cookie a=1", None),
            (302, "location /auth/start", None),
            (302, "location /x/../auth", None),
            (302, "location https://other.test/login", None),
            (302, "location //other.test/login", None),
        ] {
            let mut head = Response::builder().status(status);
            for (name, value) in lines.lines().filter_map(|line| line.split_once(' ')) {
                head = head.header(name, value);
            }
            let next = next_request(&table, route, &head.body(()).unwrap());
            assert_eq!(next.map(|it| it.uri().to_string()).as_deref(), expected, "{lines}");
        }
    }
}
