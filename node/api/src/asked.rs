//! What a request that its route has refused says about its object, outside of its path. No handler
//! will read it.

use axum::body::{Body, to_bytes};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use serde_json::Value;
use shoal_model::messages::netstate::STACK_LABEL;
use std::time::Duration;

/// Any login can have hundreds of requests refused at once, so a longer body is not looked at.
const BODY_BYTES_MAX: usize = 128 << 10;
/// A refusal does not wait longer for the body of its request.
const BODY_WAIT_MAX: Duration = Duration::from_secs(2);

/// The caller's own words, which nothing has checked.
#[derive(Debug, Clone, Default)]
pub(crate) struct Asked {
    /// The name in the body.
    pub(crate) name: Option<String>,
    /// The stack in the query, or else in a label of the body.
    pub(crate) stack: Option<String>,
    /// The volume in the query.
    pub(crate) volume: Option<String>,
}

impl Asked {
    pub(crate) async fn read(head: &Parts, body: Body) -> Self {
        let query = |wanted: &str| {
            let mut pairs = form_urlencoded::parse(head.uri.query()?.as_bytes());
            pairs.find(|(key, _)| key == wanted).map(|(_, value)| value.into_owned())
        };
        let (stack, volume) = (query("stack"), query("volume"));
        let json = json(head, body).await.unwrap_or_default();
        let name = json.get("Name").and_then(Value::as_str).map(str::to_owned);
        Self { name, stack: stack.or_else(|| labelled(&json).map(str::to_owned)), volume }
    }
}

async fn json(head: &Parts, body: Body) -> Option<Value> {
    if !head.headers.get(CONTENT_TYPE)?.as_bytes().starts_with(b"application/json") {
        return None;
    }
    let bytes = tokio::time::timeout(BODY_WAIT_MAX, to_bytes(body, BODY_BYTES_MAX)).await;
    serde_json::from_slice(&bytes.ok()?.ok()?).ok()
}

/// The first stack that a label in the JSON asks for.
fn labelled(json: &Value) -> Option<&str> {
    match json {
        Value::Object(fields) => {
            let own = fields.get(STACK_LABEL).and_then(Value::as_str);
            own.or_else(|| fields.values().find_map(labelled))
        }
        Value::Array(items) => items.iter().find_map(labelled),
        _ => None,
    }
}
