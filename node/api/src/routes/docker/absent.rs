//! Object kinds that Docker has and this daemon does not support. Listing them returns an empty
//! list, looking one up returns "not found", and creating one is refused.

use crate::caller::Permission::Read;
use crate::edge::table::{Route, get, on};
use crate::error::ApiError;
use crate::json::Json;
use axum::extract::Path;

pub(super) const UNMANAGED_PLUGINS: &str = "managed plugins and CSI are not supported: run a volume \
    plugin as a program, with its socket in `/run/docker/plugins`";

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/plugins", Read.admin(), || async { Json([(); 0]) }),
        on(None, "/plugins/{*rest}", Read.admin(), plugin),
        on(None, "/containers/{id}/checkpoints", Read.admin(), checkpoint),
        on(None, "/containers/{id}/checkpoints/{name}", Read.admin(), checkpoint),
    ]
}

async fn plugin(Path(rest): Path<String>) -> ApiError {
    if matches!(rest.as_str(), "create" | "pull" | "privileges") {
        return ApiError::not_implemented(UNMANAGED_PLUGINS);
    }
    let actions = ["/json", "/enable", "/disable", "/upgrade", "/push", "/set"];
    let name = actions.iter().find_map(|action| rest.strip_suffix(action)).unwrap_or(&rest);
    ApiError::not_found(format!("plugin \"{name}\" not found"))
}

async fn checkpoint() -> ApiError {
    ApiError::not_implemented("checkpoints are not supported")
}
