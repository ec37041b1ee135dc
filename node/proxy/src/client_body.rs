//! The body of a client's request, which takes care of its own rest if nobody reads it.

use crate::activity::Activity;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// For how long the rest of an upload of HTTP/2 is read. The client has long had the response by
/// then.
const DISCARD: Duration = Duration::from_secs(5);

/// hyper resets a stream of HTTP/2 whose body is dropped, right behind the response. That is
/// allowed, but curl and others then report an error in place of the status. So the reset is put
/// off, and most clients stop on their own.
pub(crate) struct ClientBody {
    /// It is taken only by `drop`.
    body: Option<Incoming>,
    /// The activity of the client's connection, if that speaks HTTP/2 and the request has a body.
    activity: Option<Arc<Activity>>,
}

impl ClientBody {
    pub(crate) fn new(body: Incoming, is_http2: bool, activity: &Arc<Activity>) -> Self {
        let has_body = !body.is_end_stream();
        if !is_http2 {
            activity.set_unread_body(has_body);
        }
        Self { body: Some(body), activity: (is_http2 && has_body).then(|| Arc::clone(activity)) }
    }
}

impl Drop for ClientBody {
    fn drop(&mut self) {
        if let Some(activity) = self.activity.take()
            && let Some(body) = self.body.take().filter(|body| !body.is_end_stream())
            && activity.begin_discarding()
        {
            drop(shoal_spawn::spawn(discard(body, activity)));
        }
    }
}

async fn discard(mut body: Incoming, activity: Arc<Activity>) {
    let reading = async {
        while let Some(Ok(_)) =
            std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
        {
            tokio::task::coop::consume_budget().await;
        }
    };
    let _ended = tokio::time::timeout(DISCARD, reading).await;
    activity.end_discarding();
}

impl Body for ClientBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let body = self.get_mut().body.as_mut();
        body.map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}
