//! The operator's keys and what they open: locked managers and backups.

use crate::body::Typed;
use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster::{self, ask, require_manager};
use crate::edge::table::{Route, get, post};
use crate::edge::v1::{V1, query, v1, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::ops::{InitOptions, LocalState};
use crate::state::Api;
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, StatusCode, Uri, header};
use shoal_model::cluster::{Redacted, UnlockKey};
use shoal_model::control::request::UpdateCluster;
use shoal_wire::docker::swarm as wire;
use shoal_wire::docker::value::Sensitive;
use shoal_wire::v1::cluster::{
    BACKUP, BACKUP_KEY_HEADER, BackupQuery, RESTORE, RestoreQuery, SURVIVOR, StateSummary,
};
use std::io;

/// The prefix of an unlock key. It is Docker's, since scripts look for it.
const KEY_PREFIX: &str = "SWMKEY-1-";
/// Maximum bytes of a backup that is restored. It is checked in memory.
const BACKUP_BYTES_MAX: usize = 2 << 30;
/// Attempts to put a key in force while others change the cluster.
const ATTEMPTS_MAX: u32 = 5;

pub(super) fn routes() -> Vec<Route> {
    vec![
        // Reading a new key puts it in force.
        get("/swarm/unlockkey", Write.admin(), unlock_key).secret(),
        post("/swarm/unlock", Write.admin(), unlock),
        v1(&SURVIVOR, ReadSensitive.admin(), preview),
        v1_raw(&BACKUP, ReadSensitive.admin(), backup).secret(),
        v1_raw(&RESTORE, Write.admin(), restore),
    ]
}

/// A new key is put in force after it was sent, and before the response ends. A crash then never leaves a manager
/// locked with a key that nobody has seen.
async fn unlock_key(State(api): State<Api>) -> ApiResult {
    let cluster = cluster::cluster(&api).await?;
    let key = cluster.next_unlock_key.as_ref().or(cluster.unlock_key.as_ref());
    let text = key.map(|key| format!("{KEY_PREFIX}{}", STANDARD_NO_PAD.encode(key.0)));
    let answer = wire::UnlockKey { unlock_key: Sensitive(text.unwrap_or_default()) };
    let Some(next) = cluster.next_unlock_key else {
        return Ok(Json(answer).into_response());
    };
    let rest = async move {
        // Spawned, because a client may hang up once it has the key.
        if let Err(err) = shoal_spawn::spawn(put_in_force(api, next)).await? {
            tracing::error!(err = err.message(), "failed to put the new unlock key in force");
            return Err(io::Error::other(err.message().to_owned()));
        }
        Ok("\n".to_owned())
    };
    let answer = serde_json::to_string(&answer).map_err(io::Error::other);
    let body = stream::iter([answer]).chain(stream::once(rest));
    Ok(([(header::CONTENT_TYPE, "application/json")], Body::from_stream(body)).into_response())
}

async fn put_in_force(api: Api, key: UnlockKey) -> ApiResult<()> {
    for attempt in 1..=ATTEMPTS_MAX {
        let unchanged = UpdateCluster::of(&cluster::cluster(&api).await?);
        match ask(&api, UpdateCluster { received_unlock_key: Some(key.clone()), ..unchanged }).await
        {
            Ok(()) => break,
            Err(err) if attempt == ATTEMPTS_MAX => return Err(err),
            Err(_) => {}
        }
    }
    Ok(api.lifecycle.settle_keys().await?)
}

fn parse_key(text: &str) -> ApiResult<UnlockKey> {
    let bytes =
        text.trim().strip_prefix(KEY_PREFIX).and_then(|rest| STANDARD_NO_PAD.decode(rest).ok());
    bytes.and_then(|bytes| bytes.try_into().ok()).map(Redacted).ok_or_else(|| {
        ApiError::bad_request(format!(
            "invalid key string: expected `{KEY_PREFIX}` and 43 characters"
        ))
    })
}

async fn unlock(State(api): State<Api>, Typed(body, _): Typed<wire::UnlockKey>) -> ApiResult {
    if api.lifecycle.local().state != LocalState::Locked {
        require_manager(&api)?;
        return Err(ApiError::new(StatusCode::CONFLICT, "swarm is not locked"));
    }
    api.lifecycle.unlock(parse_key(&body.unlock_key.0)?).await?;
    Ok(StatusCode::OK.into_response())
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
