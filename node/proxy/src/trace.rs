//! Decides whether a request gets a [record](FailedRequest), and with which cause.
//!
//! A request that succeeds allocates nothing here, and takes no lock that others share.

use crate::course::Course;
use crate::headers::media_type;
use crate::reply::Content;
use crate::shared::Shared;
use crate::table::Route;
use hyper::{Method, Request, Response, Uri, header};
use shoal_model::route::failed_requests::{Cause, FailedRequest, RequestId, SLOW_AFTER};
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant, SystemTime};

/// How long a client must have waited for an abandoned request to be recorded. A client that leaves
/// sooner has probably just navigated away.
const PATIENCE_MIN: Duration = Duration::from_secs(1);

/// Traces one routed request until the end of its response. The failure record, if any, is created
/// on drop.
pub(crate) struct Trace {
    id: RequestId,
    pub(crate) course: Course,
    shared: Arc<Shared>,
    route: Arc<Route>,
    method: Method,
    uri: Uri,
    started: Instant,
    /// Whether the response is a stream, which may be idle for a long time and may be ended by
    /// either side.
    is_stream: bool,
    status: Option<u16>,
    /// The cause of the failure, and how long after the start of the request it occurred.
    outcome: Option<(Cause, Duration)>,
    /// When the proxy started to wait for the task to send more of a page.
    stalled_at: Option<Instant>,
}

impl Trace {
    pub(crate) fn begin<B>(
        shared: &Arc<Shared>,
        route: &Arc<Route>,
        request: &Request<B>,
        id: RequestId,
        started: Instant,
    ) -> Self {
        Self {
            id,
            course: Course::default(),
            shared: Arc::clone(shared),
            route: Arc::clone(route),
            method: request.method().clone(),
            uri: request.uri().clone(),
            started,
            is_stream: media_type(request.headers()).starts_with("application/grpc")
                || request
                    .headers()
                    .get(header::ACCEPT)
                    .is_some_and(|it| it == "text/event-stream"),
            status: None,
            outcome: None,
            stalled_at: None,
        }
    }

    /// Records the response head, which arrived `time` after the start of the request.
    pub(crate) fn answered(&mut self, response: &Response<Content>, time: Duration) {
        let status = response.status().as_u16();
        self.status = Some(status);
        self.is_stream |= status < 200
            || matches!(response.body(), Content::Relayed(_, lease) if lease.is_endless());
        let is_admitted = self.course.notes().is_admitted;
        let held_until = self.course.notes().held_until;
        let cause = match (status, response.body()) {
            (..400, _) if time < SLOW_AFTER || self.is_stream => return,
            (..400, _) if self.waited() < SLOW_AFTER => return,
            (..400, _) if held_until.is_some_and(|at| at > self.started + time / 2) => Cause::Held,
            (..400, _) => Cause::Slow,
            (_, Content::Relayed(..)) if is_admitted => Cause::TaskAnswered,
            (..500, Content::Relayed(..)) | (401, _) => Cause::LoginRefused,
            (403 | 404, _) => Cause::NotAllowed,
            (413, _) => Cause::BodyTooLarge,
            (429, _) => Cause::RateLimited,
            (..500, _) => Cause::BadRequest,
            _ => self.why_unanswered(),
        };
        self.outcome = Some((cause, time));
    }

    /// Records the result of polling the response body. `is_page` means that the body is useful
    /// only when it is complete.
    pub(crate) fn note<T>(&mut self, polled: &Poll<Option<io::Result<T>>>, is_page: bool) {
        let is_stalled = is_page && polled.is_pending();
        self.stalled_at = is_stalled.then(|| self.stalled_at.unwrap_or_else(Instant::now));
        if matches!(polled, Poll::Ready(Some(Err(_))))
            && !self.is_stream
            && self.status.is_some_and(|status| status < 400)
        {
            self.outcome = Some((Cause::BrokenBody, self.started.elapsed()));
        }
    }

    /// Returns how long the client has waited for the response head, excluding the time of its own
    /// upload.
    fn waited(&mut self) -> Duration {
        let upload = self.course.notes().upload.as_ref();
        upload.and_then(|upload| upload.waited()).unwrap_or_else(|| self.started.elapsed())
    }

    /// Returns why the client got no response from a task. The task that caused the failure is
    /// recorded as the request's task.
    fn why_unanswered(&mut self) -> Cause {
        let notes = self.course.notes();
        if self.route.options.is_broken || self.route.redirects.is_none() {
            Cause::BrokenRoute
        } else if !notes.is_admitted {
            Cause::LoginUnavailable
        } else if self.route.stopped.is_some() {
            Cause::Stopped
        } else if let Some((cause, task)) = notes.fault.take() {
            notes.task = Some(task);
            cause
        } else if notes.task.is_some() {
            Cause::InvalidAnswer
        } else {
            Cause::NoTask
        }
    }

    /// What the client was still waiting for, if it disconnects now.
    fn why_abandoned(&mut self) -> Option<Cause> {
        let waited = match self.status {
            Some(_) => self.stalled_at?.elapsed(),
            None => self.waited(),
        };
        if waited < PATIENCE_MIN {
            None
        } else if self.course.notes().task.is_some() {
            (!self.is_stream).then_some(Cause::GaveUp)
        } else {
            Some(self.why_unanswered())
        }
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        let abandoned = self.why_abandoned().map(|cause| (cause, self.started.elapsed()));
        let Some((cause, time)) = abandoned.or(self.outcome) else { return };
        let task = self.course.notes().task.as_deref();
        let source = &self.route.source;
        let record = FailedRequest {
            id: self.id,
            at: (SystemTime::now() - self.started.elapsed()).into(),
            duration_ms: time.as_millis() as u64,
            route: self.route.key.to_string(),
            service_id: source.service_id,
            service: source.service_name.clone(),
            method: self.method.to_string(),
            path: (!source.options.hides_paths).then(|| self.uri.path().to_owned()),
            status: self.status,
            cause,
            task_id: task.map(|task| task.id),
            node_id: task.and_then(|task| task.node_id),
            version: task.map(|task| task.version),
            repeats: 0,
            others: 0,
        };
        self.shared.failures.add(record.checked());
    }
}
