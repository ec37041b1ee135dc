//! Delivers one request to a task of a service: chooses the task, waits while none is available,
//! and retries where that is safe.

use crate::headers::is_page;
use crate::limits::Limits;
use crate::link::{BUFFER_BYTES, Kind, Link, Sent};
use crate::locality::Outcome;
use crate::login::{self, Binding, Login};
use crate::meter::{Attempt, Origin};
use crate::reply;
use crate::service::Target;
use crate::tally::Tally;
use crate::task::{Lease, Task};
use crate::task_tls::TaskTls;
use crate::upload::{Progress, Upload};
use hyper::body::{Body, Incoming};
use hyper::{Method, Request, Response, StatusCode};
use shoal_model::route::failed_requests::Cause;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Maximum number of times that a request is sent, because the request itself may be what crashes
/// the tasks.
const SENDINGS_MAX: u32 = 3;
/// The pause between two rounds of attempts to reach the service's tasks.
const PAUSE: Duration = Duration::from_millis(250);
/// For a retryable request, a machine that does not acknowledge it within this time is considered
/// dead.
const HASTE: Duration = Duration::from_secs(3);
const AVOID_REFUSING: Duration = Duration::from_secs(1);
/// How long a task is avoided after its connection has timed out. Each new attempt delays some
/// requests, so this is about as long as the managers need to notice a dead node.
const AVOID_SILENT: Duration = Duration::from_secs(15);
/// How long a 404 is withheld while the request is retried on the other version, which may hang.
const OTHER_VERSION_WAIT: Duration = Duration::from_secs(5);

/// A task's response, before it is counted for the task's version.
struct Answer {
    response: Response<Incoming>,
    lease: Lease,
    attempt: Attempt,
    /// A copy of the request, if it may be retried.
    spare: Option<Box<Request<Upload>>>,
}

pub(crate) struct Exchange<'a> {
    pub(crate) target: Target,
    /// Returns the current target of the request's route. It is called only when no task is left to
    /// try.
    pub(crate) present_target: &'a (dyn Fn() -> Option<Target> + Sync),
    pub(crate) is_http2: bool,
    pub(crate) tls: Option<&'a TaskTls>,
    /// Who has sent the request, for the counts of the task's version. It is `None` for the proxy's
    /// own request to another service, which says nothing about a version.
    pub(crate) origin: Option<Origin>,
    pub(crate) sticky: Option<&'a [u8]>,
    /// The NTLM or Negotiate login of the client's connection. It is `None` unless all requests of
    /// that connection come from one client.
    pub(crate) login: Option<&'a Login>,
    pub(crate) limits: &'a Limits,
    /// Where the request is counted for its route. It is `None` for a request that the proxy makes
    /// itself.
    pub(crate) tally: Option<&'a Tally<'a>>,
}

