//! JSON responses.

use axum::response::{IntoResponse, Response};
use http::{StatusCode, header::CONTENT_TYPE};

pub(crate) struct Json<T>(pub(crate) T);

impl<T: serde::Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(mut body) => {
                body.push(b'\n');
                ([(CONTENT_TYPE, "application/json")], body).into_response()
            }
            Err(err) => (StatusCode::INTERNAL_SERVER_ERROR, err.to_string()).into_response(),
        }
    }
}

/// The answer of a route for which Docker sends no body. Warnings get one, which Docker's clients ignore.
pub(crate) fn done(warnings: Vec<String>) -> Response {
    if warnings.is_empty() {
        return http::StatusCode::OK.into_response();
    }
    Json(shoal_wire::docker::value::Updated { warnings: Some(warnings) }).into_response()
}
