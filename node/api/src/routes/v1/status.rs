//! The status report of current problems, as a single response or as a stream.

use crate::caller::Permission::Read;
use crate::edge::table::Route;
use crate::edge::v1::{V1, query, v1, v1_raw};
use crate::error::ApiResult;
use crate::state::Api;
use crate::stream::{streaming, to_json};
use axum::extract::State;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::Uri;
use shoal_wire::v1::status::{STATUS, Status, WATCH_STATUS};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The stream repeats the status at least this often, so that its counts stay current and both ends
/// notice a dead connection.
const REPEAT_PERIOD: Duration = Duration::from_secs(10);
/// The minimum interval between two lines of the stream, because computing each line scans all
/// tasks.
const SPACING: Duration = Duration::from_millis(200);

pub(super) fn routes() -> Vec<Route> {
    vec![v1(&STATUS, Read.viewer(), once), v1_raw(&WATCH_STATUS, Read.viewer(), watch)]
}

async fn once(api: Api, _: V1) -> ApiResult<Status> {
    status(&api).await
}

async fn status(api: &Api) -> ApiResult<Status> {
    api.lifecycle.resumed().await;
    let caller = &api.caller;
    let mut status = api.status.status(&caller.access).await?;
    for condition in &mut status.conditions {
        if !caller.sees_environment(condition.subject.stack.as_deref()) {
            condition.quote.clear();
        }
    }
    Ok(caller.visible(status))
}

async fn watch(State(api): State<Api>, uri: Uri) -> ApiResult {
    query::<()>(&uri)?;
    let next = |(api, changed): (Api, Option<BoxFuture<'static, ()>>)| async move {
        if let Some(changed) = changed {
            drop(tokio::join!(timeout(REPEAT_PERIOD, changed), sleep(SPACING)));
        }
        // Subscribe before reading the status, so that no change between the two is missed.
        let changed = api.status.status_changed();
        let line = Bytes::from(to_json(&status(&api).await.ok()?) + "\n");
        Some((line, (api, Some(changed))))
    };
    Ok(streaming(&api, "application/jsonl", stream::unfold((api.clone(), None), next)))
}