impl Exchange<'_> {
    /// Delivers the request, and returns the response with a lease on its task. The caller must
    /// keep the lease, and drive its link, for as long as the response's body is read.
    pub(crate) async fn run(
        mut self,
        request: Box<Request<Upload>>,
    ) -> Result<(Response<Incoming>, Lease), StatusCode> {
        let Answer { response, mut lease, attempt, spare } = self.send(request, None).await?;
        if is_page(&response) {
            lease.page = Some(attempt);
        } else {
            lease.task.evaluate(attempt, response.status());
        }
        if response.status() == StatusCode::NOT_FOUND
            && self.origin.is_some()
            && self.target.service.may_have_other_version(&lease.task)
            && let Some(again) =
                spare.filter(|it| matches!(*it.method(), Method::GET | Method::HEAD))
            && let Some(found) = Box::pin(self.ask_other_version(again, &lease.task)).await
        {
            Box::pin(reply::drain(response.into_body(), lease)).await;
            return Ok(found);
        }
        Ok((response, lease))
    }

    /// Retries a request on the other version after the task `lacking` returned 404, since a page
    /// of one version references files that only that version has. Returns `None` unless the other
    /// version serves the request.
    async fn ask_other_version(
        &mut self,
        request: Box<Request<Upload>>,
        lacking: &Arc<Task>,
    ) -> Option<(Response<Incoming>, Lease)> {
        // The client's login stays bound to the first task. The request also stays counted for that
        // task's version, unless the other version serves it.
        self.login = None;
        let tally = self.tally.take();
        let sent = timeout(OTHER_VERSION_WAIT, self.send(request, Some(&**lacking))).await;
        let Answer { response, mut lease, attempt, .. } = sent.ok()?.ok()?;
        if response.status().as_u16() >= 400 {
            reply::drain(response.into_body(), lease).await;
            return None;
        }
        if let Some(tally) = tally {
            tally.goes_to(lease.task.version);
        }
        lease.page = is_page(&response).then_some(attempt);
        lease.stands_in_for = Some(Arc::clone(lacking));
        Some((response, lease))
    }

    /// Sends the request, with retries, until a task responds. If `lacking` is set, only tasks of a
    /// different version than that task are tried.
    async fn send(
        &mut self,
        mut request: Box<Request<Upload>>,
        lacking: Option<&Task>,
    ) -> Result<Answer, StatusCode> {
        let progress = request.body().progress();
        let is_repeatable = progress.is_none()
            && matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        let is_login = login::binds_connection(request.headers());
        let binding = self.login.and_then(|login| login.binding(is_login));
        let (mut tried, mut sendings) = (Vec::new(), 0);
        loop {
            let (mut lease, mut link, is_reused) = self
                .reach(&mut tried, binding.as_ref(), lacking, is_repeatable, sendings == 0)
                .await?;
            lease.is_spoiled = is_login && binding.is_none();
            if let (Some(login), Some(_)) = (self.login, &binding) {
                login.stay_with(&lease.task.token);
            }
            sendings += 1;
            let mut spare = (is_repeatable && sendings < SENDINGS_MAX).then(|| copy(&request));
            let patience = if spare.is_some() { HASTE } else { self.limits.unacknowledged };
            link.set_ack_timeout(Some(patience));
            let attempt = lease.attempt(self.origin);
            let question = attempt.question(&request);
            // An HTTP/2 request is not tracked as unanswered, because the head of a gRPC stream may
            // take any time.
            if !self.is_http2 {
                lease.task.vitals.asked(self.target.port);
            }
            let sent_at = Instant::now();
            let sent = self.answer(&mut link, request, progress.as_deref()).await;
            self.target.service.note(outcome(&lease.task, sent_at, sent.as_ref()));
            let mut error = match sent {
                Some(Ok(response)) => {
                    if let Some(question) = question {
                        question.answered(&response);
                    }
                    let is_passed_over = self.note_answer(&lease.task, response.status());
                    if let Some(again) = spare.take_if(|_| is_passed_over) {
                        tried.push(Arc::clone(&lease.task));
                        request = again;
                        continue;
                    }
                    if is_download(&response) {
                        link.set_ack_timeout(None);
                    }
                    lease.link = Some(link);
                    return Ok(Answer { response, lease, attempt, spare });
                }
                Some(Err(error)) => Some(error),
                None => None,
            };
            if let Some(refusal) = progress.as_ref().and_then(|progress| progress.refusal.get()) {
                return Err(*refusal);
            }
            self.note_fault(cause_of(error.as_ref().map(|error| error.error())));
            let Some(error) = &mut error else {
                attempt.end(true);
                lease.task.count(true);
                return Err(StatusCode::GATEWAY_TIMEOUT);
            };
            let is_silent = is_timeout(error.error());
            if is_silent {
                lease.task.avoid(self.target.port, AVOID_SILENT);
            }
            spare =
                error.take_message().filter(|_| sendings < SENDINGS_MAX).map(Box::new).or(spare);
            // A task may close an idle connection at any time, so that does not count as a failure.
            if spare.is_none() || is_silent || !is_reused {
                attempt.end(true);
                lease.task.count(true);
                tried.push(Arc::clone(&lease.task));
            }
            request = spare.filter(|_| !error.error().is_parse()).ok_or(StatusCode::BAD_GATEWAY)?;
        }
    }

    /// Counts a response. If it shows that the task is still starting, the task is avoided for a
    /// moment. Returns `true` if the task is starting and another task can handle the request
    /// instead.
    fn note_answer(&self, task: &Task, status: StatusCode) -> bool {
        let port = self.target.port;
        task.count(status.is_server_error());
        task.vitals.answered(port);
        if task.note_status(status) {
            return false;
        }
        task.avoid(port, AVOID_REFUSING);
        self.target.service.tasks().iter().any(|other| !other.is_avoided(port))
    }

    /// Returns a connection to a task, and whether it is a reused one. Waits while no task can be
    /// reached.
    async fn reach(
        &mut self,
        tried: &mut Vec<Arc<Task>>,
        binding: Option<&Binding>,
        lacking: Option<&Task>,
        is_repeatable: bool,
        may_reuse: bool,
    ) -> Result<(Lease, Link, bool), StatusCode> {
        let mut deadline = None;
        let tls_name = self.tls.map(|tls| tls.id);
        let owner = binding.map(|binding| binding.owner);
        let sticky = self.sticky.or(binding.and_then(|binding| binding.task.as_deref()));
        loop {
            let kind = Kind { port: self.target.port, is_http2: self.is_http2, tls_name, owner };
            let service = &self.target.service;
            let lease = match lacking {
                Some(task) => {
                    let other = service.choose_other_version(task, kind.port, tried);
                    Some(other.ok_or(StatusCode::NOT_FOUND)?)
                }
                None if is_repeatable => service.choose(kind.port, sticky, tried),
                None => service.choose_for_one_try(kind.port, sticky, tried),
            };
            if lease.is_none() && self.follow_route() {
                tried.clear();
                continue;
            }
            if let Some((tally, lease)) = self.tally.zip(lease.as_ref()) {
                tally.course.goes_to(&lease.task);
                tally.goes_to(lease.task.version);
            }
            let idle = lease.as_ref().and_then(|lease| lease.idle_link(kind, is_repeatable));
            let lease = match (lease, idle.filter(|_| may_reuse)) {
                (Some(lease), Some(link)) => return Ok((lease, link, true)),
                (lease, _) => lease,
            };
            if Instant::now() >= *deadline.get_or_insert_with(|| Instant::now() + self.limits.hold)
            {
                let has_tasks = !self.target.service.tasks().is_empty();
                return Err(if has_tasks {
                    StatusCode::BAD_GATEWAY
                } else {
                    StatusCode::SERVICE_UNAVAILABLE
                });
            }
            let Some(lease) = lease else {
                tried.clear();
                let _paused = Box::pin(timeout(PAUSE, self.target.service.changed())).await;
                self.tally.inspect(|tally| tally.course.was_held());
                continue;
            };
            let was_avoided = lease.task.is_avoided(kind.port);
            let connecting = Link::connect(lease.task.socket(kind.port), kind, self.tls);
            // Connecting is rare and its future is large, so it is boxed to keep the future of
            // every request small.
            match Box::pin(timeout(self.limits.connect, connecting)).await {
                Ok(Ok(link)) => {
                    lease.task.connected(&link, kind.port);
                    return Ok((lease, link, false));
                }
                Ok(Err(error)) => self.note_unconnected(&lease.task, Some(&error)),
                Err(_) => self.note_unconnected(&lease.task, None),
            }
            // A request that is waiting for a task retries many times, and must not be counted as a
            // failure each time.
            if !was_avoided && lease.task.is_avoided(kind.port) {
                lease.attempt(self.origin).end(true);
            }
            tried.push(Arc::clone(&lease.task));
        }
    }

    /// Temporarily avoids a task that did not accept a connection. Without an `error`, the attempt
    /// timed out.
    fn note_unconnected(&self, task: &Task, error: Option<&io::Error>) {
        let (cause, pause) = match error {
            Some(error) if is_local(error) => return self.note_fault(Cause::ProxyExhausted),
            Some(error) if is_unreachable(error) => (Cause::Unreachable, AVOID_REFUSING),
            Some(_) => (Cause::ConnectionRefused, AVOID_REFUSING),
            None => (Cause::Unreachable, AVOID_SILENT),
        };
        task.avoid(self.target.port, pause);
        self.note_fault(cause);
    }

    fn note_fault(&self, cause: Cause) {
        if let Some(tally) = self.tally {
            tally.course.failed(cause);
        }
    }

    /// Updates the target if the route has moved to another service or port, and returns whether it
    /// has.
    fn follow_route(&mut self) -> bool {
        let old = &self.target;
        let moved = (self.present_target)()
            .filter(|new| new.port != old.port || !Arc::ptr_eq(&new.service, &old.service));
        moved.map(|new| self.target = new).is_some()
    }

    /// Sends the request, and waits for the response. Returns `None` if the backend times out, that
    /// is, it neither responds nor reads more of the body.
    async fn answer(
        &self,
        link: &mut Link,
        request: Box<Request<Upload>>,
        progress: Option<&Progress>,
    ) -> Option<Sent> {
        let mut sending = std::pin::pin!(link.send(request));
        loop {
            match timeout(self.limits.answer, &mut sending).await {
                Ok(sent) => return Some(sent),
                Err(_)
                    if progress.is_some_and(|progress| progress.has_moved.swap(false, Relaxed)) => {
                }
                Err(_) => return None,
            }
        }
    }
}

