//! Times and spans as Docker's API writes them.

use crate::error::{ApiError, ApiResult};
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

/// Now by this machine's wall clock.
pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Reads what clients send for `since` and `until`: Unix seconds with an optional fraction, RFC 3339, or a span before
/// `now` (`10m`). `0` and the empty text mean "not set".
pub(crate) fn parse_time(field: &str, text: &str, now: Timestamp) -> ApiResult<Option<Timestamp>> {
    if text.is_empty() || text == "0" {
        return Ok(None);
    }
    let text = cut_to_nanoseconds(text);
    if let Some(at) = Timestamp::parse(text, now).or_else(|| parse_date(text, local_offset_s())) {
        return Ok(Some(at));
    }
    Err(ApiError::field(
        field,
        format!("`{text}` is not a Unix timestamp, an RFC 3339 time or a duration such as 10m"),
    ))
}

/// Unix seconds may have more decimals than a timestamp holds.
fn cut_to_nanoseconds(text: &str) -> &str {
    match text.split_once('.') {
        Some((whole, decimals)) if decimals.bytes().all(|byte| byte.is_ascii_digit()) => {
            text.get(..whole.len() + ".123456789".len()).unwrap_or(text)
        }
        _ => text,
    }
}

/// Reads `2026-01-02[T03[:04[:05]]]` with an optional zone. Without one, the time is `offset_s` ahead of UTC.
fn parse_date(text: &str, offset_s: i64) -> Option<Timestamp> {
    let (date, rest) = text.split_at_checked("2026-01-02".len())?;
    let (time, zone) = rest.split_at(rest.find(['Z', '+', '-']).unwrap_or(rest.len()));
    let padding = "T00:00:00".get(time.len()..).unwrap_or_default();
    let (zone, offset_s) = if zone.is_empty() { ("Z", offset_s) } else { (zone, 0) };
    let at = Timestamp::from_rfc3339(&format!("{date}{time}{padding}{zone}"))?;
    Some(Timestamp(at.0.saturating_sub(Timestamp::from_seconds(offset_s).0)))
}

/// Seconds that local time is ahead of UTC.
pub(crate) fn local_offset_s() -> i64 {
    // SAFETY: all zeros is a valid `tm`, and both pointers are valid during the call.
    unsafe {
        let mut local: libc::tm = std::mem::zeroed();
        libc::localtime_r(&now().seconds(), &raw mut local);
        local.tm_gmtoff
    }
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
    fn a_date_without_a_zone_is_local() {
        for (text, hours) in [
            ("1970-01-02", 23),
            ("1970-01-02Z", 24),
            ("1970-01-02T03", 26),
            ("1970-01-02T03:00-02:00", 29),
        ] {
            assert_eq!(
                parse_date(text, 3600),
                Some(Timestamp::from_seconds(hours * 3600)),
                "{text}"
            );
        }
    }

    #[test]
    fn times_are_written_with_nanoseconds() {
        assert_eq!(rfc3339(Timestamp(1)), "1970-01-01T00:00:00.000000001Z");
        assert_eq!(rfc3339_or_never(None), NEVER);
    }
}
