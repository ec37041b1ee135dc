//! The body of a response on its way to the client.

use crate::access_log::Entry;
use crate::activity::Open;
use crate::headers;
use crate::limits::Place;
use crate::task::Lease;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Response, StatusCode, Version};
use std::pin::Pin;
use std::task::{Context, Poll};

pub(crate) enum Content {
    Own(Option<Bytes>),
    Relayed(Incoming, Lease),
}

/// What lasts from a request's head to the end of its response.
pub(crate) struct Ticket {
    pub(crate) open: Open,
    /// A request that finds none is refused.
    pub(crate) place: Option<Place>,
    pub(crate) entry: Option<Box<Entry>>,
    /// What forward authentication has set when it admitted the request.
    pub(crate) cookies: Vec<HeaderValue>,
}

pub(crate) struct Reply {
    pub(crate) content: Content,
    pub(crate) ticket: Ticket,
}

pub(crate) fn text(status: StatusCode, text: String) -> Response<Content> {
    let mut response = Response::new(Content::Own(Some(text.into())));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

/// An answer of the proxy itself. It tells strangers nothing about the cluster.
pub(crate) fn own(status: StatusCode) -> Response<Content> {
    let mut response = text(status, format!("{status}\n"));
    if status == StatusCode::UNAUTHORIZED {
        let challenge = HeaderValue::from_static("Basic realm=\"restricted\", charset=\"UTF-8\"");
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// The answer of a service that is scaled to zero. No cache may keep it beyond that.
pub(crate) fn stopped(page: &Bytes) -> Response<Content> {
    let mut response = own(StatusCode::SERVICE_UNAVAILABLE);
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
    if is_endless(response.headers()) {
        lease.stop_awaiting();
    }
    headers::strip_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(|body| Content::Relayed(body, lease)))
}

/// Whether the response is a stream of events or of pictures. It never ends by itself, and its client asks again.
fn is_endless(headers: &HeaderMap) -> bool {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let media_type = value.and_then(|value| value.split(';').next()).unwrap_or_default().trim();
    ["text/event-stream", "multipart/x-mixed-replace"]
        .iter()
        .any(|endless| media_type.eq_ignore_ascii_case(endless))
}

impl Body for Reply {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Self { content, ticket } = self.get_mut();
        let polled = match content {
            Content::Own(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Content::Relayed(body, lease) => {
                let mut polled = Pin::new(&mut *body).poll_frame(context);
                if let (Poll::Pending, Some(link)) = (&polled, &mut lease.link) {
                    link.drive(context);
                    polled = Pin::new(body).poll_frame(context);
                }
                polled
            }
        };
        match &polled {
            Poll::Pending => ticket.open.starved(),
            Poll::Ready(_) => ticket.open.delivered(),
        }
        if let (Some(entry), Poll::Ready(Some(Ok(frame)))) = (&mut ticket.entry, &polled) {
            entry.line.bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            Content::Own(bytes) => bytes.is_none(),
            Content::Relayed(body, _) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.content {
            Content::Own(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            Content::Relayed(body, _) => body.size_hint(),
        }
    }
}
