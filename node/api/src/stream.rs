//! Streaming response bodies: multiplexed output, sequences of JSON objects, and delayed values.

use crate::error::ApiResult;
use crate::state::Api;
use crate::version::ApiVersion;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::{BufMut, Bytes, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use http::header::CONTENT_TYPE;
use serde::Serialize;
use shoal_engine::StdStream;
use shoal_wire::docker::progress::Message;

/// A log line's attributes, as `--details` shows them.
pub(crate) fn log_details(attributes: &shoal_model::Labels) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(attributes)
        .finish()
        .replace('&', ",")
}

/// Media type of the output of a terminal.
pub(crate) const RAW_STREAM: &str = "application/vnd.docker.raw-stream";
/// Media type of standard output and standard error in frames.
pub(crate) const MULTIPLEXED_STREAM: &str = "application/vnd.docker.multiplexed-stream";
pub(crate) const JSON: &str = "application/json";
/// The media types that a client may request for a stream of JSON values.
const JSON_STREAMS: [&str; 3] = ["application/jsonl", "application/x-ndjson", JSON_SEQUENCE];
/// RFC 7464: each value follows a record separator.
const JSON_SEQUENCE: &str = "application/json-seq";
const CHUNK_LINES_MAX: usize = 32;
/// The length of a frame header: one byte for the stream, three zero bytes, and the payload length.
const FRAME_HEAD_LEN: usize = 8;

/// The media type of a container's output.
pub(crate) const fn output_type(tty: bool) -> &'static str {
    if tty { RAW_STREAM } else { MULTIPLEXED_STREAM }
}

/// Sets the response's media type for the client's API version. Before 1.42, multiplexed output is
/// also labelled as a raw stream.
pub(crate) fn typed_for(version: ApiVersion, mut response: Response) -> Response {
    if version.before(42)
        && let Some(media_type) = response.headers_mut().get_mut(CONTENT_TYPE)
        && *media_type == MULTIPLEXED_STREAM
    {
        *media_type = http::HeaderValue::from_static(RAW_STREAM);
    }
    response
}

/// Returns the media type that the client prefers for a stream of JSON values.
pub(crate) fn json_stream_type(headers: &http::HeaderMap, version: ApiVersion) -> &'static str {
    let lists = headers.get_all(http::header::ACCEPT).iter().filter_map(|list| list.to_str().ok());
    let mut best = (0.0, if version.since(52) { JSON_STREAMS[0] } else { JSON });
    for media_range in lists.flat_map(|list| list.split(',')) {
        let mut parts = media_range.split(';').map(str::trim);
        let known = parts.next().and_then(|name| JSON_STREAMS.into_iter().find(|it| *it == name));
        let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0);
        if let Some(known) = known.filter(|_| weight > best.0) {
            best = (weight, known);
        }
    }
    best.1
}

/// Like [`json_lines`], for events and statistics, whose lines end without a carriage return.
pub(crate) fn json_records(
    api: &Api,
    media_type: &'static str,
    items: BoxStream<'static, ApiResult<impl Serialize + 'static>>,
) -> Response {
    let start = if media_type == JSON_SEQUENCE { "\x1e" } else { "" };
    let values = items.map(item_json);
    streaming(api, media_type, values.map(move |value| format!("{start}{value}\n").into()))
}

/// Returns a `/shoal/v1` response with one JSON value per line. Lines that are ready at the same
/// time are sent in one chunk.
pub(crate) fn v1_lines(
    api: &Api,
    lines: BoxStream<'static, impl Serialize + Send + 'static>,
) -> Response {
    let texts = lines.map(|line| to_json(&line) + "\n").ready_chunks(CHUNK_LINES_MAX);
    streaming(api, JSON_STREAMS[0], texts.map(|texts| texts.concat().into()))
}

/// Combines the parts of one chunk into one frame. For a terminal, just concatenates them without a
/// frame header.
pub(crate) fn frame(tty: bool, stream: StdStream, parts: &[&[u8]]) -> Bytes {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    let mut out = BytesMut::with_capacity(FRAME_HEAD_LEN + len);
    if !tty {
        out.put_u8(match stream {
            StdStream::Stdout => 1,
            StdStream::Stderr => 2,
        });
        out.put_bytes(0, 3);
        // The length always fits in a `u32`, because a chunk comes from a single read or a single
        // line.
        out.put_u32(u32::try_from(len).unwrap_or(u32::MAX));
    }
    for part in parts {
        out.extend_from_slice(part);
    }
    out.freeze()
}

/// Returns a streaming response, whose body ends at the latest when the server stops.
pub(crate) fn streaming(
    api: &Api,
    media_type: &'static str,
    body: impl Stream<Item = Bytes> + Send + 'static,
) -> Response {
    let stopping = api.stopping.clone();
    let body = match api.turns.paced(&api.caller, body.boxed()) {
        Ok(body) => body,
        Err(refusal) => return refusal.into_response(),
    };
    let body = body.map(Ok::<_, !>).take_until(stopping.cancelled_owned());
    ([(CONTENT_TYPE, media_type)], Body::from_stream(body)).into_response()
}

/// Returns a response that streams a tar archive. If the archive can't be completed, the connection
/// is aborted so that the client notices.
pub(crate) fn tar_response(tar: shoal_engine::TarStream) -> Response {
    let tar = futures_util::TryStreamExt::inspect_err(
        tar,
        |err| tracing::warn!(%err, "failed to write an archive"),
    );
    ([(CONTENT_TYPE, "application/x-tar")], Body::from_stream(tar)).into_response()
}

/// Returns a response with one JSON object per line. An error is sent as the final object, in
/// Docker's format.
pub(crate) fn json_lines(
    api: &Api,
    items: impl Stream<Item = ApiResult<impl Serialize + 'static>> + Send + 'static,
) -> Response {
    let lines = items.map(|item| Bytes::from(item_json(item) + "\r\n"));
    streaming(api, "application/json", lines)
}

/// Encodes a value as JSON, followed by a line ending.
pub(crate) fn json_line(value: &impl Serialize) -> Bytes {
    (to_json(value) + "\r\n").into()
}

/// Encodes an API value as JSON. This can't fail, because all maps in the API's types have string
/// keys.
pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// Encodes the item. An error is encoded as Docker reports errors after the headers have been sent.
fn item_json(item: ApiResult<impl Serialize>) -> String {
    match item {
        Ok(value) => to_json(&value),
        Err(err) => to_json(&Message::error(err.message().into(), err.status().as_u16().into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_as_docker_writes_them() {
        assert_eq!(
            frame(false, StdStream::Stderr, &[b"a", b"bc"]),
            Bytes::from_static(b"\x02\0\0\0\0\0\0\x03abc")
        );
        assert_eq!(frame(true, StdStream::Stdout, &[b"abc"]), Bytes::from_static(b"abc"));
    }
}
