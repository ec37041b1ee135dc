//! Errors of the API as gRPC's, and back.

use crate::error::ApiError;
use http::StatusCode;
use shoal_transport::grpc::{Status, code};

impl From<ApiError> for Status {
    fn from(err: ApiError) -> Self {
        let code = match err.status() {
            StatusCode::BAD_REQUEST => code::INVALID_ARGUMENT,
            StatusCode::NOT_FOUND => code::NOT_FOUND,
            StatusCode::NOT_IMPLEMENTED => code::UNIMPLEMENTED,
            _ => code::UNKNOWN,
        };
        Self::new(code, err.message())
    }
}

impl From<Status> for ApiError {
    fn from(status: Status) -> Self {
        match status.code {
            code::INVALID_ARGUMENT => Self::bad_request(status.message),
            code::NOT_FOUND => Self::not_found(status.message),
            code::UNIMPLEMENTED => Self::not_implemented(status.message),
            code::CANCELLED | code::RESOURCE_EXHAUSTED => Self::unavailable(status.message),
            _ => Self::internal(status.message),
        }
    }
}
