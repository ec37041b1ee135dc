//! Routes for file backups of the cluster's state, and for previewing the state that a surviving
//! manager would keep in a recovery.

use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::require_manager;
use crate::edge::table::Route;
use crate::edge::v1::{V1, query, v1, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::ops::InitOptions;
use crate::routes::docker::unlock::parse_key;
use crate::state::Api;
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse;
use http::{HeaderMap, Uri};
use shoal_model::cluster::UnlockKey;
use shoal_wire::v1::cluster::{
    BACKUP, BACKUP_KEY_HEADER, BackupQuery, RESTORE, RestoreQuery, SURVIVOR, StateSummary,
};

/// Maximum bytes of a backup that is restored. It is checked in memory.
const BACKUP_BYTES_MAX: usize = 2 << 30;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&SURVIVOR, ReadSensitive.admin(), preview),
        v1_raw(&BACKUP, ReadSensitive.admin(), backup).secret(),
        v1_raw(&RESTORE, Write.admin(), restore),
    ]
}

async fn preview(api: Api, _: V1) -> ApiResult<StateSummary> {
    require_manager(&api)?;
    Ok(api.lifecycle.preview_new_cluster().await?)
}

fn backup_key(headers: &HeaderMap) -> ApiResult<UnlockKey> {
    parse_key(
        headers.get(BACKUP_KEY_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default(),
    )
}

async fn backup(State(api): State<Api>, uri: Uri, headers: HeaderMap) -> ApiResult {
    let BackupQuery { force } = query(&uri)?;
    require_manager(&api)?;
    Ok(api.lifecycle.backup(backup_key(&headers)?, force).await?.into_response())
}

async fn restore(State(api): State<Api>, uri: Uri, headers: HeaderMap, body: Body) -> ApiResult {
    let RestoreQuery { dry_run, listen_addr, advertise_addr } = query(&uri)?;
    api.audit.restores(dry_run);
    let key = backup_key(&headers)?;
    let backup = axum::body::to_bytes(body, BACKUP_BYTES_MAX).await;
    let backup =
        backup.map_err(|err| ApiError::bad_request(format!("failed to read the backup: {err}")))?;
    let options = (!dry_run).then(|| InitOptions {
        listen_addr: listen_addr.unwrap_or_default(),
        advertise_addr: advertise_addr.unwrap_or_default(),
        ..InitOptions::default()
    });
    Ok(Json(api.lifecycle.restore(backup.into(), key, options).await?).into_response())
}
