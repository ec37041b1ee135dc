//! Compresses responses while they are streamed.
//!
//! *Invariant:* whenever the task pauses, the encoder is flushed, so the client gets all that the
//! task has sent.

use crate::headers::{self, has_item, items, text};
use bytes::Bytes;
use flate2::write::GzEncoder;
use hyper::body::Frame;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use shoal_model::route::options::{Compression, Encoding};
use std::io::{self, Write};
use std::task::{Context, Poll};
use tokio::sync::{Semaphore, SemaphorePermit};

/// After compressing this many bytes, a response yields to the other requests on its thread.
const TURN_BYTES: usize = 32 * 1024;
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 1;
/// The base-2 logarithm of zstd's window size, which is 128 KiB.
const ZSTD_WINDOW_LOG: u32 = 17;
/// The memory budget of all encoders, in thirds of a MiB. When it is used up, a response is sent
/// uncompressed.
static SPACE: Semaphore = Semaphore::const_new(384);

/// The media types that are compressed besides `text/…`, and those that end with `+json` or `+xml`.
const TEXT_TYPES: [&str; 12] = [
    "application/javascript",
    "application/json",
    "application/vnd.ms-fontobject",
    "application/wasm",
    "application/x-javascript",
    "application/x-ndjson",
    "application/xml",
    "application/yaml",
    "font/otf",
    "font/ttf",
    "image/vnd.microsoft.icon",
    "image/x-icon",
];

/// A response with one of these headers is not compressed, because they describe the exact bytes of
/// its body.
const BINDING_HEADERS: [&str; 6] =
    ["content-encoding", "content-range", "content-md5", "content-digest", "repr-digest", "digest"];

type Polled = Poll<Option<io::Result<Frame<Bytes>>>>;

/// The client's preferences for the compression of a response, taken from its request.
#[derive(Clone, Copy)]
pub(crate) struct Acceptance {
    encoding: Option<Encoding>,
    /// Whether the client is revalidating a cached copy that has a weak `ETag`.
    has_weak_tag: bool,
}

impl Acceptance {
    pub(crate) fn of<B>(rules: &Compression, request: &Request<B>) -> Self {
        let all = request.headers();
        let may_change = request.method() != Method::HEAD
            && !has_item(all, header::CACHE_CONTROL, "no-transform");
        // The list is reversed so that the route's first encoding wins a tie: of equal weights,
        // `max_by_key` takes the last.
        let offered =
            rules.encodings.iter().rev().map(|encoding| (*encoding, weight(all, *encoding)));
        let best = offered.filter(|(_, weight)| *weight > 0).max_by_key(|(_, weight)| *weight);
        Self {
            encoding: best.filter(|_| may_change).map(|(encoding, _)| encoding),
            has_weak_tag: items(all, header::IF_NONE_MATCH).any(|tag| tag.starts_with(b"W/")),
        }
    }

    /// Adjusts the head of a task's response for compression, and returns the encoder for its body.
    /// `length` is the body's length, if known.
    pub(crate) fn begin<B>(
        self,
        rules: &Compression,
        response: &mut Response<B>,
        length: Option<u64>,
    ) -> Option<Box<Encoder>> {
        let status = response.status();
        let all = response.headers_mut();
        if status == StatusCode::NOT_MODIFIED {
            headers::vary(all, "Accept-Encoding");
            if self.has_weak_tag {
                weaken_tag(all);
            }
            return None;
        }
        let is_fixed = matches!(status.as_u16(), 204..=206)
            || BINDING_HEADERS.iter().any(|name| all.contains_key(*name))
            || has_item(all, header::CACHE_CONTROL, "no-transform");
        if is_fixed || !is_compressible(rules, all) {
            return None;
        }
        headers::vary(all, "Accept-Encoding");
        let is_worthwhile = length.is_none_or(|length| length >= rules.bytes_min.max(1));
        let encoding = self.encoding.filter(|_| is_worthwhile)?;
        let codec = Codec::new(encoding)?;
        all.insert(header::CONTENT_ENCODING, HeaderValue::from_static(encoding.as_str()));
        all.remove(header::CONTENT_LENGTH);
        all.remove(header::ACCEPT_RANGES);
        weaken_tag(all);
        Some(Box::new(Encoder { codec: Some(codec), ..Encoder::default() }))
    }
}

/// Returns the client's quality value for the encoding, from 0 to 1,000 (RFC 9110, section 12.5.3).
fn weight(request: &HeaderMap, encoding: Encoding) -> u16 {
    let of = |wanted: &str| {
        items(request, header::ACCEPT_ENCODING).find_map(|item| {
            let item = str::from_utf8(item).ok()?;
            let (name, parameter) = item.split_once(';').unwrap_or((item, "q=1"));
            let number = parameter.trim().get(2..).and_then(|number| number.parse::<f32>().ok());
            let weight = (number.unwrap_or(0.0).clamp(0.0, 1.0) * 1_000.0) as u16;
            name.trim().eq_ignore_ascii_case(wanted).then_some(weight)
        })
    };
    of(encoding.as_str()).or_else(|| of("*")).unwrap_or(0)
}

