//! Times in the user's zone, as Docker's client reads and writes them.

use jiff::tz::TimeZone;
use shoal_model::Timestamp;
use std::sync::LazyLock;

/// `TimeZone::system` lists the machine's whole time zone database, which is too slow for a short
/// command. It is needed only to resolve a zone name in `TZ`.
static LOCAL: LazyLock<TimeZone> = LazyLock::new(|| {
    if std::env::var_os("TZ").is_some() {
        return TimeZone::system();
    }
    let file = std::fs::read("/etc/localtime").unwrap_or_default();
    TimeZone::tzif("Local", &file).unwrap_or(TimeZone::UTC)
});

/// Reads Unix seconds, a span before `now`, or RFC 3339, in which everything after the day may be
/// left out.
pub(crate) fn parse(text: &str, now: Timestamp) -> Option<Timestamp> {
    Timestamp::parse(text, now).or_else(|| Timestamp::from_date(text, &LOCAL))
}

/// Formats a time in the user's zone, such as `2026-11-21 01:23:45 +0100 CET`.
pub fn absolute(time: Timestamp) -> String {
    local(time).strftime("%F %T%.f %z %Z").to_string()
}

/// Formats a time as RFC 3339 in the user's zone, such as `2026-11-21T01:23:45+01:00`.
pub(crate) fn rfc3339(time: Timestamp, nanoseconds: bool) -> String {
    let time = local(time);
    let clock = time.strftime(if nanoseconds { "%FT%T%.9f" } else { "%FT%T" });
    let offset = time.strftime(if time.offset().seconds() == 0 { "Z" } else { "%:z" });
    format!("{clock}{offset}")
}

fn local(time: Timestamp) -> jiff::ZonedDateTime {
    jiff::Timestamp::from(time).to_zoned_datetime(LOCAL.clone())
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
