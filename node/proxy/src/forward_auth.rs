//! Asks another service whether a request may pass, with the headers that Traefik sends.

use crate::exchange::Exchange;
use crate::headers::{is_alias, remove_if, text};
use crate::limits::Limits;
use crate::link::Kind;
use crate::reply::{self, Content};
use crate::table::Authority;
use crate::upload::Upload;
use hyper::header;
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};

/// `None` admits the request, which then has the authority's headers. Otherwise the response is the client's.
pub(crate) async fn ask(
    authority: &Authority,
    head: &mut Parts,
    limits: &Limits,
) -> Result<Option<Response<Content>>, StatusCode> {
    let is_copied = |name: &header::HeaderName| {
        authority.copied.iter().any(|it| is_alias(it.as_str(), name.as_str()))
    };
    let mut question = Request::new(Upload::default());
    *question.uri_mut() = authority.path.clone();
    let headers = question.headers_mut();
    headers.clone_from(&head.headers);
    // The client's own credentials are what the authority judges, even if its answer replaces them.
    remove_if(headers, |name| {
        is_copied(name) && name != header::AUTHORIZATION && name != header::COOKIE
    });
    // Some authorities prefer these to the headers below.
    remove_if(headers, |name| {
        name.as_str().get(..11).is_some_and(|start| is_alias(start, "x-original-"))
    });
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(header::HOST, authority.host.clone());
    headers.insert("x-forwarded-method", text(head.method.to_string()));
    headers.insert("x-forwarded-uri", text(head.uri.to_string()));
    let kind = Kind { port: authority.port, is_http2: false };
    let (answer, lease) =
        Exchange { service: &authority.service, kind, sticky: None, limits }.run(question).await?;
    if !answer.status().is_success() {
        return reply::relayed(answer, lease).map(Some);
    }
    remove_if(&mut head.headers, is_copied);
    for name in &authority.copied {
        for value in answer.headers().get_all(name) {
            head.headers.append(name, value.clone());
        }
    }
    Ok(None)
}
