//! Describes in words why a request failed.

use super::fates::{Fate, Finding, end_of};
use shoal_model::route::failed_requests::{Cause, FailedRequest, Kind};
use std::time::Duration;

/// If a task ends more than this long after a request, the two events may have different causes.
const SAME_MOMENT: Duration = Duration::from_millis(250);

/// Describes what the proxy observed, or its cause if the task's fate is known.
pub(super) fn of(record: &FailedRequest, finding: Option<Finding>) -> String {
    let seen = seen(record);
    let Some(Finding { at, fate, .. }) = finding else { return seen.to_owned() };
    let told = told(fate);
    match (record.cause, fate) {
        (Cause::NoTask, _) => format!("{seen}: the last one {told}"),
        // It is unknown which request the killed process was working on, so the wording claims no
        // cause.
        (_, Fate::LostProcess(_)) => format!("{seen}, and at about that time it {told}"),
        (Cause::TimedOut | Cause::GaveUp, _) => format!("{seen}: it {told}"),
        _ if fate != Fate::NodeDown && at.since(end_of(record)) > SAME_MOMENT => {
            format!("{seen}, and shortly afterwards it {told}")
        }
        _ => format!("the task {told}"),
    }
}

fn seen(record: &FailedRequest) -> &'static str {
    match record.cause {
        Cause::TaskAnswered if record.kind() == Kind::Refused => {
            "the task itself refused the request"
        }
        Cause::TaskAnswered => "the task itself responded with this error",
        Cause::Slow => "the task responded slowly",
        Cause::Held => "the request had to wait until a task could accept it",
        Cause::NoTask => "no task was ready",
        Cause::Stopped => "the service was scaled to zero",
        Cause::ConnectionRefused => "the task accepted no connection on the route's port",
        Cause::Unreachable => "the task could not be reached over the network",
        Cause::ConnectionClosed => "the task closed the connection without a response",
        Cause::InvalidAnswer => "the task's response was not valid HTTP",
        Cause::TimedOut => "the task did not respond in time",
        Cause::BrokenBody => "the task aborted its response partway through",
        Cause::GaveUp => "the client gave up waiting for the task",
        Cause::ProxyExhausted => {
            "the ingress node had no port, file descriptor or memory left for a connection"
        }
        Cause::LoginUnavailable => "the route's login could not be checked",
        Cause::BrokenRoute => "the proxy could not use one of the route's options",
        Cause::LoginRefused => "the route's login refused the client",
        Cause::NotAllowed => "the route was closed to this client",
        Cause::RateLimited => "the client sent too many requests",
        Cause::BodyTooLarge => "the request was larger than the route allows",
        Cause::BadRequest => "the client's request was malformed or incomplete",
    }
}

/// Describes `fate` as a phrase that follows "the task", such as "exited with code 0".
fn told(fate: Fate) -> String {
    match fate {
        Fate::OutOfMemory(it) => format!("was killed for lack of memory ({})", it.clause()),
        Fate::LostProcess(it) => {
            format!("had a process killed for lack of memory ({})", it.clause())
        }
        Fate::Exited(0) => "exited with code 0".to_owned(),
        Fate::Exited(code @ 129..=192) => {
            format!("ended with exit code {code} (signal {})", code - 128)
        }
        Fate::Exited(code) => format!("crashed with exit code {code}"),
        Fate::Unhealthy => "was stopped because it was unhealthy".to_owned(),
        Fate::Unready => "was failing its health check or readiness probe".to_owned(),
        Fate::FilledDisk => "was stopped because it was filling the disk".to_owned(),
        Fate::Interrupted => "was interrupted by its node, for example by a reboot".to_owned(),
        Fate::NotStarted => "could not be started".to_owned(),
        Fate::NodeDown => "was on a node that went down".to_owned(),
        Fate::Released => "was stopped for a release".to_owned(),
        Fate::Drained => "was stopped because its node was drained".to_owned(),
        Fate::Stopped => "was told to stop".to_owned(),
    }
}
