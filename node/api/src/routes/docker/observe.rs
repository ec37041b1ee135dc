//! A container's processes and resource usage: `top` and `stats`.

use crate::caller::Permission::{Read, ReadSensitive};
use crate::convert::stats_out;
use crate::edge::table::{Route, get};
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::ps;
use crate::request::Params;
use crate::state::Api;
use crate::stream::{JSON, json_records};
use axum::extract::{Path, State};
use axum::response::IntoResponse;
use futures_util::{StreamExt as _, stream};
use shoal_engine::ErrorKind;
use shoal_engine::info::ContainerStats;
use shoal_wire::docker::container::Top;
use std::time::Duration;

/// Time between two samples of statistics.
const STATS_PERIOD: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/containers/{id}/stats", Read.admin(), stats),
        get("/containers/{id}/top", ReadSensitive.admin(), top),
    ]
}

async fn stats(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    if params.flag_or("stream", true) && params.flag("one-shot") {
        let text = "cannot have stream=true and one-shot=true";
        return Err(ApiError::bad_request(text));
    }
    let info = api.engine()?.inspect(&id).await?;
    let id = info.id.to_string();
    let first = sample(&api, &id).await?;
    let mut line = stats_out::stats((info.id, &info.name), first.as_ref(), None);
    if !params.flag_or("stream", true) {
        if first.is_some() && !params.flag("one-shot") {
            tokio::time::sleep(STATS_PERIOD).await;
            line = stats_out::stats(
                (info.id, &info.name),
                sample(&api, &id).await?.as_ref(),
                first.as_ref(),
            );
        }
        return Ok(Json(line).into_response());
    }
    // The stream goes on through stops and starts, until the container is removed.
    let later = stream::try_unfold((api.clone(), id, first), |(api, id, before)| async move {
        tokio::time::sleep(STATS_PERIOD).await;
        let Ok(info) = api.engine()?.inspect(&id).await else { return Ok(None) };
        let now = sample(&api, &id).await?;
        Ok(Some((
            stats_out::stats((info.id, &info.name), now.as_ref(), before.as_ref()),
            (api, id, now),
        )))
    });
    Ok(json_records(&api, JSON, stream::iter([Ok(line)]).chain(later).boxed()))
}

/// Samples a container's statistics. Returns `None` if the container is not running.
async fn sample(api: &Api, id: &str) -> ApiResult<Option<ContainerStats>> {
    match api.engine()?.stats(id).await {
        Ok(sample) => Ok(Some(sample)),
        Err(err) if matches!(err.kind(), ErrorKind::Conflict | ErrorKind::NotFound) => Ok(None),
        Err(err) => Err(err.into()),
    }
}

async fn top(State(api): State<Api>, Path(id): Path<String>, params: Params) -> ApiResult {
    let options = ps::Options::parse(params.get("ps_args").unwrap_or("-ef"));
    let options = options.map_err(|reason| ApiError::field("ps_args", reason))?;
    let processes = api.engine()?.top(&id, options.threads).await?;
    let host = ps::Host {
        now: crate::time::now(),
        zone_offset_s: crate::time::local_offset_s(),
        memory_bytes: api.engine()?.info().await?.memory_bytes,
        // Without these files, accounts are shown by number.
        passwd: std::fs::read_to_string("/etc/passwd").unwrap_or_default(),
        group: std::fs::read_to_string("/etc/group").unwrap_or_default(),
    };
    let processes = ps::rows(&options, processes, &host);
    Ok(Json(Top { titles: options.titles(), processes }).into_response())
}
