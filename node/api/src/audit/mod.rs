//! Records requests in the audit log. See docs/reference/audit.md.
//!
//! The route table sends every request through [`recorded`], so no route can bypass the audit log.
//! `actions` defines each route's name and when it is recorded. Handlers add details that only they
//! know through `api.audit`.

mod actions;

pub(crate) use actions::Action;

use crate::asked::Asked;
use crate::audit_trail::Trail;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::state::Api;
use actions::When;
use axum::body::{Body, HttpBody as _};
use axum::extract::{FromRequestParts as _, RawPathParams, Request};
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use shoal_history::audit::Record;
use shoal_model::RecordedStack;
use shoal_model::access::CredentialDigest;
use shoal_model::cluster::audit::Noun;
use shoal_wire::v1::audit::{AuditKind, AuditOutcome};
use shoal_wire::v1::{ErrorCode, word};
use std::net::SocketAddr;
use tokio_util::sync::CancellationToken;

/// The JSON key that marks a failure in a line of Docker's progress stream. It can't match inside a
/// string value, where its quotes would be escaped.
const PROGRESS_FAILURE: &[u8] = br#""errorDetail":"#;

/// A request in progress. If this is dropped before the request ends, the outcome is recorded as
/// unknown.
pub(crate) struct Pending(Option<Trail>);

