//! Copies files into and out of containers, as tar streams.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::convert::image_in::body_reader;
use crate::edge::table::{Route, get, on};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::Params;
use crate::state::Api;
use crate::stream::tar_response;
use axum::extract::{Path, Request, State};
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue, StatusCode};
use shoal_engine::{ArchivePutOptions, PathStat};
use shoal_wire::docker::container as wire;
use shoal_wire::go::non_empty;

const PATH_STAT: HeaderName = HeaderName::from_static("x-docker-container-path-stat");

pub(super) fn routes() -> Vec<Route> {
    vec![
        // The answer can reveal the size of a mounted secret, so the route is marked as secret.
        on(
            Some(http::Method::HEAD),
            "/containers/{id}/archive",
            ReadSensitive.admin(),
            archive_stat,
        )
        .secret(),
        get("/containers/{id}/archive", ReadSensitive.admin(), archive_get).secret(),
        on(Some(http::Method::PUT), "/containers/{id}/archive", Write.admin(), archive_put),
        get("/containers/{id}/changes", ReadSensitive.admin(), changes),
        get("/containers/{id}/export", ReadSensitive.admin(), export).secret(),
    ]
}

fn path(params: &Params) -> ApiResult<&str> {
    params.get("path").ok_or_else(|| ApiError::bad_request("bad parameter: path cannot be empty"))
}

async fn archive_stat(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let stat = api.engine()?.archive_stat(&id, path(&params)?).await?;
    Ok(([(PATH_STAT, stat_header(&stat)?)], StatusCode::OK).into_response())
}

async fn archive_get(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let (stat, tar) = api.engine()?.archive_get(&id, path(&params)?).await?;
    Ok(([(PATH_STAT, stat_header(&stat)?)], tar_response(tar)).into_response())
}

async fn export(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    Ok(tar_response(api.engine()?.export(&id).await?))
}

async fn changes(State(api): State<Api>, Path(id): Path<String>) -> ApiResult {
    let changes = api.engine()?.diff(&id).await?;
    let rows = changes.into_iter().map(|(path, change)| wire::Change { path, kind: change as u8 });
    Ok(Json(non_empty(Vec::from_iter(rows))).into_response())
}

async fn archive_put(
    State(api): State<Api>,
    Path(id): Path<String>,
    params: Params,
    request: Request,
) -> ApiResult {
    let options = ArchivePutOptions {
        no_overwrite_dir_non_dir: params.flag("noOverwriteDirNonDir"),
        copy_uid_gid: params.flag("copyUIDGID"),
    };
    api.engine()?.archive_put(&id, path(&params)?, body_reader(request), options).await?;
    Ok(StatusCode::OK.into_response())
}

fn stat_header(stat: &PathStat) -> ApiResult<HeaderValue> {
    let stat = wire::PathStat {
        name: stat.name.clone(),
        size: stat.size,
        mode: go_mode(stat.mode),
        mtime: crate::time::rfc3339(stat.modified),
        link_target: stat.link_target.clone(),
    };
    HeaderValue::from_str(&STANDARD.encode(crate::stream::to_json(&stat)))
        .map_err(|err| ApiError::internal(format!("failed to encode the path's metadata: {err}")))
}

/// Converts stat(2) mode bits to Go's file mode bits.
fn go_mode(mode: u32) -> u32 {
    let kind = match mode & libc::S_IFMT {
        libc::S_IFDIR => 1 << 31,
        libc::S_IFLNK => 1 << 27,
        libc::S_IFBLK => 1 << 26,
        libc::S_IFCHR => 1 << 26 | 1 << 21,
        libc::S_IFIFO => 1 << 25,
        libc::S_IFSOCK => 1 << 24,
        _ => 0,
    };
    let bit = |from: u32, to: u32| if mode & from != 0 { 1 << to } else { 0 };
    let special = bit(libc::S_ISUID, 23) | bit(libc::S_ISGID, 22) | bit(libc::S_ISVTX, 20);
    kind | special | (mode & 0o777)
}

#[cfg(test)]
mod tests {
    use super::go_mode;

    #[test]
    fn modes_are_written_as_go_has_them() {
        for (mode, expected) in [
            (libc::S_IFREG | 0o644, 0o644),
            (libc::S_IFDIR | 0o1777, (1 << 31) | (1 << 20) | 0o777),
            (libc::S_IFLNK | 0o777, (1 << 27) | 0o777),
            (libc::S_IFREG | 0o4755, (1 << 23) | 0o755),
        ] {
            assert_eq!(go_mode(mode), expected, "{mode:o}");
        }
    }
}
