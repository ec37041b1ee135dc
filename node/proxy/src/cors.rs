//! CORS: tells browsers which other origins may use a route (the Fetch standard, section 3.3). Does
//! no I/O.
//!
//! *Invariant:* if the allowed origin is `*`, the requester's own origin is never echoed, so `*`
//! never lets a page send credentials.

use crate::headers::{self, text};
use crate::reply::Content;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Response};
use regex::{Regex, RegexBuilder};
use shoal_model::route::RegexRedirect;
use shoal_model::route::options::{Cors, Stage};

/// Longer origins are not matched against a regular expression, since a host name has at most 253
/// bytes.
const ORIGIN_BYTES_MAX: usize = 512;

/// The rules of one route.
pub(crate) struct CorsRules {
    source: Cors,
    patterns: Vec<Regex>,
    methods: Option<HeaderValue>,
    headers: Option<HeaderValue>,
    exposed_headers: Option<HeaderValue>,
}

impl CorsRules {
    /// Compiles the rules. Returns `None` if a regular expression can't be compiled.
    pub(crate) fn compile(cors: &Cors) -> Option<Self> {
        let compile = |pattern: &String| {
            RegexBuilder::new(pattern).size_limit(RegexRedirect::COMPILED_BYTES_MAX).build().ok()
        };
        let list = |items: &[String]| (!items.is_empty()).then(|| text(items.join(",")));
        Some(Self {
            patterns: cors.origin_patterns.iter().map(compile).collect::<Option<_>>()?,
            methods: list(&cors.methods),
            headers: list(&cors.headers),
            exposed_headers: list(&cors.exposed_headers),
            source: cors.clone(),
        })
    }

    /// Returns the response to a preflight request, if the request is one and the rules apply at
    /// this `stage`. [`Self::mark`] completes the response.
    pub(crate) fn preflight(&self, stage: Stage, head: &Parts) -> Option<Response<Content>> {
        let is_due = stage == self.source.stage && head.method == Method::OPTIONS;
        head.headers.get(header::ORIGIN).filter(|_| is_due)?;
        head.headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?;
        let asked =
            |name: HeaderName| head.headers.get(name).filter(|_| !self.source.is_from_labels);
        let methods = self.methods.as_ref().or(asked(header::ACCESS_CONTROL_REQUEST_METHOD));
        let names = self.headers.as_ref().or(asked(header::ACCESS_CONTROL_REQUEST_HEADERS));
        let mut response = Response::new(Content::Own(None));
        for (name, value) in [
            (header::ACCESS_CONTROL_ALLOW_METHODS, methods.cloned()),
            (header::ACCESS_CONTROL_ALLOW_HEADERS, names.cloned()),
            (header::ACCESS_CONTROL_MAX_AGE, self.source.max_age_s.map(HeaderValue::from)),
        ] {
            response.headers_mut().extend(value.map(|value| (name, value)));
        }
        Some(response)
    }

    /// The value of `Access-Control-Allow-Origin` for a request with these headers.
    pub(crate) fn grant(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let origin = request.get(header::ORIGIN);
        let name = origin.and_then(|origin| origin.to_str().ok()).unwrap_or_default();
        match self.source.origins.iter().find(|allowed| *allowed == "*" || *allowed == name) {
            Some(allowed) if allowed == "*" => Some(HeaderValue::from_static("*")),
            Some(_) => origin.cloned(),
            None if name.len() > ORIGIN_BYTES_MAX => None,
            None => {
                origin.filter(|_| self.patterns.iter().any(|regex| regex.is_match(name))).cloned()
            }
        }
    }

    /// Adds the headers to a response. `granted` is the result of [`Self::grant`] for its request.
    pub(crate) fn mark(&self, granted: Option<HeaderValue>, response: &mut HeaderMap) {
        let source = &self.source;
        if !source.is_from_labels {
            response.remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
            response.remove(header::ACCESS_CONTROL_ALLOW_CREDENTIALS);
        }
        // A cache must not serve a response for one origin, or for a request without an origin, to
        // a different origin.
        if source.origins != ["*"] {
            headers::vary(response, "Origin");
        }
        if let Some(granted) = granted {
            response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, granted);
        } else if !source.is_from_labels {
            return;
        }
        if source.allows_credentials {
            response
                .insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        if let Some(exposed) = &self.exposed_headers {
            response.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
        }
    }
}