impl Pending {
    pub(crate) fn end(mut self, outcome: AuditOutcome, reason: Option<String>) {
        if let Some(trail) = self.0.take() {
            trail.end(outcome, reason);
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(trail) = self.0.take() {
            trail.end(AuditOutcome::Unknown, Some("interrupted".to_owned()));
        }
    }
}

/// Handles a request with `answer`, or rejects it with `refusal`, and records it in the audit log
/// as `action` specifies.
pub(crate) async fn recorded(
    mut api: Api,
    (action, refusal): (&Action, Option<ApiError>),
    request: Request,
    answer: &(dyn Fn(Request, Api) -> BoxFuture<'static, Response> + Send + Sync),
) -> Result<Response, ApiError> {
    let is_early = refusal.is_none() && action.may_start_manager() && recording(&api).is_none();
    if !is_early && !is_recording(&api, action.when) {
        return match refusal {
            Some(refusal) => Err(refusal),
            None => Ok(answer(request, api).await),
        };
    }
    let (mut head, body) = request.into_parts();
    let segments = RawPathParams::from_request_parts(&mut head, &()).await.ok();
    let name = segments.as_ref().and_then(|segments| Some(segments.iter().next()?.1));
    api.audit = api.audit.for_request(&api.caller, action.noun, action.record(&head.method, name));
    let trail = api.audit.clone();
    if let Some(refusal) = refusal {
        if api.caller.credential.is_some() {
            name_refused(&api, action.noun, name, head.extensions.remove()).await;
        }
        trail.end(AuditOutcome::Refused, Some(word(&refusal.to_v1().code)));
        return Err(refusal);
    }
    if is_early {
        return Ok(recorded_afterwards(api, Request::from_parts(head, body), answer).await);
    }
    let mut pending = None;
    if matches!(action.when, When::Recording | When::Always) && !api.caller.is_stranger() {
        name_container(&api, action.noun, name.unwrap_or_default()).await;
        trail.begin().await;
        pending = Some(Pending(Some(trail.clone())));
    }
    let stopping = api.stopping.clone();
    let response = answer(Request::from_parts(head, body), api).await;
    let is_missing = response.status() == StatusCode::NOT_FOUND;
    let (outcome, reason) = if is_missing && trail.names_hidden_object() {
        (AuditOutcome::Refused, Some("hidden object".to_owned()))
    } else {
        outcome_of(&response)
    };
    let is_login = action.when == When::Login;
    let is_session = matches!(action.kind, AuditKind::Terminal | AuditKind::Tunnel);
    let is_streamed = response.body().size_hint().exact().is_none() && !is_session;
    match pending {
        Some(pending) if outcome == AuditOutcome::Ok && is_streamed => {
            return Ok(until_its_end(response, pending, stopping));
        }
        Some(pending) => pending.end(outcome, reason),
        None if is_login && response.status().is_client_error() => {
            trail.end(AuditOutcome::Refused, reason);
        }
        None if outcome == AuditOutcome::Refused || trail.has_logged_in() => {
            trail.end(outcome, reason);
        }
        None if is_login && outcome != AuditOutcome::Ok => trail.end(outcome, reason),
        None => {}
    }
    Ok(response)
}

/// Records a request, such as a restore, after it has finished, if it made this node a manager with
/// audit recording on. If the machine already has an audit log, the request is recorded even if the
/// new cluster has recording off.
async fn recorded_afterwards(
    api: Api,
    request: Request,
    answer: &(dyn Fn(Request, Api) -> BoxFuture<'static, Response> + Send + Sync),
) -> Response {
    let response = answer(request, api.clone()).await;
    let has_log = api.audit.ops.as_ref().is_some_and(|ops| ops.log().exists());
    if recording(&api).is_some_and(|is_on| is_on || has_log) {
        let (outcome, reason) = outcome_of(&response);
        api.audit.end(outcome, reason);
    }
    response
}

/// Starts the audit record of a write that is not an HTTP request, such as a gRPC call.
pub(crate) async fn begin_write(api: &Api, words: &'static str) -> Pending {
    let trail = trail_of(api, &api.caller, AuditKind::Write, words);
    trail.begin().await;
    Pending(Some(trail))
}

/// Records a refusal that happened before the request reached any route.
pub(crate) fn refused(api: &Api, words: &'static str) {
    let reason = word(&ErrorCode::PermissionDenied);
    trail_of(api, &api.caller, AuditKind::Write, words).end(AuditOutcome::Refused, Some(reason));
}

/// Records that a client was rejected at the access port, before reaching any route. `shown` is
/// what the client presented.
pub(crate) fn stranger_refused(
    api: &Api,
    address: SocketAddr,
    shown: Option<&CredentialDigest>,
    reason: &'static str,
) {
    if !is_recording(api, When::Recording) {
        return;
    }
    let record = Record {
        kind: AuditKind::Login,
        action: "authenticate".to_owned(),
        user: shown.and_then(|digest| api.audit.ops.as_ref()?.owner(digest)),
        credential: shown.map(|digest| digest.id().to_string()),
        ..Record::default()
    };
    let trail = api.audit.for_request(&Caller::stranger(Some(address)), Noun::Other, record);
    trail.end(AuditOutcome::Refused, Some(reason.to_owned()));
}

fn trail_of(api: &Api, caller: &Caller, kind: AuditKind, words: &str) -> Trail {
    if !is_recording(api, When::Recording) {
        return Trail::default();
    }
    let record = Record { kind, action: words.to_owned(), ..Record::default() };
    api.audit.for_request(caller, Noun::Other, record)
}

fn is_recording(api: &Api, when: When) -> bool {
    recording(api).is_some_and(|is_on| is_on || when == When::Always)
}

/// Whether audit recording is on. `None` on a node that is no manager, and for a request through a
/// tunnel, which the manager at the other end has recorded.
fn recording(api: &Api) -> Option<bool> {
    api.audit.ops.as_ref().filter(|_| api.caller.confinement.is_none())?.is_recording()
}

/// Adds the target object to the audit record of a refused request, which no handler will see. If
/// the path names a cluster object, the trail looks it up itself.
async fn name_refused(api: &Api, noun: Noun, in_path: Option<&str>, asked: Option<Asked>) {
    if let Some(text) = in_path {
        return name_container(api, noun, text).await;
    }
    let Asked { name, stack, volume } = asked.unwrap_or_default();
    let volume = volume.and_then(|text| api.audit.ops.as_ref()?.find(Noun::Volume, &text));
    match volume {
        Some(found) => api.audit.object(&found.name, found.stack.as_deref()),
        None => api.audit.object(&name.unwrap_or_default(), stack.as_deref()),
    }
}

/// Adds the container's name to the audit record. Clients mostly refer to containers by id, which
/// is meaningless once the container is removed.
async fn name_container(api: &Api, noun: Noun, text: &str) {
    // Skipping the permission check is safe, because the name is written only to the audit record
    // and is never returned to the caller.
    let engine = api.engine_unchecked();
    let container = match noun {
        Noun::Container if !text.is_empty() => text.to_owned(),
        Noun::Exec => match engine.exec_inspect(text).await {
            Ok(exec) => exec.container_id.to_string(),
            Err(_) => return,
        },
        _ => return,
    };
    if let Ok(info) = engine.inspect(&container).await {
        api.audit.object(&info.name, RecordedStack::asked_by(&info.config.labels));
    }
}

/// Returns the audit outcome of a response. For an error, only the code is recorded, because the
/// message may include parts of the request.
fn outcome_of(response: &Response) -> (AuditOutcome, Option<String>) {
    let status = response.status();
    let error = response.extensions().get::<ApiError>();
    let code = error.map_or_else(|| ErrorCode::of_status(status.as_u16()), |err| err.to_v1().code);
    let outcome = match status {
        _ if status.as_u16() < 400 => return (AuditOutcome::Ok, None),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => AuditOutcome::Refused,
        _ if code == ErrorCode::OutcomeUnknown => AuditOutcome::Unknown,
        _ => AuditOutcome::Failed,
    };
    (outcome, Some(word(&code)))
}

/// Delays the audit record of a streamed answer until its body ends. The HTTP status is sent before
/// the work is done, so the outcome is taken from the body.
fn until_its_end(response: Response, pending: Pending, stopping: CancellationToken) -> Response {
    let media_type = response.headers().get(CONTENT_TYPE);
    let is_progress = media_type.is_some_and(|media_type| media_type == crate::stream::JSON);
    response.map(|body| {
        let start = (body.into_data_stream(), Some(pending), stopping);
        Body::from_stream(stream::unfold(
            start,
            move |(mut chunks, mut pending, stopping)| async move {
                let chunk = chunks.next().await;
                let ending = match &chunk {
                    Some(Ok(bytes)) => {
                        let mut places = bytes.windows(PROGRESS_FAILURE.len());
                        let has_failed =
                            is_progress && places.any(|place| place == PROGRESS_FAILURE);
                        has_failed.then_some((AuditOutcome::Failed, "error in stream"))
                    }
                    Some(Err(_)) => Some((AuditOutcome::Failed, "error in stream")),
                    None if stopping.is_cancelled() => {
                        Some((AuditOutcome::Unknown, "daemon ended"))
                    }
                    None => Some((AuditOutcome::Ok, "")),
                };
                if let Some((outcome, reason)) = ending
                    && let Some(pending) = pending.take()
                {
                    pending.end(outcome, Some(reason.to_owned()));
                }
                Some((chunk?, (chunks, pending, stopping)))
            },
        ))
    })
}
