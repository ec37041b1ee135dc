//! Rows for the routes of `/shoal/v1`, whose handlers take their types from an [`Endpoint`].

use super::table::{Description, Route, on};
use crate::body::{Dialect, Typed};
use crate::caller::Needs;
use crate::error::{ApiError, ApiResult};
use crate::json::Json;
use crate::request::read_json;
use crate::state::Api;
use axum::extract::{FromRequestParts as _, RawPathParams, Request, State};
use axum::handler::Handler;
use axum::response::IntoResponse;
use http::{HeaderMap, Method, StatusCode, Uri};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;
use shoal_wire::v1::{self as wire, Endpoint, PREFIX};

/// A decoded request to `/shoal/v1`.
pub(crate) struct V1<Query = (), Body = ()> {
    /// The value of the route's path parameter. Empty if the route has none.
    pub(crate) name: String,
    pub(crate) query: Query,
    pub(crate) body: Body,
    pub(crate) headers: HeaderMap,
}

/// A row whose handler takes and returns the endpoint's types.
pub(crate) fn v1<A, Q, B, F>(
    endpoint: &Endpoint<A, Q, B>,
    needs: Needs,
    handler: fn(Api, V1<Q, B>) -> F,
) -> Route
where
    A: JsonSchema + Serialize + 'static,
    Q: JsonSchema + DeserializeOwned + Send + 'static,
    B: JsonSchema + DeserializeOwned + Send + 'static,
    F: Future<Output = ApiResult<A>> + Send + 'static,
{
    let status = StatusCode::from_u16(endpoint.operation.status).unwrap_or_default();
    let typed = move |State(api): State<Api>, request: Request| async move {
        let call = decode(request).await?;
        let answer = handler(api, call).await?;
        if is_unit::<A>() {
            return ApiResult::Ok(status.into_response());
        }
        Ok((status, Json(answer)).into_response())
    };
    v1_raw(endpoint, needs, typed)
}

/// A row whose handler reads the request or writes the answer itself, as a stream or an upgrade
/// must.
pub(crate) fn v1_raw<A: JsonSchema, Q: JsonSchema, B: JsonSchema, T>(
    endpoint: &Endpoint<A, Q, B>,
    needs: Needs,
    handler: impl Handler<T, Api>,
) -> Route {
    let operation = endpoint.operation;
    let method = match operation.method {
        wire::Method::Get => Method::GET,
        wire::Method::Post => Method::POST,
        wire::Method::Put => Method::PUT,
        wire::Method::Delete => Method::DELETE,
    };
    let mut route = on(Some(method), &format!("{PREFIX}{}", operation.path), needs, handler);
    route.description = Some(Description {
        operation,
        query: |generator| (!is_unit::<Q>()).then(|| Q::json_schema(generator)),
        body: schema::<B>,
        answer: schema::<A>,
    });
    route
}

/// Decodes a route's query string. If `Q` is `()`, only an empty query is accepted.
pub(crate) fn query<Q: DeserializeOwned>(uri: &Uri) -> ApiResult<Q> {
    serde_urlencoded::from_str(uri.query().unwrap_or_default()).map_err(|err| {
        if is_unit::<Q>() {
            return ApiError::bad_request("invalid query: this route has no parameters");
        }
        ApiError::bad_request(format!("invalid query: {err}"))
    })
}

async fn decode<Q, B>(request: Request) -> ApiResult<V1<Q, B>>
where
    Q: DeserializeOwned,
    B: DeserializeOwned,
{
    let (mut head, body) = request.into_parts();
    let segments = RawPathParams::from_request_parts(&mut head, &()).await;
    let segments = segments.map_err(|err| ApiError::bad_request(err.body_text()))?;
    let name = segments.iter().next().map(|(_, name)| name.to_owned()).unwrap_or_default();
    let body = if is_unit::<B>() {
        serde_json::from_str("null").map_err(|err| ApiError::internal(err.to_string()))?
    } else {
        Typed::of(read_json(&head, body).await?, Dialect::Shoal)?.0
    };
    Ok(V1 { name, query: query(&head.uri)?, body, headers: head.headers })
}

fn schema<T: JsonSchema>(generator: &mut SchemaGenerator) -> Option<Schema> {
    (!is_unit::<T>()).then(|| generator.subschema_for::<T>())
}

const fn is_unit<T>() -> bool {
    size_of::<T>() == 0
}
