//! The body of a client's request. If it is dropped unread, it discards the rest of the upload.

use crate::activity::Activity;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// How long the rest of an HTTP/2 upload is read and discarded. The client has received the
/// response long before this time is up.
const DISCARD: Duration = Duration::from_secs(5);

/// If the body of an HTTP/2 request is dropped, hyper resets the stream right after the response.
/// That is allowed, but curl and other clients then report an error instead of the status. So the
/// reset is delayed, and most clients stop uploading in the meantime.
pub(crate) struct ClientBody {
    /// Always `Some`, until `drop` takes it.
    body: Option<Incoming>,
    /// The activity tracker of the client's connection. Set only for an HTTP/2 request that has a
    /// body.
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
