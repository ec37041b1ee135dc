//! Assigns each routed request an id, which is passed to the task and appears in the error page and
//! the failure record.

use crate::headers::{self, text};
use crate::reply::Content;
use hyper::header::{Entry, HeaderName};
use hyper::{HeaderMap, Response};
use shoal_model::route::failed_requests::RequestId;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const SHOAL_REQUEST_ID: HeaderName = HeaderName::from_static("x-shoal-request-id");
/// The placeholder for the id in a route's custom pages.
const PLACEHOLDER: &str = "{request_id}";

/// Makes ids from a counter and a random key. That takes no system call, and an id does not tell a
/// client how many requests there were.
#[derive(Default)]
pub(crate) struct RequestIds {
    key: RandomState,
    count: AtomicU64,
}

impl RequestIds {
    /// Adds a new id to the headers of a request. If the client sent its own id, that header is
    /// kept, since some callers sign it, and the new id goes into another header.
    pub(crate) fn assign(&self, headers: &mut HeaderMap) -> RequestId {
        let count = self.count.fetch_add(2, Relaxed);
        let [high, low] = [count, count + 1].map(|half| u128::from(self.key.hash_one(half)));
        let id = RequestId::from_bits(high << 64 | low);
        let value = text(id.to_string());
        if let Entry::Vacant(entry) = headers.entry(REQUEST_ID) {
            entry.insert(value);
        } else {
            headers.insert(SHOAL_REQUEST_ID, value);
        }
        id
    }
}

/// Reports the id of a failed request to the client. A body that comes from a task is not changed.
pub(crate) fn show(id: RequestId, response: &mut Response<Content>) {
    if response.status().as_u16() < 400 {
        return;
    }
    response.headers_mut().entry(REQUEST_ID).or_insert_with(|| text(id.to_string()));
    let is_html = headers::media_type(response.headers()) == "text/html";
    let Content::Own(Some(body)) = response.body_mut() else { return };
    let shown = match str::from_utf8(body) {
        Ok(words) if !is_html => format!("{words}Request id: {id}\n"),
        Ok(page) if page.contains(PLACEHOLDER) => page.replace(PLACEHOLDER, &id.to_string()),
        _ => return,
    };
    *body = shown.into();
}