fn is_compressible(rules: &Compression, response: &HeaderMap) -> bool {
    let media_type = headers::media_type(response).to_ascii_lowercase();
    let is_text = media_type.starts_with("text/")
        || ["+json", "+xml"].iter().any(|end| media_type.ends_with(end))
        || TEXT_TYPES.contains(&media_type.as_str());
    let is_included = if rules.included_types.is_empty() {
        is_text
    } else {
        rules.included_types.contains(&media_type)
    };
    is_included
        && !rules.excluded_types.contains(&media_type)
        && !media_type.starts_with("application/grpc")
        && !headers::is_endless(response)
}

/// Makes the response's `ETag` weak. A strong `ETag` promises identical bytes, so a client might
/// resume a download with parts in a different encoding.
fn weaken_tag(response: &mut HeaderMap) {
    let tag = response.get(header::ETAG).map(|tag| String::from_utf8_lossy(tag.as_bytes()));
    if let Some(weak) = tag.filter(|tag| !tag.starts_with("W/")).map(|tag| format!("W/{tag}")) {
        response.insert(header::ETAG, text(weak));
    }
}

/// Compresses one body.
#[derive(Default)]
pub(crate) struct Encoder {
    /// `None` after the end of the data.
    codec: Option<Codec>,
    input: Bytes,
    /// Whether the codec may still have buffered input.
    needs_flush: bool,
    turn_bytes: usize,
    trailers: Option<Frame<Bytes>>,
}

impl Encoder {
    pub(crate) fn is_end_stream(&self) -> bool {
        self.codec.is_none() && self.trailers.is_none()
    }

    /// The next part of the compressed body. `source` polls the task's body.
    pub(crate) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
        mut source: impl FnMut(&mut Context<'_>) -> Polled,
    ) -> Polled {
        loop {
            let Some(codec) = &mut self.codec else {
                return Poll::Ready(self.trailers.take().map(Ok));
            };
            if self.turn_bytes >= TURN_BYTES {
                self.turn_bytes = 0;
                // Polling `yield_now` once makes tokio wake this task after it has polled all
                // sockets.
                let _pending = std::pin::pin!(tokio::task::yield_now()).poll(context);
                return Poll::Pending;
            }
            if self.input.is_empty() {
                match source(context)? {
                    Poll::Pending if !self.needs_flush => return Poll::Pending,
                    Poll::Pending => {
                        self.needs_flush = false;
                        codec.writer().flush()?;
                    }
                    Poll::Ready(frame) => match frame.map(Frame::into_data) {
                        Some(Ok(data)) => self.input = data,
                        end => {
                            self.trailers = end.and_then(Result::err);
                            let rest = self.codec.take().map(Codec::finish).transpose()?;
                            return Poll::Ready(rest.map(|rest| Ok(Frame::data(rest.into()))));
                        }
                    },
                }
            } else {
                let piece = self.input.split_to(self.input.len().min(TURN_BYTES));
                self.turn_bytes += piece.len();
                self.needs_flush = true;
                codec.writer().write_all(&piece)?;
            }
            let output = codec.take_output();
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
        }
    }
}

struct Codec {
    writer: Writer,
    _space: SemaphorePermit<'static>,
}

enum Writer {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Codec {
    fn new(encoding: Encoding) -> Option<Self> {
        let space = SPACE.try_acquire_many(if encoding == Encoding::Zstd { 3 } else { 1 }).ok()?;
        let writer = match encoding {
            Encoding::Gzip => Writer::Gzip(Box::new(GzEncoder::new(
                Vec::new(),
                flate2::Compression::new(GZIP_LEVEL),
            ))),
            Encoding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL).ok()?;
                encoder.window_log(ZSTD_WINDOW_LOG).ok()?;
                Writer::Zstd(encoder)
            }
        };
        Some(Self { writer, _space: space })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.writer {
            Writer::Gzip(encoder) => encoder,
            Writer::Zstd(encoder) => encoder,
        }
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(match &mut self.writer {
            Writer::Gzip(encoder) => encoder.get_mut(),
            Writer::Zstd(encoder) => encoder.get_mut(),
        })
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self.writer {
            Writer::Gzip(encoder) => encoder.finish(),
            Writer::Zstd(encoder) => encoder.finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_the_one_that_the_client_likes_best() {
        for (accepted, expected) in [
            ("gzip, deflate, br, zstd", Some(Encoding::Zstd)),
            ("GZIP", Some(Encoding::Gzip)),
            ("zstd;q=0.5, gzip; q=0.8", Some(Encoding::Gzip)),
            ("*, zstd;q=0", Some(Encoding::Gzip)),
            ("gzip;q=0, br", None),
            ("gzip;q=NaN, zstd;", None),
            ("", None),
        ] {
            let request = Request::get("/").header("accept-encoding", accepted).body(()).unwrap();
            let acceptance = Acceptance::of(&Compression::default(), &request);
            assert_eq!(acceptance.encoding, expected, "{accepted}");
        }
    }

    #[test]
    fn a_body_that_never_pauses_lets_other_requests_go_on() {
        let mut encoder = Encoder { codec: Codec::new(Encoding::Gzip), ..Encoder::default() };
        let mut context = Context::from_waker(std::task::Waker::noop());
        let mut taken = 0;
        let mut source = |_: &mut Context<'_>| -> Polled {
            taken += 1;
            assert!(taken <= 2);
            Poll::Ready(Some(Ok(Frame::data(vec![0; TURN_BYTES].into()))))
        };
        while encoder.poll_frame(&mut context, &mut source).is_ready() {}
    }
}
