//! The route that uploads a project's files for bind mounts.

use crate::caller::Permission::Write;
use crate::convert::image_in::body_reader;
use crate::edge::table::Route;
use crate::edge::v1::{query, v1_raw};
use crate::error::ApiResult;
use crate::json::Json;
use crate::routes::image_rights::{build_stack, require_space};
use crate::state::Api;
use axum::extract::{Path, Request, State};
use axum::response::IntoResponse;
use shoal_engine::EngineError;
use shoal_model::storage::uploaded_mount::repository;
use shoal_wire::v1::stack::{FilesQuery, UPLOAD_FILES, UploadedFiles};

pub(super) fn routes() -> Vec<Route> {
    vec![v1_raw(&UPLOAD_FILES, Write.deployer(), upload)]
}

async fn upload(State(api): State<Api>, Path(stack): Path<String>, request: Request) -> ApiResult {
    build_stack(&api, Some(&stack), &[]).await?;
    require_space(&api, 1)?;
    let FilesQuery { path, tag } = query(request.uri())?;
    let name = shoal_engine::new_tag(&format!("{}:{tag}", repository(&stack, &path)))?;
    shoal_build::check_name(&stack, &name)?;
    let engine = api.engine_unchecked();
    let made = engine.image_store().import_project_files(body_reader(request), name.clone()).await;
    let image = made.map_err(EngineError::from)?;
    let pinned = format!("{}@{}", name.familiar(), image.manifest);
    engine.emit_new_image_events(&image, &[name]).await;
    Ok(Json(UploadedFiles { image: pinned }).into_response())
}
