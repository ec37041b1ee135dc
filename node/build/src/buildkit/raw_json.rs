//! Progress in the format that `--progress rawjson` prints. Absent fields are omitted, as in Go's
//! JSON encoding.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;
use shoal_buildkit::decode;
use shoal_buildkit::proto::Timestamp;
use shoal_buildkit::proto::control::StatusResponse;

/// One update in raw JSON form. This daemon's updates always contain a single list with a single
/// item, and the variant is the list's name.
#[derive(Serialize)]
#[serde(rename_all = "lowercase")]
enum Update {
    Vertexes([Vertex; 1]),
    Statuses([Transfer; 1]),
    Logs([Log; 1]),
    Warnings([Warning; 1]),
}

#[derive(Serialize)]
struct Vertex {
    digest: String,
    name: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    cached: bool,
    started: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    completed: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    error: String,
}

#[derive(Serialize)]
struct Transfer {
    id: String,
    vertex: String,
    current: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<i64>,
    timestamp: Option<String>,
    started: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    completed: Option<String>,
}

#[derive(Serialize)]
struct Log {
    vertex: String,
    timestamp: Option<String>,
    stream: i64,
    /// Base64.
    data: String,
}

#[derive(Serialize)]
struct Warning {
    vertex: String,
    level: i64,
    /// Base64.
    short: String,
    url: String,
}

/// One of a job's updates as JSON.
pub fn raw_json(update: Bytes) -> Value {
    serde_json::to_value(decode(update).ok().and_then(convert)).unwrap_or_default()
}

fn convert(mut update: StatusResponse) -> Option<Update> {
    let time = |time: Option<Timestamp>| {
        time.map(|it| {
            shoal_model::Timestamp(it.seconds * 1_000_000_000 + i64::from(it.nanos)).rfc3339()
        })
    };
    Some(if let Some(it) = update.vertexes.pop() {
        let started = time(it.started);
        let completed = time(it.completed);
        Update::Vertexes([Vertex {
            digest: it.digest,
            name: it.name,
            cached: it.cached,
            started,
            completed,
            error: it.error,
        }])
    } else if let Some(it) = update.statuses.pop() {
        Update::Statuses([Transfer {
            id: it.id,
            vertex: it.vertex,
            current: it.current,
            total: (it.total != 0).then_some(it.total),
            timestamp: time(it.timestamp),
            started: time(it.started),
            completed: time(it.completed),
        }])
    } else if let Some(it) = update.logs.pop() {
        let timestamp = time(it.timestamp);
        let data = STANDARD.encode(it.msg);
        Update::Logs([Log { vertex: it.vertex, timestamp, stream: it.stream, data }])
    } else {
        let it = update.warnings.pop()?;
        let short = STANDARD.encode(it.short);
        Update::Warnings([Warning { vertex: it.vertex, level: it.level, short, url: it.url }])
    })
}
