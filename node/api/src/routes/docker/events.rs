//! The events of this daemon, in Docker's form.

use crate::caller::Permission::Read;
use crate::convert::local_out;
use crate::edge::table::{Route, get};
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use crate::state::Api;
use crate::stream::{json_records, json_stream_type};
use axum::extract::State;
use futures_util::{StreamExt as _, TryStreamExt as _, future};
use shoal_engine::EventFilter;
use shoal_model::access::Access;
use shoal_model::monitoring::event::EVENT_FILTER_KEYS;

pub(super) fn routes() -> Vec<Route> {
    vec![get("/events", Read.viewer(), own_events)]
}

async fn own_events(State(api): State<Api>, params: Params, headers: http::HeaderMap) -> ApiResult {
    let filter = EventFilter {
        since: params.time("since")?,
        until: params.time("until")?,
        filters: params.known_filters(&EVENT_FILTER_KEYS)?,
    };
    if filter.until.is_some() && filter.since > filter.until {
        let since = params.text("since");
        let until = params.text("until");
        let text = format!("`since` time ({since}) cannot be after `until` time ({until})");
        return Err(ApiError::bad_request(text));
    }
    let events = match restriction(&api) {
        None => api.events.listen(filter.clone()).await?.map_err(ApiError::from).boxed(),
        Some(access) => {
            api.events.listen_as(access, filter.clone()).await?.map_err(ApiError::from).boxed()
        }
    };
    // A read-only caller's filters are applied again after redaction. Otherwise the caller could
    // use a filter to confirm a guess at hidden text.
    let caller = api.caller.clone();
    let version = params.version;
    let visible = events.map_ok(move |event| caller.visible(event));
    let lines = visible.try_filter_map(move |event| {
        let line = event.matches(&filter.filters).then(|| local_out::event(&event, version));
        future::ready(Ok(line.flatten()))
    });
    let media_type = json_stream_type(&headers, version);
    Ok(json_records(&api, media_type, lines.boxed()))
}

/// Returns the rights by which the caller's events are filtered, or `None` if the caller may see
/// all events.
pub(crate) fn restriction(api: &Api) -> Option<Access> {
    (!api.caller.is_admin()).then(|| Access::clone(&api.caller.access))
}
