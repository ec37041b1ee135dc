//! The unlock key, and unlocking a manager with it.

use crate::body::Typed;
use crate::caller::Permission::Write;
use crate::cluster::{self, ask, require_manager};
use crate::edge::table::{Route, get, post};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::ops::LocalState;
use crate::state::Api;
use axum::body::Body;
use axum::extract::State;
use axum::response::IntoResponse;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use futures_util::{StreamExt as _, stream};
use http::{StatusCode, header};
use shoal_model::cluster::{Redacted, UnlockKey};
use shoal_model::control::request::UpdateCluster;
use shoal_wire::docker::swarm as wire;
use shoal_wire::docker::value::Sensitive;
use std::io;

/// The prefix of an unlock key. It is Docker's, since scripts look for it.
const KEY_PREFIX: &str = "SWMKEY-1-";

/// The maximum number of attempts to activate a key while other clients are changing the cluster.
const ATTEMPTS_MAX: u32 = 5;

pub(super) fn routes() -> Vec<Route> {
    vec![
        // This route needs `Write` because reading a new key activates it.
        get("/swarm/unlockkey", Write.admin(), unlock_key).secret(),
        post("/swarm/unlock", Write.admin(), unlock),
    ]
}

/// Returns the unlock key. A pending new key is activated after it has been sent, but before the
/// response ends. So a crash can never leave a manager locked with a key that nobody has seen.
async fn unlock_key(State(api): State<Api>) -> ApiResult {
    let cluster = cluster::cluster(&api).await?;
    let key = cluster.next_unlock_key.as_ref().or(cluster.unlock_key.as_ref());
    let text = key.map(|key| format!("{KEY_PREFIX}{}", STANDARD_NO_PAD.encode(key.0)));
    let answer = wire::UnlockKey { unlock_key: Sensitive(text.unwrap_or_default()) };
    let Some(next) = cluster.next_unlock_key else {
        return Ok(Json(answer).into_response());
    };
    let rest = async move {
        // Activate the key in a spawned task, so that activation continues if the client hangs up
        // once it has the key.
        if let Err(err) = shoal_spawn::spawn(put_in_force(api, next)).await? {
            tracing::error!(err = err.message(), "failed to activate the new unlock key");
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

pub(crate) fn parse_key(text: &str) -> ApiResult<UnlockKey> {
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
