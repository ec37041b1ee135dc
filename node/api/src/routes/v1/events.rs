//! The events of the whole cluster, from the journals of its nodes.

use super::gather::Gathering;
use super::peers;
use crate::caller::Permission::Read;
use crate::edge::redact;
use crate::edge::table::Route;
use crate::edge::v1::{query, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::request::Params;
use crate::routes::docker::events::restriction;
use crate::state::Api;
use crate::stream::v1_lines;
use crate::time::{now, parse_time};
use axum::extract::State;
use http::Uri;
use shoal_history::events::Query;
use shoal_model::NodeId;
use shoal_model::monitoring::event::EVENT_FILTER_KEYS;
use shoal_wire::v1::event::{EVENTS, EventsQuery, TAIL_EVENTS_MAX};

/// The longest query. It is bounded because it goes to every node, and is compared with every event
/// there.
const QUERY_BYTES_MAX: usize = 8 << 10;

pub(super) fn routes() -> Vec<Route> {
    vec![v1_raw(&EVENTS, Read.viewer(), cluster_events)]
}

async fn cluster_events(State(api): State<Api>, uri: Uri) -> ApiResult {
    if uri.query().is_some_and(|query| query.len() > QUERY_BYTES_MAX) {
        let text = format!("the query has more than {QUERY_BYTES_MAX} bytes: use fewer filters");
        return Err(ApiError::bad_request(text));
    }
    let EventsQuery { since, until, tail, follow, service, stack, node, filters, important } =
        query(&uri)?;
    if tail > Some(TAIL_EVENTS_MAX) {
        let reason = format!("the maximum is {TAIL_EVENTS_MAX}: leave it out to get all events");
        return Err(ApiError::field("tail", reason));
    }
    let filters = Params::of(vec![("filters", filters.unwrap_or_default())]);
    let mut query = Query {
        since: parse_time("since", &since.unwrap_or_default(), now())?,
        until: parse_time("until", &until.unwrap_or_default(), now())?,
        filters: filters.filters(&EVENT_FILTER_KEYS)?,
        node_id: node.map(|text| find_node(&api, &text)).transpose()?.flatten(),
        tail,
        follow,
        service,
        stack,
        important,
        visible_to: restriction(&api),
        ..Query::default()
    };
    if query.until.is_some() && query.since > query.until {
        return Err(ApiError::field("since", "it is after `until`"));
    }
    if api.caller.is_reader() {
        redact::event_filters(&mut query.filters);
    }
    Ok(v1_lines(&api, Gathering::start(api.clone(), query)))
}

/// Resolves a node's name or id. The full id of a removed node is accepted too. Returns `None` for
/// this daemon if it is not in a cluster.
fn find_node(api: &Api, text: &str) -> ApiResult<Option<NodeId>> {
    let peers = peers::all(api);
    let named =
        peers.iter().find(|peer| if text == "self" { peer.is_own } else { peer.name == text });
    named.map(|peer| peer.id).or_else(|| text.parse().ok().map(Some)).ok_or_else(|| {
        ApiError::not_found(format!("node `{text}` not found: give its name or its whole id"))
    })
}
