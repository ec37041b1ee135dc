//! Drains the body of a request that is answered before its body was read completely.
//!
//! Otherwise a client that can't send the rest of its request would report that write error instead
//! of our response.

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use shoal_spawn::JoinHandle;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// How long a response is delayed while the rest of its request is read.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(10);
/// How long the rest of a request is read. Reading continues well after the response is sent,
/// because a client reports a failed write even if the response arrived just before.
const REST_TIME_MAX: Duration = Duration::from_secs(60);
/// A client that sends nothing for this long is assumed to have abandoned the rest of its request.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The task that drains the part of a request that its handler left unread.
#[derive(Clone, Default)]
pub(crate) struct Rest(Arc<Mutex<Option<JoinHandle<()>>>>);

impl Rest {
    /// Lets a handler read the body. The remainder is drained when the handler drops the body.
    pub(crate) fn watch(&self, body: Incoming, stopping: &CancellationToken) -> Body {
        Body::new(Upload { body: Some(body), rest: self.clone(), stopping: stopping.clone() })
    }

    /// Waits, with a timeout, until the rest of a body that the handler has dropped is drained.
    pub(crate) async fn taken(&self) {
        let reading = self.0.lock().take();
        if let Some(reading) = reading {
            // The handler's response is sent whether or not the reading has finished.
            drop(timeout(ANSWER_DELAY_MAX, reading).await);
        }
    }
}

struct Upload {
    /// The request's body. `None` once it has ended.
    body: Option<Incoming>,
    rest: Rest,
    stopping: CancellationToken,
}

impl HttpBody for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(body).poll_frame(context);
        if matches!(polled, Poll::Ready(None | Some(Err(_)))) {
            self.body = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let none = || SizeHint::with_exact(0);
        self.body.as_ref().map_or_else(none, Incoming::size_hint)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let left = self.body.take().filter(|body| !body.is_end_stream());
        let (Some(body), Ok(runtime)) = (left, tokio::runtime::Handle::try_current()) else {
            return;
        };
        let stopping = self.stopping.clone();
        let reading = shoal_spawn::spawn_on(&runtime, async move {
            tokio::select! {
                () = read(body) => {}
                () = tokio::time::sleep(REST_TIME_MAX) => {}
                () = stopping.cancelled() => {}
            }
        });
        *self.rest.0.lock() = Some(reading);
    }
}

async fn read(mut body: Incoming) {
    while let Ok(Some(Ok(_))) = timeout(SILENCE_MAX, body.frame()).await {}
}
