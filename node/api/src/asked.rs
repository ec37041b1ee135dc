//! Extracts the target object from the query and body of a request that its route has refused. No
//! handler will read such a request.

use axum::body::{Body, to_bytes};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use serde_json::Value;
use shoal_model::messages::netstate::STACK_LABEL;
use std::time::Duration;

/// The maximum body size that is examined. It is small because any logged-in user can have hundreds
/// of requests refused at once.
const BODY_BYTES_MAX: usize = 128 << 10;
/// How long to wait for the body of a request that is being refused.
const BODY_WAIT_MAX: Duration = Duration::from_secs(2);

/// Names taken from the caller's request. They have not been validated.
#[derive(Debug, Clone, Default)]
pub(crate) struct Asked {
    /// The name in the body.
    pub(crate) name: Option<String>,
    /// The stack named in the query or, failing that, in a label in the body.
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

/// Returns the first stack that a label in the JSON specifies.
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
