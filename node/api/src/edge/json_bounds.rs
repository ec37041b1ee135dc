//! Limits the complexity of a non-admin caller's JSON, before it is parsed.
//!
//! A body's length says little about the memory needed to parse it: the three bytes `{},` can
//! expand to a whole service spec.

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use bytes::Bytes;
use futures_util::StreamExt as _;

const BYTES_MAX: usize = 16 << 20;
const OBJECTS_MAX: usize = 20_000;
const VALUES_MAX: usize = 300_000;

#[derive(Debug, thiserror::Error)]
#[error(
    "only an admin can send more than {BYTES_MAX} bytes, {OBJECTS_MAX} objects or {VALUES_MAX} \
     values of JSON at once: split the stack"
)]
struct TooMuchJson;

/// Wraps the body so that reading it fails once a limit is exceeded. Every body is treated as JSON,
/// whatever its headers say, except for the archive of an uploaded bind mount.
pub(super) fn applied_to(request: Request) -> Request {
    let of_stack = request.uri().path().strip_prefix("/shoal/v1/stacks/");
    let is_archive = matches!(of_stack.and_then(|rest| rest.split_once('/')), Some((_, "files")));
    if is_archive || request.body().is_end_stream() {
        return request;
    }
    let mut counts = JsonCounts::default();
    let counted = move |chunk: Result<Bytes, axum::Error>| -> Result<Bytes, axum::Error> {
        let chunk = chunk?;
        counts.add(&chunk).map_err(axum::Error::new)?;
        Ok(chunk)
    };
    request.map(|body| Body::from_stream(body.into_data_stream().map(counted)))
}

#[derive(Default)]
struct JsonCounts {
    bytes: usize,
    objects: usize,
    values: usize,
    quoting: Quoting,
    /// Whether the next value follows a field name.
    is_in_field: bool,
}

#[derive(Clone, Copy, Default)]
enum Quoting {
    #[default]
    Outside,
    InString,
    AfterBackslash,
}

impl JsonCounts {
    fn add(&mut self, chunk: &[u8]) -> Result<(), TooMuchJson> {
        self.bytes += chunk.len();
        for &byte in chunk {
            match (self.quoting, byte) {
                (Quoting::Outside, b'{') => self.objects += 1,
                (Quoting::Outside, b'[' | b',') => {
                    self.values += 1;
                    self.is_in_field = false;
                }
                (Quoting::Outside, b':') => self.is_in_field = true,
                // Count a `null` in a list as an object, because it is decoded as an empty object.
                (Quoting::Outside, b'n') if !self.is_in_field => self.objects += 1,
                (Quoting::Outside, b'"') | (Quoting::AfterBackslash, _) => {
                    self.quoting = Quoting::InString;
                }
                (Quoting::InString, b'"') => self.quoting = Quoting::Outside,
                (Quoting::InString, b'\\') => self.quoting = Quoting::AfterBackslash,
                (Quoting::Outside | Quoting::InString, _) => {}
            }
        }
        let fits =
            self.bytes <= BYTES_MAX && self.objects <= OBJECTS_MAX && self.values <= VALUES_MAX;
        if fits { Ok(()) } else { Err(TooMuchJson) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_outside_of_strings_counts() {
        for (start, fits) in
            [("[", false), (r#"["\\","#, false), (r#"[""#, true), (r#"["\""#, true)]
        {
            let text = start.to_owned() + &"{},null,".repeat(OBJECTS_MAX / 2 + 1);
            let mut counts = JsonCounts::default();
            let added = text.as_bytes().chunks(1).try_for_each(|chunk| counts.add(chunk));
            assert_eq!(added.is_ok(), fits, "{start}");
        }
    }
}
