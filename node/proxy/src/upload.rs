//! The body of a request on its way to a backend.

use crate::activity::Activity;
use crate::client_body::ClientBody;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use hyper::{Method, Request, StatusCode, header};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::Sleep;

/// The progress of an upload, shared with the code that waits for the response.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) has_moved: AtomicBool,
    /// The status to respond with if the upload failed through the client's fault.
    pub(crate) refusal: OnceLock<StatusCode>,
    /// Whether the task is ready for more of the body, and is waiting for the client to send it.
    awaits_client: AtomicBool,
    moved_at: Mutex<Option<Instant>>,
}

impl Progress {
    /// How long the upload has been waiting for the task; zero while it waits for the client.
    /// Returns `None` if reading from the client has not started yet.
    pub(crate) fn waited(&self) -> Option<Duration> {
        if self.awaits_client.load(Relaxed) {
            return Some(Duration::ZERO);
        }
        self.moved_at.lock().as_ref().map(Instant::elapsed)
    }
}

/// The body of a request that is sent to a task. The default is an empty body.
#[derive(Default)]
pub(crate) struct Upload(Option<Box<Flow>>);

pub(crate) struct Rules {
    pub(crate) bytes_max: u64,
    pub(crate) silence: Duration,
    pub(crate) is_http2: bool,
}

struct Flow {
    body: ClientBody,
    /// The wait for the task's `100 Continue`. The body is not read until this future completes.
    consent: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// The first chunk of the body, if [`drop_if_empty`] has already read it.
    first: Option<Bytes>,
    rules: Rules,
    bytes: u64,
    timer: Option<Pin<Box<Sleep>>>,
    progress: Arc<Progress>,
    activity: Arc<Activity>,
}

impl Upload {
    pub(crate) fn new(body: ClientBody, rules: Rules, activity: &Arc<Activity>) -> Self {
        Self((!body.is_end_stream()).then(|| {
            let progress = Arc::default();
            let activity = Arc::clone(activity);
            Box::new(Flow {
                body,
                consent: None,
                first: None,
                rules,
                bytes: 0,
                timer: None,
                progress,
                activity,
            })
        }))
    }

    /// Returns the upload's shared progress, or `None` if there is no body.
    pub(crate) fn progress(&self) -> Option<Arc<Progress>> {
        self.0.as_ref().map(|flow| Arc::clone(&flow.progress))
    }
}

/// Delays the body until the task sends `100 Continue`, or for at most `patience`. hyper tells the
/// client to continue only when the body is first read, so a client that the task refuses uploads
/// nothing.
pub(crate) fn await_consent(request: &mut Request<Upload>, patience: Duration) {
    let Some(flow) = &mut request.body_mut().0 else { return };
    let consent = Arc::new(Notify::new());
    let awaited = Arc::clone(&consent);
    flow.consent = Some(Box::pin(async move {
        let _given = tokio::time::timeout(patience, awaited.notified()).await;
    }));
    hyper::ext::on_informational(request, move |response| {
        if response.status() == StatusCode::CONTINUE {
            consent.notify_one();
        }
    });
}

/// Whether an HTTP/2 request would be forwarded with chunked encoding, although its method rarely
/// has a body. Some clients end every stream with an empty frame. Many servers reject a chunked
/// `GET`, or misread its last chunk as the next request.
pub(crate) fn may_be_empty(request: &Request<Upload>) -> bool {
    request.body().0.as_ref().is_some_and(|flow| flow.rules.is_http2)
        && !matches!(*request.method(), Method::POST | Method::PUT | Method::PATCH)
        && request.headers().contains_key(header::TRANSFER_ENCODING)
}

/// Removes the body if it ends within `patience` without any data. The error is the status for a
/// broken body.
pub(crate) async fn drop_if_empty(
    request: &mut Request<Upload>,
    patience: Duration,
) -> Result<(), StatusCode> {
    let Some(flow) = &mut request.body_mut().0 else { return Ok(()) };
    let first_bytes = std::future::poll_fn(|context| {
        loop {
            match ready!(flow.poll_data(context)) {
                Ok(Some(data)) if data.is_empty() => {}
                other => return Poll::Ready(other),
            }
        }
    });
    let Ok(first) = tokio::time::timeout(patience, first_bytes).await else { return Ok(()) };
    flow.first = first?;
    if flow.first.is_none() {
        *request.body_mut() = Upload::default();
        request.headers_mut().remove(header::TRANSFER_ENCODING);
    }
    Ok(())
}

impl Flow {
    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, StatusCode>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Ok(Some(first)));
        }
        if let Some(consent) = &mut self.consent {
            ready!(consent.as_mut().poll(context));
            self.consent = None;
        }
        let polled = Pin::new(&mut self.body).poll_frame(context);
        self.progress.awaits_client.store(polled.is_pending(), Relaxed);
        let Poll::Ready(frame) = polled else {
            let silence = self.rules.silence;
            let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(silence)));
            return timer.as_mut().poll(context).map(|()| Err(StatusCode::REQUEST_TIMEOUT));
        };
        self.timer = None;
        self.progress.has_moved.store(true, Relaxed);
        *self.progress.moved_at.lock() = Some(Instant::now());
        self.activity.moved();
        Poll::Ready(match frame {
            // After some stream resets, hyper ends a body without an error. The backend must not
            // mistake the partial body for a complete one.
            None if self.rules.is_http2 && !self.body.is_end_stream() => {
                Err(StatusCode::BAD_REQUEST)
            }
            None => Ok(None),
            Some(Err(_)) => Err(StatusCode::BAD_REQUEST),
            // Trailers are dropped, because some backends merge them into the headers, which would
            // bypass the proxy's header checks.
            Some(Ok(frame)) => {
                let data = frame.into_data().ok();
                self.bytes += data.as_ref().map_or(0, Bytes::len) as u64;
                if self.bytes > self.rules.bytes_max {
                    Err(StatusCode::PAYLOAD_TOO_LARGE)
                } else {
                    Ok(data)
                }
            }
        })
    }
}

/// The error that aborts a request to a task. The status for the client is recorded in the upload's
/// `Progress`.
#[derive(Debug, thiserror::Error)]
#[error("the client's request body was refused")]
pub(crate) struct BodyRefused;

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyRefused;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let Some(flow) = &mut self.get_mut().0 else { return Poll::Ready(None) };
        let data = ready!(flow.poll_data(context)).map_err(|status| {
            flow.progress.refusal.get_or_init(|| status);
            BodyRefused
        });
        if data.as_ref().is_ok_and(|data| data.is_none() || flow.body.is_end_stream()) {
            flow.activity.set_unread_body(false);
        }
        Poll::Ready(data.map(|data| data.map(Frame::data)).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|flow| !flow.rules.is_http2 && flow.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or(SizeHint::with_exact(0), |flow| flow.body.size_hint())
    }
}
