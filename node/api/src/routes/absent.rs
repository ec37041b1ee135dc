//! Kinds of objects that Docker has and this daemon lacks. There are none of them: lists are empty, a name is not
//! found, and making one is refused.

use crate::cluster::require_manager;
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::state::Api;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use axum::routing::{any, get};
use http::Uri;
use serde_json::json;

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/plugins", get(|| async { Json(json!([])) }))
        .route("/plugins/{*rest}", any(plugin))
        .route("/secrets", get(none_in_the_cluster))
        .route("/secrets/{*rest}", any(cluster_object))
        .route("/configs", get(none_in_the_cluster))
        .route("/configs/{*rest}", any(cluster_object))
        .route("/containers/{id}/checkpoints", any(checkpoint))
        .route("/containers/{id}/checkpoints/{name}", any(checkpoint))
}

async fn plugin(Path(rest): Path<String>) -> ApiError {
    if matches!(rest.as_str(), "create" | "pull" | "privileges") {
        return ApiError::not_implemented("plugins are not supported");
    }
    let actions = ["/json", "/enable", "/disable", "/upgrade", "/push", "/set"];
    let name = actions.iter().find_map(|action| rest.strip_suffix(action)).unwrap_or(&rest);
    ApiError::not_found(format!("plugin \"{name}\" not found"))
}

async fn none_in_the_cluster(State(api): State<Api>) -> ApiResult {
    require_manager(&api)?;
    Ok(Json(json!([])).into_response())
}

async fn cluster_object(State(api): State<Api>, Path(rest): Path<String>, uri: Uri) -> ApiResult {
    require_manager(&api)?;
    let kind = if uri.path().starts_with("/secrets") { "secret" } else { "config" };
    Err(match rest.trim_end_matches("/update") {
        "create" => ApiError::not_implemented(format!("{kind}s are not supported yet")),
        name => ApiError::not_found(format!("{kind} {name} not found")),
    })
}

async fn checkpoint() -> ApiError {
    ApiError::not_implemented("checkpoints are not supported")
}
