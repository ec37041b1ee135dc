//! Gets one request to some task of a service: choosing, holding, and repeating what is safe to repeat.

use crate::limits::Limits;
use crate::link::{Kind, Link, Sent};
use crate::service::Service;
use crate::task::{Lease, Task};
use crate::upload::{Progress, Upload};
use hyper::body::{Body, Incoming};
use hyper::{Method, Request, Response, StatusCode};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often a request is sent at most. It may be what makes the tasks crash.
const SENDINGS_MAX: u32 = 3;
/// Between two rounds over all tasks.
const PAUSE: Duration = Duration::from_millis(250);
const AVOID_REFUSING: Duration = Duration::from_secs(1);
/// Each new attempt delays some requests, so this is about as long as the managers need to notice a dead node.
const AVOID_SILENT: Duration = Duration::from_secs(15);

pub(crate) struct Exchange<'a> {
    pub(crate) service: &'a Service,
    pub(crate) kind: Kind,
    pub(crate) sticky: Option<&'a [u8]>,
    pub(crate) limits: &'a Limits,
}

impl Exchange<'_> {
    /// The lease must be kept, and its link driven, for as long as the response's body is read.
    pub(crate) async fn run(
        &self,
        mut request: Request<Upload>,
    ) -> Result<(Response<Incoming>, Lease), StatusCode> {
        let progress = request.body().progress();
        let is_repeatable = progress.is_none()
            && matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        let (mut tried, mut sendings) = (Vec::new(), 0);
        loop {
            let (mut lease, mut link, is_reused) =
                self.reach(&mut tried, is_repeatable, sendings == 0).await?;
            sendings += 1;
            let mut spare = (is_repeatable && sendings < SENDINGS_MAX).then(|| copy(&request));
            link.set_hasty(spare.is_some());
            let sent = self.answer(&mut link, request, progress.as_deref()).await;
            let mut error = match sent {
                Some(Ok(response)) => {
                    lease.task.count(response.status().is_server_error());
                    if response.body().size_hint().exact().is_none()
                        || response.status().is_informational()
                    {
                        link.set_hasty(false);
                    }
                    lease.link = Some(link);
                    return Ok((response, lease));
                }
                Some(Err(error)) => Some(error),
                None => None,
            };
            if let Some(refusal) = progress.as_ref().and_then(|progress| progress.refusal.get()) {
                return Err(*refusal);
            }
            let Some(error) = &mut error else {
                lease.task.count(true);
                return Err(StatusCode::GATEWAY_TIMEOUT);
            };
            let is_silent = is_timeout(error.error());
            if is_silent {
                lease.task.avoid(AVOID_SILENT);
            }
            spare = error.take_message().filter(|_| sendings < SENDINGS_MAX).or(spare);
            // A task may close an idle connection at any time, which is no fault.
            if spare.is_none() || is_silent || !is_reused {
                lease.task.count(true);
                tried.push(Arc::clone(&lease.task));
            }
            request = spare.filter(|_| !error.error().is_parse()).ok_or(StatusCode::BAD_GATEWAY)?;
        }
    }

    /// Finds a connection to a task, and says whether it has been used before. Waits while there is none.
    async fn reach(
        &self,
        tried: &mut Vec<Arc<Task>>,
        is_repeatable: bool,
        may_reuse: bool,
    ) -> Result<(Lease, Link, bool), StatusCode> {
        let mut deadline = None;
        loop {
            let lease = self.service.choose(self.sticky, tried);
            let idle = lease.as_ref().and_then(|lease| lease.idle_link(self.kind, is_repeatable));
            let lease = match (lease, idle.filter(|_| may_reuse)) {
                (Some(lease), Some(link)) => return Ok((lease, link, true)),
                (lease, _) => lease,
            };
            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + self.limits.hold)
            {
                let has_tasks = !self.service.tasks().is_empty();
                return Err(if has_tasks {
                    StatusCode::BAD_GATEWAY
                } else {
                    StatusCode::SERVICE_UNAVAILABLE
                });
            }
            let Some(lease) = lease else {
                tried.clear();
                let _paused = Box::pin(timeout(PAUSE, self.service.changed())).await;
                continue;
            };
            let connecting = Link::connect((lease.task.address, self.kind.port).into(), self.kind);
            // Boxed, so that the future of every request is not as large as this rare one.
            match Box::pin(timeout(self.limits.connect, connecting)).await {
                Ok(Ok(link)) => return Ok((lease, link, false)),
                Ok(Err(_)) => lease.task.avoid(AVOID_REFUSING),
                Err(_) => lease.task.avoid(AVOID_SILENT),
            }
            tried.push(Arc::clone(&lease.task));
        }
    }

    /// `None` if the backend neither answers nor takes more of the body.
    async fn answer(
        &self,
        link: &mut Link,
        request: Request<Upload>,
        progress: Option<&Progress>,
    ) -> Option<Sent> {
        let mut sending = std::pin::pin!(link.send(request));
        loop {
            match timeout(self.limits.answer, &mut sending).await {
                Ok(sent) => return Some(sent),
                Err(_) if progress.is_some_and(|it| it.has_moved.swap(false, Relaxed)) => {}
                Err(_) => return None,
            }
        }
    }
}

fn copy(request: &Request<Upload>) -> Request<Upload> {
    let mut copy = Request::new(Upload::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    copy
}

fn is_timeout(error: &hyper::Error) -> bool {
    use std::io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    let cause =
        std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<std::io::Error>());
    cause.is_some_and(|cause| {
        matches!(cause.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
    })
}
