//! The headers that a route sets in its requests, or removes from them. Does no I/O.

use crate::headers::remove_aliases;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use shoal_model::route::options::{RequestHeader, Stage, is_framing_header};

/// The request headers that one route sets. An empty value removes the header.
#[derive(Default)]
pub(crate) struct RequestHeaders(Vec<(Stage, HeaderName, HeaderValue)>);

impl RequestHeaders {
    /// Parses the configured headers. Returns `None` if one of them is invalid, or may not be
    /// changed.
    pub(crate) fn compile(all: &[RequestHeader]) -> Option<Self> {
        let compile = |given: &RequestHeader| {
            let name = given.name.parse::<HeaderName>().ok()?;
            let value = given.value.parse::<HeaderValue>().ok()?;
            let is_needed = name == header::HOST && value.is_empty();
            (!is_needed && !is_framing_header(&given.name)).then_some((given.stage, name, value))
        };
        all.iter().map(compile).collect::<Option<_>>().map(Self)
    }

    /// Sets the route's headers for this stage. The task trusts them, so the client's headers of
    /// those names are first removed, in every spelling.
    pub(crate) fn set(&self, stage: Stage, headers: &mut HeaderMap) {
        let chosen = || self.0.iter().filter(|(own, ..)| *own == stage);
        for (_, name, _) in chosen() {
            remove_aliases(headers, std::slice::from_ref(name));
        }
        for (_, name, value) in chosen().filter(|(.., value)| !value.is_empty()) {
            headers.insert(name, value.clone());
        }
    }

    /// Returns the value that the route sets for this header.
    pub(crate) fn get(&self, name: &HeaderName) -> Option<&HeaderValue> {
        self.0.iter().rfind(|(_, own, _)| own == name).map(|(.., value)| value)
    }
}
