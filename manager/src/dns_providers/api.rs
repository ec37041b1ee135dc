//! Requests to a provider's JSON API with a bearer token. This is the only code that sends a token.

use super::error::ProviderError;
use super::limit::{Limit, Share, Urgency, retry_after_seconds};
use super::zone::Zone;
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::response::Parts;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::Value;
use shoal_http::{Client, Payload, Request, RequestError, parse_url, read_body};
use shoal_model::primitives::error::{chain, printable};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const BODY_BYTES_MAX: u64 = 4 << 20;
const QUOTE_CHARS_MAX: usize = 300;
const PAGES_MAX: u64 = 100;
/// When the provider's rate limit has fewer requests left than this, only urgent requests are sent
/// at full speed.
const RESERVED_REQUESTS: u64 = 100;

/// The parameters that differ between the providers' APIs.
pub(super) struct Dialect {
    pub(super) name: &'static str,
    pub(super) url: &'static str,
    pub(super) share: Share,
    /// The pause after a 429 response that doesn't specify one.
    pub(super) pause: Duration,
    /// The JSON pointer to the code of an error. `message_at` points to its message, and
    /// `last_page_at` to the number of a list's last page.
    pub(super) code_at: &'static str,
    pub(super) message_at: &'static str,
    pub(super) last_page_at: &'static str,
    /// The error codes that mean a bad token, whatever the HTTP status. Those in `busy_codes`
    /// likewise mean "try again".
    pub(super) denied_codes: &'static [&'static str],
    pub(super) busy_codes: &'static [&'static str],
}

/// The state that all clients with the same API token share.
#[derive(Default)]
pub(super) struct Account {
    limit: Mutex<Limit>,
    /// The zones, and when they were listed. The lock is held during the listing, so that all
    /// waiting callers share one listing.
    pub(super) zones: tokio::sync::Mutex<Option<(Instant, Vec<Zone>)>>,
}

/// A client for one provider's API, with one token.
pub(super) struct Api {
    pub(super) dialect: &'static Dialect,
    /// The base URL, without a trailing slash.
    pub(super) url: String,
    pub(super) token: String,
    pub(super) urgency: Urgency,
    pub(super) client: Client,
    pub(super) account: Arc<Account>,
}

impl Api {
    /// Sends one request. `path` begins with a slash, and may have a query.
    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, ProviderError> {
        let turn = self.account.limit.lock().take(self.dialect.share, self.urgency, Instant::now());
        sleep(turn.map_err(|retry_after| self.limited(retry_after))?).await;
        let (head, body) = match timeout(REQUEST_TIMEOUT, self.send(method, path, body)).await {
            Ok(Ok(answer)) => answer,
            // Report the error's source, because the outermost error only repeats the request.
            Ok(Err(err)) => {
                return Err(
                    self.unavailable(&chain(std::error::Error::source(&err).unwrap_or(&err)))
                );
            }
            Err(_) => return Err(self.unavailable("no answer")),
        };
        self.evaluate(&head, &body)
    }

    /// The elements of the array `field` on all pages of a list. `path` has a query.
    pub(super) async fn list(&self, path: &str, field: &str) -> Result<Vec<Value>, ProviderError> {
        let mut all = Vec::new();
        for page in 1..=PAGES_MAX {
            let answer = self.call(Method::GET, &format!("{path}&page={page}"), None).await?;
            let elements = answer[field].as_array().ok_or_else(|| self.malformed())?;
            all.extend_from_slice(elements);
            let last_page = answer.pointer(self.dialect.last_page_at).and_then(Value::as_u64);
            let has_next = answer["meta"]["pagination"]["next_page"].is_u64();
            if elements.is_empty() || !last_page.map_or(has_next, |last_page| page < last_page) {
                return Ok(all);
            }
        }
        // The list has too many pages. That is an error, because the caller would take a partial
        // list for the whole.
        Err(self.malformed())
    }

