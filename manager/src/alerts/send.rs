//! One signed request to a receiver.

use super::digest::Background;
use super::forms::{Content, Sender, content};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderName, RETRY_AFTER};
use http::{Method, StatusCode};
use ring::hmac;
use shoal_http::{Client, Payload, Proxies, Request, RequestError, Trust};
use shoal_model::Timestamp;
use shoal_model::monitoring::alert::{Form, Message, ReceiverSpec};
use shoal_model::primitives::error::{chain, printable};
use shoal_store::State;
use std::error::Error as _;
use std::time::Duration;

/// The time limit of a whole request to a receiver. It is well below the time for which a forwarded
/// `alert test` waits.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How many characters of the cluster's id identify the cluster in a message. Lists shorten ids to
/// the same length.
const CLUSTER_ID_CHARS: usize = 12;
const CAUSE_CHARS_MAX: usize = 200;

/// Why a receiver did not accept a request. It contains neither the URL's path nor the response
/// body, which may repeat that path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    #[error("it answers `{status}`")]
    Status { status: StatusCode, retry_after: Option<Duration> },
    #[error("it did not respond within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("it can't be reached: {cause}")]
    Connection { cause: String },
}

impl SendError {
    /// Whether the error concerns only this message's content, so that the receiver may accept
    /// another message.
    pub(super) fn is_about_content(&self) -> bool {
        matches!(self, Self::Status { status, .. } if matches!(status.as_u16(), 400 | 413 | 422))
    }

    /// Returns the retry delay that the receiver has requested, without applying a limit.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        if let Self::Status { retry_after, .. } = self { *retry_after } else { None }
    }
}

impl From<RequestError> for SendError {
    fn from(err: RequestError) -> Self {
        // Use the innermost error. The outermost one contains the URL's path, and the others only
        // name library layers.
        let innermost = std::iter::successors(err.source(), |&cause| cause.source()).last();
        let cause = innermost.map_or_else(|| "its URL is not valid".to_owned(), chain);
        Self::Connection { cause: printable(&cause, CAUSE_CHARS_MAX) }
    }
}

/// Sends `message` once, without following redirects. A heartbeat receiver gets a `GET` without the
/// message.
pub(crate) fn send(
    state: &State,
    spec: &ReceiverSpec,
    message: &Message,
    now: Timestamp,
) -> BoxFuture<'static, Result<(), SendError>> {
    let mut id = state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default();
    id.truncate(CLUSTER_ID_CHARS);
    let sender = spec.cluster.as_deref().map_or(Sender::Id(&id), Sender::Named);
    // Remove the log excerpts here too, because a leader running 0.1.0 may have queued the message
    // with them.
    let mut message = message.clone();
    for alert in message.alerts.iter_mut().filter(|_| !spec.gets_quotes) {
        alert.condition = alert.condition.clone().without_quote();
    }
    let receiver = state.receivers().find(|receiver| receiver.spec.name == spec.name);
    let announced = receiver.map(|it| it.outbox.announced.as_slice()).unwrap_or_default();
    let content = content(spec.form, sender, &message, Background { state, announced }, now);
    let method = if spec.form == Form::Heartbeat { Method::GET } else { Method::POST };
    signed((&spec.url.0, &spec.key.0), method, (format!("msg_{}", message.id), now), content)
}

/// Posts `body` once to a URL, signed with a key as an alert is. `id` is the same in every attempt.
///
/// # Errors
/// The receiver did not accept the request.
pub fn post_signed(
    url_and_key: (&str, &[u8]),
    id: String,
    (media_type, body): (&str, Vec<u8>),
    now: Timestamp,
) -> BoxFuture<'static, Result<(), SendError>> {
    let headers = vec![(CONTENT_TYPE, media_type.to_owned())];
    signed(url_and_key, Method::POST, (id, now), Content { headers, body })
}

fn signed(
    (url, key): (&str, &[u8]),
    method: Method,
    (id, now): (String, Timestamp),
    mut content: Content,
) -> BoxFuture<'static, Result<(), SendError>> {
    let seconds = now.seconds().to_string();
    let signature = signature(key, &id, &seconds, &content.body);
    content.headers.extend([
        (HeaderName::from_static("webhook-id"), id),
        (HeaderName::from_static("webhook-timestamp"), seconds),
        (HeaderName::from_static("webhook-signature"), signature),
    ]);
    let url = url.to_owned();
    Box::pin(async move {
        let answer = tokio::time::timeout(TIMEOUT, request(&url, method, content)).await;
        answer.unwrap_or(Err(SendError::Timeout))
    })
}

/// The signature of Standard Webhooks, version 1.
pub(super) fn signature(key: &[u8], id: &str, seconds: &str, body: &[u8]) -> String {
    let signed = [id.as_bytes(), seconds.as_bytes(), body].join(&b'.');
    format!("v1,{}", STANDARD.encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &signed)))
}

async fn request(url: &str, method: Method, content: Content) -> Result<(), SendError> {
    let url = shoal_http::parse_url(url)?;
    let proxies = (!shoal_http::is_loopback(&url)).then(Proxies::default);
    // A new client reads the machine's CA certificates from disk, so a newly installed CA takes
    // effect immediately.
    let client = shoal_spawn::spawn_blocking(move || {
        Client::new(Trust::Authorities(Vec::new()), None, proxies.as_ref())
    });
    let client = client.await.map_err(|err| SendError::Connection { cause: err.to_string() })?;
    let Content { headers, body } = content;
    let headers: Vec<_> = headers.iter().map(|(name, it)| (name.clone(), it.as_str())).collect();
    let payload = Payload::Bytes(body.into());
    let login = shoal_http::login(&url);
    let request = Request { method: &method, headers: &headers, payload: &payload };
    let response = client.once(&url, request, login.as_deref()).await?;
    if response.status().is_success() {
        return Ok(());
    }
    let seconds =
        response.headers().get(RETRY_AFTER).and_then(|header| header.to_str().ok()?.parse().ok());
    Err(SendError::Status {
        status: response.status(),
        retry_after: seconds.map(Duration::from_secs),
    })
}