fn outcome(task: &Task, sent_at: Instant, sent: Option<&Sent>) -> Outcome {
    let status = sent.and_then(|sent| sent.as_ref().ok()).map(Response::status);
    let has_failed = status
        .is_none_or(|status| status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS);
    Outcome { is_local: task.is_local, time: sent_at.elapsed(), has_failed }
}

/// Whether the response is large, of unknown length, or an upgrade. Such a response can't be
/// retried, so it must survive brief packet loss.
fn is_download(response: &Response<Incoming>) -> bool {
    let length = response.body().size_hint().exact();
    length.is_none_or(|length| length > BUFFER_BYTES as u64) || response.status().is_informational()
}

fn copy(request: &Request<Upload>) -> Box<Request<Upload>> {
    let mut copy = Box::new(Request::new(Upload::default()));
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.headers_mut() = request.headers().clone();
    // The extensions hold the original case of the headers' names.
    *copy.extensions_mut() = request.extensions().clone();
    copy
}

/// Returns why a request that was sent got no response. Without an `error`, it timed out.
fn cause_of(error: Option<&hyper::Error>) -> Cause {
    match error {
        None => Cause::TimedOut,
        Some(error) if error.is_parse() => Cause::InvalidAnswer,
        Some(error) if is_timeout(error) => Cause::Unreachable,
        Some(_) => Cause::ConnectionClosed,
    }
}

fn is_timeout(error: &hyper::Error) -> bool {
    let cause =
        std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(is_unreachable)
}

pub(crate) fn is_unreachable(error: &io::Error) -> bool {
    use ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut};
    matches!(error.kind(), TimedOut | HostUnreachable | NetworkUnreachable)
}

/// Whether the error means that this machine is out of ports, descriptors or memory. In that case
/// it is especially important to keep the task's idle connections.
pub(crate) fn is_local(error: &io::Error) -> bool {
    use ErrorKind::{ConnectionRefused, ConnectionReset};
    !is_unreachable(error) && !matches!(error.kind(), ConnectionRefused | ConnectionReset)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::errno::Errno::{EADDRNOTAVAIL, ECONNREFUSED, EHOSTUNREACH, EMFILE, ENOBUFS};

    #[test]
    fn a_task_is_not_blamed_for_what_this_machine_lacks() {
        let errors = [EADDRNOTAVAIL, EMFILE, ENOBUFS, ECONNREFUSED, EHOSTUNREACH];
        assert_eq!(errors.map(|errno| is_local(&errno.into())), [true, true, true, false, false]);
    }
}
