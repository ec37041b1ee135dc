//! Times and spans as Docker's API writes them.

use crate::error::{ApiError, ApiResult};
use jiff::tz::TimeZone;
use shoal_model::Timestamp;
use std::time::SystemTime;

/// The value that Go writes for a time that was never set.
pub(crate) const NEVER: &str = "0001-01-01T00:00:00Z";

/// RFC 3339 with nanoseconds.
pub(crate) fn rfc3339(at: Timestamp) -> String {
    at.rfc3339()
}

/// RFC 3339 with nanoseconds, or Go's zero time.
pub(crate) fn rfc3339_or_never(at: Option<Timestamp>) -> String {
    at.map_or_else(|| NEVER.to_owned(), rfc3339)
}

/// Whole seconds since 1970.
pub(crate) fn unix_seconds(at: Timestamp) -> i64 {
    at.seconds()
}

/// Returns the current time from this machine's wall clock.
pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Reads what clients send for `since` and `until`: Unix seconds with an optional fraction, RFC
/// 3339, or a span before `now` (`10m`). `0` and the empty text mean "not set".
pub(crate) fn parse_time(field: &str, text: &str, now: Timestamp) -> ApiResult<Option<Timestamp>> {
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    let text = cut_to_nanoseconds(text);
    // Docker interprets a date with the current UTC offset, even if the offset was different on
    // that date.
    let date =
        || Timestamp::from_date(text, &TimeZone::fixed(TimeZone::system().to_offset(now.into())));
    if let Some(at) = Timestamp::parse(text, now).or_else(date) {
        return Ok(Some(at));
    }
    Err(ApiError::field(
        field,
        format!("`{text}` is not a Unix timestamp, an RFC 3339 time or a duration such as 10m"),
    ))
}

/// Truncates a Unix time in seconds to nine decimals, because a timestamp has only nanosecond
/// precision.
fn cut_to_nanoseconds(text: &str) -> &str {
    match text.split_once('.') {
        Some((whole, decimals)) if decimals.bytes().all(|byte| byte.is_ascii_digit()) => {
            text.get(..whole.len() + ".123456789".len()).unwrap_or(text)
        }
        _ => text,
    }
}

/// Seconds that local time is ahead of UTC.
pub(crate) fn local_offset_s() -> i64 {
    TimeZone::system().to_offset(now().into()).seconds().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_docker_reads_them() {
        let now = Timestamp(100_000_000_000);
        for (text, expected) in [
            ("", None),
            ("0", None),
            ("12", Some(12_000_000_000)),
            ("12.0000000019999999999", Some(12_000_000_001)),
            ("12.5", Some(12_500_000_000)),
            ("12.000000001", Some(12_000_000_001)),
            ("1970-01-01T00:00:02Z", Some(2_000_000_000)),
            ("1970-01-01T01:00:02.5+01:00", Some(2_500_000_000)),
            ("10s", Some(90_000_000_000)),
            ("1m30s", Some(10_000_000_000)),
        ] {
            let at = parse_time("since", text, now).unwrap();
            assert_eq!(at, expected.map(Timestamp), "{text}");
        }
        for text in ["soon", "10x", "1.2.3", "--", "1e3"] {
            assert!(parse_time("since", text, now).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_written_with_nanoseconds() {
        assert_eq!(rfc3339(Timestamp(1)), "1970-01-01T00:00:00.000000001Z");
        assert_eq!(rfc3339_or_never(None), NEVER);
    }
}
