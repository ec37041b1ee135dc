//! JSON responses.

use axum::response::{IntoResponse, Response};
use http::{StatusCode, header::CONTENT_TYPE};
use serde::Serializer as _;

pub(crate) struct Json<T>(pub(crate) T);

impl<T: serde::Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        respond(serde_json::to_vec(&self.0))
    }
}

/// A JSON array. Each item is written as soon as it is made, so a long list is never in memory in
/// its API form.
pub(crate) fn array<T: serde::Serialize>(items: impl Iterator<Item = T>) -> Response {
    let mut body = Vec::new();
    let written = serde_json::Serializer::new(&mut body).collect_seq(items);
    respond(written.map(|()| body))
}

fn respond(body: serde_json::Result<Vec<u8>>) -> Response {
    match body {
        Ok(mut body) => {
            body.push(b'\n');
            ([(CONTENT_TYPE, "application/json")], body).into_response()
        }
        Err(err) => (StatusCode::INTERNAL_SERVER_ERROR, err.to_string()).into_response(),
    }
}

/// The response for a route for which Docker sends no body. If there are warnings, they are sent in
/// a body, which Docker's clients ignore.
pub(crate) fn done(warnings: Vec<String>) -> Response {
    if warnings.is_empty() {
        return http::StatusCode::OK.into_response();
    }
    Json(shoal_wire::docker::value::Updated { warnings: Some(warnings) }).into_response()
}
