//! Routes for the build context that the builder has cached from an earlier build.

use crate::caller::Permission::Write;
use crate::edge::table::Route;
use crate::edge::v1::{query, v1_raw};
use crate::error::ApiResult;
use crate::routes::image_rights::build_stack;
use crate::state::Api;
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use http::Uri;
use shoal_wire::v1::image::{BuildQuery, KEPT_CONTEXT};

pub(super) fn routes() -> Vec<Route> {
    vec![
        // Reading the cached context needs `Write`, because its fingerprints could confirm a guess
        // at the files' content.
        v1_raw(&KEPT_CONTEXT, Write.deployer(), kept_context),
    ]
}

async fn kept_context(State(api): State<Api>, Path(name): Path<String>, uri: Uri) -> ApiResult {
    let BuildQuery { stack } = query(&uri)?;
    let stack = build_stack(&api, stack.as_deref(), &[]).await?;
    let fingerprints = api.builder.kept_context(stack.as_deref(), &name).await?;
    Ok(([(http::header::CONTENT_TYPE, "application/octet-stream")], fingerprints).into_response())
}
