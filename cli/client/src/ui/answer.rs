//! The responses to the dashboard page, and their common headers.

use crate::connection::pool::Body;
use crate::error::CliError;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Response, StatusCode};
use serde::{Deserialize, Serialize};
use shoal_model::primitives::error::chain;
use shoal_wire::v1::{self, ERROR_CODE_HEADER, ErrorCode};

/// The Content Security Policy. Names, labels and log lines are untrusted. If one were ever
/// rendered as markup, it could neither run code nor send data anywhere.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; \
    img-src 'self' data:; font-src 'self'; connect-src 'self'; base-uri 'none'; \
    form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    // Disable caching: logs and settings must not be stored on disk, and the next server on this
    // port may serve different files.
    ("cache-control", "no-store"),
];

pub(super) type Answer = Response<Body>;

/// A request that has failed.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Failure {
    pub(super) status: u16,
    code: ErrorCode,
    message: String,
    /// Whether the browser has to log in. The status alone can't show this, because a registry's
    /// denial has the same status.
    #[serde(skip)]
    needs_login: bool,
}

impl Failure {
    pub(super) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let status = status.as_u16();
        let code = ErrorCode::of_status(status);
        Self { status, code, message: message.into(), needs_login: false }
    }

    pub(super) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(super) fn of_body(error: impl std::fmt::Display) -> Self {
        Self::invalid(format!("invalid body: {error}"))
    }

    pub(super) fn needs_login(message: &str) -> Self {
        Self { needs_login: true, ..Self::new(StatusCode::UNAUTHORIZED, message) }
    }

    /// Converts the error of a write request. If the daemon disconnected without a response, it may
    /// still have executed the request.
    pub(super) fn of_write(error: CliError) -> Self {
        match error {
            CliError::Protocol(_) => Self { code: ErrorCode::OutcomeUnknown, ..error.into() },
            _ => error.into(),
        }
    }

    pub(super) fn into_answer(self) -> Answer {
        let mut answer = json(&v1::Error { code: self.code, message: self.message });
        *answer.status_mut() = StatusCode::from_u16(self.status).unwrap_or(StatusCode::BAD_GATEWAY);
        if let Ok(code) = HeaderValue::try_from(v1::word(&self.code)) {
            answer.headers_mut().insert(ERROR_CODE_HEADER, code);
        }
        if self.needs_login {
            answer.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        answer
    }
}

impl From<CliError> for Failure {
    fn from(error: CliError) -> Self {
        match error {
            CliError::Daemon { status, code, message } => {
                Self { status: status.as_u16(), code, message, needs_login: false }
            }
            CliError::Usage(_) | CliError::Refused(_) | CliError::EmptyName => {
                Self::invalid(chain(&error))
            }
            _ => Self {
                code: ErrorCode::Unavailable,
                ..Self::new(StatusCode::BAD_GATEWAY, chain(&error))
            },
        }
    }
}

pub(super) fn whole(content_type: &'static str, body: impl Into<Bytes>) -> Answer {
    let body = Full::new(body.into()).map_err(|never| match never {});
    let mut answer = Response::new(body.boxed_unsync());
    answer.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    answer
}

pub(super) fn json(value: &impl Serialize) -> Answer {
    // Encoding fails only for a map with non-string keys, and no response contains one.
    whole("application/json", serde_json::to_vec(value).unwrap_or_default())
}

/// Adds the headers that isolate the page from other sites.
pub(super) fn secured(mut answer: Answer) -> Answer {
    for (name, value) in HEADERS {
        answer.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    answer
}
