//! Forward authentication: asks another service whether to admit a request, sending the same
//! headers as Traefik.

use crate::exchange::Exchange;
use crate::headers::{self, is_alias, remove_if, text};
use crate::limits::Limits;
use crate::reply::{self, Content};
use crate::router::host_name;
use crate::service::Target;
use crate::table::Authority;
use crate::upload::Upload;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};

/// Returns `None` if the request is admitted, after adding the auth server's headers to it.
/// Otherwise returns the response for the client. `cookies` receives the cookies that the auth
/// server sets when it admits the request.
pub(crate) async fn ask(
    authority: &Authority,
    present_target: &(dyn Fn() -> Option<Target> + Sync),
    head: &mut Parts,
    cookies: &mut Vec<HeaderValue>,
    limits: &Limits,
) -> Result<Option<Response<Content>>, StatusCode> {
    let is_copied = |name: &header::HeaderName| {
        authority.copied.iter().any(|it| is_alias(it.as_str(), name.as_str()))
    };
    let mut question = Request::new(Upload::default());
    *question.uri_mut() = authority.path.clone();
    let headers = question.headers_mut();
    headers.clone_from(&head.headers);
    // The client's versions of the headers that the auth server sets are removed. `Authorization`
    // and `Cookie` stay, because they are what the auth server checks.
    remove_if(headers, |name| {
        is_copied(name) && name != header::AUTHORIZATION && name != header::COOKIE
    });
    // The client's `X-Original-*` headers are removed, because some auth servers prefer them to the
    // `X-Forwarded-*` headers that are set below.
    remove_if(headers, |name| {
        name.as_str().get(..11).is_some_and(|start| is_alias(start, "x-original-"))
    });
    headers.remove(header::CONTENT_LENGTH);
    headers.remove(header::EXPECT);
    // The host and the port are normalized. An auth server has rules by host, which a client must
    // not evade with another spelling or a made-up port.
    let host = head.headers.get(header::HOST).and_then(|host| host_name(host.to_str().ok()?));
    headers.insert(headers::HOST, text(host.ok_or(StatusCode::BAD_REQUEST)?.into_owned()));
    let is_secure = headers.get(headers::PROTO).is_some_and(|scheme| scheme == "https");
    headers.insert(headers::PORT, HeaderValue::from_static(if is_secure { "443" } else { "80" }));
    headers.insert(header::HOST, authority.host.clone());
    headers.insert("x-forwarded-method", text(head.method.to_string()));
    headers.insert("x-forwarded-uri", text(head.uri.to_string()));
    let target = authority.target();
    let exchange = Exchange {
        target,
        present_target,
        is_http2: false,
        tls: None,
        origin: None,
        sticky: None,
        login: None,
        limits,
        tally: None,
    };
    let (answer, lease) = exchange.run(Box::new(question)).await?;
    if !answer.status().is_success() {
        return reply::relayed(answer, lease).map(Some);
    }
    remove_if(&mut head.headers, is_copied);
    for name in &authority.copied {
        for value in answer.headers().get_all(name) {
            head.headers.append(name, value.clone());
        }
    }
    cookies.extend(answer.headers().get_all(header::SET_COOKIE).iter().cloned());
    reply::drain(answer.into_body(), lease).await;
    Ok(None)
}

/// Adds the auth server's cookies to a response. The task's cookies come last, so that a logout by
/// the task overrides a session renewal by the auth server.
pub(crate) fn pass_cookies(mut cookies: Vec<HeaderValue>, headers: &mut HeaderMap) {
    if cookies.is_empty() {
        return;
    }
    cookies.extend(headers.get_all(header::SET_COOKIE).iter().cloned());
    headers.remove(header::SET_COOKIE);
    for cookie in cookies {
        headers.append(header::SET_COOKIE, cookie);
    }
    headers::make_private(headers);
}
