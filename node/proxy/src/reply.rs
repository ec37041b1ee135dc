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

/// Timeout for reading and discarding a response body that is not needed.
const DRAIN: Duration = Duration::from_secs(1);

pub(crate) enum Content {
    Own(Option<Bytes>),
    Relayed(Incoming, Lease),
}

/// Per-request state that lives from the request's head to the end of its response.
pub(crate) struct Ticket {
    pub(crate) open: Open,
    /// The request's permit under the limit on requests. A request that gets none is refused.
    pub(crate) permit: Option<Permit>,
    pub(crate) entry: Option<Box<Entry>>,
    /// The cookies that the forward authentication server set when it admitted the request.
    pub(crate) cookies: Vec<HeaderValue>,
    /// Whether the request has passed its route's authentication.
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

/// Builds a response from the proxy itself. It reveals nothing about the cluster to clients.
pub(crate) fn own(status: StatusCode) -> Response<Content> {
    let mut response = text(status, format!("{status}\n"));
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"restricted\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Builds a response with an HTML page, or with the proxy's own text if `page` is empty. Caches
/// must not keep it beyond the problem that it reports.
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

/// Converts a backend's response for the client. The body is re-framed.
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
    // A task that closes the connection without reading an upload sends a reset. If the task's
    // refusal is delimited only by the close, that reset is not a failure.
    lease.ends_anyhow = status.as_u16() >= 300
        && response.version() != Version::HTTP_2
        && response.body().size_hint().exact().is_none()
        && !response.headers().contains_key(header::TRANSFER_ENCODING);
    // A short body fits into the buffers, so a slow client can't tie up one of the task's workers
    // with it.
    lease.is_watched = lease.is_watched
        && response.body().size_hint().exact().is_none_or(|length| length > BUFFER_BYTES as u64);
    lease.set_unread(true);
    headers::strip_hop_by_hop(response.headers_mut());
    headers::settle_length(response.headers_mut(), status);
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(|body| Content::Relayed(body, lease)))
}

/// Reads and discards a short response body, because the connection can be reused only after the
/// body has been read completely.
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
