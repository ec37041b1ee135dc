//! The endpoints, one module per kind of object.

mod absent;
mod archive;
mod build;
mod buildkit;
mod container_io;
mod container_list;
mod containers;
mod follow;
mod image_commit;
mod image_push;
mod image_transfer;
mod images;
mod log_lines;
mod logs;
mod networks;
mod nodes;
mod observe;
mod reach;
mod recovery;
mod rollouts;
mod secrets;
mod services;
mod shoal;
mod swarm;
mod system;
mod tasks;
mod usage;
mod volumes;

pub(crate) use buildkit::serve_grpc;

use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use axum::Router;

/// All endpoints, without the version prefix.
pub(crate) fn router(api: Api) -> Router {
    Router::new()
        .merge(absent::routes())
        .merge(archive::routes())
        .merge(build::routes())
        .merge(buildkit::routes())
        .merge(container_io::routes())
        .merge(container_list::routes())
        .merge(containers::routes())
        .merge(image_commit::routes())
        .merge(image_push::routes())
        .merge(image_transfer::routes())
        .merge(images::routes())
        .merge(logs::routes())
        .merge(networks::routes())
        .merge(nodes::routes())
        .merge(observe::routes())
        .merge(reach::routes())
        .merge(recovery::routes())
        .merge(rollouts::routes())
        .merge(secrets::routes())
        .merge(services::routes())
        .merge(shoal::routes())
        .merge(swarm::routes())
        .merge(system::routes())
        .merge(tasks::routes())
        .merge(usage::routes())
        .merge(volumes::routes())
        .fallback(unknown)
        .method_not_allowed_fallback(unknown)
        .with_state(api)
}

async fn unknown(method: http::Method) -> ApiResult<()> {
    if method == http::Method::OPTIONS {
        Ok(())
    } else {
        Err(ApiError::not_found("page not found"))
    }
}