    /// An object's id, which is a number or a word, for use in a path.
    pub(super) fn id_of(&self, object: &Value) -> Result<String, ProviderError> {
        let id = word(&object["id"]);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        if id.is_empty() || !id.bytes().all(is_plain) { Err(self.malformed()) } else { Ok(id) }
    }

    pub(super) fn malformed(&self) -> ProviderError {
        ProviderError::Malformed { provider: self.dialect.name.to_owned() }
    }

    pub(super) fn unavailable(&self, cause: &str) -> ProviderError {
        let provider = self.dialect.name.to_owned();
        ProviderError::Unavailable { provider, cause: self.quote(cause) }
    }

    fn limited(&self, retry_after: Duration) -> ProviderError {
        ProviderError::Limited { provider: self.dialect.name.to_owned(), retry_after }
    }

    /// Makes a server's text safe to show: printable, bounded, and without the token, which the
    /// server may have repeated.
    fn quote(&self, text: &str) -> String {
        printable(&text.replace(&self.token, "[redacted]"), QUOTE_CHARS_MAX)
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(Parts, Bytes), RequestError> {
        let url = parse_url(&format!("{}{path}", self.url))?;
        let payload = Payload::Bytes(body.map(Value::to_string).unwrap_or_default().into());
        let headers = [(CONTENT_TYPE, "application/json")];
        let request = Request { method: &method, headers: &headers, payload: &payload };
        let authorization = format!("Bearer {}", self.token);
        let (head, body) =
            self.client.once(&url, request, Some(&authorization)).await?.into_parts();
        Ok((head, read_body(http::Response::new(body), BODY_BYTES_MAX).await?))
    }

    fn evaluate(&self, head: &Parts, body: &[u8]) -> Result<Value, ProviderError> {
        let dialect = self.dialect;
        let status = head.status;
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        let remaining = header("ratelimit-remaining").and_then(|text| text.parse::<u64>().ok());
        if remaining.is_some_and(|remaining| remaining < RESERVED_REQUESTS) {
            self.account.limit.lock().slow_down(dialect.share, Instant::now());
        }
        let asked = header(RETRY_AFTER.as_str()).and_then(retry_after_seconds);
        if status == StatusCode::TOO_MANY_REQUESTS || (status.is_server_error() && asked.is_some())
        {
            let asked = asked.map_or(dialect.pause, Duration::from_secs);
            return Err(self.limited(self.account.limit.lock().pause(asked, Instant::now())));
        }
        let answer: Value = serde_json::from_slice(body).unwrap_or_default();
        if status.is_success() && answer["success"] != false {
            let is_readable = answer.is_object() || status == StatusCode::NO_CONTENT;
            return if is_readable { Ok(answer) } else { Err(self.malformed()) };
        }
        let code = self.quote(&answer.pointer(dialect.code_at).map(word).unwrap_or_default());
        let reason = match answer.pointer(dialect.message_at).and_then(Value::as_str) {
            _ if status.is_redirection() => {
                format!("{status}; requests with a token do not follow redirects")
            }
            Some(message) => format!("{} ({code})", self.quote(message)),
            None => status.to_string(),
        };
        let provider = dialect.name.to_owned();
        let is_denied = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
        if status.is_server_error() || dialect.busy_codes.contains(&code.as_str()) {
            Err(ProviderError::Unavailable { provider, cause: reason })
        } else if is_denied || dialect.denied_codes.contains(&code.as_str()) {
            let reason = format!("{reason}; check the token and its permissions");
            Err(ProviderError::Denied { provider, reason })
        } else {
            Err(ProviderError::Refused { provider, code, reason })
        }
    }
}

/// Converts a number or a string to text. Any other value gives empty text.
fn word(value: &Value) -> String {
    match value {
        Value::Number(number) => number.to_string(),
        other => other.as_str().unwrap_or_default().to_owned(),
    }
}
