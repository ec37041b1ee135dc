//! Errors as clients see them: a status, a code and `{"message": …}`.

use crate::json::Json;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode};
use shoal_engine::{EngineError, ErrorKind};
pub(crate) use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode as Rpc, RpcError};
use shoal_wire::docker::value::ErrorResponse;
use shoal_wire::v1::{self, ERROR_CODE_HEADER, ErrorCode};

/// A refused request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    status: StatusCode,
    code: ErrorCode,
    message: String,
}

/// Shorthand used throughout the crate.
pub(crate) type ApiResult<T = Response> = Result<T, ApiError>;

impl ApiError {
    /// An error with that status.
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, code: ErrorCode::of_status(status.as_u16()), message: message.into() }
    }

    /// Replaces the generic error code, which is derived from the HTTP status, with a more specific
    /// code.
    pub(crate) fn with_code(self, code: ErrorCode) -> Self {
        Self { code, ..self }
    }

    /// Converts the error to the format of `/shoal/v1`.
    pub(crate) fn to_v1(&self) -> v1::Error {
        v1::Error { code: self.code, message: self.message.clone() }
    }

    /// The request is wrong.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    /// A field of the request is wrong.
    pub(crate) fn field(path: &str, reason: impl std::fmt::Display) -> Self {
        Self::bad_request(format!("invalid `{path}`: {reason}"))
    }

    /// No such object.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// The current state of the object or of this node does not allow the request.
    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// A 501 error, for a feature that Docker has and this daemon lacks.
    pub(crate) fn not_implemented(message: impl ToString) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, message.to_string())
    }

    /// A 500 error, for a fault of the daemon.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    /// The status of the answer.
    pub(crate) fn status(&self) -> StatusCode {
        self.status
    }

    /// The message for the client.
    pub(crate) fn message(&self) -> &str {
        &self.message
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        if self.status == StatusCode::NOT_MODIFIED {
            return self.status.into_response();
        }
        let body = Json(ErrorResponse { message: self.message.clone() });
        let mut response = (self.status, body).into_response();
        if let Ok(code) = HeaderValue::try_from(v1::word(&self.code)) {
            response.headers_mut().insert(ERROR_CODE_HEADER, code);
        }
        response.extensions_mut().insert(self);
        response
    }
}

/// Replaces the body of an error response with the `/shoal/v1` format, which includes the error
/// code.
pub(crate) fn with_v1_body(mut response: Response) -> Response {
    let Some(error) = response.extensions_mut().remove::<ApiError>() else { return response };
    response.headers_mut().remove(http::header::CONTENT_LENGTH);
    response.map(|_| Json(error.to_v1()).into_response().into_body())
}

impl From<EngineError> for ApiError {
    fn from(err: EngineError) -> Self {
        let kind = match err {
            // Clients take 503 to mean that the daemon or its cluster is unavailable, so an
            // unavailable registry is reported as an internal error.
            EngineError::Image { kind: ErrorKind::Unavailable, .. } => ErrorKind::Internal,
            _ => err.kind(),
        };
        let error = Self::of_kind(kind, chain(&err));
        let code = match err {
            EngineError::Image { kind: ErrorKind::NotFound, .. }
            | EngineError::NoSuch { object: "image", .. } => ErrorCode::NoSuchImage,
            EngineError::NameTaken { .. } => ErrorCode::AlreadyExists,
            EngineError::Start { exit_code: 126, .. } => ErrorCode::CommandNotExecutable,
            EngineError::Start { exit_code: 127, .. } => ErrorCode::CommandNotFound,
            _ => error.code,
        };
        error.with_code(code)
    }
}

impl From<shoal_build::BuildError> for ApiError {
    fn from(err: shoal_build::BuildError) -> Self {
        Self::of_kind(err.kind(), chain(&err))
    }
}

impl ApiError {
    fn of_kind(kind: ErrorKind, message: String) -> Self {
        let status = match kind {
            ErrorKind::NotFound => StatusCode::NOT_FOUND,
            ErrorKind::Conflict => StatusCode::CONFLICT,
            ErrorKind::InvalidArgument => StatusCode::BAD_REQUEST,
            ErrorKind::NotModified => StatusCode::NOT_MODIFIED,
            ErrorKind::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            ErrorKind::Forbidden => StatusCode::FORBIDDEN,
            ErrorKind::NotImplemented => StatusCode::NOT_IMPLEMENTED,
            ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self::new(status, message)
    }
}

impl From<RpcError> for ApiError {
    fn from(err: RpcError) -> Self {
        // This follows moby's mapping of its managers' error codes. The exception is a stale
        // version, which is reported as a conflict because it is not a server error.
        let (status, code) = match err.code {
            Rpc::InvalidArgument => (StatusCode::BAD_REQUEST, ErrorCode::InvalidArgument),
            Rpc::FailedPrecondition => (StatusCode::BAD_REQUEST, ErrorCode::FailedPrecondition),
            Rpc::ResourceExhausted => (StatusCode::BAD_REQUEST, ErrorCode::ResourceExhausted),
            Rpc::NotFound => (StatusCode::NOT_FOUND, ErrorCode::NotFound),
            Rpc::AlreadyExists => (StatusCode::CONFLICT, ErrorCode::AlreadyExists),
            Rpc::Conflict => (StatusCode::CONFLICT, ErrorCode::OutOfDate),
            Rpc::PermissionDenied => (StatusCode::FORBIDDEN, ErrorCode::PermissionDenied),
            Rpc::Unavailable | Rpc::NotLeader => {
                (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::Unavailable)
            }
            Rpc::OutcomeUnknown => (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::OutcomeUnknown),
            Rpc::Internal => (StatusCode::INTERNAL_SERVER_ERROR, ErrorCode::Internal),
        };
        Self { status, code, message: err.message }
    }
}
