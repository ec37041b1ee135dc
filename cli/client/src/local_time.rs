//! Times in the user's zone, as Docker's client reads and writes them.

use shoal_model::Timestamp;
use std::ffi::CStr;

/// Reads Unix seconds, a span before `now`, or RFC 3339, in which everything after the day may be left out.
pub(crate) fn parse(text: &str, now: Timestamp) -> Option<Timestamp> {
    if let Some(time) = Timestamp::parse(text, now) {
        return Some(time);
    }
    let (day, rest) = text.split_at_checked("2020-01-01".len())?;
    let (clock, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-']).unwrap_or(rest.len()));
    let whole = format!("{day}{clock}{}", "T00:00:00".get(clock.len()..).unwrap_or_default());
    if !zone.is_empty() {
        return Timestamp::from_rfc3339(&format!("{whole}{zone}"));
    }
    let as_utc = Timestamp::from_rfc3339(&format!("{whole}Z"))?;
    // The offset depends on the result, so the first round only comes near it.
    let near = shifted(as_utc, -zone_at(as_utc).0);
    Some(shifted(as_utc, -zone_at(near).0))
}

/// `2026-11-21 01:23:45 +0100 CET`
pub(crate) fn absolute(time: Timestamp) -> String {
    let (offset, name) = zone_at(time);
    let clock = shifted(time, offset).format("%Y-%m-%d %H:%M:%S%.9f");
    let clock = clock.trim_end_matches('0').trim_end_matches('.');
    format!("{clock} {} {name}", offset_text(offset, ""))
}

/// `2026-11-21T01:23:45+01:00`
pub(crate) fn rfc3339(time: Timestamp, nanoseconds: bool) -> String {
    let offset = zone_at(time).0;
    let pattern = if nanoseconds { "%Y-%m-%dT%H:%M:%S%.9f" } else { "%Y-%m-%dT%H:%M:%S" };
    let zone = if offset == 0 { "Z".to_owned() } else { offset_text(offset, ":") };
    shifted(time, offset).format(pattern) + &zone
}

fn shifted(time: Timestamp, seconds: i64) -> Timestamp {
    Timestamp(time.0.saturating_add(Timestamp::from_seconds(seconds).0))
}

fn offset_text(seconds: i64, separator: &str) -> String {
    let (sign, minutes) = (if seconds < 0 { '-' } else { '+' }, seconds.abs() / 60);
    format!("{sign}{:02}{separator}{:02}", minutes / 60, minutes % 60)
}

/// Seconds east of UTC, and the zone's name.
fn zone_at(time: Timestamp) -> (i64, String) {
    // SAFETY: all zeroes is a valid `tm`. `localtime_r` fills it, and `tm_zone` then is a string of the C library.
    unsafe {
        let mut parts: libc::tm = std::mem::zeroed();
        if libc::localtime_r(&time.seconds(), &mut parts).is_null() || parts.tm_zone.is_null() {
            return (0, "UTC".to_owned());
        }
        (parts.tm_gmtoff, CStr::from_ptr(parts.tm_zone).to_string_lossy().into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_time_may_be_left_out() {
        let read = |text| parse(text, Timestamp(0));
        assert_eq!(read("1970-01-02Z"), Some(Timestamp::from_seconds(86_400)));
        assert_eq!(read("1970-01-01T03-01:00"), Some(Timestamp::from_seconds(4 * 3600)));
        assert!(absolute(read("2020-07-01T10:30").unwrap()).starts_with("2020-07-01 10:30:00 "));
        assert!(absolute(read("2020-01-01").unwrap()).starts_with("2020-01-01 00:00:00 "));
        assert_eq!(read("2020-13-01").or(read("yesterday evening")), None);
    }
}
