//! The responses for clients: the proxy's own, and those that it relays from tasks.

use crate::access_log::Entry;
use crate::activity::Open;
use crate::headers;
use crate::limits::Permit;
use crate::link::BUFFER_BYTES;
use crate::task::Lease;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode, Version};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// For how long a request waits for a body that nobody needs.
const DRAIN: Duration = Duration::from_secs(1);

pub(crate) enum Content {
    Own(Option<Bytes>),
    Relayed(Incoming, Lease),
}

/// What lasts from a request's head to the end of its response.
pub(crate) struct Ticket {
    pub(crate) open: Open,
    /// The request's permit under the limit on requests. A request that gets none is refused.
    pub(crate) permit: Option<Permit>,
    pub(crate) entry: Option<Box<Entry>>,
    /// What forward authentication has set when it admitted the request.
    pub(crate) cookies: Vec<HeaderValue>,
    /// The request has passed the logins of its route.
    pub(crate) is_admitted: bool,
}

pub(crate) fn text(status: StatusCode, text: String) -> Response<Content> {
    let mut response = Response::new(Content::Own(Some(text.into())));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// An answer of the proxy itself. It tells clients nothing about the cluster.
pub(crate) fn own(status: StatusCode) -> Response<Content> {
    let mut response = text(status, format!("{status}\n"));
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"restricted\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// A page in HTML, or the proxy's own text if it is empty. No cache may keep it beyond the trouble
/// that it tells of.
pub(crate) fn page(status: StatusCode, page: &Bytes) -> Response<Content> {
    let mut response = text(status, format!("{status}\n"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if !page.is_empty() {
        *response.body_mut() = Content::Own(Some(page.clone()));
        let html = HeaderValue::from_static("text/html; charset=utf-8");
        response.headers_mut().insert(header::CONTENT_TYPE, html);
    }
    response
}

/// A backend's response, to be framed anew.
pub(crate) fn relayed(
    mut response: Response<Incoming>,
    mut lease: Lease,
) -> Result<Response<Content>, StatusCode> {
    if response.status().is_informational() || !headers::is_plainly_framed(response.headers()) {
        return Err(StatusCode::BAD_GATEWAY);
    }
    if headers::is_endless(response.headers()) {
        lease.stop_awaiting();
    }
    let status = response.status();
    // A task that closes with an upload unread sends a reset. If only the close ends its refusal,
    // that is no failure.
    lease.ends_anyhow = status.as_u16() >= 300
        && response.version() != Version::HTTP_2
        && response.body().size_hint().exact().is_none()
        && !response.headers().contains_key(header::TRANSFER_ENCODING);
    // A short body fits into the buffers, and so occupies no worker.
    lease.is_watched = lease.is_watched
        && response.body().size_hint().exact().is_none_or(|length| length > BUFFER_BYTES as u64);
    lease.set_unread(true);
    headers::strip_hop_by_hop(response.headers_mut());
    headers::settle_length(response.headers_mut(), status);
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(|body| Content::Relayed(body, lease)))
}

/// Reads a short body that nobody needs to its end, since only then the connection can carry the
/// next request.
pub(crate) async fn drain(mut body: Incoming, mut lease: Lease) {
    let Some(link) = &mut lease.link else { return };
    let reading = async {
        let mut bytes = 0;
        while bytes <= BUFFER_BYTES
            && let Some(Ok(frame)) =
                std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
        {
            bytes += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    let _ended = tokio::time::timeout(DRAIN, link.driving(reading)).await;
}

impl Content {
    pub(crate) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self {
            Self::Own(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Self::Relayed(body, lease) => {
                let mut polled = Pin::new(&mut *body).poll_frame(context);
                if let (Poll::Pending, Some(link)) = (&polled, &mut lease.link) {
                    link.drive(context);
                    polled = Pin::new(body).poll_frame(context);
                }
                lease.set_unread(polled.is_ready());
                let polled =
                    polled.map(|frame| frame.filter(|frame| frame.is_ok() || !lease.ends_anyhow));
                polled.map_err(io::Error::other)
            }
        }
    }
}
