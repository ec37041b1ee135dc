//! Redirects based on regular expressions, which can be configured with Traefik's labels.

use crate::headers::text;
use crate::path::with_single_slashes;
use crate::reply::{self, Content};
use hyper::http::request::Parts;
use hyper::{Method, Response, StatusCode, header};
use regex::{Regex, RegexBuilder};
use shoal_model::route::RegexRedirect;

/// Maximum length of a redirect's target URL, in bytes.
const LOCATION_BYTES_MAX: usize = 128 << 10;
/// The most matches that are replaced in one URL. An expression may match at every byte of it.
const MATCHES_MAX: usize = 16;

/// The compiled redirects of one route.
pub(crate) struct Redirects(Vec<(Regex, RegexRedirect)>);

impl Redirects {
    /// Compiles the redirects. Returns `None` if a regular expression can't be compiled.
    pub(crate) fn compile(all: &[RegexRedirect]) -> Option<Self> {
        let compile = |redirect: &RegexRedirect| {
            let mut builder = RegexBuilder::new(&redirect.regex);
            let regex = builder.size_limit(RegexRedirect::COMPILED_BYTES_MAX).build().ok()?;
            Some((regex, redirect.clone()))
        };
        all.iter().map(compile).collect::<Option<_>>().map(Self)
    }

    /// Returns the response of the first redirect rule that changes the request's URL.
    pub(crate) fn answer(&self, head: &Parts, is_secure: bool) -> Option<Response<Content>> {
        self.0.first()?;
        let scheme = if is_secure { "https" } else { "http" };
        let host = head.headers.get(header::HOST)?.to_str().ok()?;
        let query = head.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let url = format!("{scheme}://{host}{}{query}", with_single_slashes(head.uri.path()));
        self.0.iter().find_map(|(regex, redirect)| {
            let location = regex.replacen(&url, MATCHES_MAX, &redirect.replacement);
            let status = match (redirect.is_permanent, head.method == Method::GET) {
                _ if location == url => return None,
                _ if location.len() > LOCATION_BYTES_MAX => {
                    return Some(reply::own(StatusCode::URI_TOO_LONG));
                }
                (true, true) => StatusCode::MOVED_PERMANENTLY,
                (true, false) => StatusCode::PERMANENT_REDIRECT,
                (false, true) => StatusCode::FOUND,
                (false, false) => StatusCode::TEMPORARY_REDIRECT,
            };
            let mut response = reply::own(status);
            response.headers_mut().insert(header::LOCATION, text(location.into_owned()));
            Some(response)
        })
    }
}
